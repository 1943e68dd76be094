//! Refuses an apply whose services would start without the data of their project. [`Start`] decides;
//! this module shows it the records of other services, which a node does not look at.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::REPLICA_FILES;
use smr_model::{
    Definition, DirectoryMount, DirectorySource, LocatedVolume, ObjectKey, ProjectDirectories,
    ReplicaKey, ReplicaVolumes, Spec, VolumeFacts, VolumeOrigin, full_image_name, is_same_path,
    spec::{ContainersSpec, Strategy, VolumeType},
};
use smr_reconcile::{Start, image_volume, is_mounted_by, pinning_volumes};
use smr_takeover::Refusal;

use crate::{ApplyRequest, Error, Planner};

/// Returns whether the file asks for replicas on several nodes, each with its own data.
fn is_spread_on_purpose(spec: &ContainersSpec) -> bool {
    let count = spec.replica_count();
    spec.placement.as_ref().is_some_and(|it| {
        it.strategy == Some(Strategy::Global)
            || (count > 1 && !it.spread_over.is_empty())
            || it.max_per_node.is_some_and(|most| most < count)
    })
}

/// Refuses further replicas that a host port would send to other nodes, where their volume is a new one.
pub(crate) fn check_added_replicas(
    name: &str,
    spec: &ContainersSpec,
    stored: Option<&ContainersSpec>,
    remote_volumes: &[String],
) -> Result<(), Error> {
    let is_growing = spec.replica_count() > stored.map_or(1, |it| it.replica_count().max(1));
    let volume = spec.volumes.iter().find(|it| {
        it.kind == VolumeType::Volume
            && spec.is_pinned_by(it)
            && !it.name.contains("((")
            && !remote_volumes.contains(&it.name)
    });
    let Some(volume) = volume.filter(|_| is_growing && !is_spread_on_purpose(spec)) else {
        return Ok(());
    };

    let message = format!(
        "the replicas of `{name}` need a node each because of a host port, so all but one would start without \
         the data of the volume `{}`",
        volume.name
    );
    let hint = "give the port `mode: ingress`, or use `x-routes`; `max_replicas_per_node: 1` in `deploy.placement` \
        asks for a volume on each node";
    Err(vec![Refusal::new(message, hint)].into())
}

