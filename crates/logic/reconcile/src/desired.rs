//! The desired state of one replica on one node: present, unchanged or absent.

use smr_model::{
    Assignment, Definition, Reason, ReasonCode, ReplicaKey, ReplicaVolumes,
    annotations::SWARM_ID,
    spec::{ContainersSpec, UpdateOrder},
};

use crate::{
    handover::{
        OtherNode, ReplicaRole, explicit_order, handover, handover_order, replacement_mode,
    },
    volumes::{MovableMounts, VolumeLocations, pinning_volume},
};

/// How many digits of a Swarm id go into the names of its image-declared volumes.
const SERVICE_ID_DIGITS: usize = 12;

/// The committed cluster state of a replica and the statuses that nodes report for it.
pub struct ReplicaView<'a> {
    /// The local node's id.
    pub me: u64,
    /// The replica.
    pub key: &'a ReplicaKey,
    /// The current definition of its object.
    pub current: &'a ContainersSpec,
    /// Its assignment, unless that belongs to an earlier object with the same name.
    pub assignment: Option<&'a Assignment>,
    /// The definition of the assigned generation, if known.
    pub assigned: Option<&'a ContainersSpec>,
    /// Statuses reported by other nodes.
    pub others: &'a [OtherNode],
    /// The locations of its volumes.
    pub volumes: &'a ReplicaVolumes,
    /// Whether one of its containers runs on this node.
    pub runs_here: bool,
    /// Whether it has written to a single mounted file, which its next container continues.
    pub has_written_files: bool,
}

/// The desired state of a replica on a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Desired {
    /// The node should have no container of the replica.
    Absent,
    /// The node should leave its containers untouched, for the given reason.
    Unchanged(Reason),
    /// The replica runs elsewhere or waits for a drain to end, and the node should keep its container stopped.
    LeftBehind(Reason),
    /// The node should have a container of the given generation.
    Present {
        /// The generation.
        generation: u64,
        /// The order in which an outdated container is replaced.
        order: UpdateOrder,
        /// Set while another node must stop the replica first.
        transfer: Option<Reason>,
    },
}

impl Desired {
    /// Computes the desired state. `name` returns a node's display name.
    pub fn compute(view: &ReplicaView<'_>, name: impl Fn(u64) -> String) -> Self {
        let ReplicaView { me, key, current, assigned, others, volumes, runs_here, .. } = *view;
        let Some(assignment) = view.assignment else {
            // The object was just created, or was stored by a version without assignments.
            return if runs_here && !current.is_global() && key.index <= current.replica_count() {
                Self::Unchanged(Reason::new(ReasonCode::Unassigned, "not scheduled on a node yet"))
            } else {
                Self::Absent
            };
        };
        if current.keep_container && assignment.node != Some(me) {
            let to = assignment.node.map_or_else(|| "another node".to_owned(), &name);
            let message =
                format!("moved to {to}; this container is kept until the object is removed");
            return Self::LeftBehind(Reason::new(ReasonCode::Moved, message));
        }
        let stop = assignment.reason.as_ref().filter(|it| it.code == ReasonCode::StoppedByDrain);
        if let Some(reason) = stop.filter(|_| current.keep_container) {
            return Self::LeftBehind(reason.clone());
        }
        let must_stop_first = |spec| view.has_written_files && explicit_order(spec).is_none();
        let overlapping = assigned.filter(|spec| !must_stop_first(spec));
        let order = || overlapping.map_or(UpdateOrder::StopFirst, handover_order);
        let transfering = |message| Reason::new(ReasonCode::Transfering, message);
        let transfer = match handover(me, Some(assignment), runs_here, others, order) {
            ReplicaRole::Leave => return Self::Absent,
            ReplicaRole::Run => None,
            ReplicaRole::Wait(node) => {
                Some(transfering(format!("waiting for {} to stop it", name(node))))
            }
            ReplicaRole::Keep(node) => {
                return Self::Unchanged(transfering(format!("moving to {}", name(node))));
            }
        };
        let generation = assignment.generation;
        match assigned {
            Some(_) => {
                let order =
                    overlapping.map_or(UpdateOrder::StopFirst, |it| replacement_mode(it, volumes));
                Self::Present { generation, order, transfer }
            }
            None => {
                let message = format!("the definition of generation {generation} was not found");
                Self::Unchanged(Reason::new(ReasonCode::UnknownGeneration, message))
            }
        }
    }
}

