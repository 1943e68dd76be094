//! The sending node: the run of a move, or of an update of a standby.

use std::{sync::Mutex, time::Duration};

use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;
use smr_copier::{Command, Report};
use smr_copies::{CopyState, DataSet, NextPass, Opening, PassRequest, may_still_switch, next_pass};
use smr_engine::{Channel, Container, Role};
use smr_keyspace::COPIES;
use smr_model::{Copied, JobProgress, JobRun, JobRunState, MoveTask};
use smr_store::Txn;
use tokio::time::{Instant, sleep, timeout};

use super::{
    Chunks,
    copier::{Copier, STALL_TIMEOUT, Streams, is_plain, mounts, pipe},
    lock,
};
use crate::{
    data::{POLL_INTERVAL, Step, Work, failed},
    jobs::RunKey,
};

/// The longest pause for an update of a standby.
const MAX_PAUSE: Duration = Duration::from_secs(30);
/// What a stop needs besides the last pass and the replica's own stop and start.
const SWITCH_TIME: Duration = Duration::from_secs(2);

struct Sender<'a> {
    work: &'a Work<'a>,
    key: &'a RunKey,
    copier: Copier<'a>,
    set: &'a DataSet,
    to: u64,
    /// The name of the receiver.
    target: String,
}

impl Work<'_> {
    /// Carries out a move, or without `task` an update of the standby.
    pub(crate) async fn copy(&self, key: &RunKey, task: Option<&MoveTask>) -> Step {
        let (jobs, me) = (self.jobs, self.jobs.control.node_id());
        if let Some(task) = task.filter(|it| !it.estimates.is_empty()) {
            return self.estimate(task).await;
        }
        // After a failover, the journal of the standby has yet to be applied.
        while jobs.has_data_of(self.replica)
            && jobs.copies_of(self.replica)?.iter().any(|it| it.0 == me)
        {
            sleep(POLL_INTERVAL).await;
        }
        let mut copies = jobs.copies_of(self.replica)?;
        copies.retain(|(node, copy)| task.map_or(copy.state.is_updated(), |it| it.to == *node));
        let chosen = copies.into_iter().min_by_key(|it| it.1.state == CopyState::Standby);
        let Some((to, copy)) = chosen.filter(|_| jobs.has_data_of(self.replica)) else {
            return if task.is_some() {
                Err("its copy was discarded".to_owned())
            } else {
                self.explain_no_standby()
            };
        };
        let target = jobs.control.member(to).ok().flatten().map(|it| it.name).unwrap_or_default();
        let copier =
            Copier::new(jobs, self.replica, self.container_name("sender"), &copy.set.volumes)?;
        let sender = Sender { work: self, key, copier, set: &copy.set, to, target };
        match task {
            Some(task) => sender.move_set(task.max_stop.0).await,
            None => sender.update_standby().await,
        }
    }

    fn explain_no_standby(&self) -> Step {
        let (all, name) = (
            self.jobs.control.rows(&COPIES).map_err(|it| it.to_string())?,
            self.replica.generated_name(),
        );
        match all.iter().find(|(_, it)| it.state.is_updated() && it.set.has(self.replica)) {
            _ if !self.jobs.has_data_of(self.replica) => self.enter("it has no data on this node"),
            Some(((first, _), _)) => {
                self.enter(&format!("its data is copied with that of {}", first.generated_name()))
            }
            None => {
                let hint = format!(
                    "`smrctl volume move {}/{name} NODE --dry-run` says why not",
                    self.replica.group
                );
                return Err(format!("no node can have its standby; {hint}"));
            }
        }
        Ok(())
    }

    async fn estimate(&self, task: &MoveTask) -> Step {
        let copier =
            Copier::new(self.jobs, self.replica, self.container_name("sender"), &task.estimates)?;
        copier
            .start(&DataSet { volumes: task.estimates.clone(), ..DataSet::default() }, true, &[])
            .await?;
        let report = |report| {
            if let Report::Estimate { files, bytes, milliseconds } = report {
                let stop = (Duration::from_millis(milliseconds) + SWITCH_TIME).as_secs_f64().ceil();
                self.enter(&format!(
                    "it has {} MB in {files} files, and would be stopped for about {stop} s, besides its own stop and start",
                    bytes / 1_000_000
                ));
            }
        };
        copier
            .run_with(Command::Estimate, Streams { report: Some(&report), ..Streams::default() })
            .await
            .map(drop)
    }

    /// Lets the replicas go on, unless a fence holds them, and removes the helper.
    pub(crate) async fn end_copy(&self) {
        self.resume().await;
        self.remove(&["sender"]).await;
    }
}

