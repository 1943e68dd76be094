//! The node's part in moving replicas whose data is on shared storage: it finds out what is shared,
//! refuses a share that is not mounted, and watches the quorum for the sake of sole writers.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use futures_util::future::join_all;
use smr_control::Control;
use smr_engine::{ContainerEngine, Error};
use smr_keyspace::{HEALTH, LOCATIONS};
use smr_model::{
    EngineSpec, Health, LocatedVolume, ReasonCode, ReplicaKey, ReplicaVolumes, VolumeFacts,
    VolumeOrigin, VolumeScope, is_same_path,
};
use smr_reconcile::{ActionError, ActionErrorKind, QUORUM_TIMEOUT};
use smr_replicas::{Quorum, SoleWriter};
use tokio::{
    sync::watch,
    time::{Instant, sleep, sleep_until, timeout, timeout_at},
};

use crate::{
    controller_handle::ControllerHandle,
    convert::{action_error, error_chain},
    monitor::EngineStatus,
};

/// Interval of quorum checks while the node has a sole writer.
const QUORUM_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which the records of this node's volumes are completed.
const EXAMINE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a stopping node tries to record that its sole writers keep running.
const HOLD_TIMEOUT: Duration = Duration::from_secs(3);

/// Publishes whether the cluster counts on this node. After the first confirmation, it asks only
/// while `is_needed`.
pub(crate) async fn watch_quorum(
    control: Control,
    mut is_needed: watch::Receiver<bool>,
    quorum: watch::Sender<Quorum>,
) {
    let publish = |new| quorum.send_if_modified(|it| std::mem::replace(it, new) != new);
    let mut deadline = Instant::now() + QUORUM_TIMEOUT;
    loop {
        let asked = Instant::now();
        let limit = if asked < deadline { deadline } else { asked + QUORUM_TIMEOUT };
        if timeout_at(limit, is_up_for_quorum(&control)).await == Ok(true) {
            deadline = asked + QUORUM_TIMEOUT;
            publish(Quorum::Confirmed);
            if !*is_needed.borrow() {
                if is_needed.wait_for(|it| *it).await.is_err() {
                    return;
                }
                // Only a write of the cluster makes a replica a sole writer.
                deadline = Instant::now() + QUORUM_TIMEOUT;
            }
        } else if Instant::now() >= deadline {
            if publish(Quorum::Lost) && *is_needed.borrow() {
                tracing::warn!(
                    "no quorum has confirmed this node for {} s; stopping the replicas that may fail over with their data",
                    QUORUM_TIMEOUT.as_secs()
                );
            }
            sleep(QUORUM_INTERVAL).await;
            continue;
        }
        sleep_until(deadline.min(Instant::now() + QUORUM_INTERVAL)).await;
    }
}

/// Returns whether a quorum responds and has not marked this node as down.
async fn is_up_for_quorum(control: &Control) -> bool {
    control.strict_barrier().await.is_ok()
        && control
            .row(&HEALTH.key(control.node_id()))
            .is_ok_and(|it| it.is_none_or(|health| health.state != Health::Down))
}

/// Keeps sole writers from running twice while smr is stopped: pins each to this node, or stops it
/// if that cannot be recorded.
pub(crate) async fn hold(
    control: &Control,
    engine: &dyn ContainerEngine,
    writers: Vec<SoleWriter>,
) {
    let hold_one = async |writer: SoleWriter| {
        if timeout(HOLD_TIMEOUT, pin(control, &writer)).await == Ok(true) {
            return;
        }
        let SoleWriter { key, containers, stop_timeout, .. } = writer;
        tracing::warn!(replica = %key, "stopping {key}: the cluster may start it elsewhere with its data");
        for id in containers {
            if let Err(error) = crate::hooks::stop(engine, &id, None, stop_timeout).await {
                tracing::error!(replica = %key, error = %error_chain(&error), "failed to stop {key}");
            }
        }
    };
    join_all(writers.into_iter().map(hold_one)).await;
}