impl VolumeLocations {
    /// Builds node `me`'s view of a replica's volumes. `definition` is `None` if the object was
    /// deleted.
    pub fn new(
        me: u64,
        volumes: ReplicaVolumes,
        definition: Option<&Definition>,
        name: impl Fn(u64) -> String,
    ) -> Self {
        let pinning = definition.and_then(|definition| pinning_volume(&volumes, definition));
        let elsewhere = pinning.filter(|volume| volume.node != me).map(|volume| {
            let message = format!("its data (`{}`) is on {}", volume.source, name(volume.node));
            Reason::new(ReasonCode::DataElsewhere, message)
        });
        let movable = definition.map(|it| MovableMounts::new(&volumes, it)).unwrap_or_default();
        let id = definition.and_then(|it| it.meta.annotations.get(SWARM_ID));
        let service = id.into_iter().flat_map(|id| id.chars()).filter(char::is_ascii_alphanumeric);
        Self {
            node: me,
            volumes,
            elsewhere,
            is_removed: definition.is_none(),
            service: service.take(SERVICE_ID_DIGITS).collect(),
            movable,
            aliases: std::collections::BTreeMap::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::ReplicaState;

    use super::*;
    use crate::RemoteStatus;

    fn assigned(node: u64) -> Assignment {
        Assignment {
            node: Some(node),
            uid: "u".to_owned(),
            generation: 2,
            reason: None,
            search: None,
            unused_volumes: Vec::new(),
            has_started: false,
            displaced_from: None,
            since: Timestamp::UNIX_EPOCH,
        }
    }

    #[track_caller]
    fn check(
        assignment: Option<&Assignment>,
        is_known: bool,
        runs_here: bool,
        others: &[OtherNode],
        expected: &str,
    ) {
        let spec = ContainersSpec { replicas: Some(1), ..ContainersSpec::default() };
        let view = ReplicaView {
            me: 1,
            key: &ReplicaKey::new("g", "n", 1),
            current: &spec,
            assignment,
            assigned: is_known.then_some(&spec),
            others,
            volumes: &ReplicaVolumes::default(),
            runs_here,
            has_written_files: false,
        };
        let found = match Desired::compute(&view, |node| format!("n{node}")) {
            Desired::Absent => "absent".to_owned(),
            Desired::Unchanged(reason) | Desired::LeftBehind(reason) => {
                format!("unchanged: {}", reason.message)
            }
            Desired::Present { generation, transfer, .. } => {
                let waits = transfer.map(|it| format!(", {}", it.message)).unwrap_or_default();
                format!("generation {generation}{waits}")
            }
        };
        assert_eq!(found, expected);
    }

    #[test]
    fn a_running_container_is_kept_until_its_desired_state_is_known() {
        check(None, true, true, &[], "unchanged: not scheduled on a node yet");
        check(None, true, false, &[], "absent");
        let here = assigned(1);
        check(Some(&here), true, false, &[], "generation 2");
        let unknown = "unchanged: the definition of generation 2 was not found";
        check(Some(&here), false, true, &[], unknown);
        check(Some(&assigned(2)), true, true, &[], "unchanged: moving to n2");
        check(Some(&assigned(2)), true, false, &[], "absent");
        check(Some(&assigned(2)), false, true, &[], "unchanged: moving to n2");
    }

    #[test]
    fn a_drain_with_stop_leaves_a_kept_container_stopped() {
        let spec = ContainersSpec { keep_container: true, ..ContainersSpec::default() };
        let reason = Reason::new(ReasonCode::StoppedByDrain, "drained");
        let view = ReplicaView {
            me: 1,
            key: &ReplicaKey::new("g", "n", 1),
            current: &spec,
            assignment: Some(&Assignment { reason: Some(reason.clone()), ..assigned(1) }),
            assigned: Some(&spec),
            others: &[],
            volumes: &ReplicaVolumes::default(),
            runs_here: true,
            has_written_files: false,
        };
        assert_eq!(Desired::compute(&view, |_| String::new()), Desired::LeftBehind(reason));
    }

    #[test]
    fn a_replica_that_has_written_to_a_mounted_file_never_runs_twice() {
        let spec = ContainersSpec::default();
        let status = RemoteStatus {
            state: ReplicaState::Running,
            ready: true,
            generation: 2,
            has_container: true,
        };
        let compute = |has_written_files| {
            let view = ReplicaView {
                me: 1,
                key: &ReplicaKey::new("g", "n", 1),
                current: &spec,
                assignment: Some(&assigned(1)),
                assigned: Some(&spec),
                others: &[OtherNode { node: 2, down: false, status }],
                volumes: &ReplicaVolumes::default(),
                runs_here: false,
                has_written_files,
            };
            match Desired::compute(&view, |_| String::new()) {
                Desired::Present { order, transfer, .. } => (order, transfer.is_some()),
                other => panic!("{other:?}"),
            }
        };

        assert_eq!(compute(false), (UpdateOrder::StartFirst, false));
        assert_eq!(compute(true), (UpdateOrder::StopFirst, true));
    }

    #[test]
    fn a_replica_with_unknown_update_order_waits_for_the_other_node() {
        let status = RemoteStatus {
            state: ReplicaState::Running,
            ready: true,
            generation: 1,
            has_container: true,
        };
        let others = [OtherNode { node: 3, down: false, status }];
        let unknown = "unchanged: the definition of generation 2 was not found";
        check(Some(&assigned(1)), false, false, &others, unknown);
        check(Some(&assigned(1)), true, false, &others, "generation 2");
    }
}
