//! Stops the only writer of shared storage, or of data with a standby, while the cluster may start it on another node. The
//! timing is in [`smr_reconcile::failover_delay`].

use std::time::Duration;

use smr_model::{LocatedVolume, Reason, ReplicaKey, ReplicaState};
use smr_reconcile::{Outcome, claim_note, fenced_volumes};

use crate::{Controller, Records, node_state::NodeState, replica_entry::ReplicaEntry};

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
    fn fenced_volumes(&self, key: &ReplicaKey) -> Vec<&LocatedVolume> {
        let (Some(known), Some(object)) =
            (self.cluster.locations.get(key), self.object(&key.object()))
        else {
            return Vec::new();
        };
        fenced_volumes(known, object.definition)
    }

    /// Overrides the desired state of a sole writer that may run elsewhere by now.
    pub(crate) fn fence(&mut self, key: &ReplicaKey) {
        let is_writer = !self.fenced_volumes(key).is_empty();
        let entry = self.entries.get_mut(key).filter(|it| is_writer && it.replica.wanted.is_some());
        let Some(ReplicaEntry { replica, is_fenced, .. }) = entry else {
            self.sole_writers.remove(key);
            return;
        };
        self.sole_writers.insert(key.clone());
        match self.quorum {
            Quorum::Lost => {
                let is_due = replica.status.run.as_ref().is_some_and(|run| run.is_restart_due);
                *is_fenced |= replica.is_running() || is_due;
                replica.is_stopped = true;
            }
            Quorum::Confirmed if *is_fenced && replica.is_running() => {
                *is_fenced = replica.status.state == ReplicaState::Kill;
            }
            Quorum::Confirmed if *is_fenced => {
                *is_fenced = false;
                // A kept container starts only on request, so its last start is pending again.
                if let Some(run) = &mut replica.status.run {
                    run.starts = None;
                }
            }
            Quorum::Unconfirmed if !replica.is_running() && !replica.is_stopped => {
                let message = "it may have failed over, so it waits until the cluster confirms that it runs nowhere else";
                replica.wanted = Some(replica.unchanged(Reason::new("NoQuorum", message)));
            }
            Quorum::Unconfirmed | Quorum::Confirmed => {}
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
    pub fn is_fenced(&self, key: &ReplicaKey) -> bool {
        self.state.quorum == Quorum::Lost && self.state.sole_writers.contains(key)
    }

    /// Returns the sole writers that run.
    pub fn running_sole_writers(&self) -> Vec<SoleWriter> {
        let writer = |key: &ReplicaKey| {
            let replica = &self.state.entries.get(key)?.replica;
            let all = replica.main.iter().chain(&replica.init).chain(&replica.previous);
            let containers: Vec<String> =
                all.filter(|it| it.is_running()).map(|it| it.id.clone()).collect();
            (!containers.is_empty()).then(|| SoleWriter {
                key: key.clone(),
                containers,
                stop_timeout: replica.last_stop_timeout.unwrap_or(smr_reconcile::QUORUM_TIMEOUT),
                shares: self.state.fenced_volumes(key).into_iter().cloned().collect(),
            })
        };
        self.state.sole_writers.iter().filter_map(writer).collect()
    }
}
