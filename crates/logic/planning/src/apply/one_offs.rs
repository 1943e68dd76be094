//! Plans the temporary service beside which `smrctl run` starts a command from a project's files.
//!
//! A one-off container takes everything from a replica, but the files may describe one that the cluster
//! does not have yet. So they become a service of their own, which is placed and prepared like any other
//! and starts no container. It borrows the volume records of the real service, and returns them at its end.

mod definitions;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_keyspace::{HOLDS, LOCATIONS, NODES, OBJECTS};
use smr_model::{
    Definition, DirectorySource, Health, Kind, ObjectKey, ReplicaKey, ReplicaVolumes, VolumeOrigin,
    annotations,
};
use smr_reconcile::{Writer, hold_name};
use smr_wire::ApplyAction;

use self::definitions::{Files, NodeChoice};
use crate::{
    Actor, ApplyRequest, Attempt, DecryptedObject, Error, Planner, ProjectData, Resolved, TxnPart,
    apply::objects::Orphans, containers, projects::membership::StoredProjects,
};

/// Identifies the temporary objects of one command. Each of them has it as [`annotations::TEMPORARY`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TemporaryService {
    group: String,
    /// The service of the files that it stands for.
    service: String,
    id: String,
    /// Whether the indexes of that service are node ids.
    is_global: bool,
}

/// The preparation of a command.
pub struct OneOffPlan {
    /// The service to run it beside: the temporary one, or the deployed one if that matches the files.
    pub service: ObjectKey,
    /// The writes; none for the deployed one.
    pub parts: Vec<TxnPart>,
}

impl TemporaryService {
    fn from_annotation(definition: &Definition) -> Option<Self> {
        let text = definition.meta.annotations.get(annotations::TEMPORARY)?;
        serde_json::from_str(text).ok().filter(|it: &Self| it.group == definition.meta.group)
    }

    /// Returns the name of its copy of an object.
    fn name_for(&self, original: &str) -> String {
        format!("{original}-run-{}", self.id)
    }

    fn original(&self) -> ObjectKey {
        ObjectKey::new(Kind::Containers, &self.group, &self.service)
    }

    fn replica(&self) -> ReplicaKey {
        let name = smr_compose::service_object_name(&self.group, &self.name_for(&self.service));
        ReplicaKey::new(&self.group, name, 1)
    }
}