impl Sender<'_> {
    async fn move_set(&self, max_stop: Duration) -> Step {
        let (work, mounts, target) = (self.work, mounts(&self.set.volumes), &self.target);
        let is_member = |container: &Container| {
            let owner = container
                .ownership
                .as_ref()
                .filter(|_| work.jobs.engine.owner().owns(&container.labels));
            owner.is_some_and(|it| it.role != Role::OneOff && self.set.has(&it.replica))
        };
        work.jobs.check_users(self.set, |it, _| is_member(it)).await?;
        self.open().await?;
        let mut times = Vec::new();
        loop {
            match next_pass(&times, max_stop) {
                NextPass::Live => {
                    work.enter(&format!("copying to {target}, pass {}", times.len() + 1))
                }
                NextPass::Last => break,
                NextPass::GiveUp(time) => {
                    let (time, limit) = (time.as_secs_f64(), max_stop.as_secs());
                    return Err(format!(
                        "the stop would take about {time:.1} s, more than `--max-stop` ({limit} s); raise that, and repeat the move"
                    ));
                }
            }
            let since = Instant::now();
            self.pass(Command::Send { commit: None, spools: false }).await?;
            times.push(since.elapsed());
            work.note(
                Channel::Stdout,
                &format!("the pass took {:.2} s", since.elapsed().as_secs_f64()),
            );
        }
        work.jobs.check_users(self.set, |it, _| is_member(it)).await?;
        work.enter("stopping");
        let mut grace = Duration::ZERO;
        for member in &self.set.members {
            let found = work.jobs.one_off(&member.key).await;
            grace = grace.max(found.map(|it| it.target.rendered.stop_timeout).unwrap_or_default());
        }
        work.hold(&mounts, true, grace).await?;
        let finish = async {
            work.enter("copying the rest during the stop");
            let (since, as_of) = (Instant::now(), Timestamp::now());
            self.pass(Command::Send { commit: Some(as_of.to_string()), spools: false }).await?;
            let time = since.elapsed().as_secs_f64();
            work.check_still(&mounts).await?;
            work.jobs.fence(work.replica, self.set, true).await?;
            self.report(as_of, &format!("moved to {target}; the last pass took {time:.2} s")).await
        };
        let late =
            |_| format!("the stop took longer than twice `--max-stop` ({} s)", max_stop.as_secs());
        timeout(max_stop.saturating_mul(2), finish).await.map_err(late)?
    }

    async fn update_standby(&self) -> Step {
        let (work, mounts, target) = (self.work, mounts(&self.set.volumes), &self.target);
        let owner = work.jobs.engine.owner();
        work.jobs
            .check_users(self.set, |it, mount| mount.read_only || owner.owns(&it.labels))
            .await?;
        self.open().await?;
        work.enter(&format!("copying to {target}"));
        self.pass(Command::Send { commit: None, spools: false }).await?;
        work.jobs.fence(work.replica, self.set, false).await?;
        work.enter("reading the rest during a pause");
        work.hold(&mounts, false, Duration::ZERO).await?;
        let since = Instant::now();
        let read = async {
            work.pause(&mounts, &self.copier.image.reference).await?;
            let as_of = Timestamp::now();
            self.copier
                .run(Command::Send { commit: Some(as_of.to_string()), spools: true })
                .await?;
            work.check_still(&mounts).await.map(|()| as_of)
        };
        let late = |_| {
            format!("reading the changed files took longer than {} s of pause", MAX_PAUSE.as_secs())
        };
        let as_of = timeout(MAX_PAUSE, read).await.map_err(late)??;
        work.resume().await;
        let pause = since.elapsed().as_secs_f64();
        work.enter(&format!("sending the rest to {target}"));
        self.pass(Command::SendSpool).await?;
        self.report(
            as_of,
            &format!("the standby on {target} is from {as_of:.0}; the pause took {pause:.2} s"),
        )
        .await
    }

    async fn request(&self, opening: Option<Opening>, body: Chunks) -> Step<Chunks> {
        let (jobs, RunKey { replica, number, job }) = (self.work.jobs, self.key.clone());
        let request = PassRequest {
            replica,
            run: (number, job),
            from: jobs.control.node_id(),
            to: self.to,
            opening,
        };
        let transport = jobs.copies.transport.as_ref().ok_or("no other node is known")?;
        transport.send(&request, body).await.map_err(|why| format!("{}: {why}", self.target))
    }

    /// Starts both helpers, and learns what the receiver has.
    async fn open(&self) -> Step {
        self.work.enter(&format!("preparing {}", self.target));
        self.copier.start(self.set, true, &[]).await?;
        let update =
            String::from_utf8_lossy(&self.copier.run(Command::LastUpdate).await?).into_owned();
        let mut special = Vec::new();
        for (position, volume) in
            self.set.volumes.iter().enumerate().filter(|it| !it.1.is_directory)
        {
            let found =
                self.work.jobs.engine.volume(&volume.source).await.map_err(|it| failed(&it))?;
            special.extend(found.filter(|it| !is_plain(it)).map(|_| position));
        }
        let listing =
            self.request(Some(Opening { update, special }), stream::empty().boxed()).await?;
        self.copier
            .run_with(Command::Learn, Streams { input: Some(listing), ..Streams::default() })
            .await
            .map(drop)
    }

    /// Sends the output of a command, and waits until the receiver has it on its disk.
    async fn pass(&self, command: Command) -> Step {
        let ((output, body), skipped) = (pipe(), Mutex::new(0));
        let report = |report| match report {
            Report::Progress(it) => self.work.advance(it.read),
            Report::Skipped(name) if *lock(&skipped) < 20 => {
                *lock(&skipped) += 1;
                self.work.note(Channel::Stderr, &format!("{name} is a device, and is not copied"));
            }
            _ => {}
        };
        let send = async {
            let streams = Streams { input: None, output: Some(output), report: Some(&report) };
            self.copier.run_with(command, streams).await
        };
        let (mut send, mut receive) = (Box::pin(send), Box::pin(self.request(None, body)));
        tokio::select! {
            biased;
            sent = &mut send => {
                sent?;
                timeout(STALL_TIMEOUT, receive).await.map_err(|_| format!("{} does not finish the pass", self.target))?.map(drop)
            }
            received = &mut receive => {
                drop(received?);
                send.await.map(drop)
            }
        }
    }

    /// Tells the leader that the copy is complete, and waits for its decision.
    async fn report(&self, as_of: Timestamp, step: &str) -> Step {
        let (control, row, copied) =
            (&self.work.jobs.control, self.key.row(), Some(Copied { node: self.to, as_of }));
        self.work.enter(step);
        loop {
            let (run, revision) =
                control.row_with_revision(&row).ok().flatten().ok_or("its job was removed")?;
            if run.progress.state == JobRunState::Completed {
                return Ok(());
            } else if !may_still_switch(&run) {
                return Err("it was cancelled, or its node counted as down".to_owned());
            } else if run.progress.copied.is_none() {
                let progress =
                    JobProgress { copied, step: step.to_owned(), ..run.progress.clone() };
                let txn = Txn::new()
                    .when(row.unchanged(revision))
                    .then(row.put(&JobRun { progress, ..run }));
                let _ = control.store().txn(txn).await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}
