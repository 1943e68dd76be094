//! What each command does to the simulated engines and volumes. It stands in for the copier and restic.

use std::task::Poll;

use smr_model::{Copied, CopyState, EngineState};
use smr_operations::{
    AllowedUsers, CopyCommand, Failure, PassRequest, Quote, RestoreCommand, RunKey,
};
use smr_reconcile::Cause;

use crate::{
    database::{self, Transfer},
    node::Node,
    time::Ms,
    world::World,
};

/// How long a command waits for containers, or for the receiver to hear of its run.
const TIMEOUT: Ms = 20_000;

/// One part of a command.
#[derive(Clone, Copy)]
pub(super) struct Part<C> {
    pub(super) command: C,
    pub(super) number: usize,
    /// The time since the command began.
    pub(super) waited: Ms,
}

pub(super) enum Progress {
    /// Nothing has happened.
    Waiting,
    /// One part is done.
    Advanced,
    /// All parts are done.
    Done,
}

type Result<T = Progress> = std::result::Result<T, Failure>;

fn require_engine(node: &Node) -> Result<()> {
    if node.engine.up {
        Ok(())
    } else {
        Err(Failure::Engine(Quote::new("the engine is not responding")))
    }
}

fn has_writer(node: &Node, counts: fn(EngineState) -> bool) -> bool {
    let one_off = node
        .process
        .one_off_until
        .map(|_| if node.process.pauses { EngineState::Paused } else { EngineState::Running });
    node.engine.running(&database::key()).map(|it| it.observed.state).chain(one_off).any(counts)
}

/// Restricts the containers, and then waits until they have obeyed.
fn restrict<C>(node: &mut Node, part: &Part<C>, cause: Cause) -> Result {
    if part.number == 0 {
        node.agent.controller.restrict_for_operation(&database::key(), database::sources(), cause);
        return Ok(Progress::Advanced);
    }
    let still_runs = cause == Cause::OperationStops && has_writer(node, |_| true);
    if node.agent.controller.is_at_rest(&database::sources()) && !still_runs {
        Ok(Progress::Done)
    } else if part.waited > TIMEOUT {
        Err(Failure::StillWriting("a container".to_owned()))
    } else {
        Ok(Progress::Waiting)
    }
}

/// A write to the keyspace has two parts, so that a crash can occur while it is in flight.
fn written<C>(node: &mut Node, part: &Part<C>, is_stored: bool) -> Progress {
    if is_stored {
        Progress::Done
    } else if part.number == 0 {
        node.process.write_at = 0;
        Progress::Advanced
    } else {
        Progress::Waiting
    }
}

impl World {
    pub(super) fn execute_copy(
        &mut self,
        node: &mut Node,
        key: &RunKey,
        transfer: &mut Transfer,
        part: Part<CopyCommand>,
    ) -> Result {
        require_engine(node)?;
        match part.command {
            CopyCommand::AwaitReady
                if part.waited < TIMEOUT
                    && node.agent.controller.is_starting(&database::sources()) =>
            {
                return Ok(Progress::Waiting);
            }
            CopyCommand::CheckUsers(AllowedUsers::Members)
                if node.process.one_off_until.is_some() =>
            {
                return Err(Failure::StillWriting("a job".to_owned()));
            }
            CopyCommand::CheckNoWriterRuns
                if has_writer(node, |state| state != EngineState::Paused) =>
            {
                return Err(Failure::Resumed("a container".to_owned()));
            }
            CopyCommand::AwaitJobs if node.process.one_off_until.is_some() => {
                return Ok(Progress::Waiting);
            }
            CopyCommand::AwaitReady
            | CopyCommand::AwaitJobs
            | CopyCommand::CheckUsers(_)
            | CopyCommand::CheckNoWriterRuns => {}
            CopyCommand::CheckData => {
                let contents = node.contents(self.now);
                let time = node.clock(self.now);
                let is_written = has_writer(node, |_| true);
                if node
                    .store(self.now, |plan| {
                        plan.record_contents(database::VOLUME, contents, time, is_written)
                    })?
                    .is_pending()
                {
                    return Ok(written(node, &part, false));
                }
                node.plan(self.now).check_source(&key.replica, transfer.to)?;
            }
            CopyCommand::Open | CopyCommand::SendSpool => {
                return self.send(node.id, key, transfer, part);
            }
            CopyCommand::SendLive | CopyCommand::SendLast(_) => {
                if let Some(block) = node.files.volume.get(part.number) {
                    transfer.read[part.number] = *block;
                }
                return self.send(node.id, key, transfer, part);
            }
            CopyCommand::Spool(_) => {
                transfer.read[part.number] = node.files.volume[part.number];
                if part.number == 0 {
                    return Ok(Progress::Advanced);
                }
            }
            CopyCommand::StopWriters => return restrict(node, &part, Cause::OperationStops),
            CopyCommand::BlockStarts => return restrict(node, &part, Cause::OperationPauses),
            CopyCommand::PauseWriters => {
                node.process.pauses = true;
                node.engine.set_paused(node.clock(self.now), &key.replica, true);
            }
            CopyCommand::ResumeWriters => {
                node.process.pauses = false;
                node.agent.controller.end_operation(&key.replica);
            }
            CopyCommand::RaiseFence { awaits_switch } => node.raise_fence(self.now, awaits_switch),
            CopyCommand::Report(as_of) => {
                let copied = Copied { node: transfer.to, as_of };
                let reported =
                    node.store(self.now, |plan| plan.report_copy(key, copied, &"".into()))?;
                let is_accepted = reported == Poll::Ready(Poll::Ready(()));
                return Ok(written(node, &part, is_accepted));
            }
        }
        Ok(Progress::Done)
    }

