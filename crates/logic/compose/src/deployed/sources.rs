//! Finds what each directory of a project has become.

use std::{collections::BTreeSet, path::Path};

use smr_model::{
    DirectoryMount, DirectorySource, ProjectDirectories, VolumeOrigin,
    spec::{Volume, VolumeType},
};

use super::{Converted, DeployedProject, Services, mount_at, source_name};
use crate::convert::{directory_volume_name, escape_template};

/// A mount that a service has or had.
struct EarlierMount<'a> {
    service: &'a str,
    mount_point: &'a str,
    source: DirectorySource,
}

impl DeployedProject<'_> {
    /// Returns the sources of the mounted directories that the cluster already has.
    pub(super) fn find_sources(
        &self,
        converted: &[Converted<'_>],
        services: &Services<'_>,
        is_moving_here: bool,
    ) -> ProjectDirectories {
        let mut known = self.recorded();
        // An older client or a rollback changes mounts and not the record. What runs then counts.
        let is_as_recorded = |it: &&DirectoryMount| {
            let stored = self.services.get(&*it.service);
            let stored = stored.and_then(|(spec, _)| mount_at(spec, &it.mount_point));
            stored
                .zip(known.get(&it.path))
                .is_some_and(|(it, known)| source_name(it) == name(known))
        };
        let mounts = converted.iter().map(|(mount, _)| *mount);
        let confirmed: BTreeSet<_> = mounts.filter(is_as_recorded).map(|it| &it.path).collect();
        for (mount, volume) in converted.iter().filter(|(it, _)| !confirmed.contains(&it.path)) {
            if let Some(stored) = self.stored_mount(&mount.service, volume)
                && let Some(source) = source_of(stored, self.services[&*mount.service].1)
                && !is_taken(&known, &source)
            {
                known.insert(mount.path.clone(), source);
            }
        }
        let earlier = self.earlier_mounts();
        for (mount, volume) in converted.iter().filter(|(_, it)| it.kind != VolumeType::Files) {
            if known.contains_key(&mount.path) {
                continue;
            }
            let matching = earlier.iter().filter(|it| it.is_of(mount, volume, services));
            let found = matching.map(|it| &it.source).find(|it| !is_taken(&known, it)).cloned();
            if let Some(source) = found.or_else(|| inside_host_directory(&known, &mount.path)) {
                known.insert(mount.path.clone(), source);
            }
        }
        let kept = converted.iter().filter(|(_, it)| !is_moving_here || it.host_path.is_empty());
        let kept = kept.filter_map(|(mount, _)| known.remove_entry(&mount.path));
        kept.map(|(path, source)| (path, self.relocated(source))).collect()
    }

    /// Adds the directories that are mounted for the first time.
    pub(super) fn with_new_sources(
        &self,
        converted: &[Converted<'_>],
        mut sources: ProjectDirectories,
    ) -> ProjectDirectories {
        let recorded = self.recorded();
        let names = recorded.values().chain(sources.values());
        let mut taken: BTreeSet<String> = names.map(|it| name(it).to_owned()).collect();
        for (mount, volume) in converted {
            let source = source_of(volume, self.this_node);
            let Some(mut source) = source.filter(|_| !sources.contains_key(&mount.path)) else {
                continue;
            };
            // `./a/b` and `./a-b` give the same name, and must not get each other's data.
            if let DirectorySource::Volume(name) = &mut source {
                let mut number = 1;
                while !taken.insert(name.clone()) {
                    number += 1;
                    *name = directory_volume_name(&volume.name, &number.to_string());
                }
            }
            sources.insert(mount.path.clone(), source);
        }
        sources
    }

    /// Turns the copy of a file into a mount, if the service has so far written to a node's original.
    /// The mount is then redirected like that of a directory.
    pub(super) fn keep_written_files(
        &self,
        services: &mut Services<'_>,
        mounts: &[&DirectoryMount],
    ) {
        let recorded = self.recorded();
        let is_on_a_node =
            |path: &String| matches!(recorded.get(path), Some(DirectorySource::Host { .. }));

        for mount in mounts.iter().filter(|mount| is_on_a_node(&mount.path)) {
            let Some(spec) = services.get_mut(&*mount.service) else { continue };
            let position = spec.resources.iter().position(|it| it.mount_point == mount.mount_point);
            let Some(copy) = position.map(|position| spec.resources.remove(position)) else {
                continue;
            };

            let is_local = !copy.host_path.is_empty();
            // The `resource` of a private file only points to its `secret`, and so is no seed.
            let (seed, seed_key) =
                if copy.raw && !is_local { (copy.name, copy.key) } else { Default::default() };
            spec.volumes.push(Volume {
                seed,
                seed_key,
                kind: if is_local { VolumeType::Bind } else { VolumeType::Volume },
                host_path: copy.host_path,
                mount_point: copy.mount_point,
                selinux: copy.selinux,
                ..Volume::default()
            });

            // The order is part of the definition, which must not depend on where it is applied.
            let stored = self.services.get(&*mount.service).map(|(stored, _)| &stored.volumes);
            let earlier =
                stored.into_iter().flatten().position(|it| it.mount_point == mount.mount_point);
            if let Some(later) = earlier.and_then(|position| spec.volumes.get_mut(position..)) {
                later.rotate_right(later.len().min(1));
            }
        }
    }

    /// Returns the recorded directories, except those whose volume or node has been removed.
    pub(super) fn recorded(&self) -> ProjectDirectories {
        let all = self.directories.clone().into_iter().flatten();
        all.map(|(path, it)| (path, self.relocated(it))).filter(|(_, it)| self.exists(it)).collect()
    }

    fn exists(&self, source: &DirectorySource) -> bool {
        match source {
            // A volume that the file declares has an `engineName`.
            DirectorySource::Volume(name) => {
                self.volumes.get(&**name).is_some_and(|it| it.engine_name.is_empty())
            }
            DirectorySource::Host { node, .. } => self.nodes.contains_key(node),
        }
    }

    /// Follows a host directory that a user has placed on another node.
    fn relocated(&self, mut source: DirectorySource) -> DirectorySource {
        if let DirectorySource::Host { node, path } = &mut source {
            let found = self.locations.iter().filter(|(_, it)| it.source == *path);
            let best = found.max_by_key(|(service, it)| {
                (self.services.contains_key(service), it.node == *node, it.since)
            });
            *node = best.map_or(*node, |(_, it)| it.node);
        }
        source
    }

    /// Returns the mounts of the stored services, then those that are gone, newest first.
    fn earlier_mounts(&self) -> Vec<EarlierMount<'_>> {
        let mut all = Vec::new();
        for (service, (spec, home)) in &self.services {
            all.extend(spec.volumes.iter().filter_map(|it| {
                let source = source_of(it, *home)?;
                Some(EarlierMount { service, mount_point: &it.mount_point, source })
            }));
        }
        let mut locations = self.locations.clone();
        locations.sort_by_key(|(_, it)| std::cmp::Reverse(it.since));
        for (service, it) in locations {
            let source = match it.kind {
                VolumeOrigin::Volume => DirectorySource::Volume(it.name.clone()),
                // A host directory that is missing from the record was dropped on request.
                VolumeOrigin::Bind if self.directories.is_none() => {
                    DirectorySource::Host { node: it.node, path: it.source.clone() }
                }
                VolumeOrigin::Bind | VolumeOrigin::Image => continue,
            };
            all.push(EarlierMount { service, mount_point: &it.mount_point, source });
        }
        all.retain(|it| self.exists(&it.source));
        all
    }
}