impl Planner<'_> {
    /// Names the temporary service for a command in `service`, which is among the definitions.
    pub fn temporary_service(
        &self,
        definitions: &[Definition],
        service: &ObjectKey,
    ) -> Result<TemporaryService, Error> {
        let spec = definitions.iter().find(|it| it.key() == *service).and_then(containers);
        let spec = spec.ok_or_else(|| not_defined(service))?;

        let seed = format!("{} {}", self.node_id, self.now.as_nanosecond());
        let mut id = self.cipher.fingerprint("temporary", seed.as_bytes());
        id.truncate(6);

        let (group, service) = (service.group.clone(), service.name.clone());
        Ok(TemporaryService { group, service, id, is_global: spec.is_global() })
    }

    /// Plans what a command needs from the project that `attempt` would apply.
    pub fn plan_one_off(
        &self,
        attempt: Attempt<'_>,
        temporary: &TemporaryService,
    ) -> Result<OneOffPlan, Error> {
        let Attempt { request, actor, .. } = attempt;
        let key = temporary.original();

        // The checks of an apply keep files away from the data of others, and from emptied passwords.
        let results = self.plan_apply(attempt)?.results.into_iter().map(|(_, result)| result);
        let changed: BTreeSet<ObjectKey> =
            results.filter(|it| it.action != ApplyAction::Unchanged).map(|it| it.key).collect();

        let (all, data) = self.fitted_definitions(request)?;
        let wanted = all.iter().find(|it| it.key() == key).ok_or_else(|| not_defined(&key))?;
        let objects = self.stored_objects()?.objects;
        let deployed: Vec<&DecryptedObject> =
            objects.iter().map(|it| &**it).filter(|it| !it.definition.is_temporary()).collect();
        let stored = deployed.iter().copied().find(|it| it.key() == key);

        let (_, replicas) = self.replica_views(Some(&key.group), Some(&key.name))?;
        let first = replicas.iter().find_map(|it| Some((&it.status.key, it.assignment.as_ref()?)));
        let replica = first.map(|(replica, _)| replica.clone());
        let replica = replica.unwrap_or_else(|| ReplicaKey::new(&key.group, &key.name, 1));
        let mut known = self.row(&LOCATIONS.key(&replica))?.unwrap_or_default();
        known.volumes.retain(|volume| !volume.is_discarded);

        let place = match first.and_then(|(_, assignment)| assignment.node) {
            Some(node) if !known.is_empty() => NodeChoice::Required(node),
            Some(node) => NodeChoice::Preferred(node),
            None => self.node_with_data(&key.group)?.map_or(NodeChoice::Any, NodeChoice::Preferred),
        };
        let files = Files { all: &all, changed: &changed, deployed: &deployed, temporary };
        let definitions = files.definitions_for(wanted, place);

        // A release that is held back is stored, but its replicas still have the previous generation.
        let is_released = first.zip(stored).is_some_and(|((_, assignment), stored)| {
            assignment.node.is_some() && assignment.generation == stored.generation
        });
        if is_released && !changed.contains(&key) && definitions.len() == 1 {
            return Ok(OneOffPlan { service: key, parts: Vec::new() });
        }
        self.refuse_second_writer(request, wanted, &all, &deployed)?;

        let service = temporary.replica().object();
        let resolved = self.pinned_images(attempt)?.remove(&key).unwrap_or_default();
        let digests = BTreeMap::from([(service.clone(), with_stored_images(resolved, stored))]);
        let own = ApplyRequest::default();
        let orphans = Orphans { leaving: &BTreeSet::new(), omitted: &BTreeSet::new() };
        let planned =
            self.plan_objects(&own, &definitions, &digests, &BTreeMap::new(), orphans, actor)?;

        // The records come first, so that no leader places the service without them.
        let data = directories_of(wanted, data);
        let mut records = self.plan_membership(&own, &StoredProjects::default(), &[], &data)?.part;
        records.add((!known.is_empty()).then(|| LOCATIONS.key(temporary.replica()).put(&known)));

        let records = Some(records).filter(|part| !part.ops.is_empty());
        Ok(OneOffPlan { service, parts: records.into_iter().chain(planned.parts).collect() })
    }

    /// Returns a node with data of a project. Its first release needs all of that on one node.
    fn node_with_data(&self, group: &str) -> Result<Option<u64>, Error> {
        let own = self.replica_volumes()?.into_iter().filter(|(replica, _)| replica.group == group);
        let volumes = own.flat_map(|(_, known)| known.volumes).filter(|it| !it.is_discarded);
        Ok(volumes.max_by_key(|volume| volume.since).map(|volume| volume.node))
    }

    /// Refuses a command where the service itself would wait for another writer, as after a rename.
    fn refuse_second_writer(
        &self,
        request: &ApplyRequest,
        wanted: &Definition,
        all: &[Definition],
        deployed: &[&DecryptedObject],
    ) -> Result<(), Error> {
        let key = wanted.key();
        let stored = deployed.iter().map(|it| &it.definition);
        let volumes = stored.clone().chain(all).filter(|it| it.kind() == Kind::Volume);
        let volumes: BTreeMap<_, _> = volumes.map(|it| (it.key(), it.clone())).collect();

        let Some(writer) = Writer::new(wanted, &volumes) else { return Ok(()) };
        let before = stored.clone().find(|it| it.key() == key);
        let before = before.and_then(|it| Writer::new(it, &volumes));
        let hold = self.row(&HOLDS.key((&key.group, &key.name)))?.unwrap_or_default();

        for object in deployed {
            let other = object.key();
            let is_held = hold.get(&hold_name(&key.group, &other)) == Some(&object.uid);
            let is_omitted = other.group == key.group
                && !request.compose.inactive.contains(&other.name)
                && all.iter().all(|it| it.key() != other);
            if !is_held && !is_omitted {
                continue;
            }

            let Some(theirs) = Writer::new(&object.definition, &volumes) else { continue };
            let is_new = |source: &&str| is_held || !before.iter().any(|it| it.writes_to(source));
            let Some(source) = writer.conflicts(&theirs).find(is_new) else { continue };

            let (_, replicas) = self.replica_views(Some(&other.group), Some(&other.name))?;
            if replicas.iter().any(|it| !it.status.state.is_inactive()) {
                let other = other.short();
                let message =
                    format!("`{other}` is not in the files, and still writes to `{source}`");
                let hint = format!("run `smrctl up` first, or `smrctl stop {other}`");
                return Err(Error::invalid(&key, "spec.volumes", message, hint));
            }
        }
        Ok(())
    }

    /// Plans the removal of the temporary objects. The real service gets the records of new volumes.
    pub fn plan_one_off_end(
        &self,
        temporary: &TemporaryService,
        actor: &Actor,
    ) -> Result<Vec<TxnPart>, Error> {
        let objects = self.stored_objects()?.objects;
        let is_own =
            |it: &Definition| TemporaryService::from_annotation(it).as_ref() == Some(temporary);
        let keys: Vec<_> =
            objects.iter().filter(|it| is_own(&it.definition)).map(|it| it.key()).collect();

        let mut parts = Vec::from_iter(self.return_records(temporary)?);
        parts.extend(self.plan_removal(&keys, None, actor)?.guarded_parts());
        Ok(parts)
    }

    fn return_records(&self, temporary: &TemporaryService) -> Result<Option<TxnPart>, Error> {
        let replica = temporary.replica();
        let path = LOCATIONS.key(&replica);
        let Some((borrowed, seen)) = self.row_with_revision(&path)? else { return Ok(None) };
        let mut part = TxnPart { compares: vec![path.unchanged(seen)], ..TxnPart::default() };

        let node = borrowed.volumes.last().map_or(1, |volume| volume.node as u32);
        let index = if temporary.is_global { node } else { 1 };
        let heir = LOCATIONS.key(ReplicaKey::new(&temporary.group, &temporary.service, index));
        let (before, seen) = self.row_with_revision(&heir)?.unwrap_or_default();
        let is_first = before.is_empty() && !self.has_row(&OBJECTS.key(temporary.original()))?;

        let own_prefix = format!("{}.", replica.generated_name());
        let (mut after, mut discarded) = (before.clone(), ReplicaVolumes::default());
        for mut volume in borrowed.volumes {
            let is_of_image = volume.kind == VolumeOrigin::Image;
            if before.find(&volume).is_none() && (is_first || !is_of_image) {
                after.volumes.push(volume);
            } else if is_of_image && volume.source.starts_with(&own_prefix) {
                // A new image may declare a volume in the place of the service's data. With a record of
                // that, the next release would start on it unchecked. Its node deletes it instead.
                volume.is_discarded = true;
                discarded.volumes.push(volume);
            }
        }

        if after != before {
            part.compares.push(heir.unchanged(seen));
            part.add([heir.put(&after)]);
        }
        part.add([if discarded.is_empty() { path.delete() } else { path.put(&discarded) }]);
        Ok(Some(part))
    }

    /// Returns the temporary services whose node can no longer end them: it is down, gone or restarted.
    pub fn abandoned_one_offs(&self) -> Result<BTreeSet<TemporaryService>, Error> {
        let mut abandoned = BTreeSet::new();

        for object in self.stored_objects()?.objects {
            let Some(temporary) = TemporaryService::from_annotation(&object.definition) else {
                continue;
            };
            let status = self.row(&NODES.key(object.home))?;
            let health = self.node_health()?.remove(&object.home);

            if status.is_none_or(|it| it.started_at > object.created)
                || health.is_some_and(|it| it.state == Health::Down)
            {
                abandoned.insert(temporary);
            }
        }
        Ok(abandoned)
    }
}

