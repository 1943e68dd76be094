//! A run of a user's command, in a new container or in the replica's.

use std::{pin::pin, time::Duration};

use futures_util::StreamExt as _;
use jiff::Timestamp;
use smr_control::Control;
use smr_engine::{Channel, Chunk, Container, ExecRequest};
use smr_keyspace::STATUSES;
use smr_model::{
    EngineState, Mask, OWN_JOB, ReplicaState, Spec,
    spec::{Job, JobPlace},
};
use smr_operations::{Failure, NOT_STARTED, RunKey, RunResult};
use smr_reconcile::{ContainerKind, ObservedContainer, OneOff};

use super::{STOP_TIMEOUT, back_off, run::Run};
use crate::{
    data::{Result, action_failed, engine_failed},
    message::Replicas,
    one_offs,
    past_logs::{Tail, save_container},
};

/// Longer output is that of a command, and not an error of the engine.
const MAX_START_ERROR: usize = 256 << 10;

/// Where a command runs.
enum CommandTarget {
    /// In a new container, with the command of this job unless it is the object's own schedule.
    New(Option<Job>),
    /// In the replica's container with this id.
    Replica(String, Vec<String>),
}

/// How a command has ended: its exit code, and what else went wrong.
struct CommandOutcome {
    exit_code: Option<i64>,
    failure: Option<Failure>,
}

fn run_result(end: Result<CommandOutcome>, mask: &Mask) -> RunResult {
    let CommandOutcome { exit_code, failure } =
        end.unwrap_or_else(|failure| CommandOutcome { exit_code: None, failure: Some(failure) });
    let message = failure.map(|failure| failure.message(mask)).unwrap_or_default();
    RunResult { exit_code, message, ..RunResult::default() }
}

impl Run<'_> {
    /// Waits until the replica is ready for the run, claims it and runs it. Returns `None` if it is not
    /// this node's in the end.
    pub(super) async fn run_command(&self) -> Option<RunResult> {
        let mut preparation =
            Preparation { control: self.jobs.control.clone(), key: self.key.clone(), job: None };
        let (one_off, place) = tokio::select! {
            biased;
            () = self.until(|| self.jobs.claimable(&self.key).is_none().then_some(())) => return None,
            prepared = self.jobs.controller.until(move |replicas| preparation.try_now(replicas)) => prepared,
        };
        let rendered = &one_off.target.rendered;
        let end = match place {
            CommandTarget::Replica(id, command) => {
                self.claim().await.then_some(())?;
                self.exec(&id, command, &rendered.mask).await
            }
            CommandTarget::New(job) => {
                // A pull may take long, and the run's time counts from its claim.
                let created = self.create(&one_off, job).await;
                self.claim().await.then_some(())?;
                match created {
                    Ok(container) => self.start(&container, rendered.stop_timeout).await,
                    Err(failure) => Err(failure),
                }
            }
        };
        Some(run_result(end, &rendered.mask))
    }

    /// Resumes a run that an earlier process has claimed. Its errors quote nothing, so they need no mask.
    pub(super) async fn resume(&self) -> RunResult {
        let outcome = match self.supervise(STOP_TIMEOUT).await {
            Err(Failure::Interrupted) => self.resume_exec().await.ok_or(Failure::Interrupted),
            outcome => outcome,
        };
        run_result(outcome, &Mask::default())
    }

    /// A command in the replica's container outlives smr too. If its run ended now, the next one would
    /// start beside it.
    async fn resume_exec(&self) -> Option<CommandOutcome> {
        let control = &self.jobs.control;
        let status = control.row(&STATUSES.key((&self.key.replica, control.node_id()))).ok()??;
        let job = job_at(control, &self.key, status.generation)
            .filter(|job| job.place == JobPlace::Replica)?;
        let exit_code =
            self.jobs.engine.wait_for_exec(&status.container_id, &job.command).await.ok()??;
        Some(CommandOutcome { exit_code: Some(exit_code), failure: None })
    }

    async fn create(&self, one_off: &OneOff, job: Option<Job>) -> Result<ObservedContainer> {
        // A container that was created before smr restarted may be outdated.
        self.remove_container().await;
        let mut spec = one_off.spec.clone();
        spec.name = self.key.container_name();
        if let Some(Job { command, entrypoint, .. }) = job {
            spec.command = command;
            if !entrypoint.is_empty() {
                spec.entrypoint = entrypoint;
            }
        }
        let runner = &self.jobs.runner;
        let container = runner
            .create_from(&self.key.replica, one_off, &spec, &self.key.token())
            .await
            .map_err(action_failed)?;
        runner
            .claim_volumes(&self.key.replica, one_off, &container)
            .await
            .map_err(action_failed)?;
        Ok(container)
    }

    async fn start(
        &self,
        container: &ObservedContainer,
        grace: Duration,
    ) -> Result<CommandOutcome> {
        let ObservedContainer { id, mounts, .. } = container;
        let run = async {
            tokio::select! {
                admitted = self.jobs.runner.admit(&self.key.replica, id, mounts) => admitted.map_err(Failure::Restricted)?,
                failure = self.must_stop() => return Err(failure),
            }
            self.jobs.engine.start(id).await.map_err(engine_failed)?;
            self.supervise(grace).await
        };
        run.await.inspect_err(|_| self.jobs.runner.forget(id))
    }

    /// Waits for the started container, and stops it when the run or its access to the data ends.
    async fn supervise(&self, grace: Duration) -> Result<CommandOutcome> {
        let engine = self.jobs.engine.as_ref();
        let container = self.container().await.ok_or(Failure::Interrupted)?;
        if container.state == EngineState::Created {
            return Err(Failure::NotStarted);
        }
        let Container { id, mounts, .. } = &container;
        self.jobs.runner.announce(&self.key.replica, id, mounts).await;
        let exit = async {
            while self.container().await.is_some_and(|found| found.is_running()) {
                if engine.wait(id).await.is_err() {
                    back_off().await;
                }
            }
        };
        let revoked =
            self.jobs.controller.revoked(&self.key.replica, mounts, ContainerKind::OneOff);
        let stopped_by = tokio::select! {
            () = exit => None,
            failure = self.must_stop(), if container.is_running() => Some(failure),
            reason = revoked, if container.is_running() => Some(Failure::Restricted(reason)),
        };
        let ended = loop {
            match self.container().await {
                Some(found) if found.is_running() => {
                    if engine.stop(id, None, grace).await.is_err() {
                        back_off().await;
                    }
                }
                ended => break ended,
            }
        };
        self.jobs.runner.forget(id);
        let ended = ended.ok_or(Failure::Interrupted)?;
        if let Some(path) = self.log_path() {
            save_container(engine, id, &path).await;
        }
        Ok(CommandOutcome {
            exit_code: ended.exit_code,
            failure: stopped_by.or(ended.oom_killed.then_some(Failure::OutOfMemory)),
        })
    }

    /// Returns the run's container, retrying while the engine is unreachable.
    async fn container(&self) -> Option<Container> {
        let engine = &self.jobs.engine;
        loop {
            match engine.inspect(&self.key.container_name()).await {
                Ok(found) => {
                    return found.filter(|container| engine.owner().owns(&container.labels));
                }
                Err(_) => back_off().await,
            }
        }
    }

    /// Runs a command in the replica's container. Docker cannot stop one, so it always gets to end.
    async fn exec(&self, id: &str, command: Vec<String>, mask: &Mask) -> Result<CommandOutcome> {
        let mut ended = pin!(async {
            let mut session = self
                .jobs
                .engine
                .exec(id, ExecRequest { command, ..ExecRequest::default() })
                .await?;
            let stamped = |channel, bytes: &[u8]| Chunk {
                channel,
                bytes: [format!("{} ", Timestamp::now()).as_bytes(), bytes].concat().into(),
            };
            let mut log = Tail::default();
            let mut output_prefix = Vec::new();
            while let Some(Chunk { channel, bytes }) = session.output.next().await.transpose()? {
                log.push(stamped(channel, &bytes));
                output_prefix.extend(bytes.iter().take(MAX_START_ERROR - output_prefix.len()));
            }
            let exit_code = session.control.exit_code().await;
            // If the command cannot start, the engine quotes it in place of its output.
            if output_prefix.len() < MAX_START_ERROR
                && exit_code.as_ref().ok().is_none_or(|code| NOT_STARTED.contains(code))
            {
                log = Tail::default();
                log.push(stamped(
                    Channel::Stdout,
                    mask.hide(&String::from_utf8_lossy(&output_prefix)).0.as_bytes(),
                ));
            }
            if let Some(path) = self.log_path() {
                let _ = log.save(&path).await;
            }
            exit_code
        });
        let (exit, failure) = tokio::select! {
            exit = &mut ended => (exit, None),
            failure = self.must_stop() => (ended.await, Some(failure)),
        };
        Ok(CommandOutcome { exit_code: Some(exit.map_err(engine_failed)?), failure })
    }

    pub(super) async fn remove_container(&self) {
        if let Some(container) = self.container().await {
            one_offs::remove(self.jobs.engine.as_ref(), &container.id, STOP_TIMEOUT).await;
        }
    }
}

