//! What a manager works out for a restricted worker, and what the worker leaves to its manager.

use std::{collections::BTreeSet, sync::Arc};

use futures_util::future::BoxFuture;
use smr_keyspace::{
    ASSIGNMENTS, IMAGES, NODE_SETTINGS, OBJECTS, PULLED_IMAGES, STATUSES, WITHHELD,
};
use smr_model::{
    Feature, ObjectKey, ReplicaKey, Spec, VolumeClaim, confidential, full_image_name,
    registry_logins,
};
use smr_placement::RecordedImage;
use smr_planning::images;
use smr_reconcile::{BackupTarget, NodeFacts};

use crate::{ClaimError, Control, Error, NodesHandle};

/// The requests of a restricted worker that need rows which it does not have.
pub trait Manager: Send + Sync + 'static {
    /// Has the manager run [`claim_volumes`](crate::DataHandle::claim_volumes), and returns once the
    /// mirror has the result.
    fn claim_volumes<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        claims: &'a [VolumeClaim],
    ) -> BoxFuture<'a, Result<(), ClaimError>>;

    /// Has the manager record the image of a replica's release, if its registry confirms it.
    fn record_image<'a>(
        &'a self,
        replica: &'a ReplicaKey,
        tag: &'a str,
        image: &'a RecordedImage,
    ) -> BoxFuture<'a, ()>;

    /// Has the manager remove this worker from the cluster.
    fn leave(&self) -> BoxFuture<'_, Result<(), Error>>;
}

/// Returns `GROUP/NAME`.
fn target_name(target: &ObjectKey) -> String {
    format!("{}/{}", target.group, target.name)
}

impl Control {
    /// Returns whether this node is a restricted worker, and so has only a part of the keyspace.
    pub fn is_restricted_worker(&self) -> bool {
        self.store().is_mirror()
    }
}

impl<'a> NodesHandle<'a> {
    /// Returns whether this node gets the keys and passwords of routes, and `custom` objects.
    pub fn is_manager_or_edge(self) -> bool {
        let settings =
            || self.control.row(&NODE_SETTINGS.key(self.control.node_id())).ok().flatten();
        !self.control.is_restricted_worker() || settings().is_some_and(|it| it.is_edge())
    }

    /// Sets the manager of this restricted worker. Only the first call has an effect.
    pub fn set_manager(self, manager: Arc<dyn Manager>) {
        let _ = self.control.inner.manager.set(manager);
    }

