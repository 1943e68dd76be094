//! The drain of a node whose machine shuts down: its steps, and what it still waits for.

use smr_control::{Actor, Error};
use smr_keyspace::{ASSIGNMENTS, NODE_SETTINGS, NODES, STATUSES};
use smr_model::{
    Assignment, Availability, Health, NodeRole, NodeSettings, ReplicaStatus, ShutdownStep,
};

use crate::ClusterAdmin;

impl ClusterAdmin<'_> {
    /// Applies a step of a shutdown to this node's settings.
    ///
    /// # Errors
    /// If the cluster cannot be reached.
    pub async fn take_shutdown_step(self, step: ShutdownStep) -> Result<(), Error> {
        let (key, name) = (NODE_SETTINGS.key(self.control.node_id()), self.control.node_name());
        let why = match step {
            ShutdownStep::Announce | ShutdownStep::Drain => "for a shutdown",
            ShutdownStep::End => "after a shutdown",
        };
        self.control
            .update(&format!("node {name}"), async |tx| {
                let old = tx.get(&key)?.unwrap_or_default();
                let new = old.after(step);
                if new != old {
                    tx.put(&key, &new);
                }
                if new.availability != old.availability {
                    let verb = format!("changed to `{}` {why}", new.availability.as_str());
                    let actor = Actor::node(name);
                    tx.event(self.control.cluster_event(
                        "node_changed",
                        "node",
                        name,
                        &verb,
                        &actor,
                    ));
                }
                Ok(())
            })
            .await
    }

    /// Returns whether another node can take replicas. A restricted worker sees only who is up, and leaves the
    /// rest to the leader.
    ///
    /// # Errors
    /// If the local copy cannot be read.
    pub fn can_another_node_help(self) -> Result<bool, Error> {
        let (settings, statuses) = (self.control.rows(&NODE_SETTINGS)?, self.control.rows(&NODES)?);
        let accepts = |id: &u64| {
            settings.get(id).is_none_or(|it| it.availability == Availability::Active)
                && statuses.get(id).is_some_and(|it| it.engine_ready)
        };
        let others = self.other_nodes_that_are_up()?;
        Ok(others.iter().any(|it| self.control.is_restricted_worker() || accepts(&it.id)))
    }

    /// Names what the drain of this node's shutdown still waits for.
    ///
    /// # Errors
    /// If the local copy cannot be read.
    pub fn awaited_by_shutdown(self) -> Result<Vec<String>, Error> {
        let me = self.control.node_id();
        let settings = self.control.row(&NODE_SETTINGS.key(me))?.unwrap_or_default();
        // A user has ended the drain meanwhile.
        if settings.availability != Availability::Drain || !self.can_another_node_help()? {
            return Ok(Vec::new());
        }

        let others = self.other_nodes_that_are_up()?;
        let is_up = |node| others.iter().any(|it| it.id == node);
        let mut awaited = Vec::new();
        for (replica, node) in self.control.keys(&STATUSES)? {
            if node == me
                && let Some(status) = self.control.row(&STATUSES.key((&replica, me)))?
                && let Some(assignment) = self.control.row(&ASSIGNMENTS.key(&replica))?
                && is_awaited(&status, &assignment, &settings, is_up)
            {
                awaited.push(replica.generated_name());
            }
        }
        if settings.moves_to_standbys {
            awaited.push("the moves to standbys".to_owned());
        }
        if self.control.nodes().visited_nodes()?.contains(&me) {
            awaited.push("the address hook".to_owned());
        }

        // With fewer than three voters, the others have no quorum without this one.
        let voters = self.control.store().status().voters;
        let all_settings = self.control.rows(&NODE_SETTINGS)?;
        let has_successor = others.iter().any(|it| {
            let is_drained =
                all_settings.get(&it.id).is_some_and(|it| it.availability == Availability::Drain);
            it.role == NodeRole::Voter && !it.restricted && !is_drained
        });
        if voters.len() < 3 && voters.contains(&me) && has_successor {
            awaited.push("the handover of the vote".to_owned());
        }
        Ok(awaited)
    }

    fn other_nodes_that_are_up(self) -> Result<Vec<smr_model::Member>, Error> {
        let health = self.control.nodes().node_health()?;
        let mut members = self.control.nodes().members()?;
        members.retain(|it| {
            let is_down = health.get(&it.id).is_some_and(|it| it.state == Health::Down);
            it.id != self.control.node_id() && it.epoch > 0 && !is_down
        });
        Ok(members)
    }
}

/// Returns whether a node that shuts down waits for the replica of which it has this status.
fn is_awaited(
    status: &ReplicaStatus,
    assignment: &Assignment,
    settings: &NodeSettings,
    is_up: impl Fn(u64) -> bool,
) -> bool {
    // A replica that is broken here serves nobody, and may never become ready elsewhere.
    let is_broken = !status.ready && (status.state.needs_attention() || status.is_starting());
    if status.container_id.is_empty() || is_broken {
        return false;
    }
    match assignment.node {
        Some(node) if node == status.node_id => {
            !status.state.is_inactive() && !assignment.stays_on_drained(settings)
        }
        Some(node) => is_up(node) && !status.is_left_behind(),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;
    use smr_model::{Reason, ReasonCode, ReplicaKey, ReplicaState};

    use super::*;
    use crate::nodes::patched;

    #[test]
    fn the_next_start_keeps_an_availability_that_a_user_has_set_during_the_shutdown() {
        let off = NodeSettings::default().after(ShutdownStep::Announce).after(ShutdownStep::Drain);
        for (availability, expected) in [
            (None, Availability::Active),
            (Some(Availability::Pause), Availability::Pause),
            (Some(Availability::Drain), Availability::Drain),
        ] {
            let patch = smr_wire::NodePatch { availability, ..Default::default() };
            let started = patched(&off, &patch).unwrap().after(ShutdownStep::End);
            assert_eq!(started, NodeSettings { availability: expected, ..NodeSettings::default() });
        }
    }

    #[test]
    fn a_shutdown_waits_only_for_replicas_that_can_leave() {
        use ReplicaState::{Backoff, Completed, Delete, Running};
        let settings =
            NodeSettings::default().after(ShutdownStep::Announce).after(ShutdownStep::Drain);
        for (state, node, code, expected) in [
            // The leader has yet to decide.
            (Running, Some(1), None, true),
            (Running, Some(1), Some(ReasonCode::NodeDrained), true),
            (Running, Some(1), Some(ReasonCode::MoveQueued), true),
            (Running, Some(1), Some(ReasonCode::NodeStopped), false),
            (Completed, Some(1), None, false),
            (Running, Some(2), None, true),
            (Delete, Some(2), None, true),
            (Backoff, Some(2), None, false),
            // Its next node is down.
            (Running, Some(3), None, false),
            (Running, None, None, false),
        ] {
            let status = ReplicaStatus {
                state,
                ready: state == Running,
                container_id: "c".to_owned(),
                ..ReplicaStatus::new(ReplicaKey::new("g", "web", 1), "n1", 1, Timestamp::UNIX_EPOCH)
            };
            let assignment = Assignment {
                node,
                uid: String::new(),
                generation: 1,
                reason: code.clone().map(|code| Reason::new(code, "")),
                search: None,
                unused_volumes: Vec::new(),
                has_started: false,
                displaced_from: None,
                since: Timestamp::UNIX_EPOCH,
            };
            let is_awaited = is_awaited(&status, &assignment, &settings, |node| node == 2);
            assert_eq!(is_awaited, expected, "{state} {node:?} {code:?}");
        }
    }
}