impl Planner<'_> {
    /// Keeps a service that mounts a project's directory for the first time on the node of its data,
    /// or refuses rules that exclude that node.
    pub(crate) fn require_directory_nodes(
        &self,
        definitions: &mut [Definition],
        mounts: &[&DirectoryMount],
        directories: &ProjectDirectories,
        locations: &[(&str, &LocatedVolume)],
    ) -> Result<(), Error> {
        for mount in mounts {
            let Some(DirectorySource::Host { node, path }) = directories.get(&mount.path) else {
                continue;
            };
            let key = ObjectKey::new(smr_model::Kind::Containers, &mount.group, &mount.service);
            let Some(definition) = definitions.iter_mut().find(|it| it.key() == key) else {
                continue;
            };
            let Spec::Containers(spec, _) = &definition.spec else { continue };
            let records = || locations.iter().filter(|(_, it)| it.source == *path);
            // A replica that has run is held by its own record.
            if spec.placement.is_none()
                || is_spread_on_purpose(spec)
                || records().any(|(service, _)| *service == mount.service)
            {
                continue;
            }

            let on = |node| LocatedVolume {
                kind: VolumeOrigin::Bind,
                source: path.clone(),
                mount_point: mount.mount_point.clone(),
                name: String::new(),
                node,
                since: self.now,
                is_discarded: false,
                facts: VolumeFacts::NEW,
            };
            let is_recorded = records().any(|(_, it)| it.node == *node);
            if !is_recorded && !mount.has_files {
                continue;
            }
            let known = &ReplicaVolumes { volumes: vec![on(*node)] };
            let start = start_without_image(definition, known);
            let allowed = self.allowed_nodes(definition)?;
            if allowed.iter().all(|it| start.data_left_behind(&on(*it)).is_empty()) {
                continue;
            }

            if !allowed.contains(node) {
                let message = format!(
                    "{}: the data of `{}` is on {}, which the placement rules of `{}` exclude, so it would start \
                     without that data",
                    mount.position,
                    mount.written,
                    self.node_names()?.remove(node).unwrap_or_else(|| format!("node {node}")),
                    mount.service
                );
                let hint = "allow that node in `deploy.placement`; `smrctl volume move` moves the data once the \
                    service has run, and an absolute path means the directory of whichever node it gets";
                return Err(vec![Refusal::new(message, hint)].into());
            }
            if let (true, Spec::Containers(spec, _)) = (is_recorded, &mut definition.spec) {
                require_node(spec, *node);
            }
        }
        Ok(())
    }

    /// Refuses a service that becomes global on nodes without its data. Each of them would get a new volume.
    pub(crate) fn check_new_global(&self, definition: &Definition) -> Result<(), Error> {
        let is_global =
            |it: &Definition| matches!(&it.spec, Spec::Containers(spec, _) if spec.is_global());
        if !is_global(definition) {
            return Ok(());
        }
        let key = definition.key();
        let stored = self.stored_object(&key)?.filter(|it| !is_global(&it.definition));
        let known =
            self.row(&smr_keyspace::LOCATIONS.key(ReplicaKey::new(&key.group, &key.name, 1)))?;
        let (Some(stored), Some(known)) = (stored, known) else { return Ok(()) };

        let pins = smr_reconcile::pinning_volumes(&known, &stored.definition).into_iter();
        let written: Vec<_> =
            pins.filter(|(_, is_written)| *is_written).map(|(it, _)| it.clone()).collect();
        let allowed = self.allowed_nodes(definition)?;
        let is_left =
            |it: &&LocatedVolume| is_mounted_by(it, definition) && !allowed.contains(&it.node);
        let Some(data) = written.iter().find(is_left) else { return Ok(()) };

        let service = format!("{}/{}", key.group, key.name);
        let node =
            self.member(data.node)?.map_or_else(|| format!("node {}", data.node), |it| it.name);
        let message = format!(
            "with `mode: global`, `{service}` would start empty, because its constraints exclude {node}, which has \
             its data in `{}`",
            data.source
        );
        let hint =
            format!("allow that node, or move the data first: `smrctl volume move {service} NODE`");
        Err(vec![Refusal::new(message, hint)].into())
    }

    /// Returns those of the `omitted` services that the request may have renamed. A further file cannot
    /// rename a service that stays, and that was never released with one of its own.
    pub(crate) fn possibly_renamed<'k>(
        &self,
        request: &ApplyRequest,
        omitted: &BTreeSet<&'k ObjectKey>,
        leaving: &BTreeSet<ObjectKey>,
    ) -> Result<BTreeSet<&'k ObjectKey>, Error> {
        let mut keys = omitted.clone();
        let Some(first) = keys.first().filter(|_| request.compose.is_further_file) else {
            return Ok(keys);
        };

        let own = request.definitions.iter().filter(|it| it.kind() == smr_model::Kind::Containers);
        let own: Vec<&String> = own.map(|it| &it.meta.name).collect();
        let mut releases = self.release_records(&first.group)?.0;
        releases.retain(|it| own.iter().any(|name| it.services.contains_key(*name)));

        keys.retain(|key| {
            leaving.contains(*key) || releases.iter().any(|it| it.services.contains_key(&key.name))
        });
        Ok(keys)
    }

    /// Refuses a new service that looks like one of the `omitted` under another name, if it would not
    /// have that one's volumes, or what it has written to single files.
    pub(crate) fn check_renames(
        &self,
        definitions: &[Definition],
        omitted: &BTreeSet<&ObjectKey>,
    ) -> Result<(), Error> {
        if omitted.is_empty() {
            return Ok(());
        }
        let stored = self.stored_objects()?;
        let stored: BTreeMap<_, _> =
            stored.objects.iter().map(|it| (it.key(), &it.definition)).collect();

        let is_successor = |it: &Definition, old: &Definition| {
            it.meta.group == old.meta.group
                && !stored.contains_key(&it.key())
                && has_image_of(it, old)
        };

        let records = self.scan(REPLICA_FILES.query())?;
        for (replica, record, _) in REPLICA_FILES.readable(&records.kvs) {
            let key = replica.object();
            let is_left = record.has_writes && omitted.contains(&key);
            let Some(old) = stored.get(&key).filter(|_| is_left) else { continue };

            for definition in definitions.iter().filter(|it| is_successor(it, old)) {
                check_written_files(old, definition)?;
            }
        }

        for (replica, known) in self.replica_volumes()? {
            let key = replica.object();
            let Some(old) = stored.get(&key).filter(|_| omitted.contains(&key)) else { continue };

            for definition in definitions.iter().filter(|it| is_successor(it, old)) {
                let Some(data) = lost_by_rename(old, &known, definition, definitions) else {
                    continue;
                };
                let (old, new) = (key.short(), definition.key().short());
                let message = format!(
                    "`{new}` would replace `{old}` without its data at `{}`, because it does not mount the volume `{}`",
                    data.mount_point, data.source
                );
                let hint = format!(
                    "keep the name, or mount that volume with `external: true`; to start without the data, which \
                     stays, run `smrctl remove {old}` first"
                );
                return Err(Error::invalid(&definition.key(), "meta.name", message, hint));
            }
        }
        Ok(())
    }
}

