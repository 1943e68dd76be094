//! Fits converted services to the data that their project already has in the cluster.
//!
//! A conversion knows only the files. It names the volume for `./data` after the first service that
//! mounts it, and on a node it mounts the directory itself. Renaming a service, or applying from
//! another machine, would thus leave the data behind. The node that receives the definitions
//! corrects that: `sources` finds each directory, `nodes` sends services to host directories, and
//! `replicas` sends readers and further replicas to their volumes, and `members` gives each member its own.
//! `hosts` adds what else needs one node.

mod files;
mod hosts;
mod members;
mod nested;
mod nodes;
mod replicas;
mod seeds;
mod sources;

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    DEFAULT_PREFIX, Definition, DirectoryMount, DirectorySource, Kind, LocatedVolume, Meta,
    ProjectDirectories, Spec, VolumeOrigin,
    spec::{ContainersSpec, DataSpec, Volume, VolumeSpec, VolumeType},
};

pub use self::hosts::may_need_one_host;

/// What the cluster has of one project.
#[derive(Debug, Default)]
pub struct DeployedProject<'a> {
    /// Its group.
    pub group: &'a str,
    /// Its directories; `None` if none was ever recorded, as by earlier releases.
    pub directories: Option<ProjectDirectories>,
    /// Its stored services by name, each with its home node.
    pub services: BTreeMap<&'a str, (&'a ContainersSpec, u64)>,
    /// Its stored `volume` objects by name.
    pub volumes: BTreeMap<&'a str, &'a VolumeSpec>,
    /// Its stored `resource` objects by name.
    pub resources: BTreeMap<&'a str, &'a DataSpec>,
    /// What its services have written to, by the name of the service, which may have been removed.
    pub locations: Vec<(&'a str, &'a LocatedVolume)>,
    /// The node of the first replica of each service.
    pub assigned: BTreeMap<String, u64>,
    /// The networks that were created on single engines, each with the nodes that have it.
    pub host_networks: BTreeMap<String, BTreeSet<u64>>,
    /// The names of the members by id.
    pub nodes: BTreeMap<u64, String>,
    /// The node that receives the definitions.
    pub this_node: u64,
}

/// The result of [`DeployedProject::reuse_directories`].
#[derive(Debug, Default)]
pub struct ReusedDirectories {
    /// The mounted directories, to be recorded once the definitions are stored.
    pub directories: ProjectDirectories,
    /// The paths, as written, of those that become a new volume without any files.
    pub starting_empty: BTreeSet<String>,
    /// Where the result is not what the file suggests.
    pub warnings: Vec<String>,
    /// Why the definitions must not be stored, each with the way out.
    pub refusals: Vec<(String, String)>,
}

