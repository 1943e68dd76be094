//! Starts a move, and switches once its sender has copied everything.

use jiff::Timestamp;
use smr_keyspace::{COPIES, HEALTH, REPLICA_FILES};
use smr_model::{
    CopyState, DataTask, GoDuration, JobKey, JobProgress, JobRun, JobRunState, Mask, MoveTask,
    ReplicaKey, Task,
    spec::{ContainersSpec, Reschedule},
};

use crate::{
    plan::{Plan, Result, refused, unless_refused},
    rows::{PlacedSet, StoredCopy, StoredRun, may_still_switch},
    set::Extras,
};

const OUTGROWN_HINT: &str =
    "mount the directory of that file instead; its volume then gets the file";

/// A move that may start.
#[derive(Debug)]
pub struct CheckedMove {
    placed: PlacedSet,
    to: u64,
}

impl CheckedMove {
    /// Returns the replica under which its run is stored.
    pub fn first(&self) -> &ReplicaKey {
        self.placed.first()
    }

    /// Returns whether there is anything to copy. Host paths that are only read are not copied.
    pub fn has_volumes(&self) -> bool {
        !self.placed.set.volumes.is_empty()
    }
}

/// What the leader does about a running move or update of a standby.
enum Verdict {
    Wait,
    /// The copy is of no use any more, for this reason.
    Fail(String),
    /// The sender has reported that the target has every write up to `as_of`.
    Complete {
        placed: PlacedSet,
        target: Box<StoredCopy>,
        as_of: Timestamp,
    },
}

