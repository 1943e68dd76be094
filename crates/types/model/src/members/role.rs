//! Which member of a set gets the clients.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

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
/// A replica has no role if its release has no check. While a rollout adds one, such a replica may
/// be the primary, so it keeps its clients until another one passes.
pub fn keep_primary<T>(replicas: &mut Vec<T>, role: impl Fn(&T) -> Option<MemberRole>) {
    let primaries = replicas.iter().filter_map(&role).filter(|it| it.is_primary());
    let best = primaries.max_by_key(|it| match *it {
        MemberRole::Primary { since, promoted: true } => (Some(since), None),
        other => (None, Some(std::cmp::Reverse(other.since()))),
    });
    replicas.retain(|replica| role(replica) == best);
}

#[cfg(test)]
mod tests {
    use super::*;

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
            keep_primary(&mut roles, |it| *it);
            assert_eq!(roles, kept);
        }
    }
}