/// Returns the job of a run as a generation of its object defines it.
fn job_at(control: &Control, key: &RunKey, generation: u64) -> Option<Job> {
    let object = control.objects().generation(&key.replica.object(), generation).ok()??;
    let Spec::Containers(spec, _) = object.definition.spec else { return None };
    spec.jobs.into_iter().find(|job| job.name == key.job)
}

/// Finds out whether a run's replica is ready for it.
struct Preparation {
    control: Control,
    key: RunKey,
    /// A generation, and the job in it. This is asked after each plan, and decrypting is slow.
    job: Option<(u64, Option<Job>)>,
}

impl Preparation {
    fn try_now(&mut self, replicas: &Replicas) -> Option<(OneOff, CommandTarget)> {
        let replica = replicas.replica(&self.key.replica)?;
        let wanted = replica.wanted.as_ref()?;
        if replica.engine_down.is_some() {
            return None;
        }
        let status = &replica.status;
        let place = if self.key.job == OWN_JOB {
            let is_scheduled = wanted.target.as_ref().ok()?.rendered.is_scheduled;
            (is_scheduled && status.state == ReplicaState::Scheduled)
                .then_some(CommandTarget::New(None))?
        } else {
            let job @ Job { place, command, .. } = self.cached_job(wanted.generation)?;
            match place {
                JobPlace::New => CommandTarget::New(Some(job.clone())),
                JobPlace::Replica if status.ready => {
                    CommandTarget::Replica(status.container_id.clone(), command.clone())
                }
                JobPlace::Replica => return None,
            }
        };
        Some((OneOff::new(replica, ContainerKind::OneOff).ok()?, place))
    }

    fn cached_job(&mut self, generation: u64) -> Option<&Job> {
        if self.job.as_ref().is_none_or(|(known, _)| *known != generation) {
            self.job = Some((generation, job_at(&self.control, &self.key, generation)));
        }
        self.job.as_ref()?.1.as_ref()
    }
}