impl Plan<'_> {
    /// Checks that a replica's data can move to a node, or else finds the best one.
    pub fn check_move(&self, replica: &ReplicaKey, to: Option<u64>) -> Result<CheckedMove> {
        let name = replica.generated_name();
        let Some(placed) = self.set_for_move(replica)? else {
            let hint =
                "`smrctl volume ls` lists the replicas with data; the others move with a drain";
            return refused(format!("no data pins {name}"), hint);
        };
        let from = self.node_name(placed.node);
        if to == Some(placed.node) {
            return refused(
                format!("the data of {name} is on {from} already"),
                "choose another node",
            );
        }
        if !self.is_up(placed.node)? {
            let hint = "`smrctl volume failover` uses a standby, and `smrctl volume restore --node` a backup";
            return refused(format!("{from} is down, and has the data of {name}"), hint);
        }
        if let Some((source, _)) =
            self.data_of(&placed)?.iter().find(|(_, data)| data.suspect_since().is_some())
        {
            return refused(
                format!("`{source}` on {from} has lost its files"),
                "`smrctl volume ls` shows the ways out",
            );
        }
        if self.row_exists(&COPIES.key((placed.first(), placed.node)))? {
            return refused(
                format!("the failover of {name} is not complete"),
                "`smrctl ps` shows why",
            );
        }
        for member in &placed.set.members {
            if self
                .assigned_replica(&member.key)?
                .is_some_and(|found| found.spec().is_some_and(would_lose_files))
            {
                return refused(
                    format!(
                        "{} would lose the files in its container, outside its volumes",
                        member.key.generated_name()
                    ),
                    "`placement: {moveOnDrain: true}` or `reschedule: always` accepts that",
                );
            }
        }
        if let Some(cause) = self.outgrown_file(&placed)? {
            return refused(cause, OUTGROWN_HINT);
        }
        self.refuse_during(&placed, |task| {
            task.relocates() || matches!(task, Task::Estimate { .. } | Task::Restore { .. })
        })?;
        Ok(CheckedMove { to: self.choose_target(&placed, to)?, placed })
    }

    /// Describes the member of a set that would leave a single mounted file behind.
    fn outgrown_file(&self, placed: &PlacedSet) -> Result<Option<String>> {
        for member in &placed.set.members {
            let record = self.read(&REPLICA_FILES.key(&member.key))?;
            if record.is_some_and(|it| it.outgrown_on == Some(placed.node)) {
                return Ok(Some(format!(
                    "{} has a single mounted file that has grown above 1 MiB, and cannot leave {}",
                    member.key.generated_name(),
                    self.node_name(placed.node)
                )));
            }
        }
        Ok(None)
    }

    /// Refuses while a replica of the set has a run that `conflicts`.
    pub(super) fn refuse_during(&self, placed: &PlacedSet, conflicts: fn(&Task) -> bool) -> Result {
        for member in &placed.set.members {
            let runs = self.runs_of(&member.key)?;
            if let Some(other) =
                runs.iter().find(|stored| stored.is_active() && conflicts(&stored.task))
            {
                let id = other.operation_id();
                return refused(
                    format!("{id} is in progress"),
                    format!("`smrctl operation wait {id}` waits for it"),
                );
            }
        }
        Ok(())
    }

    /// Refuses a move that would stop a member out of turn.
    pub fn require_turns(&mut self, checked: &CheckedMove) -> Result {
        checked
            .placed
            .set
            .members
            .iter()
            .try_for_each(|it| self.require_turn(&it.key, super::StopTime::AfterCopy))
    }

    /// Records the incoming copy, and the run for the sender. `drain` is as in [`MoveTask`].
    pub fn start_move(
        &mut self,
        checked: &CheckedMove,
        max_stop: GoDuration,
        drain: u64,
    ) -> Result<(JobKey, JobRun)> {
        let CheckedMove { placed, to } = checked;
        self.begin_copy(placed, *to, CopyState::Incoming)?;
        let action = format!(
            "move of {} to {} requested",
            placed.first().generated_name(),
            self.node_name(*to)
        );
        self.actor_event("operation_started", placed.first(), &action);
        let task = MoveTask { to: *to, max_stop, drain, estimates: Vec::new() };
        self.add_run(placed.first(), sent_by(placed.node, task), JobProgress::default())
    }

    /// Asks the sender how long the move would stop the replicas. It needs [`CheckedMove::has_volumes`].
    pub fn start_estimate(
        &mut self,
        checked: &CheckedMove,
        max_stop: GoDuration,
    ) -> Result<(JobKey, JobRun)> {
        let CheckedMove { placed, to } = checked;
        let task = MoveTask { to: *to, max_stop, drain: 0, estimates: placed.set.volumes.clone() };
        self.add_run(placed.first(), sent_by(placed.node, task), JobProgress::default())
    }

    /// The run ends in the transaction that acts on its copy. So a sender that sees it ended or cancelled
    /// knows where the data is.
    pub(super) fn settle_copy(&mut self, replica: &ReplicaKey) -> Result {
        for stored in self.runs_of(replica)? {
            let mut progress =
                JobProgress { finished: Some(self.now), ..stored.run.progress.clone() };
            match self.evaluate_copy(&stored)? {
                Verdict::Wait => continue,
                Verdict::Fail(why) => {
                    progress.state = JobRunState::Failed;
                    progress.message = Mask::default().message(&why);
                }
                Verdict::Complete { placed, target, as_of } => {
                    if stored.task == Task::Standby {
                        self.record_update(&target, as_of)?;
                    } else {
                        self.delete(&target.row_key());
                        self.forget_joined(&target)?;
                        self.switch(&placed, target.node)?;
                        if stored.task.is_copy() {
                            self.leave_copy(&placed, CopyState::Old, as_of)?;
                        } else {
                            self.leave_restored(&placed, target.node)?;
                        }
                    }
                    progress.state = JobRunState::Completed;
                    progress.exit_code = Some(0);
                }
            }
            self.guard_value(&stored.key.row_key(), &stored.run)?;
            self.put(&stored.key.row_key(), &JobRun { progress, ..stored.run });
            break;
        }
        Ok(())
    }

    fn evaluate_copy(&mut self, StoredRun { key, task, run }: &StoredRun) -> Result<Verdict> {
        let to = match (task, run.progress.copied) {
            _ if !may_still_switch(run) => return Ok(Verdict::Wait),
            (Task::Move { to, .. } | Task::RestoreElsewhere { to, .. }, _) => *to,
            (Task::Standby, Some(copied)) => copied.node,
            _ => return Ok(Verdict::Wait),
        };
        self.guard_raw(&HEALTH.key(to))?;
        if !self.is_up(to)? {
            return Ok(Verdict::Fail(format!("{} went down", self.node_name(to))));
        }
        let Some(copy) = self
            .guard(&COPIES.key((&key.replica, to)))?
            .filter(smr_model::VolumeCopy::accepts_passes)
        else {
            return Ok(Verdict::Fail("its copy was discarded, or is taking over".to_owned()));
        };
        // A release may come during an update. The target of a move was checked for one generation.
        let is_unchanged = |placed: &PlacedSet| {
            (Some(placed.node) == run.progress.node_id || !task.is_copy())
                && (placed.set == copy.set
                    || (*task == Task::Standby && placed.set.volumes == copy.set.volumes))
        };
        let extras = Extras::keeping(&copy.set).with_members_of(&copy.set);
        let Some(placed) =
            unless_refused(self.set_with(&key.replica, &extras))?.flatten().filter(is_unchanged)
        else {
            return Ok(Verdict::Fail("its definition or its volumes have changed".to_owned()));
        };
        if matches!(task, Task::Move { .. })
            && let Some(source) = self.suspect_volume(&placed)?
        {
            return Ok(Verdict::Fail(format!(
                "`{source}` has lost its files; see `smrctl volume ls`"
            )));
        }
        // The sender's last save may be the first to notice it.
        if matches!(task, Task::Move { .. })
            && let Some(cause) = self.outgrown_file(&placed)?
        {
            return Ok(Verdict::Fail(format!("{cause}; {OUTGROWN_HINT}")));
        }
        Ok(match run.progress.copied {
            Some(copied) => Verdict::Complete {
                placed,
                target: Box::new(StoredCopy { first: key.replica.clone(), node: to, copy }),
                as_of: copied.as_of.min(self.now),
            },
            None => Verdict::Wait,
        })
    }
}

pub(super) fn sent_by(node: u64, task: MoveTask) -> DataTask {
    DataTask { node, transfer: Some(task), ..DataTask::default() }
}

/// A kept container may have files outside its volumes, and a move does not copy those.
fn would_lose_files(spec: &ContainersSpec) -> bool {
    let accepts_that = spec.reschedule == Reschedule::Always
        || spec.placement.as_ref().is_some_and(|it| it.move_on_drain);
    spec.keep_container && !accepts_that
}
