//! Converts node records to the inputs of failure detection and voter selection.

use std::collections::{BTreeMap, BTreeSet};

use smr_keyspace::{HEALTH, MEMBERS, REMOVED};
use smr_membership::{MemberState, MembershipState};
use smr_model::{Member, NodeHealth};
use smr_state::Txn;

use crate::Nodes;

/// The Raft members, which hold a copy of the keyspace.
#[derive(Debug, Clone, Default)]
pub struct RaftMembers {
    /// The voters.
    pub voters: BTreeSet<u64>,
    /// The learners.
    pub learners: BTreeSet<u64>,
    /// Members whose log is close to the leader's.
    pub caught_up: BTreeSet<u64>,
}

impl Nodes {
    /// Returns the members whose health is monitored. Excludes those that joined but never started.
    pub fn member_states(&self) -> BTreeMap<u64, MemberState> {
        let is_monitored =
            |(id, member): &(&u64, &Member)| member.epoch > 0 && !self.removed.contains(id);
        let state_of = |id: u64| MemberState {
            health: self.health.get(&id).map(|(health, _)| health.state),
            down_by_engine: self.is_down_by_engine(id),
            engine_down: self.is_engine_down(id),
            is_restricted: self.members[&id].restricted,
            epoch: self.members[&id].epoch,
        };
        self.members.iter().filter(is_monitored).map(|(id, _)| (*id, state_of(*id))).collect()
    }

    /// Builds the transaction that stores a node's health. It fails if the health record changed or
    /// the member was removed in the meantime.
    pub fn health_txn(&self, node: u64, health: &NodeHealth) -> Txn {
        let revision = self.health.get(&node).map_or(0, |(_, revision)| *revision);
        let key = HEALTH.key(node);
        Txn::new()
            .when(key.unchanged(revision))
            .when(MEMBERS.key(node).exists())
            .when(REMOVED.key(node).absent())
            .then(key.put(health))
    }

    /// Returns the input for voter selection, or `None` until the leader itself has registered and
    /// the member records can be trusted.
    pub fn membership_state(&self, leader: u64, raft: RaftMembers) -> Option<MembershipState> {
        if !self.members.contains_key(&leader) && !self.removed.contains(&leader) {
            return None;
        }
        // A node whose engine is down still takes part in consensus.
        let health = self.health.iter().filter(|(id, _)| !self.is_down_by_engine(**id));
        Some(MembershipState {
            leader,
            members: self.members.clone(),
            removed: self.removed.clone(),
            health: health.map(|(id, (health, _))| (*id, health.clone())).collect(),
            drained: self.members.keys().copied().filter(|id| self.is_drained(*id)).collect(),
            voters: raft.voters,
            learners: raft.learners,
            caught_up: raft.caught_up,
        })
    }
}
