//! Determines how stopping or removing some members affects the rest of their cluster.

use std::collections::BTreeSet;

use smr_model::{Member, NodeRole};
use smr_wire::ClusterStatus;

/// A snapshot of a cluster's status and of which members are running.
#[derive(Debug, Clone)]
pub(crate) struct Survey {
    pub(crate) status: ClusterStatus,
    pub(crate) has_quorum: bool,
    /// The members that answered.
    pub(crate) up: BTreeSet<u64>,
}

/// The effect of stopping members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// No running member is left, so there is nowhere to drain to.
    Everything,
    /// The cluster already has no quorum, so a drain is not possible.
    WithoutQuorum,
    /// The remaining members keep their quorum and can take over the replicas.
    Drain,
    /// The remaining members keep running, but lose their quorum.
    LosesQuorum,
}

/// The effect of removing members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removal<'a> {
    /// All members are removed, so the cluster ceases to exist.
    Everything,
    /// The cluster continues. Holds a remaining member that is running and eligible to vote.
    Leave(&'a Member),
    /// The cluster has no quorum, so its membership cannot be changed.
    NoQuorum,
    /// No remaining member is both running and eligible to vote.
    NoVoterLeft,
}

impl Survey {
    /// Returns the members.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.status.members.iter().map(|info| &info.member)
    }

    /// Returns whether the running voters, excluding those in `without`, form a quorum.
    pub(crate) fn has_enough_voters(&self, without: &[u64]) -> bool {
        let is_left = |id: &&u64| self.up.contains(id) && !without.contains(id);
        self.status.voters.iter().filter(is_left).count() >= self.status.quorum
    }

    pub(crate) fn stop(&self, ids: &[u64]) -> Stop {
        if self.up.iter().all(|id| ids.contains(id)) {
            Stop::Everything
        } else if !self.has_quorum {
            Stop::WithoutQuorum
        } else if self.has_enough_voters(ids) {
            Stop::Drain
        } else {
            Stop::LosesQuorum
        }
    }

    /// Returns the effect of removing `ids`. Unlike `stop`, this counts members that are down as
    /// remaining, because they may come back.
    pub(crate) fn removal(&self, ids: &[u64]) -> Removal<'_> {
        let rest: Vec<&Member> = self.members().filter(|it| !ids.contains(&it.id)).collect();
        if rest.is_empty() {
            return Removal::Everything;
        }
        if !self.has_quorum {
            return Removal::NoQuorum;
        }
        let may_vote = |it: &&Member| it.role == NodeRole::Voter && self.up.contains(&it.id);
        rest.into_iter().find(may_vote).map_or(Removal::NoVoterLeft, Removal::Leave)
    }
}

#[cfg(test)]
mod tests {
    use smr_wire::MemberInfo;

    use super::*;
    use crate::node_api::tests::node;

    /// Builds a survey from one letter per member: `v` for a voter, `l` for a learner that is
    /// eligible to vote, `w` for a worker. Upper case means that the member is running.
    fn cluster(members: &str) -> Survey {
        let (mut status, mut up) = (ClusterStatus::default(), BTreeSet::new());
        for (id, letter) in (1..).zip(members.chars()) {
            let mut member = node(id, "n", "").member.unwrap();
            up.extend(letter.is_uppercase().then_some(id));
            match letter.to_ascii_lowercase() {
                'v' => status.voters.push(id),
                'w' => member.role = NodeRole::Worker,
                _ => {}
            }
            let info = MemberInfo { member, raft: None, leader: false, health: None, lag: None };
            status.members.push(info);
        }
        status.quorum = status.voters.len() / 2 + 1;
        let survey = Survey { status, has_quorum: false, up };
        Survey { has_quorum: survey.has_enough_voters(&[]), ..survey }
    }

    #[test]
    fn a_stop_may_not_leave_running_nodes_without_their_quorum() {
        for (members, ids, expected) in [
            ("V", &[1][..], Stop::Everything),
            ("VW", &[2], Stop::Drain),
            ("VW", &[1], Stop::LosesQuorum),
            ("VW", &[2, 1], Stop::Everything),
            ("Vw", &[1], Stop::Everything),
            ("VVV", &[1], Stop::Drain),
            ("VVV", &[1, 2], Stop::LosesQuorum),
            ("vVV", &[2], Stop::LosesQuorum),
            ("vVV", &[2, 3], Stop::Everything),
            ("vvVW", &[3], Stop::WithoutQuorum),
        ] {
            assert_eq!(cluster(members).stop(ids), expected, "{members} {ids:?}");
        }
    }

    #[test]
    fn a_removal_ends_a_cluster_only_if_it_names_every_member() {
        assert_eq!(cluster("Vw").removal(&[1, 2]), Removal::Everything);
        assert_eq!(cluster("vvV").removal(&[1, 2, 3]), Removal::Everything);
        assert_eq!(cluster("vvV").removal(&[3]), Removal::NoQuorum);
        for members in ["Vw", "VW", "Vl"] {
            assert_eq!(cluster(members).removal(&[1]), Removal::NoVoterLeft, "{members}");
        }
        assert!(matches!(cluster("VL").removal(&[1]), Removal::Leave(it) if it.id == 2));
        assert!(matches!(cluster("VvV").removal(&[1]), Removal::Leave(it) if it.id == 3));
    }
}
