//! Executes the commands of a move, or of an update of a standby, on the sending node.

use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};

use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use smr_copier::{Command, Report};
use smr_keyspace::COPIES;
use smr_model::{Copied, CopiedVolume, DataSet, Mount, Task};
use smr_operations::{
    CopyCommand, Destination, Failure, Move, Opening, PassRequest, Quote, RunKey, StandbyUpdate,
};
use smr_reconcile::ContainerKind;
use tokio::time::{Instant, timeout};

use super::{
    Chunks,
    copier::{Copier, STALL_TIMEOUT, Streams, is_plain, mounts, pipe},
};
use crate::data::{Result, Work, engine_failed};

/// The downtime of a move in addition to the last pass and the replica's own stop and start.
const SWITCH_TIME: Duration = Duration::from_secs(2);
/// How long a move waits for a job to end.
const JOB_TIMEOUT: Duration = Duration::from_secs(60);
/// The most devices that the log names in one pass.
const MAX_SKIPPED: usize = 20;

struct Sender<'a> {
    work: &'a Work<'a>,
    copier: Copier<'a>,
    set: &'a DataSet,
    mounts: Vec<Mount>,
    /// Id of the receiver.
    to: u64,
    /// Name of the receiver.
    target: String,
}

impl Work<'_> {
    /// Carries out a move, or an update of the standby.
    pub(crate) async fn copy(&self, task: &Task) -> Result {
        let copies = COPIES.under(self.replica).range();
        let stored =
            match self.jobs.store_until(copies, |plan| plan.destination(self.replica, task)).await?
            {
                Destination::Copy(stored) => stored,
                Destination::NoData => {
                    self.begin_step("it has no data on this node");
                    return Ok(());
                }
                Destination::CopiedWith(first) => {
                    self.begin_step(&format!(
                        "its data is copied with that of {}",
                        first.generated_name()
                    ));
                    return Ok(());
                }
            };
        let set = &stored.copy.set;
        let target = self.jobs.control.data().data_plan().node_name(stored.node);
        let sender = Sender {
            work: self,
            copier: Copier::new(
                self.jobs,
                self.replica,
                self.container_name("sender"),
                &set.volumes,
            )?,
            set,
            mounts: mounts(&set.volumes),
            to: stored.node,
            target: target.clone(),
        };
        let execute = |command| sender.execute(command);
        let copy = async {
            match task {
                Task::Move { max_stop, .. } => {
                    self.drive(Move::new(target, *max_stop), execute).await
                }
                _ => self.drive(StandbyUpdate::new(target), execute).await,
            }
        };
        self.with_access(&sender.mounts, ContainerKind::Reader, copy).await
    }

    /// Reports in the progress message how long a move would stop the replicas.
    pub(crate) async fn estimate(&self, volumes: &[CopiedVolume]) -> Result {
        let copier = Copier::new(self.jobs, self.replica, self.container_name("sender"), volumes)?;
        copier
            .start(&DataSet { volumes: volumes.to_vec(), ..DataSet::default() }, true, &[])
            .await?;
        let report = |report| {
            if let Report::Estimate { files, bytes, milliseconds } = report {
                let stop = (Duration::from_millis(milliseconds) + SWITCH_TIME).as_secs_f64().ceil();
                self.begin_step(&format!(
                    "it has {} MB in {files} files, and would be stopped for about {stop} s, besides its own stop and start",
                    bytes / 1_000_000
                ));
            }
        };
        let streams = Streams { report: Some(&report), ..Streams::default() };
        copier.run_with(Command::Estimate, streams).await.map(drop)
    }
}

