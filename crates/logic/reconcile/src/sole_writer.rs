//! The timing that keeps the only writer of shared storage from running twice.
//!
//! Shared storage does not pin a replica, but two database servers on one directory destroy it, and
//! a node that is down may only be partitioned. So the node stops such a replica when it has had no
//! quorum for [`QUORUM_TIMEOUT`], and the leader starts another only after [`failover_delay`].

use std::time::Duration;

use smr_model::{
    DataMount, Definition, LocatedVolume, Mobility, ReplicaVolumes, Spec,
    spec::{ContainersSpec, Reschedule, Volume},
};

use crate::volumes::{declared, is_record_of, pinning_volume};

/// How long the only writer of shared storage keeps running without a quorum.
pub const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);
/// The least time that it then has to stop.
const MIN_STOP_TIME: Duration = Duration::from_secs(10);

/// Returns whether a replica of this definition is started elsewhere when its node is lost.
pub(crate) fn may_fail_over(spec: &ContainersSpec) -> bool {
    spec.reschedule != Reschedule::Never && !spec.is_global()
}

/// Returns the shared storage that an object's only replica writes to. It is empty if the replica
/// never fails over, because nothing can then run beside it.
pub fn written_shares<'v>(
    known: &'v ReplicaVolumes,
    definition: &Definition,
) -> Vec<&'v LocatedVolume> {
    let Spec::Containers(spec, init) = &definition.spec else { return Vec::new() };
    let init = init.as_deref();
    if spec.replica_count() > 1
        || !may_fail_over(spec)
        || pinning_volume(known, definition).is_some()
    {
        return Vec::new();
    }
    let is_written = |known: &&LocatedVolume| {
        declared(spec, init).any(|mount: &Volume| {
            !mount.read_only
                && is_record_of(known, mount)
                && spec.mobility(DataMount::Declared(mount), known.facts) == Mobility::Shared
        })
    };
    known.volumes.iter().filter(is_written).collect()
}

/// Returns the volumes for whose sake a node stops the replica without a quorum: shared storage, and
/// those whose standby takes over by itself.
pub fn failover_volumes<'v>(
    known: &'v ReplicaVolumes,
    definition: &Definition,
) -> Vec<&'v LocatedVolume> {
    let mut all = written_shares(known, definition);
    if fails_over_to_standby(definition) {
        all.extend(crate::pinning_volumes(known, definition).into_iter().map(|it| it.0));
    }
    all
}

pub(crate) fn fails_over_to_standby(definition: &Definition) -> bool {
    matches!(&definition.spec, Spec::Containers(spec, _)
        if spec.standby.as_ref().is_some_and(|it| it.failover_after.is_some()))
}

/// Returns how long a node takes to stop a replica that it has to stop without a quorum.
pub fn stop_time(spec: &ContainersSpec) -> Duration {
    QUORUM_TIMEOUT
        .saturating_add(spec.stop_timeout.map_or(MIN_STOP_TIME, |it| it.0.max(MIN_STOP_TIME)))
}

/// Returns how long a node must be down before it has certainly stopped this replica, if it would.
pub fn failover_delay(known: &ReplicaVolumes, definition: &Definition) -> Option<Duration> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    (!written_shares(known, definition).is_empty()).then(|| stop_time(spec))
}
