//! The replicas that the cluster may start elsewhere with their data: the only writer of shared storage,
//! and one whose standby takes over by itself. The timing is in [`smr_reconcile::failover_delay`].

use std::time::Duration;

use smr_model::{LocatedVolume, ReplicaKey, ReplicaState};
use smr_reconcile::{Outcome, claim_note, failover_volumes};

use crate::{Controller, Records, node_state::NodeState};

/// What a node knows about its standing in the cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Quorum {
    /// A quorum has recently confirmed that the node is up.
    #[default]
    Confirmed,
    /// The node has just started, so its replicas may have moved. Running ones continue.
    Unconfirmed,
    /// There was no confirmation for [`smr_reconcile::QUORUM_TIMEOUT`].
    Lost,
}

/// A running replica that is the only writer of shared storage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SoleWriter {
    /// The replica.
    pub key: ReplicaKey,
    /// The ids of its running containers.
    pub containers: Vec<String>,
    /// The time that they have to stop.
    pub stop_timeout: Duration,
    /// The records of what it writes to.
    pub shares: Vec<LocatedVolume>,
}

impl<R: Records> NodeState<R> {
    pub(crate) fn failover_volumes(&self, key: &ReplicaKey) -> Vec<&LocatedVolume> {
        let (Some(known), Some(object)) =
            (self.cluster.locations.get(key), self.object(&key.object()))
        else {
            return Vec::new();
        };
        failover_volumes(known, object.definition)
    }

    /// Records whether a replica depends on the quorum.
    pub(crate) fn note_sole_writer(&mut self, key: &ReplicaKey) {
        let is_wanted = self.entries.get(key).is_some_and(|entry| entry.replica.wanted.is_some());
        if is_wanted && !self.failover_volumes(key).is_empty() {
            self.sole_writers.insert(key.clone());
        } else {
            self.sole_writers.remove(key);
        }
    }

    /// Returns the warning for a claim that pins a replica by a volume of its image.
    pub(crate) fn pin_warnings(&self, key: &ReplicaKey, outcome: &Outcome) -> Vec<String> {
        let (Outcome::Claimed(after), Some(object), Some(entry)) =
            (outcome, self.object(&key.object()), self.entries.get(key))
        else {
            return Vec::new();
        };
        let note = claim_note(object.definition, &entry.claimed_from, after);
        note.filter(|_| self.cluster.has_other_nodes()).into_iter().collect()
    }
}

impl<R: Records> Controller<R> {
    /// Sets the node's standing, and returns the previous one. Before it is confirmed again, the
    /// controller must have caught up with the cluster.
    pub fn set_quorum(&mut self, quorum: Quorum) -> Quorum {
        self.dirty.extend(self.state.sole_writers.iter().cloned());
        std::mem::replace(&mut self.state.quorum, quorum)
    }

    /// Returns whether any replica of this node depends on [`Quorum`].
    pub fn has_sole_writers(&self) -> bool {
        !self.state.sole_writers.is_empty()
    }

    /// Returns whether a replica must stop at once, because the cluster will start it elsewhere.
    pub fn is_failing_over(&self, key: &ReplicaKey) -> bool {
        self.state.quorum == Quorum::Lost && self.state.sole_writers.contains(key)
    }

    /// Returns the sole writers that this node could not stop, because its engine does not answer. Their
    /// containers may outlive the engine, so they must not fail over.
    pub fn unstoppable_writers(&self) -> Vec<SoleWriter> {
        if self.was_down { self.running_sole_writers() } else { Vec::new() }
    }

    /// Returns the sole writers that run.
    pub fn running_sole_writers(&self) -> Vec<SoleWriter> {
        let writer = |key: &ReplicaKey| {
            let replica = &self.state.entries.get(key)?.replica;
            let all = replica.main.iter().chain(&replica.init).chain(&replica.previous);
            let own = all.filter(|it| it.is_running()).map(|it| &it.id);
            let one_offs =
                self.state.one_offs.iter().filter(|(_, container)| container.replica == *key);
            let mut containers: Vec<String> =
                own.chain(one_offs.map(|(id, _)| id)).cloned().collect();
            // Until the engine has answered once, only the stored status knows what runs.
            if replica.main.is_none() && replica.status.state == ReplicaState::Running {
                containers.push(replica.status.container_id.clone());
            }
            (!containers.is_empty()).then(|| SoleWriter {
                key: key.clone(),
                containers,
                stop_timeout: replica.last_stop_timeout.unwrap_or(smr_reconcile::QUORUM_TIMEOUT),
                shares: self.state.failover_volumes(key).into_iter().cloned().collect(),
            })
        };
        self.state.sole_writers.iter().filter_map(writer).collect()
    }
}
