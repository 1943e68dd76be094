//! A directory inside another one, such as `./media/new`, is a part of that one's volume.
//!
//! Only a new mount becomes such a part. Two volumes that exist stay apart, since each has data.

use std::collections::BTreeSet;

use smr_model::{DirectorySource, ProjectDirectories, spec::VolumeType};

use super::{Converted, DeployedProject, ReusedDirectories, Services, mount_at, nodes::leader_of};

/// A mount, and the path of the directory whose volume it is a part of.
type Nested<'a> = (Converted<'a>, String);

/// Returns the path of `inner` within `outer`.
fn path_within<'a>(inner: &'a str, outer: &str) -> Option<&'a str> {
    let rest = if outer == "." { inner } else { inner.strip_prefix(outer)?.strip_prefix('/')? };
    (!matches!(rest.split('/').next(), Some("" | "." | ".." | "~"))).then_some(rest)
}

impl DeployedProject<'_> {
    /// Returns the mounts that are parts of other volumes, and the others.
    pub(super) fn split_nested<'a>(
        &self,
        converted: &[Converted<'a>],
        known: &ProjectDirectories,
    ) -> (Vec<Nested<'a>>, Vec<Converted<'a>>) {
        let mut sources = self.recorded();
        sources.extend(known.clone());
        let is_volume = |it: &DirectorySource| matches!(it, DirectorySource::Volume(_));
        let existing: Vec<&String> =
            sources.iter().filter(|(_, it)| is_volume(it)).map(|(path, _)| path).collect();
        let new: BTreeSet<&String> = converted
            .iter()
            .filter(|(mount, it)| it.kind == VolumeType::Volume && !known.contains_key(&mount.path))
            .map(|(mount, _)| &mount.path)
            .collect();

        let (mut nested, mut separate) = (Vec::new(), Vec::new());
        for pair in converted {
            let mount = pair.0;
            // On a node, the conversion mounts the directory itself.
            let stored = self.services.get(&*mount.service);
            let stored = stored.and_then(|(spec, _)| mount_at(spec, &mount.mount_point));
            let was_part = stored.is_some_and(|it| !it.subdirectory.is_empty());
            let is_free = !known.contains_key(&mount.path)
                && (pair.1.kind == VolumeType::Volume
                    || (pair.1.kind == VolumeType::Bind && was_part));

            let rest = |outer: &str| path_within(&mount.path, outer).map(str::len);
            let innermost = existing.iter().filter_map(|it| Some((rest(it)?, *it))).min();
            let outermost = new.iter().filter_map(|it| Some((rest(it)?, *it))).max();
            match innermost.or(outermost).filter(|_| is_free) {
                Some((_, outer)) => nested.push((pair.clone(), outer.clone())),
                None => separate.push(pair.clone()),
            }
        }
        (nested, separate)
    }

    /// Mounts the parts, and keeps their services on the node of the whole.
    pub(super) fn mount_nested(
        &self,
        services: &mut Services<'_>,
        nested: &[Nested<'_>],
        separate: &[Converted<'_>],
        result: &mut ReusedDirectories,
    ) {
        warn_of_separate_volumes(result);

        for ((mount, _), outer) in nested {
            // The volume stays in use if its own directory has left the file.
            let source = result.directories.get(outer).cloned();
            let source = source.or_else(|| self.recorded().remove(outer));
            let Some(DirectorySource::Volume(name)) = source else { continue };
            result.directories.insert(outer.clone(), DirectorySource::Volume(name.clone()));

            let Some(spec) = services.get_mut(&*mount.service) else { continue };
            for volume in spec.volumes.iter_mut().filter(|it| it.mount_point == mount.mount_point) {
                volume.kind = VolumeType::Volume;
                volume.name.clone_from(&name);
                volume.subdirectory =
                    path_within(&mount.path, outer).unwrap_or_default().to_owned();
                volume.host_path.clear();
                volume.selinux.clear();
                // Its seed only lets it start first. That of the whole has the same files, and syncs them.
                volume.sync_seed = false;
                volume.no_copy = true;
            }

            if let Some((whole, _)) = separate.iter().find(|(it, _)| it.path == *outer) {
                self.join_services(services, &mount.service, &whole.service);
            }
        }
    }

    /// Sends a service, with those that share its node, to the node of another one.
    fn join_services(&self, services: &mut Services<'_>, follower: &str, other: &str) {
        let [from, to] = [follower, other]
            .map(|name| services.get(name).map(|spec| leader_of(name, spec).to_owned()));
        let Some((from, to)) = from.zip(to).filter(|(from, to)| from != to) else { return };

        for (name, spec) in services.iter_mut() {
            if leader_of(name, spec) == from {
                let affinity = &mut spec.placement.get_or_insert_default().affinity;
                affinity.retain(|it| it.starts_with('~'));
                affinity.push(format!("containers/{}/{to}", self.group));
            }
        }
    }
}

fn warn_of_separate_volumes(
    ReusedDirectories { directories, warnings, .. }: &mut ReusedDirectories,
) {
    let volumes = directories.iter().filter(|(_, it)| matches!(it, DirectorySource::Volume(_)));
    let paths: Vec<&String> = volumes.map(|(path, _)| path).collect();

    for inner in &paths {
        if let Some(outer) = paths.iter().find(|outer| path_within(inner, outer).is_some()) {
            warnings.push(format!(
                "`{inner}` and `{outer}` are separate volumes, so files written to one do not appear in the other; to \
                 share them, mount the outer directory in both places"
            ));
        }
    }
}