/// Keeps sole writers from running twice while the engine is gone. Containers outlive a crash of
/// `dockerd`, and the node would be marked as down without being able to stop them.
pub(crate) async fn hold_without_engine(control: Control, controller: ControllerHandle) {
    loop {
        let unpinned = controller.until(|replicas| {
            let mut writers = replicas.unstoppable_writers();
            writers.retain(|writer| !writer.shares.iter().all(|it| it.facts.is_held));
            (!writers.is_empty()).then_some(writers)
        });
        for writer in unpinned.await {
            if pin(&control, &writer).await {
                tracing::warn!(replica = %writer.key, "it may still run without its engine, so it does not fail over by itself");
            }
        }
        sleep(QUORUM_INTERVAL).await;
    }
}

/// Records that a writer must not fail over. Returns whether that is stored.
async fn pin(control: &Control, SoleWriter { key, shares, .. }: &SoleWriter) -> bool {
    let is_own = |volume: &LocatedVolume| {
        volume.node == control.node_id() && shares.iter().any(|share| share.is_same(volume))
    };
    let mark = |known: &mut ReplicaVolumes| {
        for volume in known.volumes.iter_mut().filter(|volume| is_own(volume)) {
            volume.facts.is_held = true;
        }
    };
    // On a node that is marked as down, this may come after the replica has been reassigned.
    is_up_for_quorum(control).await
        && shares.iter().all(is_own)
        && control.data().update_volumes(key, mark, false).await.is_ok()
}

/// Keeps the records of this node's volumes complete: releases their holds once the engine answers,
/// examines what older versions recorded, and notes when a movable host path gets files.
pub(crate) async fn complete_records(
    control: Control,
    engine: Arc<dyn ContainerEngine>,
    mut engine_status: watch::Receiver<EngineStatus>,
    mut quorum: watch::Receiver<Quorum>,
) {
    let is_incomplete = |it: &&LocatedVolume| {
        let is_unexamined = it.facts.scope.is_none() && it.kind != VolumeOrigin::Image;
        it.node == control.node_id()
            && (is_unexamined || it.facts.is_held || it.facts.has_files == Some(false))
    };
    while quorum.wait_for(|it| *it == Quorum::Confirmed).await.is_ok()
        && engine_status.wait_for(|it| *it == EngineStatus::Ready).await.is_ok()
    {
        for (key, known) in control.data().replica_volumes().unwrap_or_default() {
            for volume in known.volumes.iter().filter(is_incomplete) {
                // While this node is still marked as down, a failover is overdue and would follow at once.
                if volume.facts.is_held
                    && !(is_up_for_quorum(&control).await
                        && *engine_status.borrow() == EngineStatus::Ready)
                {
                    continue;
                }
                let facts = examine(&control, engine.as_ref(), &key, volume).await;
                let facts = VolumeFacts { is_held: false, ..facts.unwrap_or(volume.facts) };
                let update = |known: &mut ReplicaVolumes| {
                    known
                        .volumes
                        .iter_mut()
                        .filter(|it| *it == volume)
                        .for_each(|it| it.facts = facts);
                };
                if let Err(error) = control.data().update_volumes(&key, update, false).await {
                    tracing::debug!(replica = %key, %error, "failed to update a volume's record, retrying");
                }
            }
        }
        sleep(EXAMINE_INTERVAL).await;
    }
}

/// Returns the facts of a volume on this node, completed from the engine.
async fn examine(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    volume: &LocatedVolume,
) -> Result<VolumeFacts, Error> {
    let mut facts = volume.facts;
    if facts.scope.is_none() && volume.kind != VolumeOrigin::Image {
        let found = match volume.kind {
            VolumeOrigin::Volume => engine.volume(&volume.source).await?,
            _ => None,
        };
        let scope = found.map(|it| VolumeScope::classify(&it.driver, &it.options, it.is_global));
        facts.scope = Some(scope.unwrap_or(VolumeScope::Local));
        facts.is_converted = control
            .projects()
            .project(&key.group)
            .is_ok_and(|it| it.objects.contains(&key.object()));
    }
    if facts.has_files == Some(false) {
        let container = engine.list().await?.into_iter().find(|it| {
            it.ownership.as_ref().is_some_and(|it| it.replica == *key)
                && it.mounts.iter().any(|it| {
                    (it.source == volume.source || is_alias(volume))
                        && is_same_path(&it.target, &volume.mount_point)
                })
        });
        if let Some(container) = container {
            facts.has_files =
                Some(!engine.directory_is_empty(&container.id, &volume.mount_point).await?);
        }
    }
    Ok(facts)
}

