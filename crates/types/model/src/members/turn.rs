//! Whether a member may be stopped on purpose.
//!
//! A cluster of three survives the loss of one member. If a rollout, a drain and a move each took one,
//! it would lose its quorum although nothing has failed. So they all ask [`may_stop`].

use jiff::{SignedDuration, Timestamp};

use crate::{Assignment, EngineState, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus};

/// How long a member without a check must run before it counts as back, and how long a node may take
/// to act on an assignment.
const SETTLE_TIME: SignedDuration = SignedDuration::from_secs(5);

/// What a member does for its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    /// It works, and nothing is about to stop it.
    Ready,
    /// It may work, but the others cannot count on that: it is paused, has yet to prove itself, or is about to be stopped.
    Unsettled,
    /// It does not work, so stopping it costs nothing.
    NotReady,
}

/// What the status of a member says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberReport {
    /// Its state, if nothing is about to change it.
    pub state: MemberState,
    /// The generation that it refers to.
    pub generation: u64,
    /// When the replica entered its state.
    pub since: Timestamp,
    /// The last restart request that was carried out.
    pub restart_token: String,
}

impl From<&ReplicaStatus> for MemberReport {
    fn from(status: &ReplicaStatus) -> Self {
        let is_unproven =
            status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::HealthStarting);
        let state = if !status.ready || status.state != ReplicaState::Running {
            MemberState::NotReady
        } else if status.engine_state == Some(EngineState::Paused) || is_unproven {
            // The engine calls every paused container unhealthy, also during a backup.
            MemberState::Unsettled
        } else if status.is_unhealthy() {
            MemberState::NotReady
        } else {
            MemberState::Ready
        };

        let ReplicaStatus { generation, since, .. } = *status;
        Self { state, generation, since, restart_token: status.restart_token.clone() }
    }
}

/// What the cluster has stored about a member that is assigned to a node which is up.
#[derive(Debug, Clone, Copy)]
pub struct MemberFacts<'a> {
    /// Its assignment.
    pub assignment: &'a Assignment,
    /// Its status on that node.
    pub report: &'a MemberReport,
    /// Its last restart request.
    pub restart_token: Option<&'a str>,
    /// Whether something else is about to stop it: a user, or a move of its data.
    pub is_leaving: bool,
    /// Whether a check decides on its readiness.
    pub is_checked: bool,
}

impl MemberFacts<'_> {
    /// Returns the member's state, and when that changes without an event.
    pub fn state(&self, now: Timestamp) -> (MemberState, Option<Timestamp>) {
        let Self { assignment, report, .. } = self;
        if report.state != MemberState::Ready {
            return (report.state, None);
        }

        let is_restarting = self.restart_token.is_some_and(|it| it != report.restart_token);
        if self.is_leaving || is_restarting || report.generation != assignment.generation {
            return (MemberState::Unsettled, None);
        }

        // A status that is older than the assignment may be that of a container which is being stopped.
        let is_proven = self.is_checked && report.since >= assignment.since;
        let settled_at = report.since.max(assignment.since).saturating_add(SETTLE_TIME).ok();
        match settled_at.filter(|at| !is_proven && now < *at) {
            Some(at) => (MemberState::Unsettled, Some(at)),
            None => (MemberState::Ready, None),
        }
    }
}

/// One member of a set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterMember {
    /// The replica.
    pub key: ReplicaKey,
    /// Its node, or else that of its data.
    pub node: Option<u64>,
    /// Whether the machine of that node is shutting down.
    pub is_shutting_down: bool,
    /// Its state.
    pub state: MemberState,
}

/// Why a member is to be stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StopCause {
    /// Its node is drained.
    Drain,
    /// A rollout, a restart, a move or rebalancing.
    Other,
}

