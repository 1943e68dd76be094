//! Claims a node's runs one at a time, steps through their machines, and stores their results.

use std::{fmt::Debug, task::Poll, time::Duration};

use smr_keyspace::{COPIES, JOB_RUNS};
use smr_model::{CopyState, JobRunState, Mask, Task};
use smr_operations::{
    Clock, Destination, Failure, Machine, Move, Records as _, Restore, RunKey, RunResult,
    StandbyUpdate,
};
use smr_reconcile::{Access, Cause, ContainerKind};

use super::commands::{Part, Progress};
use crate::{
    database::{self, Execution, StartState, Transfer},
    node::Node,
    time::Ms,
    world::World,
};

/// How long a run waits for its access to the data.
const ACCESS_TIMEOUT: Ms = 20_000;

pub(super) fn receiver_of(node: &Node) -> Option<u64> {
    match &node.process.run {
        Some((_, StartState::Copying(_, transfer))) => Some(transfer.to),
        _ => None,
    }
}

fn fills_copy(node: &Node) -> bool {
    let rows = node.range(COPIES.key((database::key(), node.id)).query()).unwrap_or_default();
    COPIES.readable(&rows).any(|(_, copy, _)| copy.state == CopyState::Incoming)
}

fn is_completed(node: &Node, key: &RunKey) -> bool {
    let rows = node.range(key.row_key().query()).unwrap_or_default();
    JOB_RUNS.readable(&rows).any(|(_, run, _)| run.progress.state == JobRunState::Completed)
}

fn access(node: &Node, kind: ContainerKind) -> Access {
    node.agent.controller.access(&database::key(), &database::mounts(), kind)
}

impl World {
    /// Returns whether a part of a command was done.
    pub(super) fn advance_run(&mut self, node: &mut Node) -> bool {
        if node.process.idle_at != node.mirror.revision {
            self.look_for_work(node).expect("the simulator damages no record");
        }
        let Some((key, mut state)) = node.process.run.take() else { return false };
        let progress = match &mut state {
            StartState::Claiming(task) => match node.store(self.now, |plan| plan.claim_run(&key)) {
                Ok(Poll::Pending) => Ok(Progress::Waiting),
                Ok(Poll::Ready(true)) => {
                    state = StartState::Preparing(task.clone(), self.now + ACCESS_TIMEOUT);
                    Ok(Progress::Waiting)
                }
                Ok(Poll::Ready(false)) | Err(_) => return false,
            },
            StartState::Finishing(result) => {
                match node.store(self.now, |plan| plan.finish_run(&key, result)) {
                    Ok(Poll::Pending) => Ok(Progress::Waiting),
                    Ok(Poll::Ready(())) | Err(_) => return false,
                }
            }
            _ => self.work(node, &key, &mut state),
        };
        let has_advanced = matches!(progress, Ok(Progress::Advanced));
        if let Ok(Progress::Done) | Err(_) = progress {
            state = self.end_run(node, &key, progress.err());
        }
        node.process.run = Some((key, state));
        has_advanced
    }

    fn look_for_work(&mut self, node: &mut Node) -> Result<(), Failure> {
        let unchecked = node.plan(self.now).unchecked_standby(&database::key())?;
        if let Some(stored) = unchecked.as_ref().filter(|_| node.engine.up) {
            node.files.apply_journal();
            let error = node.files.is_damaged.then(|| "it was changed".into());
            let _ = node.store(self.now, |plan| plan.report_check(stored, error))?;
        }
        let due = node.plan(self.now).due_copy(&database::key())?;
        if let Some(stored) = due.as_ref().filter(|_| node.engine.up) {
            node.files.apply_journal();
            if stored.copy.state == CopyState::Discarded {
                node.files.volume = [0; 2];
                node.engine.volumes.remove(database::VOLUME);
            }
            let _ = node.store(self.now, |plan| plan.forget_copy(stored))?;
        }
        for key in node.range(JOB_RUNS.query().keys_only())?.iter().filter_map(RunKey::from_row) {
            if node.process.run.is_some() {
                return Ok(());
            }
            if let Some(run) = node.plan(self.now).claimable_run(&key)? {
                node.process.run =
                    Some((key.clone(), StartState::Claiming(run.decode_task(&key.job))));
            } else if node.plan(self.now).claimed_run(&key)?.is_some() {
                node.process.run =
                    Some((key.clone(), self.end_run(node, &key, Some(Failure::Interrupted))));
            }
        }
        if due.is_none() && unchecked.is_none() && node.process.run.is_none() {
            node.process.idle_at = node.mirror.revision;
        }
        Ok(())
    }

    /// Lets the replica go on.
    fn end_run(&mut self, node: &mut Node, key: &RunKey, failure: Option<Failure>) -> StartState {
        node.process.pauses = false;
        node.agent.controller.end_operation(&key.replica);
        let exit_code = failure.is_none().then_some(0);
        let message = failure.map(|failure| failure.message(&Mask::default())).unwrap_or_default();
        self.log(|| format!("n{} ends {} {}: {message}", node.id, key.job, key.number));
        StartState::Finishing(RunResult {
            finished: node.clock(self.now),
            exit_code,
            message,
            ..RunResult::default()
        })
    }