/// Completes the facts of a volume that is about to be claimed. Fails if it is not the shared storage
/// that the replica has used on another node.
pub(crate) async fn admit(
    control: &Control,
    engine: &dyn ContainerEngine,
    key: &ReplicaKey,
    volume: &mut LocatedVolume,
) -> Result<(), ActionError> {
    volume.facts = examine(control, engine, key, volume).await.map_err(|it| action_error(&it))?;
    let is_other = |it: &&LocatedVolume| it.node != volume.node && it.is_same(volume);
    let source = &volume.source;
    if volume.facts.has_files == Some(false) {
        let all = control.data().replica_volumes().unwrap_or_default();
        let of_object = all.iter().filter(|(other, _)| other.object() == key.object());
        if of_object
            .flat_map(|(_, it)| &it.volumes)
            .filter(is_other)
            .any(|it| it.facts.has_files == Some(true))
        {
            return Err(share_missing(
                key,
                &format!("`{source}` is empty on this node, but had files on another"),
            ));
        }
    }
    let known = recorded(control, key);
    let is_shared = |it: &LocatedVolume| it.facts.scope == Some(VolumeScope::Shared);
    if !is_shared(volume) && known.volumes.iter().filter(is_other).any(is_shared) {
        return Err(share_missing(
            key,
            &format!("volume `{source}` is not on shared storage on this node"),
        ));
    }
    Ok(())
}

/// The replicas whose movable host paths have been seen mounted since smr started.
#[derive(Default)]
pub(crate) struct MountedShares(Mutex<BTreeSet<ReplicaKey>>);

impl MountedShares {
    /// Removes the new container `id` and fails if a movable host path has lost its files, as when a
    /// share is not mounted after a reboot. Later, the replica itself may have emptied it.
    pub(crate) async fn check(
        &self,
        control: &Control,
        engine: &dyn ContainerEngine,
        key: &ReplicaKey,
        spec: &EngineSpec,
        id: &str,
    ) -> Result<(), ActionError> {
        let checked = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if !spec.mounts.iter().any(|it| it.is_share) || checked().contains(key) {
            return Ok(());
        }
        let known = recorded(control, key);
        for mount in spec.mounts.iter().filter(|it| it.is_share) {
            let had_files = |it: &LocatedVolume| {
                let is_its_alias = is_alias(it) && is_same_path(&it.mount_point, &mount.target);
                it.facts.has_files == Some(true)
                    && (is_its_alias || is_same_path(&it.source, &mount.source))
            };
            if known.volumes.iter().any(had_files)
                && engine.directory_is_empty(id, &mount.target).await.unwrap_or(false)
            {
                engine.remove(id).await.map_err(|it| action_error(&it))?;
                return Err(share_missing(
                    key,
                    &format!("`{}` is empty on this node, but had files", mount.source),
                ));
            }
        }
        checked().insert(key.clone());
        Ok(())
    }
}

/// Returns whether the record stands for a confidential host path, which only its mount point identifies.
fn is_alias(volume: &LocatedVolume) -> bool {
    volume.source.contains(smr_model::MASK)
}

fn recorded(control: &Control, key: &ReplicaKey) -> ReplicaVolumes {
    control.row(&LOCATIONS.key(key)).ok().flatten().unwrap_or_default()
}

/// Returns the error that makes the leader look for another node.
pub(crate) fn share_missing(key: &ReplicaKey, what: &str) -> ActionError {
    ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::ShareMissing,
        message: format!(
            "{what}: mount or create the shared storage here; if its data is gone, also run `smrctl volume forget {}`",
            key.object().short()
        ),
    }
}
