//! Moves data off a drained node, a few sets at a time: all of it with `--move-volumes`, and before a
//! power-off the sets that would fail over.

use std::collections::BTreeSet;

use jiff::SignedDuration;
use smr_keyspace::{ASSIGNMENTS, JOB_RUNS, NODE_SETTINGS, STATUSES};
use smr_model::{
    Availability, CopyState, JobProgress, JobRunState, Mask, MoveTask, NodeSettings, ReplicaKey,
    StopCause, Task,
};

use super::{StopTime, moves::sent_by};
use crate::{
    plan::{Plan, PlanError, Result, refused, unless_refused},
    rows::StoredRun,
};

/// The sets that leave a drained node at a time.
const PARALLEL_MOVES: usize = 2;
/// How often a drain starts the move of one set.
const MAX_ATTEMPTS: usize = 3;
/// How long a replica may take to become ready after a move, before the drain gives up on the others.
const READY_TIMEOUT: SignedDuration = SignedDuration::from_mins(5);

/// The replicas of a set, starting with the one that identifies the set.
type Members = Vec<ReplicaKey>;

impl Plan<'_> {
    /// Starts one move, or withdraws the request once nothing is left to try.
    pub(super) fn empty_node(&mut self, node: u64) -> Result {
        let row = NODE_SETTINGS.key(node);
        let Some(stored) = self.guard_raw(&row)? else { return Ok(()) };
        let settings = NODE_SETTINGS.decode(&stored)?;
        if !settings.moves_volumes && !settings.moves_to_standbys {
            return Ok(());
        }
        let is_power_off = settings.moves_to_standbys;
        let drain = stored.mod_revision;
        let mut moves = self.runs(JOB_RUNS.query())?;
        moves.retain(|stored| matches!(stored.task, Task::Move { .. } | Task::Estimate { .. }));
        let is_moving = |members: &Members| {
            moves.iter().any(|stored| stored.is_active() && stored.key.replica == members[0])
        };

        let mut moving = 0;
        let mut due = Vec::new();
        for members in self.sets_on(node)? {
            let target = if is_power_off { self.failover_target(&members, node)? } else { None };
            if is_power_off && target.is_none() {
                continue;
            }
            if is_moving(&members) {
                moving += 1;
            } else if has_attempts_left(&members[0], &moves, drain) {
                due.push((members, target));
            }
        }

        if moving == 0 && due.is_empty() {
            if is_power_off {
                self.put(&row, &NodeSettings { moves_to_standbys: false, ..settings });
            } else if !self.relocates_standby(node)? {
                self.put(&row, &NodeSettings { moves_volumes: false, ..settings });
            }
        }
        if moving >= PARALLEL_MOVES {
            return Ok(());
        }
        let (in_motion, just_moved) = self.moved_replicas(&moves)?;
        for (members, target) in &due {
            // Two stopped replicas may be all of a service, or the quorum of a database.
            if in_motion.iter().any(|other| is_sibling(other, members)) {
                continue;
            }
            let awaited = if settings.forced {
                None
            } else {
                self.awaited_replica(members, is_power_off, &just_moved)?
            };
            let checked = match awaited {
                None => self.check_move(&members[0], *target),
                Some(sibling) if just_moved.contains(&sibling) || in_motion.contains(&sibling) => {
                    continue;
                }
                Some(sibling) => refused(
                    format!(
                        "{} is not ready, and the move would stop another replica",
                        sibling.generated_name()
                    ),
                    "drain again once it is ready, or accept that with `--force`",
                ),
            };
            return match checked {
                Ok(checked) => self.start_move(&checked, MoveTask::MAX_STOP, drain).map(drop),
                Err(refusal @ PlanError::Refused { .. }) => {
                    self.record_refusal(&members[0], node, drain, &refusal)
                }
                Err(error) => Err(error),
            };
        }
        Ok(())
    }

    /// Returns the node of the standby that would take over by itself if the set's node were lost.
    fn failover_target(&self, members: &Members, node: u64) -> Result<Option<u64>> {
        let found = unless_refused(self.set_for_failover(&members[0]))?.flatten();
        let Some((_, Some(standby))) = found else { return Ok(None) };
        let settings = self.read(&NODE_SETTINGS.key(standby.node))?.unwrap_or_default();
        let defined = self.assigned_replica(&standby.first)?;

        let fails_over = standby.copy.failover_after.is_some()
            && defined.is_some_and(|it| it.standby().is_some_and(|it| it.failover_after.is_some()));
        let can_move = self.is_up(node)?
            && self.is_up(standby.node)?
            && settings.availability == Availability::Active;
        Ok((fails_over && can_move).then_some(standby.node))
    }

    /// Returns the sets with data on a node. A replica whose set cannot be copied is one by itself.
    fn sets_on(&self, node: u64) -> Result<Vec<Members>> {
        let mut sets = Vec::new();
        let mut seen = BTreeSet::new();
        for (replica, known) in self.locations()?.iter() {
            if seen.contains(replica) || known.volumes.iter().all(|volume| volume.node != node) {
                continue;
            }
            let members: Members = match unless_refused(self.set_for_move(replica))? {
                None => vec![replica.clone()],
                Some(Some(placed)) if placed.node == node => {
                    placed.set.members.into_iter().map(|it| it.key).collect()
                }
                Some(_) => continue,
            };
            // A replica that is scaled away, or only reads, leads to a set that may be listed already.
            sets.retain(|earlier: &Members| !members.contains(&earlier[0]));
            seen.extend(members.clone());
            sets.push(members);
        }
        Ok(sets)
    }

    /// Returns the replicas that are being moved, and those whose move has ended a short while ago.
    fn moved_replicas(&self, moves: &[StoredRun]) -> Result<(Members, Members)> {
        let mut in_motion = Vec::new();
        let mut just_moved = Vec::new();
        for stored in moves {
            let JobProgress { started, finished, .. } = stored.run.progress;
            let list = match started.and(finished) {
                _ if stored.is_active() => &mut in_motion,
                Some(finished) if self.now.duration_since(finished) < READY_TIMEOUT => {
                    &mut just_moved
                }
                _ => continue,
            };
            list.push(stored.key.replica.clone());
            let copies = self.copies_of(&stored.key.replica)?;
            list.extend(copies.into_iter().flat_map(|it| it.copy.set.members).map(|it| it.key));
        }
        Ok((in_motion, just_moved))
    }

    /// Returns the replica that must be ready before these are stopped for a move.
    fn awaited_replica(
        &mut self,
        replicas: &Members,
        is_power_off: bool,
        just_moved: &Members,
    ) -> Result<Option<ReplicaKey>> {
        for replica in replicas {
            let missing = self.missing_member(replica, StopCause::Drain, StopTime::AfterCopy)?;
            if missing.is_some() {
                return Ok(missing);
            }
        }
        // A power-off would stop them for longer than the move does.
        Ok(self.unready_sibling(replicas)?.filter(|it| !is_power_off || just_moved.contains(it)))
    }

    /// Returns another replica of a member's object that should serve and does not, while the member does.
    fn unready_sibling(&self, members: &Members) -> Result<Option<ReplicaKey>> {
        for member in members {
            if self.is_ready(member)? != Some(true) {
                continue;
            }
            let assigned = self
                .records
                .range(ASSIGNMENTS.of_service(&member.group, &member.name).query().keys_only())?;
            for sibling in ASSIGNMENTS.keys(&assigned) {
                if !members.contains(&sibling) && self.is_ready(&sibling)? == Some(false) {
                    return Ok(Some(sibling));
                }
            }
        }
        Ok(None)
    }

    /// Returns `None` for a replica that is stopped or has ended.
    fn is_ready(&self, replica: &ReplicaKey) -> Result<Option<bool>> {
        // Just after a switch, the assignment and the status are still those of the former node.
        let locations = self.locations()?;
        let newest =
            locations.get(replica).and_then(|known| known.volumes.iter().max_by_key(|it| it.since));
        let assigned = self.read(&ASSIGNMENTS.key(replica))?.and_then(|it| it.node);
        let Some(node) = newest.map(|it| it.node).or(assigned) else { return Ok(None) };
        Ok(match self.read(&STATUSES.key((replica, node)))? {
            Some(status) if status.state.is_inactive() => None,
            Some(status) => Some(status.ready && !status.is_unhealthy() && self.is_up(node)?),
            None => Some(false),
        })
    }

    /// Stores a failed run, which tells the user why the data stays.
    fn record_refusal(
        &mut self,
        first: &ReplicaKey,
        node: u64,
        drain: u64,
        refusal: &PlanError,
    ) -> Result {
        let task = MoveTask { to: 0, max_stop: MoveTask::MAX_STOP, drain, estimates: Vec::new() };
        let progress = JobProgress {
            state: JobRunState::Failed,
            finished: Some(self.now),
            message: Mask::default().message(&refusal.to_string()),
            ..JobProgress::default()
        };
        self.add_run(first, sent_by(node, task), progress).map(drop)
    }

    /// Returns whether a standby on this node has a successor that is still being filled.
    fn relocates_standby(&self, node: u64) -> Result<bool> {
        let all = self.copies()?;
        for successor in all.iter().filter(|stored| stored.copy.state == CopyState::Seeding) {
            let replaces_one_here = all.iter().any(|stored| {
                stored.first == successor.first
                    && stored.node == node
                    && stored.copy.state == CopyState::Standby
            });
            if replaces_one_here
                && self.failed_update(&successor.first)? < Some(successor.copy.since)
            {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

fn is_sibling(replica: &ReplicaKey, members: &Members) -> bool {
    members.iter().any(|member| member.group == replica.group && member.name == replica.name)
}

fn has_attempts_left(first: &ReplicaKey, moves: &[StoredRun], this_drain: u64) -> bool {
    let is_attempt = |stored: &&StoredRun| {
        stored.key.replica == *first
            && matches!(stored.task, Task::Move { drain, .. } if drain == this_drain)
    };
    let attempts: Vec<_> = moves.iter().filter(is_attempt).map(|it| &it.run).collect();
    // A refused move never had a node.
    let is_given_up = attempts.iter().any(|run| run.cancelled || run.progress.node_id.is_none());
    !is_given_up && attempts.len() < MAX_ATTEMPTS
}