    fn work(
        &mut self,
        node: &mut Node,
        key: &RunKey,
        state: &mut StartState,
    ) -> Result<Progress, Failure> {
        let progress = match state {
            StartState::Preparing(task, deadline) => {
                let is_late = self.now >= *deadline;
                match self.prepare(node, task, is_late)? {
                    Poll::Ready(Some(prepared)) => *state = prepared,
                    Poll::Ready(None) => return Ok(Progress::Done),
                    Poll::Pending => {}
                }
                Progress::Waiting
            }
            StartState::Copying(execution, transfer) => {
                self.step_machine(node, execution, ContainerKind::Reader, |world, node, part| {
                    world.execute_copy(node, key, transfer, part)
                })?
            }
            StartState::Restoring(execution) => {
                self.step_machine(node, execution, ContainerKind::Restorer, |world, node, part| {
                    world.execute_restore(node, key, part)
                })?
            }
            StartState::Claiming(_) | StartState::Finishing(_) => Progress::Waiting,
        };
        if let StartState::Copying(_, transfer) = state
            && let Some(write) = transfer.must_have.take_if(|_| is_completed(node, key))
        {
            self.ledger.updated(write);
        }
        node.plan(self.now).reason_to_stop(key)?.map_or(Ok(progress), Err)
    }

    /// Returns the machine of a task, or `None` if there is nothing to do. Backups are not simulated.
    fn prepare(
        &self,
        node: &Node,
        task: &Task,
        is_late: bool,
    ) -> Result<Poll<Option<StartState>>, Failure> {
        if let Task::RestoreElsewhere { .. } = task {
            return Ok(Poll::Ready(Some(StartState::Restoring(
                self.execution(Restore::of_copy()),
            ))));
        }
        let (state, kind) = if let Task::Restore { .. } = task {
            (
                StartState::Restoring(self.execution(Restore::of_files(false, true))),
                ContainerKind::Restorer,
            )
        } else if task.is_copy() {
            let to = match node.plan(self.now).destination(&database::key(), task)? {
                Poll::Ready(Destination::Copy(stored)) => stored.node,
                other => return Ok(other.map(|_| None)),
            };
            let execution = match task {
                Task::Move { max_stop, .. } => {
                    self.execution(Move::new(format!("n{to}"), *max_stop))
                }
                _ => self.execution(StandbyUpdate::new(format!("n{to}"))),
            };
            let must_have = (*task == Task::Standby).then_some(self.ledger.latest);
            (
                StartState::Copying(execution, Transfer { to, must_have, ..Transfer::default() }),
                ContainerKind::Reader,
            )
        } else {
            return Ok(Poll::Ready(None));
        };
        match access(node, kind).cause() {
            Some(cause) if is_late || matches!(cause, Cause::IncompleteRestore(..)) => {
                Err(Failure::Restricted(cause.reason()))
            }
            Some(_) => Ok(Poll::Pending),
            None => Ok(Poll::Ready(Some(state))),
        }
    }

    fn execution<M: Machine + 'static>(&self, machine: M) -> Box<Execution<M::Command>> {
        Box::new(Execution {
            machine: Box::new(machine),
            began: self.now,
            step: None,
            step_began: 0,
            part: 0,
            next_part_at: 0,
        })
    }

    /// Does the next part of the machine's command. It is done when the machine is.
    fn step_machine<C: Copy + Debug>(
        &mut self,
        node: &mut Node,
        execution: &mut Execution<C>,
        kind: ContainerKind,
        execute: impl FnOnce(&mut Self, &mut Node, Part<C>) -> Result<Progress, Failure>,
    ) -> Result<Progress, Failure> {
        // A restore into a copy needs no access to the replica's data.
        if let Access::MustStop(cause) = access(node, kind)
            && !fills_copy(node)
        {
            return Err(Failure::Restricted(cause.reason()));
        }
        let elapsed = Duration::from_millis(self.now - execution.began);
        if execution.step.is_none() {
            execution.step =
                execution.machine.step(Clock { time: node.clock(self.now), elapsed })?;
            execution.step_began = self.now;
            execution.part = 0;
            self.log(|| {
                format!("n{} executes {:?}", node.id, execution.step.as_ref().map(|it| it.command))
            });
        }
        let Some(step) = &mut execution.step else { return Ok(Progress::Done) };
        if let Some(limit) = step.limit.take_if(|limit| elapsed >= limit.deadline) {
            return Err(limit.failure);
        }
        if self.now < execution.next_part_at {
            return Ok(Progress::Waiting);
        }
        let part = Part {
            command: step.command,
            number: execution.part,
            waited: self.now - execution.step_began,
        };
        match execute(self, node, part)? {
            Progress::Waiting => return Ok(Progress::Waiting),
            Progress::Advanced => {
                execution.part += 1;
                execution.next_part_at = self.now + self.random.between(0, 200);
            }
            Progress::Done => execution.step = None,
        }
        Ok(Progress::Advanced)
    }
}