    /// The receiver's side of a request.
    fn send(
        &mut self,
        from: u64,
        key: &RunKey,
        transfer: &mut Transfer,
        part: Part<CopyCommand>,
    ) -> Result {
        let opens = part.command == CopyCommand::Open;
        let is_linked = self.network.is_linked(from, transfer.to);
        let receiver = self.nodes.get_mut(&transfer.to);
        let receiver = receiver
            .filter(|receiver| {
                is_linked && receiver.up && (opens || receiver.boot == transfer.receiver_boot)
            })
            .ok_or_else(|| Failure::Peer("the connection is lost".to_owned()))?;
        require_engine(receiver)?;
        if part.number == 0 {
            let RunKey { replica, number, job } = key.clone();
            let request =
                PassRequest { replica, run: (number, job), from, to: transfer.to, opening: None };
            match receiver.plan(self.now).admit_pass(from, &request)? {
                Some(copy) => transfer.journals = copy.state == CopyState::Standby,
                None if part.waited < TIMEOUT => return Ok(Progress::Waiting),
                None => return Err(Failure::NotAdmitted),
            }
        } else if !receiver.plan(self.now).is_receiving(&key.replica)? {
            return Err(Failure::CopyDiscarded);
        }
        if opens {
            receiver.raise_fence(self.now, false);
            if has_writer(receiver, |_| true) {
                return Err(Failure::StillWriting("a container of the receiver".to_owned()));
            }
            transfer.receiver_boot = receiver.boot;
            self.ledger.filled_copy.take_if(|(node, _)| *node == transfer.to);
            receiver.engine.volumes.entry(database::VOLUME.to_owned()).or_default();
            receiver.files.apply_journal();
            return Ok(Progress::Done);
        }
        let files = &mut receiver.files;
        match part.number {
            block @ (0 | 1) if !transfer.journals => files.volume[block] = transfer.read[block],
            1 if part.command != CopyCommand::SendLive => {
                files.journal = Some(transfer.read);
                files.volume[0] = transfer.read[0];
            }
            0 | 1 => {}
            _ => {
                files.apply_journal();
                return Ok(Progress::Done);
            }
        }
        Ok(Progress::Advanced)
    }

    pub(super) fn execute_restore(
        &mut self,
        node: &mut Node,
        key: &RunKey,
        part: Part<RestoreCommand>,
    ) -> Result {
        require_engine(node)?;
        match part.command {
            RestoreCommand::StopWriters => return restrict(node, &part, Cause::OperationStops),
            RestoreCommand::RaiseFence => node.raise_fence(self.now, false),
            RestoreCommand::MarkIncomplete(is_incomplete) => {
                let marked = node.store(self.now, |plan| {
                    plan.mark_incomplete(&database::key(), is_incomplete)
                })?;
                return Ok(written(node, &part, marked.is_ready()));
            }
            RestoreCommand::SettleData { is_complete } => {
                let fixed_time = node.clock(0);
                let settled = node.store(self.now, |plan| {
                    plan.settle_restored_data(&[database::VOLUME], is_complete, fixed_time)
                })?;
                return Ok(written(node, &part, settled.is_ready()));
            }
            RestoreCommand::Report => {
                let copied = Copied { node: node.id, as_of: node.clock(self.now) };
                let reported =
                    node.store(self.now, |plan| plan.report_copy(key, copied, &"".into()))?;
                return Ok(written(node, &part, reported == Poll::Ready(Poll::Ready(()))));
            }
            RestoreCommand::CopyBack if part.number == 0 => {
                node.engine.volumes.entry(database::VOLUME.to_owned()).or_default();
                node.files.journal = None;
                node.files.volume[0] = self.ledger.next_number();
                return Ok(Progress::Advanced);
            }
            RestoreCommand::CopyBack => {
                node.files.volume[1] = node.files.volume[0];
                self.ledger.restored(node.id, node.files.volume[0]);
            }
            // These change no volume, or belong to dumps or to projects.
            RestoreCommand::CheckWritable
            | RestoreCommand::Verify
            | RestoreCommand::SaveFiles
            | RestoreCommand::AwaitReplica
            | RestoreCommand::SaveDump
            | RestoreCommand::Download
            | RestoreCommand::FetchImage
            | RestoreCommand::LoadIntoScratch
            | RestoreCommand::LoadInPlace
            | RestoreCommand::LoadOnline
            | RestoreCommand::ReplaceWrittenFiles
            | RestoreCommand::Meet(_) => {}
        }
        Ok(Progress::Done)
    }
}
