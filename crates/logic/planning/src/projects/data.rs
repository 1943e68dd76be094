//! Keeps the services of Compose projects with their data. [`DeployedProject`] decides; this module
//! reads what it needs, and records what each directory has become.

use std::collections::{BTreeMap, BTreeSet};

use smr_compose::{DeployedProject, may_need_one_host};
use smr_keyspace::{ASSIGNMENTS, DIRECTORIES, NODES, OBJECTS};
use smr_model::{
    Definition, DirectoryMount, ObjectKey, ProjectDirectories, ReplicaKey, ReplicaVolumes, Spec,
    VolumeScope,
};
use smr_wire::{ErrorDetail, Warning};

use crate::{
    Error, ObjectSnapshot, Planner,
    projects::{left_data::check_added_replicas, take_overs::TakenOver},
};

/// The result of [`Planner::plan_data`].
#[derive(Debug, Clone, Default)]
pub struct ProjectData {
    /// The mounted directories by group.
    pub(crate) directories: BTreeMap<String, ProjectDirectories>,
    /// The mounts of those that become a new volume without any files.
    pub(crate) starting_empty: Vec<DirectoryMount>,
    /// The `container_name` of each new service whose container gets a generated name instead.
    pub(crate) unused_names: BTreeMap<ObjectKey, String>,
    /// Where a service does not get what its file suggests.
    pub warnings: Vec<Warning>,
}

/// Returns the names of a project's volumes whose driver may provide them on several nodes.
fn remote_volumes(project: &DeployedProject<'_>, definitions: &[Definition]) -> Vec<String> {
    let mut volumes = project.volumes.clone();
    for it in definitions.iter().filter(|it| it.meta.group == project.group) {
        if let Spec::Volume(spec) = &it.spec {
            volumes.insert(&it.meta.name, spec);
        }
    }
    volumes.retain(|_, it| !smr_model::is_on_one_node(&it.driver, &it.driver_opts));
    volumes.into_keys().map(str::to_owned).collect()
}