impl EarlierMount<'_> {
    /// Returns whether a conversion would have made this of the directory.
    fn is_of(&self, mount: &DirectoryMount, converted: &Volume, services: &Services<'_>) -> bool {
        match &self.source {
            DirectorySource::Volume(name) => {
                let spellings = [&mount.written, &mount.path];
                spellings.iter().any(|it| *name == directory_volume_name(self.service, it))
            }
            DirectorySource::Host { path, .. } if converted.kind == VolumeType::Bind => {
                *path == converted.host_path
            }
            // Where the project was is unknown, so only the end of the path can be compared. A
            // path that is still in the file is an absolute one.
            DirectorySource::Host { path, .. } => {
                let end = mount.path.trim_start_matches("~/").trim_start_matches("../");
                let is_root = end == "." && self.service == mount.service;
                self.mount_point == mount.mount_point
                    && (is_root || Path::new(path).ends_with(end))
                    && !services.values().flat_map(|it| &it.volumes).any(|it| it.host_path == *path)
            }
        }
    }
}

/// Returns the source of a path below a directory that is on a node.
fn inside_host_directory(known: &ProjectDirectories, inner: &str) -> Option<DirectorySource> {
    inner.rmatch_indices('/').find_map(|(at, _)| match known.get(&inner[..at])? {
        DirectorySource::Host { node, path } if !inner[at..].starts_with("/..") => {
            let path = format!("{path}{}", escape_template(&inner[at..]));
            Some(DirectorySource::Host { node: *node, path })
        }
        _ => None,
    })
}

fn source_of(mount: &Volume, node: u64) -> Option<DirectorySource> {
    match mount.kind {
        VolumeType::Bind => Some(DirectorySource::Host { node, path: mount.host_path.clone() }),
        VolumeType::Volume => Some(DirectorySource::Volume(mount.name.clone())),
        VolumeType::Tmpfs | VolumeType::Files => None,
    }
}

fn name(source: &DirectorySource) -> &str {
    match source {
        DirectorySource::Volume(name) | DirectorySource::Host { path: name, .. } => name,
    }
}

fn is_taken(known: &ProjectDirectories, source: &DirectorySource) -> bool {
    known.values().any(|it| name(it) == name(source))
}