impl DeployedProject<'_> {
    /// Points each of `mounts` at what its directory has become. With `is_moving_here`, directories
    /// of the receiving node replace that instead.
    pub fn reuse_directories(
        &self,
        definitions: &mut Vec<Definition>,
        mounts: &[&DirectoryMount],
        is_moving_here: bool,
    ) -> ReusedDirectories {
        let mut result = ReusedDirectories::default();
        let mut services = self.services_in(definitions);
        self.keep_written_files(&mut services, mounts);

        let converted = mounts.iter().filter_map(|it| {
            Some((*it, mount_at(services.get(&*it.service)?, &it.mount_point)?.clone()))
        });
        let converted: Vec<_> = converted.collect();
        let known = self.find_sources(&converted, &services, is_moving_here);
        let (nested, separate) = self.split_nested(&converted, &known);
        result.directories = self.with_new_sources(&separate, known.clone());
        let mut reported = BTreeSet::new();
        for (mount, volume) in &separate {
            let Some(source) = result.directories.get(&mount.path).cloned() else { continue };
            if volume.kind == VolumeType::Volume
                && volume.seed.is_empty()
                && !known.contains_key(&mount.path)
            {
                result.starting_empty.insert(mount.written.clone());
            }

            let Some(spec) = services.get_mut(&*mount.service) else { continue };
            let Some(mut redirected) = self.redirect(volume, &source) else { continue };
            files::seed_host_path(mount, volume, &mut redirected);
            if reported.insert(&mount.path) {
                self.report(mount, volume, (&source, redirected.sync_seed), &mut result);
            }
            for it in spec.volumes.iter_mut().filter(|it| it.mount_point == mount.mount_point) {
                it.clone_from(&redirected);
            }
        }
        self.mount_nested(&mut services, &nested, &separate, &mut result);
        self.describe_files(&mut services, mounts);
        self.send_to_directories(&mut services, &converted, &known, &mut result);
        self.replace_volume_objects(definitions, &converted, &mut result);
        self.review_seeds(definitions, mounts, &mut result);
        self.separate_member_volumes(definitions, &mut result);
        result
    }

    /// Warns of names that leave a service which stays. Its address follows them only once it is removed.
    pub fn moved_aliases(&self, definitions: &[Definition]) -> Vec<String> {
        let moved = |Definition { meta, spec, .. }: &Definition| {
            let Spec::Containers(spec, _) = spec else { return None };
            let kept: BTreeSet<_> = spec.aliases.iter().collect();
            let alias =
                self.services.get(&*meta.name)?.0.aliases.iter().find(|it| !kept.contains(it))?;
            Some(format!(
                "`{alias}` no longer leads to `{}`; clients that resolve it only once, such as nginx, stay with that service until \
                 they restart or it is removed",
                meta.name
            ))
        };
        definitions.iter().filter(|it| it.meta.group == self.group).filter_map(moved).collect()
    }

    fn services_in<'d>(&self, definitions: &'d mut [Definition]) -> Services<'d> {
        let own = definitions.iter_mut().filter(|it| it.meta.group == self.group);
        own.filter_map(|it| match &mut it.spec {
            Spec::Containers(spec, _) => Some((it.meta.name.as_str(), &mut **spec)),
            _ => None,
        })
        .collect()
    }

    /// Returns the mount with another source, or `None` if it is a copy that has all the data.
    fn redirect(&self, mount: &Volume, source: &DirectorySource) -> Option<Volume> {
        let is_copy = mount.kind == VolumeType::Files;
        let plain = Volume {
            mount_point: mount.mount_point.clone(),
            read_only: mount.read_only || is_copy,
            selinux: mount.selinux.clone(),
            ..Volume::default()
        };
        match source {
            DirectorySource::Host { node, path } => {
                let is_original = is_copy && *node == self.this_node && *path == mount.host_path;
                (!is_original).then(|| Volume { host_path: path.clone(), ..plain })
            }
            DirectorySource::Volume(name) if is_copy => {
                (!self.nodes_with(name).is_empty()).then(|| Volume {
                    kind: VolumeType::Volume,
                    name: name.clone(),
                    seed: mount.name.clone(),
                    sync_seed: true,
                    file_info: mount.file_info.clone(),
                    ..plain
                })
            }
            DirectorySource::Volume(name) => Some(Volume {
                kind: VolumeType::Volume,
                name: name.clone(),
                host_path: String::new(),
                ..mount.clone()
            }),
        }
    }

    /// Tells the user if the service does not get the files next to the Compose file.
    fn report(
        &self,
        mount: &DirectoryMount,
        converted: &Volume,
        (source, is_synced): (&DirectorySource, bool),
        result: &mut ReusedDirectories,
    ) {
        let is_on_node = converted.kind == VolumeType::Bind;
        let place = match source {
            DirectorySource::Volume(name) if is_on_node => {
                format!("the volume `{}/{name}`", self.group)
            }
            DirectorySource::Host { node, path } if *path != converted.host_path => {
                format!("`{path}` on {}", self.node_name(*node))
            }
            _ => return,
        };
        let fact = format!("{}: the data of `{}` is in {place}", mount.position, mount.written);
        let here = "`--here` mounts this machine's directory instead, without that data";
        if !is_on_node {
            let copied = if is_synced { "only changes" } else { "no files" };
            result.warnings.push(format!("{fact}, which is mounted; {copied} are copied there"));
        } else if matches!(source, DirectorySource::Host { node, .. } if *node != self.this_node) {
            result.refusals.push((fact, format!("apply the project on that machine; {here}")));
        } else {
            result.warnings.push(format!("{fact}, which is mounted; {here}"));
        }
    }

    /// Replaces the `volume` objects that the conversion made for directories with those in use.
    fn replace_volume_objects(
        &self,
        definitions: &mut Vec<Definition>,
        converted: &[Converted<'_>],
        result: &mut ReusedDirectories,
    ) {
        let generated = converted.iter().filter(|(_, it)| it.kind == VolumeType::Volume);
        let generated: BTreeSet<&String> = generated.map(|(_, it)| &it.name).collect();
        let used = result.directories.iter().filter_map(|(path, source)| match source {
            DirectorySource::Volume(name) => Some((name, path)),
            DirectorySource::Host { .. } => None,
        });
        let used: BTreeMap<_, _> = used.collect();
        let is_volume = |it: &Definition| it.kind() == Kind::Volume && it.meta.group == self.group;
        definitions.retain(|it| {
            !is_volume(it) || !generated.contains(&it.meta.name) || used.contains_key(&it.meta.name)
        });
        for (name, path) in used.into_iter().filter(|(name, _)| !generated.contains(name)) {
            if definitions.iter().any(|it| is_volume(it) && it.meta.name == *name) {
                let message = format!("the volume `{name}` has the data of the directory `{path}`");
                result.refusals.push((message, "give the declared volume another name".to_owned()));
                continue;
            }
            let meta = Meta { group: self.group.to_owned(), name: name.clone(), ..Meta::default() };
            let spec =
                Spec::Volume(self.volumes.get(&**name).copied().cloned().unwrap_or_default());
            definitions.insert(0, Definition { prefix: DEFAULT_PREFIX.to_owned(), meta, spec });
        }
    }

    /// Returns the stored service's mount of the same source at the same path.
    fn stored_mount(&self, service: &str, mount: &Volume) -> Option<&Volume> {
        let stored = mount_at(self.services.get(service)?.0, &mount.mount_point)?;
        (stored.kind == mount.kind && source_name(stored) == source_name(mount)).then_some(stored)
    }

    /// Returns the nodes on which services have written to a `volume` object.
    fn nodes_with(&self, volume: &str) -> BTreeSet<u64> {
        let source = self.volumes.get(volume).map(|it| it.name_on_engine(self.group, volume));
        let all = self.locations.iter().map(|(_, it)| it);
        all.filter(|it| it.kind == VolumeOrigin::Volume && Some(&it.source) == source.as_ref())
            .map(|it| it.node)
            .collect()
    }

    fn node_name(&self, id: u64) -> String {
        self.nodes.get(&id).map_or_else(|| format!("node {id}"), |name| format!("node `{name}`"))
    }
}

/// The services that are being applied, by name.
type Services<'a> = BTreeMap<&'a str, &'a mut ContainersSpec>;

/// A mount of a directory, and what the conversion made of it.
type Converted<'a> = (&'a DirectoryMount, Volume);

fn mount_at<'s>(spec: &'s ContainersSpec, mount_point: &str) -> Option<&'s Volume> {
    spec.volumes.iter().find(|it| it.mount_point == mount_point)
}

fn source_name(mount: &Volume) -> &str {
    if mount.kind == VolumeType::Bind { &mount.host_path } else { &mount.name }
}