impl Planner<'_> {
    /// Changes the Compose services among `definitions` so that they mount the data that their
    /// projects have, and share a node where they must. `is_moving_here` is `--here`.
    pub fn plan_data(
        &self,
        definitions: &mut Vec<Definition>,
        mounts: &[DirectoryMount],
        is_service: &(dyn Fn(&ObjectKey) -> bool + Sync),
        is_moving_here: bool,
        taken_over: &TakenOver,
    ) -> Result<ProjectData, Error> {
        let mut data =
            self.fit_mounts(definitions, mounts, is_service, is_moving_here, taken_over)?;
        data.warnings.extend(self.defend_own_names(definitions, is_service)?);
        data.warnings.extend(self.fit_to_hosts(definitions, is_service, is_moving_here)?);

        data.unused_names = self.name_containers(definitions, taken_over)?;
        self.keep_on_old_nodes(definitions, taken_over, is_moving_here)?;
        Ok(data)
    }

    fn fit_to_hosts(
        &self,
        definitions: &mut [Definition],
        is_service: &(dyn Fn(&ObjectKey) -> bool + Sync),
        is_moving_here: bool,
    ) -> Result<Vec<Warning>, Error> {
        let is_concerned = |it: &&Definition| {
            matches!(&it.spec, Spec::Containers(spec, _) if may_need_one_host(spec) || !spec.aliases.is_empty())
                && is_service(&it.key())
        };
        let groups: BTreeSet<_> =
            definitions.iter().filter(is_concerned).map(|it| it.meta.group.clone()).collect();
        let mut warnings = Vec::new();
        if groups.is_empty() {
            return Ok(warnings);
        }
        let objects = self.stored_objects()?;
        let no_locations = BTreeMap::new();
        for group in groups {
            let mut project = self.deployed_project(&group, &objects, &no_locations)?;
            for name in project.services.keys() {
                let first = self.row(&ASSIGNMENTS.key(ReplicaKey::new(&group, *name, 1)))?;
                project.assigned.extend(first.and_then(|it| Some(((*name).to_owned(), it.node?))));
            }
            for (id, node, _) in NODES.readable(&self.scan(NODES.query())?.kvs) {
                for network in node.external_networks {
                    project.host_networks.entry(network).or_default().insert(id);
                }
            }
            let mut messages = project.moved_aliases(definitions);
            messages.extend(project.keep_on_one_host(definitions, is_moving_here));
            warnings.extend(messages.into_iter().map(|message| Warning { message }));
        }
        Ok(warnings)
    }

    fn fit_mounts(
        &self,
        definitions: &mut Vec<Definition>,
        mounts: &[DirectoryMount],
        is_service: &(dyn Fn(&ObjectKey) -> bool + Sync),
        is_moving_here: bool,
        taken_over: &TakenOver,
    ) -> Result<ProjectData, Error> {
        taken_over.add_kept(definitions, |key| self.has_row(&OBJECTS.key(key)).unwrap_or(true))?;

        let has_mounts = |it: &Definition| matches!(&it.spec, Spec::Containers(spec, _) if !spec.volumes.is_empty());
        let with_directories: BTreeSet<_> = mounts.iter().map(|it| &it.group).collect();
        let services = definitions.iter().filter(|it| {
            with_directories.contains(&it.meta.group) || (has_mounts(it) && is_service(&it.key()))
        });
        let groups: BTreeSet<String> = services.map(|it| it.meta.group.clone()).collect();
        let mut data = ProjectData::default();
        if groups.is_empty() {
            return Ok(data);
        }

        let (objects, locations) = (self.stored_objects()?, self.replica_volumes()?);
        for group in groups {
            let mut project = self.deployed_project(&group, &objects, &locations)?;
            if let Some(directories) = taken_over.new_directories(&group) {
                project.directories.get_or_insert_default().extend(directories.clone());
            }

            let mounts: Vec<_> = mounts.iter().filter(|it| it.group == group).collect();
            let mut reused = project.reuse_directories(definitions, &mounts, is_moving_here);
            if !reused.refusals.is_empty() {
                let detail = |(message, hint)| ErrorDetail {
                    message,
                    hint: Some(hint),
                    ..ErrorDetail::default()
                };
                let details = reused.refusals.into_iter().map(detail).collect();
                return Err(Error::Invalid { details });
            }
            self.require_directory_nodes(
                definitions,
                &mounts,
                &reused.directories,
                &project.locations,
            )?;

            for definition in definitions.iter().filter(|it| it.meta.group == group) {
                self.check_new_global(definition)?;
            }

            let remote = remote_volumes(&project, definitions);
            let own = definitions.iter_mut().filter(|it| it.meta.group == group && has_mounts(it));
            for Definition { meta, spec, .. } in own.filter(|it| is_service(&it.key())) {
                let Spec::Containers(spec, _) = spec else { continue };
                let stored = project.services.get(&*meta.name).map(|(it, _)| *it);
                let mut resolved = spec.clone();
                self.resolve_port_modes(&group, &mut resolved, stored)?;
                // Replicas on one node can each get a port of a range.
                let has_host_ports = smr_model::port_ranges(&resolved.ports)
                    .any(|(port, range)| !port.is_ingress() && range.fixed_host().is_some());
                if has_host_ports {
                    check_added_replicas(&format!("{group}/{}", meta.name), spec, stored, &remote)?;
                }
                reused.warnings.extend(project.share_volumes(
                    &meta.name,
                    spec,
                    has_host_ports,
                    &remote,
                ));
            }

            data.warnings.extend(reused.warnings.into_iter().map(|message| Warning { message }));
            let empty = mounts.iter().filter(|it| reused.starting_empty.contains(&it.written));
            data.starting_empty.extend(empty.map(|it| (*it).clone()));
            data.directories.insert(group.clone(), reused.directories);
        }
        Ok(data)
    }

    /// Like [`plan_data`](Self::plan_data), for a patch of `stored` that adds replicas.
    pub fn fit_added_replicas(
        &self,
        patched: &mut Vec<Definition>,
        stored: &Definition,
    ) -> Result<Vec<Warning>, Error> {
        let count = |it: &Definition| match &it.spec {
            Spec::Containers(spec, _) => spec.replica_count(),
            _ => 0,
        };
        if patched.iter().all(|it| count(it) <= count(stored)) {
            return Ok(Vec::new());
        }
        let objects = self.project(&stored.meta.group)?.objects;
        let taken_over = self.taken_over(patched, None)?;
        Ok(self
            .fit_mounts(patched, &[], &|key| objects.contains(key), false, &taken_over)?
            .warnings)
    }

    /// Collects what a group's project has: services, volumes, directories and the places of its data.
    pub fn deployed_project<'a>(
        &self,
        group: &'a str,
        objects: &'a ObjectSnapshot,
        locations: &'a BTreeMap<ReplicaKey, ReplicaVolumes>,
    ) -> Result<DeployedProject<'a>, Error> {
        let mut project = DeployedProject {
            group,
            directories: self.row(&DIRECTORIES.key(group))?,
            nodes: self.node_names()?,
            this_node: self.node_id,
            ..DeployedProject::default()
        };
        project.nodes.entry(self.node_id).or_insert_with(|| self.node_name.to_owned());
        let first = project.nodes.keys().next().copied().unwrap_or_default();
        for object in objects.objects.iter().filter(|it| it.definition.meta.group == group) {
            let name = object.definition.meta.name.as_str();
            let home = if object.home == 0 { first } else { object.home };
            match &object.definition.spec {
                Spec::Containers(spec, _) => drop(project.services.insert(name, (spec, home))),
                Spec::Volume(spec) => drop(project.volumes.insert(name, spec)),
                Spec::Resource(spec) => drop(project.resources.insert(name, spec)),
                _ => {}
            }
        }
        for (replica, known) in locations.iter().filter(|(it, _)| it.group == group) {
            let local =
                known.volumes.iter().filter(|it| it.facts.scope != Some(VolumeScope::Shared));
            project.locations.extend(local.map(|it| (replica.name.as_str(), it)));
        }
        Ok(project)
    }
}