/// A preference yields to a node that is down, or to a port that a predecessor holds. A requirement
/// would leave no node for a standby.
fn require_node(spec: &mut ContainersSpec, node: u64) {
    let (required, preferred) = (format!("node.id=={node}"), format!("node.id==~{node}"));
    let Some(placement) = spec.placement.as_mut().filter(|_| spec.standby.is_none()) else {
        return;
    };
    if let Some(rule) = placement.constraints.iter_mut().find(|rule| **rule == preferred) {
        *rule = required;
    }
}

fn has_image_of(one: &Definition, other: &Definition) -> bool {
    matches!((&one.spec, &other.spec), (Spec::Containers(one, _), Spec::Containers(other, _))
        if full_image_name(&one.image) == full_image_name(&other.image))
}

/// Refuses a successor that mounts a file which the service `old` may have written to.
fn check_written_files(old: &Definition, definition: &Definition) -> Result<(), Error> {
    let lasting_paths = |it: &Definition| -> BTreeSet<String> {
        let Spec::Containers(spec, _) = &it.spec else { return BTreeSet::new() };
        let files = spec.resources.iter().filter(|file| file.keep_changes && !file.read_only);
        files.map(|file| file.mount_point.clone()).collect()
    };
    let Some(path) = (&lasting_paths(old) & &lasting_paths(definition)).pop_first() else {
        return Ok(());
    };

    let (old, new) = (old.key().short(), definition.key().short());
    let message = format!(
        "`{new}` would replace `{old}` without what that has written to files like `{path}`"
    );
    let hint = format!(
        "keep the name, or copy them into the project with `smrctl cp`, and run `smrctl remove {old}` first"
    );
    Err(Error::invalid(&definition.key(), "meta.name", message, hint))
}

/// Returns a volume of the service `old` that `definition` would replace by one of its own.
fn lost_by_rename<'v>(
    old: &Definition,
    known: &'v ReplicaVolumes,
    definition: &Definition,
    applied: &[Definition],
) -> Option<&'v LocatedVolume> {
    let (Spec::Containers(old_spec, _), Spec::Containers(spec, _)) = (&old.spec, &definition.spec)
    else {
        return None;
    };
    let replica = ReplicaKey::new(&definition.meta.group, &definition.meta.name, 1);

    let is_lost = |data: &&LocatedVolume| {
        let mount = spec.volumes.iter().find(|it| is_same_path(&it.mount_point, &data.mount_point));
        let new = LocatedVolume {
            kind: if mount.is_some() { VolumeOrigin::Volume } else { VolumeOrigin::Image },
            source: image_volume(&replica.generated_name(), &data.mount_point),
            name: mount.map(|it| it.name.clone()).unwrap_or_default(),
            ..(*data).clone()
        };
        let known = &ReplicaVolumes { volumes: vec![(*data).clone()] };
        !start_without_image(definition, known).data_left_behind(&new).is_empty()
    };
    let is_named_after_service =
        |data: &LocatedVolume| data.kind == VolumeOrigin::Image || data.name.contains("((");
    // One image often serves several programs, and only some of them need the data.
    let is_same_program = (&old_spec.entrypoint, &old_spec.args) == (&spec.entrypoint, &spec.args);
    let is_dropped = |data: &LocatedVolume| {
        !spec.volumes.iter().any(|it| is_same_path(&it.mount_point, &data.mount_point))
            && !applied.iter().any(|it| is_mounted_by(data, it))
    };

    let candidates = pinning_volumes(known, old).into_iter().filter(|(data, is_written)| {
        is_named_after_service(data) || (is_same_program && *is_written && is_dropped(data))
    });
    candidates.map(|(data, _)| data).find(is_lost)
}

/// Returns a start as an apply foresees it, which knows neither the image nor the previous container.
fn start_without_image<'a>(definition: &'a Definition, known: &'a ReplicaVolumes) -> Start<'a> {
    Start {
        definition,
        known,
        image_volumes: &[],
        previous_mounts: None,
        previous_image_volumes: &[],
    }
}
