//! One run on this node, from its claim to its result.

use std::{pin::pin, time::Duration};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_engine::{Chunk, ExecRequest};
use smr_keyspace::{ASSIGNMENTS, STATUSES};
use smr_model::{
    EngineState, JobProgress, JobRun, JobRunState, OWN_JOB, ReplicaState, Spec,
    spec::{Job, JobPlace},
};
use smr_reconcile::OneOff;
use smr_store::Txn;
use tokio::{sync::watch, time::sleep};

use super::{Jobs, RETRY_DELAY, RunKey};
use crate::{
    message::Message,
    one_offs,
    past_logs::{Tail, save_container},
};

/// The grace period of a run that is stopped, if its replica's is unknown.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Run<'a> {
    pub(super) jobs: &'a Jobs,
    pub(super) key: RunKey,
    /// Notified when the run's row changes.
    pub(super) changed: watch::Receiver<()>,
}

/// What a run starts from.
struct Prepared {
    one_off: OneOff,
    /// `None` for the object's own schedule.
    job: Option<Job>,
    /// The id of the replica's container, if the command runs in that.
    replica: Option<String>,
}

/// How a run has ended: its exit code, and what else went wrong.
type End = (Option<i64>, String);

impl Run<'_> {
    pub(super) async fn carry_out(self) -> RunKey {
        if self.row().is_some_and(|(run, _)| run.is_owed_by(self.jobs.control.node_id())) {
            self.supervise(None).await;
        } else if let Some(job) = smr_model::DataJob::named(&self.key.job) {
            self.operate(job).await;
        } else {
            self.start().await;
        }
        self.remove_container().await;
        self.key
    }

    pub(super) fn row(&self) -> Option<(JobRun, u64)> {
        self.jobs.control.row_with_revision(&self.key.row()).ok()?
    }

    /// Returns the file for the log, unless the run is forgotten and nothing would delete that.
    pub(super) fn log_path(&self) -> Option<std::path::PathBuf> {
        self.row().and(self.jobs.logs.run_path(&self.key.container_name()))
    }

    /// Returns the run and the revisions to claim it at, while this node may.
    pub(super) fn claimable(&self) -> Option<(JobRun, u64, u64)> {
        self.jobs.claimable(&self.key)
    }

    async fn start(&self) {
        let prepared = loop {
            if self.claimable().is_none() {
                return;
            }
            match self.prepare().await {
                Some(prepared) => break prepared,
                None => sleep(RETRY_DELAY).await,
            }
        };
        if let (Some(id), Some(job)) = (&prepared.replica, &prepared.job) {
            if self.claim().await {
                let (code, message) = self.exec(id, job).await;
                self.finish((code, prepared.one_off.target.rendered.mask.own(&message))).await;
            }
            return;
        }
        // A container that was created before smr restarted may be outdated.
        self.remove_container().await;
        let (Prepared { one_off, job, .. }, runner) = (&prepared, &self.jobs.runner);
        let (replica, mut spec) = (&self.key.replica, one_off.spec.clone());
        spec.name = self.key.container_name();
        if let Some(job) = job {
            spec.command.clone_from(&job.command);
        }
        let created = async {
            let container = runner.create_from(replica, one_off, &spec, &self.key.token()).await?;
            runner.claim_volumes(replica, one_off, &container).await
        };
        match (created.await, self.claim().await) {
            (_, false) => {}
            (Ok(()), true) => self.supervise(Some(&prepared)).await,
            (Err(problem), true) => {
                self.finish((None, one_off.target.rendered.mask.own(&problem.message))).await
            }
        }
    }

    /// Returns `None` while the replica is not ready for the run.
    async fn prepare(&self) -> Option<Prepared> {
        let (control, key) = (&self.jobs.control, &self.key.replica);
        let one_off = self.jobs.one_off(key).await.ok()?.unless_held().ok()?;
        let status = control.row(&STATUSES.key((key, control.node_id()))).ok()??;
        status.reason.as_ref().is_none_or(|it| it.code != "EngineUnavailable").then_some(())?;
        if self.key.job == OWN_JOB {
            let is_ready =
                status.state == ReplicaState::Scheduled && one_off.target.rendered.is_scheduled;
            return is_ready.then_some(Prepared { one_off, job: None, replica: None });
        }
        let object = control.generation(&key.object(), one_off.generation).ok()??;
        let Spec::Containers(spec, _) = object.definition.spec else { return None };
        let job = spec.jobs.into_iter().find(|it| it.name == self.key.job)?;
        let replica = match job.place {
            JobPlace::Replica => Some(status.ready.then_some(status.container_id)?),
            JobPlace::New => None,
        };
        Some(Prepared { one_off, job: Some(job), replica })
    }

    /// Returns whether the run is now this node's. Without a quorum, it waits.
    pub(super) async fn claim(&self) -> bool {
        let (control, row) = (&self.jobs.control, self.key.row());
        while let Some((run, revision, assigned)) = self.claimable() {
            let (node_id, node, started) =
                (Some(control.node_id()), control.node_name().to_owned(), Some(Timestamp::now()));
            let progress = JobProgress {
                state: JobRunState::Running,
                node_id,
                node,
                started,
                ..JobProgress::default()
            };
            let txn = Txn::new()
                .when(row.unchanged(revision))
                .when(ASSIGNMENTS.key(&self.key.replica).unchanged(assigned));
            if control.store().txn(txn.then(row.put(&JobRun { progress, ..run }))).await.is_err() {
                // The claim may have been committed all the same.
                sleep(RETRY_DELAY).await;
                let _ = control.store().barrier().await;
            }
        }
        // A run that counts as lost may be repeated elsewhere.
        self.row().is_some_and(|(run, _)| {
            run.is_owed_by(control.node_id()) && run.progress.state == JobRunState::Running
        })
    }

    /// Resolves with the reason once the run must stop.
    pub(super) async fn must_stop(&self) -> String {
        let mut changed = self.changed.clone();
        loop {
            let Some((run, _)) = self.row() else { return "its job was removed".to_owned() };
            if run.cancelled {
                return "it was cancelled".to_owned();
            }
            if run.progress.finished.is_some() {
                return "the leader has ended it".to_owned();
            }
            let elapsed = run
                .progress
                .started
                .and_then(|it| it.duration_until(Timestamp::now()).try_into().ok());
            let left = run.timeout.map(|limit| limit.0.saturating_sub(elapsed.unwrap_or_default()));
            tokio::select! {
                Ok(()) = changed.changed() => {}
                () = sleep(left.unwrap_or(Duration::from_hours(24))) => if let Some(limit) = run.timeout {
                    return format!("it took longer than {limit}");
                },
            }
        }
    }

    /// Starts the container of a claimed run unless it has been, waits for it, and stores the result.
    async fn supervise(&self, prepared: Option<&Prepared>) {
        let (engine, name) = (self.jobs.engine.as_ref(), self.key.container_name());
        let rendered = prepared.map(|it| &it.one_off.target.rendered);
        let (mut must_stop, mut reason) = (pin!(self.must_stop()), String::new());
        let end = loop {
            let container = match engine.inspect(&name).await {
                Ok(found) => found.filter(|it| engine.owner().owns(&it.labels)),
                Err(_) => {
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            };
            let Some(container) = container else {
                break (None, "smr restarted, or its container was removed".to_owned());
            };
            let id = &container.id;
            if container.state == EngineState::Created {
                if prepared.is_none() {
                    break (None, "smr restarted before it could start".to_owned());
                }
                if let Err(error) = engine.start(id).await {
                    let text = crate::convert::action_error(&error).message;
                    break (None, rendered.map(|it| it.mask.own(&text)).unwrap_or_default());
                }
                self.jobs.runner.announce(&self.key.replica, id).await;
            } else if !container.is_running() {
                if let Some(path) = self.log_path() {
                    save_container(engine, id, &path).await;
                }
                let is_oom = container.oom_killed && reason.is_empty();
                break (
                    container.exit_code,
                    if is_oom { "it ran out of memory".to_owned() } else { reason },
                );
            }
            let waited = tokio::select! {
                exit = engine.wait(id), if reason.is_empty() => exit.map(drop),
                why = &mut must_stop, if reason.is_empty() => {
                    reason = why;
                    Ok(())
                }
                else => engine.stop(id, None, rendered.map_or(STOP_TIMEOUT, |it| it.stop_timeout)).await,
            };
            if waited.is_err() {
                sleep(RETRY_DELAY).await;
            }
        };
        self.finish(end).await;
    }

    /// Runs a command in the replica's container. Docker cannot stop one, so it always gets to end.
    async fn exec(&self, id: &str, job: &Job) -> End {
        let request = ExecRequest { command: job.command.clone(), ..ExecRequest::default() };
        let ended = async {
            let (mut session, mut tail) =
                (self.jobs.engine.exec(id, request).await?, Tail::default());
            while let Some(Chunk { channel, bytes }) = session.output.next().await.transpose()? {
                tail.push(Chunk {
                    channel,
                    bytes: [format!("{} ", Timestamp::now()).as_bytes(), &bytes].concat().into(),
                });
            }
            if let Some(path) = self.log_path() {
                let _ = tail.save(&path).await;
            }
            session.control.exit_code().await
        };
        let mut ended = pin!(ended);
        let (exit, reason) = tokio::select! {
            exit = &mut ended => (exit, String::new()),
            reason = self.must_stop() => (ended.await, reason),
        };
        match exit {
            Ok(code) => (Some(code), reason),
            Err(error) => (None, crate::convert::action_error(&error).message),
        }
    }

    /// Stores the result, however long that takes.
    pub(super) async fn finish(&self, end: End) {
        self.finish_with(end, None).await;
    }

    /// The same, with the last step and the snapshots of an operation.
    pub(super) async fn finish_with(
        &self,
        (exit_code, message): End,
        details: Option<(String, Vec<smr_model::Snapshot>)>,
    ) {
        let (step, snapshots) = details.unwrap_or_default();
        let (control, row, finished) = (&self.jobs.control, self.key.row(), Some(Timestamp::now()));
        let state = if exit_code == Some(0) && message.is_empty() {
            JobRunState::Completed
        } else {
            JobRunState::Failed
        };
        while let Some((run, revision)) =
            self.row().filter(|(run, _)| run.is_owed_by(control.node_id()))
        {
            let progress = JobProgress {
                state,
                finished,
                exit_code,
                message: message.clone(),
                step: step.clone(),
                snapshots: snapshots.clone(),
                ..run.progress.clone()
            };
            let txn =
                Txn::new().when(row.unchanged(revision)).then(row.put(&JobRun { progress, ..run }));
            if control.store().txn(txn).await.is_err() {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn remove_container(&self) {
        let engine = self.jobs.engine.as_ref();
        let found = engine.inspect(&self.key.container_name()).await.ok().flatten();
        if let Some(container) = found.filter(|it| engine.owner().owns(&it.labels)) {
            one_offs::remove(engine, &container.id, STOP_TIMEOUT).await;
            let (key, id) = (self.key.replica.clone(), container.id);
            let _ = self.jobs.messages.send(Message::OneOffAddresses { key, id, addresses: None });
        }
    }
}
