//! Handover of a replica between nodes.
//!
//! When an assignment changes, the old and the new node act independently. Without coordination the
//! replica could run twice, or not at all. Each node therefore reads the other's status: with
//! `stop-first` the new node waits until the old container is gone, and with `start-first` the old
//! node keeps its container until the new one is ready. The new node reports `transfering` only once
//! it has the image and the dependencies, and the old node stops nothing before that.

use smr_model::{
    Assignment, EngineState, ReplicaState, ReplicaStatus, ReplicaVolumes, VolumeOrigin,
    spec::{ContainersSpec, RestartPolicy, UpdateOrder, VolumeType},
};

/// The part of a replica's status that other nodes need.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteStatus {
    /// Lifecycle state.
    pub state: ReplicaState,
    /// Whether it is ready.
    pub ready: bool,
    /// The generation that the status refers to.
    pub generation: u64,
    /// Whether the node has, or may be about to create, a container of the replica.
    pub has_container: bool,
}

impl RemoteStatus {
    /// Extracts the relevant fields from a full status.
    pub fn from_status(status: &ReplicaStatus) -> Self {
        let container = has_container(status.state, status.engine_state, &status.container_id);
        let ReplicaStatus { state, ready, generation, .. } = *status;
        Self { state, ready, generation, has_container: container }
    }
}

/// Returns whether a node with this status has, or may be about to create, a container. While its
/// engine is unreachable, only the container id shows this.
pub fn has_container(state: ReplicaState, engine: Option<EngineState>, id: &str) -> bool {
    engine.is_some() || !id.is_empty() || matches!(state, ReplicaState::Init | ReplicaState::Start)
}

/// Another node's view of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OtherNode {
    /// The node's id.
    pub node: u64,
    /// Whether the leader has marked the node as down, in which case its status is ignored.
    pub down: bool,
    /// The status that the node reported.
    pub status: RemoteStatus,
}

/// A node's role in the handover of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReplicaRole {
    /// Run the replica.
    Run,
    /// Run the replica once the given node has stopped it.
    Wait(u64),
    /// Keep the existing container until the given node can take over.
    Keep(u64),
    /// Remove any local containers of the replica.
    Leave,
}

/// Returns the role of node `me` for a replica, given its assignment, whether it runs locally and
/// the statuses of other nodes. `order` returns the update order of the assigned definition.
pub fn handover(
    me: u64,
    assignment: Option<&Assignment>,
    runs_here: bool,
    others: &[OtherNode],
    order: impl FnOnce() -> UpdateOrder,
) -> ReplicaRole {
    let Some((assignment, node)) = assignment.and_then(|a| Some((a, a.node?))) else {
        return ReplicaRole::Leave;
    };
    if node == me {
        let has_container =
            |other: &&OtherNode| other.node != me && !other.down && other.status.has_container;
        return match others.iter().find(has_container) {
            // A container that already runs is not stopped just to restore the order.
            Some(other) if !runs_here && order() == UpdateOrder::StopFirst => {
                ReplicaRole::Wait(other.node)
            }
            _ => ReplicaRole::Run,
        };
    }
    if !runs_here {
        return ReplicaRole::Leave;
    }
    // Ignore the last status of a node that is down. Until it returns or the replica is reassigned,
    // the local container is the only one.
    let successor = others.iter().find(|other| other.node == node && !other.down);
    let done = successor.is_some_and(|other| {
        (other.status.ready && other.status.generation == assignment.generation)
            || matches!(
                other.status.state,
                ReplicaState::Completed | ReplicaState::Stopped | ReplicaState::Scheduled
            )
    });
    // With stop-first, never risk two containers: a node that is down may have started one.
    let must_stop = |other: &OtherNode| {
        let RemoteStatus { state, generation, has_container, .. } = other.status;
        let is_waiting = state == ReplicaState::Transfering && generation == assignment.generation;
        if other.node == node {
            other.down || has_container || is_waiting
        } else {
            has_container && !other.down
        }
    };
    if done || (others.iter().any(must_stop) && order() == UpdateOrder::StopFirst) {
        ReplicaRole::Leave
    } else {
        ReplicaRole::Keep(node)
    }
}