fn not_defined(service: &ObjectKey) -> Error {
    Error::invalid(service, "", "the files have no such service", "name one of their services")
}

/// Adds the images that the deployed service has pinned. An apply would keep them too.
fn with_stored_images(mut resolved: Resolved, stored: Option<&DecryptedObject>) -> Resolved {
    let Some(inputs) = stored.map(|it| &it.inputs) else { return resolved };

    for (image, digest) in &inputs.images {
        if !resolved.digests.contains_key(image) {
            resolved.digests.insert(image.clone(), digest.clone());
            resolved.built.extend(inputs.built.get(image).map(|time| (image.clone(), *time)));
            resolved
                .platforms
                .extend(inputs.platforms.get(image).map(|it| (image.clone(), it.clone())));
        }
    }
    resolved
}

/// Keeps the directories that a service mounts. The others must not count as deployed yet.
fn directories_of(service: &Definition, mut data: ProjectData) -> ProjectData {
    let mounts = containers(service).map(|spec| spec.volumes.as_slice()).unwrap_or_default();

    for directories in data.directories.values_mut() {
        directories.retain(|_, source| match source {
            DirectorySource::Volume(name) => mounts.iter().any(|it| it.name == *name),
            DirectorySource::Host { path, .. } => mounts.iter().any(|it| it.host_path == *path),
        });
    }
    data
}
