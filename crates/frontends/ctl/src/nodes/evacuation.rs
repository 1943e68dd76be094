//! The progress of a drain: which replicas have left a node, and which stay.

use std::{collections::BTreeMap, fmt};

use smr_cli_runtime::error::count;
use smr_model::{ReasonCode, ReplicaState, ReplicaStatus};
use smr_wire::{WatchEvent, WatchKind};

use crate::wait_state::line;

/// The replicas of a draining node and their current locations.
#[derive(Debug, Clone)]
pub struct Evacuation {
    node: u64,
    /// Replicas that ran or still run on the node, keyed by group and generated name.
    replicas: BTreeMap<(String, String), ReplicaStatus>,
}

impl Evacuation {
    /// Starts tracking the replicas that are on `node`.
    pub(crate) fn new(node: u64, replicas: impl IntoIterator<Item = ReplicaStatus>) -> Self {
        let on_it = replicas.into_iter().filter(|replica| replica.node_id == node);
        let replicas = on_it.map(|replica| (replica_id(&replica), replica)).collect();
        Self { node, replicas }
    }

    /// Returns the id of the node.
    pub(crate) fn node(&self) -> u64 {
        self.node
    }

    /// Applies a watch event.
    pub(crate) fn observe(&mut self, event: WatchEvent) {
        if event.kind == WatchKind::Delete
            && let Some(key) = &event.key
        {
            self.replicas.remove(&(key.group.clone(), key.name.clone()));
        }
        if let Some(replica) = event.replica.filter(|_| event.kind == WatchKind::Put) {
            self.record(replica);
        }
    }

    /// Records the status of a replica that is or was on the node.
    pub(super) fn record(&mut self, replica: ReplicaStatus) {
        let place = replica_id(&replica);
        if replica.node_id == self.node || self.replicas.contains_key(&place) {
            self.replicas.insert(place, replica);
        }
    }

    /// Returns whether the leader keeps the replica on the drained node because it cannot run
    /// elsewhere, or does not run.
    fn must_stay(&self, replica: &ReplicaStatus) -> bool {
        let code = replica.reason.as_ref().map(|reason| reason.code.clone());
        let stay_codes = [ReasonCode::NodeDrained, ReasonCode::NodeStopped].map(Some);
        let is_stopped = replica.is_at_rest() || replica.is_left_behind();
        replica.node_id == self.node && (is_stopped || stay_codes.contains(&code))
    }

    /// Returns whether the replica has left the node and no longer needs its old container.
    fn has_left(&self, replica: &ReplicaStatus) -> bool {
        let placed = replica.node_id != 0;
        replica.node_id != self.node && (!placed || replica.state.is_done())
    }

    /// Returns a line for each replica that is still on the node or not yet ready elsewhere.
    pub(crate) fn missing(&self) -> Vec<String> {
        let is_pending =
            |replica: &&ReplicaStatus| !self.has_left(replica) && !self.must_stay(replica);
        let describe = |replica: &ReplicaStatus| match replica.node_id == self.node {
            true if replica.reason.as_ref().is_some_and(|it| {
                matches!(it.code, ReasonCode::MemberAway | ReasonCode::StepRunning)
            }) =>
            {
                line(replica)
            }
            true => format!("{}: still on the node: {}", replica.key, replica.state),
            false => format!("{} (on {})", line(replica), replica.node),
        };
        self.replicas.values().filter(is_pending).map(describe).collect()
    }

    /// Returns a line for each replica that remains after the drain because it cannot run
    /// elsewhere.
    pub(super) fn staying(&self) -> Vec<String> {
        let stays = |replica: &&ReplicaStatus| {
            replica.node_id == self.node
                && (!replica.state.is_inactive()
                    || replica.state == smr_model::ReplicaState::Scheduled
                    || replica.is_left_behind())
        };
        self.replicas.values().filter(stays).map(line).collect()
    }

    /// Returns a line for each replica that is now unscheduled.
    pub(super) fn unscheduled(&self) -> Vec<String> {
        let pending = |replica: &&ReplicaStatus| {
            replica.node_id == 0 && replica.state == ReplicaState::Pending
        };
        self.replicas.values().filter(pending).map(line).collect()
    }

    /// Returns the number of replicas that have left, and the total.
    pub(crate) fn counts(&self) -> (usize, usize) {
        let moved = self.replicas.values().filter(|replica| self.has_left(replica));
        (moved.count(), self.replicas.len())
    }
}