    /// Returns the manager, if this node is a restricted worker.
    pub fn manager(self) -> Option<&'a dyn Manager> {
        self.control.inner.manager.get().map(|it| &**it)
    }

    /// Fails if a member lacks a feature that concerns the whole cluster.
    pub fn require_feature(self, feature: Feature) -> Result<(), Error> {
        self.older_node(feature)?.map_or(Ok(()), |node| Err(Error::OlderMember { feature, node }))
    }

    /// Returns the keys of the rows from which a node builds a replica at a generation, whether they
    /// exist or not.
    pub fn references_of(
        self,
        replica: &ReplicaKey,
        generation: u64,
        node_id: u64,
    ) -> Result<BTreeSet<String>, Error> {
        let Some(object) = self.control.objects().generation(&replica.object(), generation)? else {
            return Ok(BTreeSet::new());
        };
        let name = self.member(node_id)?.map(|it| it.name).unwrap_or_default();
        let node = NodeFacts { name, is_origin: object.home == node_id };
        let object = object.into_runnable();
        let mut keys = self.control.planner().rendered_from(&object, replica.index, &node)?;
        for image in images(&object.definition) {
            keys.extend([IMAGES, PULLED_IMAGES].map(|it| it.path(full_image_name(&image))));
            for login in registry_logins(&image) {
                keys.insert(OBJECTS.path(&login));
                // A login for a shorter path may open the images of other projects.
                if self.control.has_row(&OBJECTS.key(&login))? {
                    break;
                }
            }
        }
        if matches!(&object.definition.spec, Spec::Containers(spec, _) if spec.volumes.iter().any(|it| it.movable))
        {
            // What that mark means depends on whether a Compose file has set it.
            keys.extend(crate::ProjectsHandle::project_keys(&replica.group));
        }
        let current = self.control.stored_object(&replica.object())?.map(|it| it.definition.spec);
        if let Some(Spec::Containers(spec, _)) = current
            && let Some(key) = spec.backup_target()
        {
            let (target, used) = self.backup_target(&key);
            let settings = self.control.row(&NODE_SETTINGS.key(node_id))?.unwrap_or_default();
            let is_allowed = target.is_ok_and(|it| it.spec.allow_workers)
                || settings.backup_targets().any(|it| it == target_name(&key));
            keys.extend(
                used.iter().map(|it| OBJECTS.path(it) + if is_allowed { "" } else { WITHHELD }),
            );
        }
        Ok(keys)
    }

    /// Renders a backup target, and returns the keys of the objects that it is made from.
    pub fn backup_target(
        self,
        key: &ObjectKey,
    ) -> (Result<BackupTarget, String>, BTreeSet<ObjectKey>) {
        smr_reconcile::backup_target(key, &|key| {
            Some(self.control.stored_object(key).ok()??.definition)
        })
    }

    /// Returns the backup targets without `allowWorkers` of the replicas, data and standbys on a
    /// node, as `GROUP/NAME`.
    pub fn backup_targets_used_on(self, node: u64) -> Result<BTreeSet<String>, Error> {
        let (assigned, copies) =
            (self.control.rows(&ASSIGNMENTS)?, self.control.rows(&smr_keyspace::COPIES)?);
        let assigned = assigned.into_iter().filter(|(_, it)| it.node == Some(node));
        let mut located = self.control.data().replica_volumes()?;
        located.retain(|_, it| it.volumes.iter().any(|volume| volume.node == node));
        let copied = copies.into_iter().filter(|((_, on), _)| *on == node);

        let mut services: BTreeSet<_> = assigned.map(|(replica, _)| replica.object()).collect();
        services.extend(located.keys().map(ReplicaKey::object));
        services.extend(copied.flat_map(|(_, copy)| copy.set.members).map(|it| it.key.object()));

        let mut targets = BTreeSet::new();
        for service in services {
            let spec = self.control.stored_object(&service)?.map(|it| it.definition.spec);
            let Some(Spec::Containers(spec, _)) = spec else { continue };
            targets.extend(spec.backup_target().filter(|key| !self.allows_workers(key)));
        }
        Ok(targets.iter().map(target_name).collect())
    }

    /// Returns whether a backup target has `allowWorkers`.
    pub(crate) fn allows_workers(self, target: &ObjectKey) -> bool {
        let spec = self.control.stored_object(target).ok().flatten().map(|it| it.definition.spec);
        matches!(spec, Some(Spec::Backuptarget(spec)) if spec.allow_workers)
    }

    /// Returns the confidential objects that a node's replicas use, or used when it last reported.
    pub fn secrets_of_node(self, node: u64) -> Result<BTreeSet<ObjectKey>, Error> {
        let (assigned, reported) =
            (self.control.scan(ASSIGNMENTS.query())?.kvs, self.control.scan(STATUSES.query())?.kvs);
        let assigned = ASSIGNMENTS.readable(&assigned).filter(|(_, it, _)| it.node == Some(node));
        let reported = STATUSES.readable(&reported).filter(|((_, of), ..)| *of == node);
        let replicas = assigned.map(|(key, it, _)| (key, it.generation));
        let mut secrets = BTreeSet::new();
        for (replica, generation) in
            replicas.chain(reported.map(|((key, _), it, _)| (key, it.generation)))
        {
            for key in self.references_of(&replica, generation, node).unwrap_or_default() {
                let object = OBJECTS.parse(&key).filter(|it| !confidential(it.kind).is_empty());
                secrets.extend(
                    object.filter(|it| self.control.has_row(&OBJECTS.key(it)).unwrap_or(true)),
                );
            }
        }
        Ok(secrets)
    }

    /// Returns the images of the replicas that a node has or gets: each tag, and the tag with
    /// each digest that it may stand for.
    pub fn images_of_node(self, node: u64) -> Result<BTreeSet<String>, Error> {
        let rows = self.control.scan(ASSIGNMENTS.query())?.kvs;
        let assigned = ASSIGNMENTS.readable(&rows).filter(|(_, it, _)| it.node == Some(node));
        let mut assigned: BTreeSet<_> =
            assigned.map(|(key, it, _)| (key.object(), it.generation)).collect();
        let copies = self.control.rows(&smr_keyspace::COPIES)?.into_iter();
        let received = copies.filter(|((_, on), it)| *on == node && it.state.receives());
        assigned.extend(
            received.flat_map(|it| it.1.set.members).map(|it| (it.key.object(), it.generation)),
        );
        let mut all = BTreeSet::new();
        for (key, generation) in assigned {
            let Ok(Some(object)) = self.control.objects().generation(&key, generation) else {
                continue;
            };
            all.extend(self.control.planner().large_images(&object).unwrap_or_default());
            for image in images(&object.definition) {
                let recorded =
                    object.inputs.recorded.0.get(&image).into_iter().flat_map(|it| &it.0);
                let digests = recorded.map(|it| it.identity());
                let digests = digests.chain(object.inputs.images.get(&image).map(String::as_str));
                all.extend(digests.map(|digest| format!("{image}@{digest}")));
                all.insert(image);
            }
        }
        Ok(all)
    }
}
