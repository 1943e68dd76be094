//! Starts, stops and removes kept containers (`keepContainer`).

use smr_keyspace::{ASSIGNMENTS, LOCATIONS, OBJECTS, RUNS, STATUSES, STOPS};
use smr_model::{
    Kind, LocatedVolume, ObjectKey, ReplicaKey, ReplicaState, ReplicaStatus, ReplicaVolumes, Spec,
    StartIntent, StartRequest, StartState, StoppedReplicas, VolumeOrigin,
    annotations::DOCKER_REQUEST, docker_names,
};
use smr_planning::{Actor, DecryptedObject};
use smr_reconcile::image_volume;
use smr_state::{Compare, Revision};

use crate::{Error, ReplicasHandle, Transaction, now, replicas::stops::write_stops, store_volumes};

impl ReplicasHandle<'_> {
    /// Returns the run state of a replica and its revision, from the local copy.
    pub fn start_state(self, replica: &ReplicaKey) -> Result<(StartState, Revision), Error> {
        Ok(self.control.row_with_revision(&RUNS.key(replica))?.unwrap_or_default())
    }

    /// Returns the status of a replica on its assigned node, from the local copy.
    pub fn assigned_status(self, replica: &ReplicaKey) -> Result<Option<ReplicaStatus>, Error> {
        let assignment = self.control.row(&ASSIGNMENTS.key(replica))?;
        let Some(node) = assignment.and_then(|it| it.node) else { return Ok(None) };
        self.control.row(&STATUSES.key((replica, node)))
    }

    /// Stores a start, stop or restart request for a kept container and returns the resulting
    /// state. The caller must have passed a read barrier. A start also cancels a previous
    /// `smrctl stop`.
    pub async fn request_start(
        self,
        replica: &ReplicaKey,
        request: &StartRequest,
        actor: &Actor,
    ) -> Result<StartState, Error> {
        let (key, path) = (replica.object(), RUNS.key(replica));
        let verb = match request {
            StartRequest::Start => "start",
            StartRequest::Restart(_) => "restart",
            StartRequest::Stop(_) | StartRequest::NoRestart => "stop",
        };
        self.control
            .update_optimistically(&key.to_string(), async |tx| {
                let object = self.control.releases().require_object(&key).await?;
                tx.require(OBJECTS.key(&key).unchanged(object.revision));
                let mut before = tx.get(&path)?.unwrap_or_default();
                let stops_path = STOPS.key((&key.group, &key.name));
                let mut stops = tx.get(&stops_path)?.unwrap_or_default();
                let ends_stop = verb != "stop" && stops.contains(replica.index);
                if ends_stop {
                    before.intent = StartIntent::Stop;
                }
                let run = self.assigned_status(replica)?.and_then(|status| status.run);
                let after = before.after(request, is_manual(&object), run.as_ref());
                if after == before {
                    return Ok(after);
                }
                if ends_stop {
                    stops.set(Some(replica.index), false);
                    tx.push(write_stops(&stops_path, &stops));
                }
                let subject =
                    ObjectKey::new(Kind::Containers, &key.group, replica.generated_name());
                let (kind, message) = (format!("{verb}_requested"), format!("{verb} requested"));
                tx.put(&path, &after);
                tx.event(self.control.event(&kind, subject, &message, actor));
                Ok(after)
            })
            .await
    }

    /// Adds to `tx` a start request for each kept container that is stopped or was never started.
    /// Containers that have completed or failed are not run again.
    pub(crate) fn start_kept(
        self,
        tx: &mut Transaction,
        replicas: &[ReplicaKey],
        stops: &StoppedReplicas,
    ) -> Result<(), Error> {
        for replica in replicas {
            let (mut state, seen) = self.start_state(replica)?;
            let status = self.assigned_status(replica)?;
            match status.as_ref().map(|it| it.state) {
                Some(ReplicaState::Completed | ReplicaState::Failed) => continue,
                _ if stops.contains(replica.index) => state.intent = StartIntent::Stop,
                _ => {}
            }
            let run = status.and_then(|status| status.run);
            let after = state.after(&StartRequest::Start, true, run.as_ref());
            if after != state {
                let path = RUNS.key(replica);
                tx.require(path.unchanged(seen));
                tx.put(&path, &after);
            }
        }
        Ok(())
    }

    /// Deletes an object with `removeWhenDone`, and its anonymous volumes, if all its replicas have
    /// exited and will not restart. Returns `false` if a concurrent change requires another
    /// attempt.
    pub async fn remove_if_done(self, key: &ObjectKey, actor: &Actor) -> Result<bool, Error> {
        let Some(object) = self.control.object(key).await? else { return Ok(true) };
        let Spec::Containers(spec, _) = &object.definition.spec else { return Ok(true) };
        if !spec.remove_when_done {
            return Ok(true);
        }
        let (_, views) = self.replica_views(Some(&key.group), Some(&key.name))?;
        if views.is_empty() || (!spec.is_global() && views.len() < spec.replica_count() as usize) {
            return Ok(true);
        }
        let mut idle = Vec::new();
        for view in views {
            let (status, (state, seen)) = (&view.status, self.start_state(&view.status.key)?);
            let stored = self.control.raw_row(&STATUSES.key((&status.key, status.node_id)))?;
            // The status may belong to a deleted object with the same name.
            let is_current = view.assignment.as_ref().is_some_and(|it| it.uid == object.uid)
                && status.generation == object.generation
                && stored.is_some_and(|kv| kv.mod_revision > object.generation_revision());
            if !is_current || !state.is_done(spec.manual_start, status) {
                return Ok(true);
            }
            idle.push(RUNS.key(&status.key).unchanged(seen));
        }
        self.delete_with_volumes(&object, true, idle, actor).await
    }

    /// Deletes the object of a single kept container as `docker rm` does: its anonymous volumes are
    /// removed only with `with_volumes`. Returns `false` if the container is running or about to
    /// start, unless `is_forced`. The caller must have passed a read barrier.
    pub async fn remove_container(
        self,
        key: &ObjectKey,
        with_volumes: bool,
        is_forced: bool,
        actor: &Actor,
    ) -> Result<bool, Error> {
        let replica = ReplicaKey::new(&key.group, &key.name, 1);
        self.control
            .update_optimistically(&key.to_string(), async |tx| {
                let Some(object) = self.control.object(key).await? else { return Ok(true) };
                let (state, seen) = self.start_state(&replica)?;
                let run = self.assigned_status(&replica)?.and_then(|status| status.run);
                let is_starting = state.intent != StartIntent::Stop
                    && state.has_pending_start(is_manual(&object), run.as_ref());
                if !is_forced && (is_starting || run.is_some_and(|run| run.is_active())) {
                    return Ok(false);
                }
                let idle = vec![RUNS.key(&replica).unchanged(seen)];
                let is_deleted =
                    self.delete_with_volumes(&object, with_volumes, idle, actor).await?;
                if is_deleted { Ok(true) } else { Err(tx.retry()) }
            })
            .await
    }

    /// Deletes an object if it is unchanged and `compares` hold, and returns whether it did.
    ///
    /// Nodes remove a deleted object's volumes only if they are recorded as discarded. The
    /// deletion therefore updates those records to select the volumes to remove. This works even if
    /// the node is down or the caller crashes.
    async fn delete_with_volumes(
        self,
        object: &DecryptedObject,
        with_volumes: bool,
        compares: Vec<Compare>,
        actor: &Actor,
    ) -> Result<bool, Error> {
        let key = object.key();
        let mut part = self.control.planner().plan_delete(&key, object.revision, actor)?;
        part.compares.extend(compares);

        let mut volume_objects = Vec::new();
        let request = object.definition.meta.annotations.get(DOCKER_REQUEST).map(String::as_str);
        for view in self.replica_views(Some(&key.group), Some(&key.name))?.1 {
            let (status, path) = (&view.status, LOCATIONS.key(&view.status.key));
            let (before, seen) = self.control.row_with_revision(&path)?.unwrap_or_default();
            let mut after = before.clone();
            volume_objects.extend(mark_for_deletion(&mut after, status, request, with_volumes));
            if after != before {
                part.compares.push(path.unchanged(seen));
                part.add([store_volumes(&path, &after)]);
            }
        }

        if self.control.commit(vec![part], None).await?.conflict.is_some() {
            return Ok(false);
        }

        for volume in volume_objects {
            // Deletion fails if another container uses the volume, which then remains as an
            // ordinary volume.
            if self.control.object(&volume).await?.is_some()
                && let Err(error) = self.control.objects().delete(&volume, None, actor).await
            {
                tracing::debug!(%volume, %error, "an anonymous volume was not removed");
            }
        }
        Ok(true)
    }
}