/// Returns the order in which a replica moves between nodes. Unless the definition sets one, it is
/// `start-first`, or `stop-first` for a member, or a replica that writes to a volume or runs to completion.
pub fn handover_order(spec: &ContainersSpec) -> UpdateOrder {
    match explicit_order(spec) {
        // There is only one container with its name or its files.
        _ if spec.keep_container || !spec.engine_name.is_empty() => UpdateOrder::StopFirst,
        _ if spec.engine.has_exclusive_address() => UpdateOrder::StopFirst,
        Some(order) => order,
        // Its peers would see two of one member.
        None if spec.members.is_some() => UpdateOrder::StopFirst,
        None if writes_to_volume(spec) || spec.restart != RestartPolicy::Always => {
            UpdateOrder::StopFirst
        }
        None => UpdateOrder::StartFirst,
    }
}

/// Returns the order in which a container is replaced on the same node.
///
/// This is [`handover_order`] with two exceptions. A port with `mode: host` forces `stop-first`,
/// because two containers cannot bind it. The host network, or an image-declared volume that both
/// containers would write to, makes `stop-first` the default.
pub fn replacement_mode(spec: &ContainersSpec, known: &ReplicaVolumes) -> UpdateOrder {
    let published = spec.ports.iter().any(|port| !port.host.is_empty() && !port.is_ingress());
    let shares = spec.network_mode == "host"
        || known.volumes.iter().any(|volume| volume.kind == VolumeOrigin::Image);
    let by_default = shares && explicit_order(spec).is_none();
    if published || by_default { UpdateOrder::StopFirst } else { handover_order(spec) }
}

pub(crate) fn explicit_order(spec: &ContainersSpec) -> Option<UpdateOrder> {
    spec.update.as_ref().and_then(|update| update.order)
}

fn writes_to_volume(spec: &ContainersSpec) -> bool {
    let writes = |kind| matches!(kind, VolumeType::Bind | VolumeType::Volume);
    spec.volumes.iter().any(|volume| writes(volume.kind) && !volume.read_only)
}

#[cfg(test)]
mod tests {
    use smr_model::spec::{Port, UpdatePolicy, Volume};

    use super::*;

    fn assigned(node: Option<u64>) -> Assignment {
        let since = jiff::Timestamp::UNIX_EPOCH;
        Assignment {
            node,
            uid: "u".to_owned(),
            generation: 2,
            reason: None,
            search: None,
            unused_volumes: Vec::new(),
            has_started: false,
            displaced_from: None,
            since,
        }
    }

    fn other(node: u64, container: bool) -> OtherNode {
        let status = RemoteStatus {
            state: ReplicaState::Running,
            ready: container,
            generation: 1,
            has_container: container,
        };
        OtherNode { node, down: false, status }
    }

    #[track_caller]
    fn check(
        to: u64,
        runs_here: bool,
        others: &[OtherNode],
        order: UpdateOrder,
        expected: ReplicaRole,
    ) {
        let assignment = assigned(Some(to));
        assert_eq!(handover(1, Some(&assignment), runs_here, others, || order), expected);
    }

    #[test]
    fn an_incoming_replica_waits_only_when_the_other_has_to_stop_first() {
        use UpdateOrder::{StartFirst, StopFirst};
        check(1, false, &[], StopFirst, ReplicaRole::Run);
        check(1, false, &[other(2, true)], StartFirst, ReplicaRole::Run);
        check(1, false, &[other(2, true)], StopFirst, ReplicaRole::Wait(2));
        check(1, false, &[other(2, false)], StopFirst, ReplicaRole::Run);
        check(1, true, &[other(2, true)], StopFirst, ReplicaRole::Run);
        let down = OtherNode { down: true, ..other(2, true) };
        check(1, false, &[down], StopFirst, ReplicaRole::Run);
        check(1, false, &[down, other(3, true)], StopFirst, ReplicaRole::Wait(3));
    }

