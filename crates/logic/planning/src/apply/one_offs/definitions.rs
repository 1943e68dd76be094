//! Derives the definitions of a temporary service from those of a project's files.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    Definition, Kind, Meta, ObjectKey, Spec, annotations,
    spec::{ContainersSpec, Placement, Strategy, Volume, VolumeType},
};

use super::TemporaryService;
use crate::{DecryptedObject, containers};

/// The node that a command should run on.
#[derive(Clone, Copy)]
pub(super) enum NodeChoice {
    /// That of a replica with data. Even shared storage must not get a writer on another node.
    Required(u64),
    Preferred(u64),
    Any,
}

/// A project's files, and how they relate to the cluster.
pub(super) struct Files<'a> {
    pub(super) all: &'a [Definition],
    /// The objects that an apply would create or change.
    pub(super) changed: &'a BTreeSet<ObjectKey>,
    pub(super) deployed: &'a [&'a DecryptedObject],
    pub(super) temporary: &'a TemporaryService,
}

/// The copies of secrets and resources, by the keys of their originals.
type Copies = BTreeMap<ObjectKey, Definition>;

impl Files<'_> {
    /// Returns what to store: the missing networks and volumes, copies of changed files, and the service.
    pub(super) fn definitions_for(
        &self,
        service: &Definition,
        place: NodeChoice,
    ) -> Vec<Definition> {
        let Some(original) = containers(service) else { return Vec::new() };
        let mut spec = without_serving(original);
        spec.placement = self.placement(service, original, place);

        let mut copies = Copies::new();
        for file in spec.resources.iter_mut().filter(|it| it.group == service.meta.group) {
            self.use_copy(Kind::Resource, &mut file.name, &mut copies);
        }
        for file in spec.secrets.iter_mut().filter(|it| it.group == service.meta.group) {
            self.use_copy(Kind::Secret, &mut file.name, &mut copies);
        }
        for mount in &mut spec.volumes {
            // A sync would bring the new files to the running service.
            mount.sync_seed &= !self.is_in_use(mount);
            let is_files = mount.kind == VolumeType::Files;
            let resource = if is_files { &mut mount.name } else { &mut mount.seed };
            self.use_copy(Kind::Resource, resource, &mut copies);
        }

        let is_missing =
            |it: &&Definition| is_used_by(it, original) && !self.is_deployed(&it.key());
        let missing = self.all.iter().filter(is_missing).cloned();
        let spec = Spec::Containers(Box::new(spec), None);
        let own = self.temporary_object(service, self.temporary.replica().name, spec);
        missing.chain(copies.into_values()).chain([own]).collect()
    }

    fn temporary_object(&self, original: &Definition, name: String, spec: Spec) -> Definition {
        let mark = serde_json::to_string(self.temporary).expect("its fields always serialize");
        let mut meta = Meta { group: original.meta.group.clone(), name, ..Meta::default() };
        meta.annotations.insert(annotations::TEMPORARY.to_owned(), mark);
        Definition { prefix: original.prefix.clone(), meta, spec }
    }

    /// Replaces the name of an object with that of a copy, if the cluster has other contents.
    fn use_copy(&self, kind: Kind, name: &mut String, copies: &mut Copies) {
        let key = ObjectKey::new(kind, &self.temporary.group, &*name);
        let Some(original) = self.all.iter().find(|it| it.key() == key) else { return };

        // A secret of a Compose file is mounted through a resource that looks it up.
        let mut spec = original.spec.clone();
        if let Spec::Resource(files) = &mut spec {
            let lookup = format!("(( lookup \"secret/{}/", key.group);
            for text in files.data.values_mut().chain(files.binary_data.values_mut()) {
                let parts = text.strip_prefix(&lookup).and_then(|it| it.split_once(':'));
                let Some((secret, rest)) = parts else { continue };
                let mut secret = secret.to_owned();
                self.use_copy(Kind::Secret, &mut secret, copies);
                *text = format!("{lookup}{secret}:{rest}");
            }
        }

        if self.changed.contains(&key) || spec != original.spec {
            // Nodes recognize a secret by the start of its name, and keep it in memory.
            *name = self.temporary.name_for(name);
            copies.insert(key, self.temporary_object(original, name.clone(), spec));
        }
    }

    fn is_deployed(&self, key: &ObjectKey) -> bool {
        self.deployed.iter().any(|it| it.key() == *key)
    }

    /// Returns whether a deployed service of the project has the same volume or host path.
    fn is_in_use(&self, mount: &Volume) -> bool {
        let own =
            self.deployed.iter().filter(|it| it.definition.meta.group == self.temporary.group);
        let mut mounts = own.filter_map(|it| containers(&it.definition)).flat_map(|it| &it.volumes);
        mounts.any(|it| (&it.name, &it.host_path) == (&mount.name, &mount.host_path))
    }

    fn placement(
        &self,
        service: &Definition,
        spec: &ContainersSpec,
        place: NodeChoice,
    ) -> Option<Placement> {
        if let NodeChoice::Required(node) = place {
            let constraints = vec![format!("node.id=={node}")];
            return Some(Placement { constraints, ..Placement::default() });
        }
        // Without rules, it runs where it is applied.
        let rules = spec.placement.as_ref()?;

        // The services that share its node will need its new volumes on one that their rules allow.
        let leader = leader_of(service);
        let together = self.all.iter().filter(|it| leader_of(it) == leader);
        let of_others = together.filter_map(|it| containers(it)?.placement.as_ref());
        let mut constraints: BTreeSet<String> =
            of_others.flat_map(|it| &it.constraints).cloned().collect();
        if let NodeChoice::Preferred(node) = place {
            constraints.insert(format!("node.id==~{node}"));
        }

        let has_leader = self.is_deployed(&leader);
        Some(Placement {
            strategy: rules.strategy.map(|_| Strategy::Spread),
            constraints: constraints.into_iter().collect(),
            affinity: if has_leader { rules.affinity.clone() } else { Vec::new() },
            platforms: rules.platforms.clone(),
            ..Placement::default()
        })
    }
}

