//! Decides what stopping or removing some members means for the rest of their cluster.

use std::collections::BTreeSet;

use smr_model::{Member, NodeRole};
use smr_wire::ClusterStatus;

/// A cluster at one moment.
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
    /// The cluster has no quorum to lose, and cannot drain.
    WithoutQuorum,
    /// The others keep their quorum and can take over.
    Drain,
    /// The others keep running without a quorum.
    LosesQuorum,
}

/// The effect of removing members.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Removal<'a> {
    /// The cluster ends with them.
    Everything,
    /// The cluster continues, and this running member may vote.
    Leave(&'a Member),
    /// The membership cannot be changed now.
    NoQuorum,
    /// None of the others could take over the vote.
    NoVoterLeft,
}

impl Survey {
    /// Returns the members.
    pub(crate) fn members(&self) -> impl Iterator<Item = &Member> {
        self.status.members.iter().map(|info| &info.member)
    }

    /// Returns whether the running voters other than `without` are a quorum.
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

    /// Unlike a stop, a removal also counts the members that are down: they may come back.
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

    /// One letter per member: a `v`oter, an eligible `l`earner or a `w`orker; upper case if it runs.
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
