//! Which member of a set gets the clients.

use std::cmp::Reverse;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::ReplicaStatus;

/// How long an election may take, and a former primary to notice its result.
const ELECTION_TIME: SignedDuration = SignedDuration::from_secs(30);

/// What the `primary` check says about a member.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(tag = "name", rename_all = "snake_case")]
pub enum MemberRole {
    /// It does not pass the check.
    Follower {
        /// Since when it has not.
        #[schemars(with = "String")]
        since: Timestamp,
    },
    /// It passes the check.
    Primary {
        /// Since when it has done so.
        #[schemars(with = "String")]
        since: Timestamp,
        /// Whether its container was a follower before, and so has been chosen by the others.
        #[serde(default)]
        promoted: bool,
    },
}

impl MemberRole {
    /// Returns since when it has had this role.
    pub fn since(self) -> Timestamp {
        let (Self::Follower { since } | Self::Primary { since, .. }) = self;
        since
    }

    /// Returns whether it passes the check.
    pub fn is_primary(self) -> bool {
        matches!(self, Self::Primary { .. })
    }
}

/// Keeps the replicas that may get the clients of a service. A follower never does. Of two primaries,
/// the one that was promoted last is right, and the other has yet to notice. One that has merely started as
/// a primary, as a former Redis master does, displaces nobody: what it accepts would be discarded.
///
/// While its node was down, any other primary had the clients. It therefore counts as started when that
/// node became ready, which is `Timestamp::MAX` for a node that still is down.
///
/// A replica has no role if its release has no check. While a rollout adds one, such a replica may
/// be the primary, so it keeps its clients until another one passes.
pub fn keep_primary<T>(
    replicas: &mut Vec<T>,
    role: impl Fn(&T) -> Option<MemberRole>,
    node_ready_since: impl Fn(&T) -> Option<Timestamp>,
) {
    let started = |since| (None, Some(Reverse(since)));
    let rank = |replica: &T| {
        let role = role(replica).filter(|it| it.is_primary())?;
        let own = match role {
            MemberRole::Primary { since, promoted: true } => (Some(since), None),
            _ => started(role.since()),
        };
        let returned = node_ready_since(replica).filter(|at| *at > role.since());
        Some((returned.map_or(own, started), own))
    };

    match replicas.iter().filter_map(rank).max() {
        None => replicas.retain(|replica| role(replica).is_none()),
        best => replicas.retain(|replica| rank(replica) == best),
    }
}

/// A set that has not exactly one primary. Followers are healthy, so no replica's state shows that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Election {
    /// How many running members pass the check: none, or several.
    pub primaries: usize,
    /// When a member last changed.
    pub since: Timestamp,
}

impl Election {
    /// Returns `None` if all is well, or if no member runs: those then have problems of their own.
    pub fn of(members: &[&ReplicaStatus]) -> Option<Self> {
        let running = || members.iter().filter(|it| it.ready && !it.node_down);
        let passes =
            running().map(|it| Some(it.role?.is_primary() && it.role_outdated_since.is_none()));
        let primaries = passes.map(|it| it.map(usize::from)).sum::<Option<usize>>()?;

        let changes = members
            .iter()
            .filter_map(|it| it.role_outdated_since.max(it.role.map(MemberRole::since)));
        let starts = running().map(|it| it.since).max()?;
        (primaries != 1).then(|| Self { primaries, since: changes.fold(starts, Ord::max) })
    }

    /// Returns when it has lasted too long.
    pub fn deadline(self) -> Timestamp {
        self.since + ELECTION_TIME
    }

    /// Says what is wrong after the deadline.
    pub fn fault(self) -> &'static str {
        match self.primaries {
            0 => "no member passes the `primary` check, so its clients get no answer",
            _ => "several members pass the `primary` check, and only one of them gets the clients",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_lasts_while_not_exactly_one_running_member_is_the_primary() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let member = |role| {
            let status = ReplicaStatus::new(crate::ReplicaKey::new("shop", "db", 1), "n", 1, at(5));
            ReplicaStatus { ready: true, role, ..status }
        };
        let follower = member(Some(MemberRole::Follower { since: at(1) }));
        let primary = member(Some(MemberRole::Primary { since: at(9), promoted: true }));
        let lost = ReplicaStatus { node_down: true, ..primary.clone() };
        let election = |primaries, second| Some(Election { primaries, since: at(second) });

        assert_eq!(Election::of(&[&follower, &primary]), None);
        assert_eq!(Election::of(&[&follower, &follower]), election(0, 5));
        assert_eq!(Election::of(&[&follower, &lost]), election(0, 9));
        assert_eq!(Election::of(&[&primary, &primary]), election(2, 9));
        let edited = ReplicaStatus { role_outdated_since: Some(at(20)), ..primary.clone() };
        assert_eq!(Election::of(&[&follower, &edited]), election(0, 20));
        assert_eq!(Election::of(&[&lost]), None);
        assert_eq!(Election::of(&[&follower, &member(None)]), None, "a rollout adds the check");
    }

    #[test]
    fn the_latest_primary_gets_the_clients_and_a_follower_never_does() {
        let role = |second, promoted| {
            Some(MemberRole::Primary { since: Timestamp::from_second(second).unwrap(), promoted })
        };
        let (primary, started) = (|second| role(second, true), |second| role(second, false));
        let follower = Some(MemberRole::Follower { since: Timestamp::MAX });

        for (mut roles, kept) in [
            (vec![follower, primary(1), follower], vec![primary(1)]),
            (vec![primary(2), primary(1), None], vec![primary(2)]),
            (vec![started(1), primary(2)], vec![primary(2)]),
            (vec![primary(1), started(2)], vec![primary(1)]),
            (vec![started(1), started(2)], vec![started(1)]),
            (vec![follower, follower], vec![]),
            (vec![None, follower, None], vec![None, None]),
        ] {
            keep_primary(&mut roles, |it| *it, |_| None);
            assert_eq!(roles, kept);
        }
    }

    #[test]
    fn a_primary_whose_node_was_down_yields_to_one_that_had_the_clients_meanwhile() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let primary = |since, promoted, node_ready_since| {
            (MemberRole::Primary { since: at(since), promoted }, node_ready_since)
        };
        let returned = primary(1, true, at(5));

        for (winner, loser, why) in [
            (primary(3, false, at(0)), returned, "it passed during the absence"),
            (returned, primary(6, false, at(0)), "the other has merely started since"),
            (primary(6, true, at(5)), primary(3, false, at(0)), "it was promoted after the return"),
            (primary(9, false, at(0)), primary(1, true, Timestamp::MAX), "the node is still down"),
            (returned, primary(2, false, at(5)), "both were away"),
        ] {
            let mut replicas = vec![loser, winner];
            keep_primary(&mut replicas, |it| Some(it.0), |it| Some(it.1));
            assert_eq!(replicas, [winner], "{why}");
        }
    }
}