/// Formats as ` (3 replicas moved, 1 stays, 1 unschedulable)`.
impl fmt::Display for Evacuation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (staying, unschedulable) = (self.staying().len(), self.unscheduled().len());
        let is_elsewhere = |it: &&ReplicaStatus| it.node_id != 0 && it.node_id != self.node;
        let moved = self.replicas.values().filter(is_elsewhere).count();
        if moved + staying + unschedulable == 0 {
            return Ok(());
        }
        write!(f, " ({} moved", count(moved, "replica"))?;
        match staying {
            0 => {}
            1 => f.write_str(", 1 stays")?,
            _ => write!(f, ", {staying} stay")?,
        }
        if unschedulable > 0 {
            write!(f, ", {unschedulable} unschedulable")?;
        }
        f.write_str(")")
    }
}

fn replica_id(replica: &ReplicaStatus) -> (String, String) {
    (replica.key.group.clone(), replica.key.generated_name())
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Kind, ObjectKey, Reason, ReplicaKey};

    use super::*;

    fn on(node: u64, index: u32, state: ReplicaState) -> ReplicaStatus {
        let key = ReplicaKey::new("shop", "web", index);
        let name = if node == 0 { String::new() } else { format!("node-{node}") };
        let status = ReplicaStatus::new(key, name, node, Timestamp::UNIX_EPOCH);
        ReplicaStatus { state, ..status }
    }

    fn put(status: ReplicaStatus) -> WatchEvent {
        let key = ObjectKey::new(Kind::Containers, "shop", status.key.generated_name());
        let (key, replica) = (Some(key), Some(status));
        WatchEvent { key, replica, ..WatchEvent::new(WatchKind::Put, 1) }
    }

    #[test]
    fn remaining_moving_and_unschedulable_replicas_are_reported() {
        let running = ReplicaState::Running;
        let before = [on(2, 1, running), on(2, 2, running), on(1, 3, running)];
        let mut evacuation = Evacuation::new(2, before);
        assert_eq!(evacuation.counts(), (0, 2), "the third is elsewhere");
        evacuation.observe(put(on(1, 1, ReplicaState::Start)));
        assert_eq!(
            evacuation.missing(),
            [
                "containers/shop/shop-web-1: start (on node-1)",
                "containers/shop/shop-web-2: still on the node: running"
            ]
        );
        evacuation.observe(put(on(1, 1, running)));
        evacuation.observe(put(on(1, 3, ReplicaState::Start)));
        assert_eq!(evacuation.counts(), (1, 2));
        let mut pending = on(0, 2, ReplicaState::Pending);
        pending.reason = Some(Reason::new(ReasonCode::NoNode, "no node fits: 1 drained"));
        evacuation.observe(put(pending));
        assert!(evacuation.missing().is_empty());
        assert_eq!(evacuation.to_string(), " (1 replica moved, 1 unschedulable)");
        assert_eq!(
            evacuation.unscheduled(),
            ["containers/shop/shop-web-2: pending: no node fits: 1 drained"]
        );
    }

    #[test]
    fn a_replica_that_no_other_node_can_run_stays_and_is_not_waited_for() {
        let running = ReplicaState::Running;
        let mut evacuation = Evacuation::new(2, [on(2, 1, running), on(2, 2, running)]);
        let mut stays = on(2, 1, running);
        stays.reason =
            Some(Reason::new(ReasonCode::NodeDrained, "node `node-2` is drained, and ..."));
        evacuation.observe(put(stays));
        assert_eq!(
            evacuation.missing(),
            ["containers/shop/shop-web-2: still on the node: running"]
        );
        evacuation.observe(put(on(1, 2, running)));
        assert_eq!(
            evacuation.staying(),
            ["containers/shop/shop-web-1: running: node `node-2` is drained, and ..."]
        );
        assert_eq!(evacuation.to_string(), " (1 replica moved, 1 stays)");
    }

    #[test]
    fn stopped_containers_are_not_blamed_for_a_drain_that_takes_long() {
        let mut stopped = on(2, 2, ReplicaState::Stopped);
        stopped.run = Some(smr_model::StartStatus { is_left_behind: true, ..Default::default() });
        let evacuation = Evacuation::new(2, [on(2, 1, ReplicaState::Completed), stopped]);
        assert_eq!(evacuation.missing(), [""; 0]);
        assert_eq!(evacuation.staying(), ["containers/shop/shop-web-2: stopped"]);
    }

    #[test]
    fn replicas_added_during_a_drain_are_tracked_and_removed_ones_are_not() {
        let mut evacuation = Evacuation::new(2, [on(2, 1, ReplicaState::Running)]);
        evacuation.observe(put(on(2, 5, ReplicaState::Prepare)));
        assert_eq!(evacuation.missing().len(), 2);
        let gone = WatchEvent { kind: WatchKind::Delete, ..put(on(2, 1, ReplicaState::Running)) };
        evacuation.observe(gone);
        assert_eq!(evacuation.counts(), (0, 1));
    }
}
