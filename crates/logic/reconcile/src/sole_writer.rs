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
        || pinning_volume(known, spec, init).is_some()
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

/// Returns how long a node must be down before it has certainly stopped this replica, if it would.
pub fn failover_delay(known: &ReplicaVolumes, definition: &Definition) -> Option<Duration> {
    let Spec::Containers(spec, _) = &definition.spec else { return None };
    let stop = spec.stop_timeout.map_or(MIN_STOP_TIME, |it| it.0.max(MIN_STOP_TIME));
    (!written_shares(known, definition).is_empty()).then(|| QUORUM_TIMEOUT.saturating_add(stop))
}
