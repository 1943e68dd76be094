//! Decides whether a replica stays on its node or needs another one, before any placement.

use jiff::{SignedDuration, Timestamp};
use smr_model::{Availability, GoDuration, Health, Reason, ReasonCode, spec::Reschedule};

use super::{
    nodes::Nodes,
    settle::name,
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::{KeptContainer, Node, decision::Decision};

/// The classification of a replica before any placement.
pub(super) enum Verdict {
    /// It stays, with this decision.
    Stay(Decision),
    /// It stays if its node still fits and is the one that its rules choose.
    Check,
    /// It stays unless its node no longer fits and another one does.
    Improve,
    /// It needs a new node.
    Place,
}

/// Classifies a replica and returns when its grace period ends, if one is running.
pub(super) fn verdict(
    nodes: &Nodes,
    entry: &WorkloadEntry,
    item: &ReplicaEntry,
    now: Timestamp,
) -> (Verdict, Option<Timestamp>) {
    let Some(node) = item.node else { return (Verdict::Place, None) };
    let rules = &entry.workload.rules;
    let id = nodes.id(node);
    // A finished replica does not run again, even if its node is lost, drained or removed.
    if item.done {
        return (Verdict::Stay(Decision::Node(id)), None);
    }
    let Some(info) = nodes.info(node) else { return (Verdict::Place, None) };

    let wait_with = |code: ReasonCode, why: String| {
        let reason = Reason::new(code, format!("node {} {why}", name(nodes, node)));
        Verdict::Stay(Decision::Waiting { node: id, reason })
    };
    let wait = |why: String| wait_with(ReasonCode::NodeUnavailable, why);

    // Its data was moved, restored or failed over to another node.
    let follows_data = item.data_on.is_some_and(|data| data != id);
    let never_moves = rules.reschedule == Reschedule::Never
        && (!item.changed || item.held.is_some())
        && !follows_data;
    // A changed definition replaces the container anyway.
    let may_move = item.changed || entry.workload.moves_on_drain || follows_data;
    let kept = item.kept.filter(|_| !never_moves && !may_move && !rules.is_global());
    if let Some((code, why)) = kept.and_then(|it| kept_reason(info, it)) {
        return (wait_with(code, why.to_owned()), None);
    }

    if info.health == Health::Down {
        if rules.is_global() {
            return (wait("is down".to_owned()), None);
        }
        if item.data_on == Some(id) {
            return (wait("is down and holds the replica's volume data".to_owned()), None);
        }
        if never_moves {
            return (wait("is down, and `reschedule` is `never`".to_owned()), None);
        }
        let grace = SignedDuration::try_from(rules.grace).unwrap_or(SignedDuration::MAX);
        let until = info.down_since.unwrap_or(now).saturating_add(grace);
        let until = until.unwrap_or(Timestamp::MAX);
        if !grace.is_zero() && now < until {
            let text = format!(
                "is down; the replica is rescheduled after {} of downtime",
                GoDuration(rules.grace)
            );
            return (wait(text), Some(until));
        }
        return (Verdict::Place, None);
    }

    if info.availability == Availability::Drain {
        let verdict = if never_moves {
            wait_with(staying_code(info), "is drained, and `reschedule` is `never`".to_owned())
        } else if rules.is_global() && info.stops_itself {
            wait_with(staying_code(info), "is shutting down".to_owned())
        } else {
            Verdict::Place
        };
        return (verdict, None);
    }

    let verdict = if item.is_leaving {
        Verdict::Improve
    } else if follows_data {
        // It moved here under a definition without the volumes, and now has one with them.
        Verdict::Improve
    } else if item.held.is_some() {
        Verdict::Stay(Decision::Node(id))
    } else if item.changed {
        Verdict::Check
    } else if rules.reschedule == Reschedule::Always
        || item.misplaced
        || (entry.workload.blocked.contains(&id) && !never_moves)
        || (!entry.image_allows(nodes, item, node, true) && !never_moves)
    {
        Verdict::Improve
    } else {
        Verdict::Stay(Decision::Node(id))
    };
    (verdict, None)
}

/// Returns the reason code and text for a replica that stays with its kept container. A drain is
/// planned, so unlike the loss of a node it does not justify losing the container's files. That
/// includes the reboot that follows it.
fn kept_reason(node: &Node, container: KeptContainer) -> Option<(ReasonCode, &'static str)> {
    let is_drained = node.availability == Availability::Drain;
    if is_drained && node.stops_all && !node.stops_itself {
        let why = "is drained; the container starts again when the node is uncordoned";
        Some((ReasonCode::StoppedByDrain, why))
    } else if node.health == Health::Down && container == KeptContainer::Stopped {
        // If the node started it before it counts as up, the replica would look lost, and move.
        Some((ReasonCode::StoppedByDrain, "is down; the container starts again when it returns"))
    } else if node.health == Health::Down {
        is_drained.then_some((
            ReasonCode::NodeUnavailable,
            "is down after a drain, and holds the container's files",
        ))
    } else {
        is_drained.then(|| (staying_code(node), "is drained, and holds the container's files"))
    }
}

/// Returns the reason code for a replica that keeps running on this drained node.
pub(super) fn staying_code(node: &Node) -> ReasonCode {
    if node.stops_all { ReasonCode::NodeStopped } else { ReasonCode::NodeDrained }
}
