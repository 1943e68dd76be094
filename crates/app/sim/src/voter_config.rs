//! The membership configuration of the simulated Raft group.

use std::collections::BTreeSet;

/// A Raft membership configuration from an entry or a snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Config {
    pub(crate) voters: BTreeSet<u64>,
    /// The previous voters during joint consensus. A majority of them is also required.
    pub(crate) outgoing: BTreeSet<u64>,
    pub(crate) learners: BTreeSet<u64>,
}

impl Config {
    /// Returns all nodes that receive entries.
    pub(crate) fn all(&self) -> impl Iterator<Item = u64> {
        self.voters.iter().chain(&self.outgoing).chain(&self.learners).copied()
    }

    /// Returns all nodes that have a vote.
    pub(crate) fn electors(&self) -> BTreeSet<u64> {
        &self.voters | &self.outgoing
    }

    /// Returns whether this is a joint configuration.
    pub(crate) fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns the joint configuration that moves to `voters`. Removed voters become learners.
    pub(crate) fn towards(&self, voters: BTreeSet<u64>) -> Self {
        let members: BTreeSet<u64> = self.all().collect();
        let learners = &members - &voters;
        Self { voters, outgoing: self.voters.clone(), learners }
    }

    /// Returns the final configuration after this joint one.
    pub(crate) fn completed(&self) -> Self {
        Self { outgoing: BTreeSet::new(), ..self.clone() }
    }

    /// Returns whether the selected nodes are a majority of both the old and the new voters.
    pub(crate) fn majority(&self, agrees: impl Fn(u64) -> bool) -> bool {
        let has_majority = |voters: &BTreeSet<u64>| {
            voters.iter().filter(|id| agrees(**id)).count() * 2 > voters.len()
        };
        has_majority(&self.voters) && (self.outgoing.is_empty() || has_majority(&self.outgoing))
    }
}