/// Decides whether `member` of `set` may be stopped now: while all others are ready, or if it is not.
///
/// The members on one node would be lost together anyway, so they count as one in its drain. Machines
/// that shut down together do not wait for each other, because neither can refuse.
///
/// # Errors
/// The member that it must wait for.
pub fn may_stop<'a>(
    member: &ClusterMember,
    set: &'a [ClusterMember],
    cause: StopCause,
) -> Result<(), &'a ClusterMember> {
    let leaves_too = |other: &ClusterMember| {
        cause == StopCause::Drain
            && (other.node == member.node || (other.is_shutting_down && member.is_shutting_down))
    };
    let is_missing = |other: &&ClusterMember| {
        other.key != member.key && other.state != MemberState::Ready && !leaves_too(other)
    };

    let missing = set.iter().find(is_missing).filter(|_| member.state != MemberState::NotReady);
    missing.map_or(Ok(()), Err)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each member is its state (Ready, Unsettled, Not ready) and its node, with `!` if that shuts down.
    fn blocker(members: &str, cause: StopCause) -> Option<u32> {
        let member = |(index, text): (u32, &str)| ClusterMember {
            key: ReplicaKey::new("shop", "etcd", index),
            node: text[1..2].parse().ok(),
            is_shutting_down: text.ends_with('!'),
            state: match &text[..1] {
                "R" => MemberState::Ready,
                "U" => MemberState::Unsettled,
                _ => MemberState::NotReady,
            },
        };
        let set: Vec<_> = (1..).zip(members.split(' ')).map(member).collect();
        may_stop(&set[0], &set, cause).err().map(|it| it.key.index)
    }

    #[test]
    fn a_running_member_stops_only_while_all_others_are_ready() {
        for cause in [StopCause::Drain, StopCause::Other] {
            assert_eq!(blocker("R1 R2 R3", cause), None);
            assert_eq!(blocker("R1 R2 N3", cause), Some(3));
            assert_eq!(blocker("R1 U2 R3", cause), Some(2));
            assert_eq!(blocker("U1 R2 N-", cause), Some(3));
        }
    }

    #[test]
    fn a_ready_status_counts_only_once_it_is_about_the_container_that_stays() {
        let at = |second| Timestamp::from_second(second).unwrap();
        let assignment = |generation, since| -> Assignment {
            let fields = serde_json::json!({"node": 1, "uid": "u", "generation": generation, "since": at(since)});
            serde_json::from_value(fields).unwrap()
        };
        let (state, restart_token) = (MemberState::Ready, "a".to_owned());
        let report = MemberReport { state, generation: 1, since: at(100), restart_token };
        let facts = MemberFacts {
            assignment: &assignment(1, 90),
            report: &report,
            restart_token: Some("a"),
            is_leaving: false,
            is_checked: true,
        };
        let unsettled = |until: Option<i64>| (MemberState::Unsettled, until.map(at));

        assert_eq!(facts.state(at(101)), (MemberState::Ready, None));
        assert_eq!(MemberFacts { is_checked: false, ..facts }.state(at(101)), unsettled(Some(105)));
        assert_eq!(MemberFacts { is_checked: false, ..facts }.state(at(105)).0, MemberState::Ready);
        assert_eq!(MemberFacts { is_leaving: true, ..facts }.state(at(200)), unsettled(None));
        assert_eq!(
            MemberFacts { restart_token: Some("b"), ..facts }.state(at(200)),
            unsettled(None)
        );

        let (updated, returned) = (assignment(2, 150), assignment(1, 150));
        assert_eq!(MemberFacts { assignment: &updated, ..facts }.state(at(200)), unsettled(None));
        assert_eq!(
            MemberFacts { assignment: &returned, ..facts }.state(at(151)),
            unsettled(Some(155))
        );
    }

    #[test]
    fn a_broken_member_and_a_set_of_one_never_wait() {
        assert_eq!(blocker("N1 N2 N3", StopCause::Other), None);
        assert_eq!(blocker("U1", StopCause::Other), None);
    }

    #[test]
    fn members_on_one_node_count_as_one_only_in_its_drain() {
        assert_eq!(blocker("R1 N1 R2", StopCause::Drain), None);
        assert_eq!(blocker("R1 N1 R2", StopCause::Other), Some(2));
    }

    #[test]
    fn a_shutdown_waits_for_any_member_that_is_not_shutting_down_too() {
        assert_eq!(blocker("R1! N2! N3!", StopCause::Drain), None);
        assert_eq!(blocker("R1! N2! N3", StopCause::Drain), Some(3));
        assert_eq!(blocker("R1 N2! R3", StopCause::Drain), Some(2));
    }
}