impl Sender<'_> {
    async fn execute(&self, command: CopyCommand) -> Result {
        let Self { work, mounts, .. } = self;
        let last_pass =
            |as_of: Timestamp, spools| Command::Send { commit: Some(as_of.to_string()), spools };
        match command {
            CopyCommand::AwaitReady => work.await_ready(mounts).await,
            // `CheckUsers` names one that does not end.
            CopyCommand::AwaitJobs => drop(work.await_jobs(mounts, JOB_TIMEOUT).await),
            CopyCommand::CheckUsers(allowed) => work.jobs.check_users(self.set, allowed).await?,
            CopyCommand::CheckData => {
                for source in self.set.sources() {
                    work.jobs.examine(source).await?;
                }
                work.jobs.control.data().data_plan().check_source(work.replica, self.to)?;
            }
            CopyCommand::Open => self.open().await?,
            CopyCommand::SendLive => {
                let since = Instant::now();
                self.run_pass(Command::Send { commit: None, spools: false }).await?;
                work.note(&format!("the pass took {:.2} s", since.elapsed().as_secs_f64()));
            }
            CopyCommand::StopWriters => {
                work.stop_writers(mounts).await?;
                work.save_written_files(mounts).await?;
            }
            CopyCommand::BlockStarts => work.block_starts(mounts).await?,
            CopyCommand::PauseWriters => {
                work.pause_writers(
                    mounts,
                    &self.copier.image.reference,
                    smr_operations::StandbyUpdate::MAX_PAUSE,
                )
                .await?
            }
            CopyCommand::SendLast(as_of) => self.run_pass(last_pass(as_of, false)).await?,
            CopyCommand::Spool(as_of) => {
                drop(self.run_copier(last_pass(as_of, true), Streams::default()).await?)
            }
            CopyCommand::CheckNoWriterRuns => work.check_no_writer_runs(mounts).await?,
            CopyCommand::ResumeWriters => work.resume_writers().await,
            CopyCommand::SendSpool => self.run_pass(Command::SendSpool).await?,
            CopyCommand::RaiseFence { awaits_switch } => {
                let raised = work.jobs.raise_fence(work.replica, mounts, awaits_switch).await;
                raised.map_err(|cause| self.own_failure(cause))?
            }
            CopyCommand::Report(as_of) => {
                let copied = Copied { node: self.to, as_of };
                let run = work.key.row_key().range();
                work.jobs
                    .store_until(run, |plan| plan.report_copy(work.key, copied, &work.step()))
                    .await?;
            }
        }
        Ok(())
    }

    async fn request(&self, opening: Option<Opening>, body: Chunks) -> Result<Chunks> {
        let jobs = self.work.jobs;
        let RunKey { replica, number, job } = self.work.key.clone();
        let request = PassRequest {
            replica,
            run: (number, job),
            from: jobs.control.node_id(),
            to: self.to,
            opening,
        };
        jobs.send_pass(&request, body).await.map_err(|cause| self.receiver_failure(cause))
    }

    fn receiver_failure(&self, cause: Failure) -> Failure {
        Failure::OnNode(self.target.clone(), Box::new(cause))
    }

    fn own_failure(&self, cause: Failure) -> Failure {
        Failure::OnNode(self.work.jobs.control.node_name().to_owned(), Box::new(cause))
    }

    /// Both nodes have a disk and an engine, so a failure names the one with its cause.
    async fn run_copier(&self, command: Command, streams: Streams<'_>) -> Result<Vec<u8>> {
        self.copier.run_with(command, streams).await.map_err(|cause| match cause {
            Failure::AtReceiver(_) => self.receiver_failure(cause),
            _ => self.own_failure(cause),
        })
    }

    async fn open(&self) -> Result {
        self.copier.start(self.set, true, &[]).await.map_err(|cause| self.own_failure(cause))?;
        let update = self.run_copier(Command::LastUpdate, Streams::default()).await?;
        let update = String::from_utf8_lossy(&update).into_owned();
        let mut special = Vec::new();
        for (position, volume) in self.set.volumes.iter().enumerate() {
            if volume.is_directory {
                continue;
            }
            let found =
                self.work.jobs.engine.volume(&volume.source).await.map_err(engine_failed)?;
            if found.is_some_and(|found| !is_plain(&found)) {
                special.push(position);
            }
        }
        let listing =
            self.request(Some(Opening { update, special }), stream::empty().boxed()).await?;
        let streams = Streams { input: Some(listing), ..Streams::default() };
        self.run_copier(Command::Learn, streams).await.map(drop)
    }

    /// Sends the output of a command, and waits until the receiver has it on its disk.
    async fn run_pass(&self, command: Command) -> Result {
        let skipped = AtomicUsize::new(0);
        let report = |report| match report {
            Report::Progress(progress) => self.work.advance(progress.read),
            Report::Skipped(name) if skipped.fetch_add(1, Ordering::Relaxed) < MAX_SKIPPED => {
                self.work.note(&format!("{name} is a device, and is not copied"));
            }
            _ => {}
        };
        let (output, body) = pipe();
        let streams = Streams { input: None, output: Some(output), report: Some(&report) };
        let mut send = Box::pin(self.run_copier(command, streams));
        let mut receive = Box::pin(self.request(None, body));
        let stalled = |_| self.receiver_failure(Failure::Stalled(STALL_TIMEOUT, Quote::default()));
        tokio::select! {
            biased;
            sent = &mut send => {
                sent?;
                timeout(STALL_TIMEOUT, receive).await.map_err(stalled)?.map(drop)
            }
            received = &mut receive => {
                drop(received?);
                send.await.map(drop)
            }
        }
    }
}