/// Marks which volumes in a replica's record go with its object, and returns the objects of the
/// anonymous ones that its container mounts. `request` is what a Docker client created it with.
fn mark_for_deletion(
    record: &mut ReplicaVolumes,
    status: &ReplicaStatus,
    request: Option<&str>,
    with_volumes: bool,
) -> Vec<ObjectKey> {
    // An anonymous volume has a generated name that is not in the client's request.
    let is_anonymous = |name: &str| {
        name.len() == 64
            && name.bytes().all(|digit| digit.is_ascii_hexdigit())
            && request.is_some_and(|request| !request.contains(name))
    };

    let mut volume_objects = Vec::new();
    for mount in status.container.mounts.iter().filter(|_| with_volumes) {
        let declared = image_volume(&status.key.generated_name(), &mount.destination);
        if mount.volume == declared || is_anonymous(&mount.volume) {
            volume_objects.push(docker_names::volume_key(&mount.volume));
            record.volumes.retain(|volume| volume.source != mount.volume);
            record.volumes.push(LocatedVolume {
                kind: VolumeOrigin::Image,
                source: mount.volume.clone(),
                mount_point: mount.destination.clone(),
                name: String::new(),
                node: status.node_id,
                since: now(),
                is_discarded: true,
                facts: smr_model::VolumeFacts::default(),
            });
        }
    }

    let declared = record.volumes.iter_mut().filter(|it| it.kind == VolumeOrigin::Image);
    // Never remove a volume that the client named, even if its name looks generated.
    let is_named = |name: &str| request.is_some_and(|request| request.contains(name));
    for volume in declared {
        volume.is_discarded = true;
        if !with_volumes || is_named(&volume.source) {
            *volume = volume.clone().detached();
        }
    }

    // Drop bind mount records: they describe no volume, and a Docker id is never reused.
    record.volumes.retain(|volume| volume.kind != VolumeOrigin::Bind || request.is_none());
    volume_objects
}

fn is_manual(object: &DecryptedObject) -> bool {
    matches!(&object.definition.spec, Spec::Containers(spec, _) if spec.manual_start)
}
