//! Voter selection: learners are added, promoted and swapped in, one change at a time.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use smr_model::{Health, Member, NodeHealth, NodeRole};

use crate::Settings;

/// Cluster and Raft membership, as the leader sees them.
#[derive(Debug, Clone, Default)]
pub struct MembershipState {
    /// Id of the leader.
    pub leader: u64,
    /// Member records.
    pub members: BTreeMap<u64, Member>,
    /// Ids of members that were removed.
    pub removed: BTreeSet<u64>,
    /// Health records. A member without one counts as ready.
    pub health: BTreeMap<u64, NodeHealth>,
    /// Members that are drained.
    pub drained: BTreeSet<u64>,
    /// The current voters.
    pub voters: BTreeSet<u64>,
    /// The current learners.
    pub learners: BTreeSet<u64>,
    /// Members whose log is close to the leader's.
    pub caught_up: BTreeSet<u64>,
}

/// A Raft membership change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Change {
    /// Add this member as a learner.
    AddLearner(u64),
    /// Make exactly these the voters.
    SetVoters(BTreeSet<u64>),
    /// Remove this learner.
    Remove(u64),
    /// Transfer leadership to this voter, because the leader is about to lose its vote.
    Transfer(u64),
}

/// Returns the next membership change, if any. Call again once it is complete.
///
/// Removed members are dropped and new members become learners. Ready, caught-up members with role
/// voter are promoted, up to the largest odd number that is configured and possible. Voters keep
/// their vote unless they are removed, become workers, exceed that number, or stay down for long
/// while another member is eligible; an only voter also gives it up when it is drained.
/// No change leaves the voters without a ready majority if they
/// had one before.
#[must_use]
pub fn voters(now: Timestamp, settings: &Settings, state: &MembershipState) -> Option<Change> {
    let known = |id: &u64| state.is_member(*id);
    if let Some(id) = state.learners.iter().find(|id| !known(id)) {
        return Some(Change::Remove(*id));
    }
    let new = |id: &&u64| {
        known(id)
            && !state.voters.contains(id)
            && !state.learners.contains(id)
            && !state.is_down(**id)
    };
    if let Some(id) = state.members.keys().find(new) {
        return Some(Change::AddLearner(*id));
    }
    let desired = state.desired_voters(now, settings);
    if desired == state.voters || desired.is_empty() {
        return None;
    }
    if desired.contains(&state.leader) {
        return state.has_ready_majority(&desired).then_some(Change::SetVoters(desired));
    }
    // The leader is demoted last, and only once another voter can take over.
    let successor =
        desired.iter().copied().find(|id| state.voters.contains(id) && !state.is_down(*id));
    if let Some(successor) = successor {
        return Some(Change::Transfer(successor));
    }
    let mut with_leader = desired;
    with_leader.insert(state.leader);
    (with_leader != state.voters && state.has_ready_majority(&with_leader))
        .then_some(Change::SetVoters(with_leader))
}

impl MembershipState {
    /// Returns whether a node belongs in Raft. A restricted worker does not.
    fn is_member(&self, id: u64) -> bool {
        self.members.get(&id).is_some_and(|it| !it.restricted) && !self.removed.contains(&id)
    }

    fn is_down(&self, id: u64) -> bool {
        id != self.leader && self.health.get(&id).is_some_and(|it| it.state == Health::Down)
    }

    fn is_long_dead(&self, id: u64, now: Timestamp, settings: &Settings) -> bool {
        self.is_down(id)
            && self.health.get(&id).is_some_and(|it| {
                let downtime = now.as_nanosecond() - it.since.as_nanosecond();
                downtime >= settings.replace_dead_voter_after.as_nanos() as i128
            })
    }

    /// Returns whether a majority of `voters` is ready.
    fn has_ready_majority(&self, voters: &BTreeSet<u64>) -> bool {
        let ready = voters.iter().filter(|id| !self.is_down(**id)).count();
        ready * 2 > voters.len()
    }

    /// Returns the desired set of voters.
    fn desired_voters(&self, now: Timestamp, settings: &Settings) -> BTreeSet<u64> {
        let may_vote = |id: &u64| {
            self.is_member(*id) && self.members.get(id).is_some_and(|it| it.role == NodeRole::Voter)
        };
        let rank = |id: u64| {
            if self.voters.contains(&id) {
                return Some(if id == self.leader {
                    0
                } else if !self.is_down(id) {
                    1
                } else if !self.is_long_dead(id, now, settings) {
                    2
                } else {
                    4
                });
            }
            let fit =
                self.learners.contains(&id) && self.caught_up.contains(&id) && !self.is_down(id);
            fit.then_some(3)
        };
        let mut ranked: Vec<(u8, u64)> = self
            .members
            .keys()
            .filter(|id| may_vote(id))
            .filter_map(|id| Some((rank(*id)?, *id)))
            .collect();
        ranked.sort_unstable();
        let count = round_down_to_odd(settings.voters.max(1).min(ranked.len()));
        if count == 1 {
            // A drain precedes a power-off, which would end the quorum.
            ranked.sort_by_key(|(_, id)| self.drained.contains(id) || self.is_down(*id));
        }
        ranked.truncate(count);
        ranked.into_iter().map(|(_, id)| id).collect()
    }
}

/// Rounds down to an odd number; 0 stays 0.
fn round_down_to_odd(count: usize) -> usize {
    if count == 0 { 0 } else { count - (count + 1) % 2 }
}