/// Returns the service that determines the node of this one.
fn leader_of(service: &Definition) -> ObjectKey {
    let rules = containers(service).and_then(|spec| spec.placement.as_ref());
    let affinity = rules.and_then(|it| it.affinity.iter().find(|it| !it.starts_with('~')));
    let name = affinity.and_then(|it| it.rsplit('/').next()).unwrap_or(&service.meta.name);
    ObjectKey::new(Kind::Containers, &service.meta.group, name)
}

/// Returns whether an object is a network or a volume of a service.
fn is_used_by(object: &Definition, spec: &ContainersSpec) -> bool {
    let name = &object.meta.name;
    match object.kind() {
        Kind::Network => spec.networks.iter().any(|it| it.name.eq_ignore_ascii_case(name)),
        Kind::Volume => {
            spec.volumes.iter().any(|it| it.kind == VolumeType::Volume && it.name == *name)
        }
        _ => false,
    }
}

/// Leaves out what would claim names, ports or capacity, wait for others, or start something.
fn without_serving(original: &ContainersSpec) -> ContainersSpec {
    let mut spec = ContainersSpec {
        replicas: None,
        dependencies: Vec::new(),
        readiness: Vec::new(),
        liveness: Vec::new(),
        aliases: Vec::new(),
        endpoint: None,
        ports: Vec::new(),
        routes: Vec::new(),
        spread: None,
        update: None,
        rollback: None,
        cpu_reservation: None,
        memory_reservation: None,
        max_concurrent: None,
        schedule: None,
        jobs: Vec::new(),
        backup: None,
        standby: None,
        auto_update: None,
        members: None,
        keep_container: false,
        manual_start: false,
        remove_when_done: false,
        engine_name: String::new(),
        post_start: Vec::new(),
        pre_stop: Vec::new(),
        ..original.clone()
    };

    spec.engine.clear_exclusive_addresses();
    for network in &mut spec.networks {
        network.aliases.clear();
        network.engine_aliases.clear();
    }
    // No successor would get the changes.
    for file in &mut spec.resources {
        file.keep_changes = false;
    }
    spec
}