    #[test]
    fn an_outgoing_replica_stays_until_it_is_ready_elsewhere() {
        use UpdateOrder::{StartFirst, StopFirst};
        check(2, true, &[], StartFirst, ReplicaRole::Keep(2));
        check(2, false, &[], StartFirst, ReplicaRole::Leave);
        // Ready, but not at the assigned generation.
        check(2, true, &[other(2, true)], StartFirst, ReplicaRole::Keep(2));
        let mut there = other(2, true);
        there.status.generation = 2;
        check(2, true, &[there], StartFirst, ReplicaRole::Leave);
        there.down = true;
        check(2, true, &[there], StartFirst, ReplicaRole::Keep(2));
        there.down = false;
        there.status.ready = false;
        check(2, true, &[there], StartFirst, ReplicaRole::Keep(2));
        check(2, true, &[there], StopFirst, ReplicaRole::Leave);
    }

    #[test]
    fn a_stop_first_replica_stays_until_its_new_node_can_start_it() {
        let role = |state, generation, down, expected| {
            let status = RemoteStatus { state, ready: false, generation, has_container: false };
            check(
                2,
                true,
                &[OtherNode { node: 2, down, status }],
                UpdateOrder::StopFirst,
                expected,
            );
        };
        check(2, true, &[], UpdateOrder::StopFirst, ReplicaRole::Keep(2));
        role(ReplicaState::DaemonFailure, 2, false, ReplicaRole::Keep(2));
        role(ReplicaState::Transfering, 1, false, ReplicaRole::Keep(2));
        role(ReplicaState::Transfering, 2, false, ReplicaRole::Leave);
        role(ReplicaState::Prepare, 2, true, ReplicaRole::Leave);
        check(2, true, &[other(3, true)], UpdateOrder::StopFirst, ReplicaRole::Leave);
    }

    #[test]
    fn an_unassigned_replica_is_left_alone() {
        let order = || UpdateOrder::StartFirst;
        assert_eq!(handover(1, None, true, &[], order), ReplicaRole::Leave);
        assert_eq!(handover(1, Some(&assigned(None)), true, &[], order), ReplicaRole::Leave);
    }

    #[test]
    fn start_first_is_used_only_where_two_containers_can_coexist() {
        use UpdateOrder::{StartFirst, StopFirst};
        let none = ReplicaVolumes::default();
        let check = |spec: &ContainersSpec, moved, replaced| {
            assert_eq!((handover_order(spec), replacement_mode(spec, &none)), (moved, replaced));
        };
        let mut spec = ContainersSpec::default();
        check(&spec, StartFirst, StartFirst);
        spec.network_mode = "host".to_owned();
        check(&spec, StartFirst, StopFirst);
        spec.update = Some(UpdatePolicy { order: Some(StartFirst), ..UpdatePolicy::default() });
        check(&spec, StartFirst, StartFirst);
        spec.ports.push(Port {
            container: "80".to_owned(),
            host: "8080".to_owned(),
            ..Port::default()
        });
        check(&spec, StartFirst, StopFirst);
        spec.ports[0].mode = Some(smr_model::spec::PortMode::Ingress);
        check(&spec, StartFirst, StartFirst);
        spec = ContainersSpec::default();
        spec.volumes.push(Volume { read_only: true, ..Volume::default() });
        check(&spec, StartFirst, StartFirst);
        spec.volumes.push(Volume { kind: VolumeType::Volume, ..Volume::default() });
        check(&spec, StopFirst, StopFirst);
        spec = ContainersSpec { restart: RestartPolicy::Never, ..ContainersSpec::default() };
        check(&spec, StopFirst, StopFirst);
    }
}
