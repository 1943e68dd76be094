//! What every operation has: its step, its log, its mask, and its access to the data.

use std::{sync::Mutex, time::Duration};

use jiff::Timestamp;
use smr_engine::{Channel, Chunk};
use smr_model::{EngineSpec, Mask, MaskedText, Mount, PartStage, ProjectPart, ReplicaKey};
use smr_operations::{Clock, Failure, Machine, OperationStep, RunKey, TimeLimit};
use smr_reconcile::{Access, Cause, ContainerKind};
use tokio::time::{Instant, timeout};

use super::{Result, lock};
use crate::{
    convert::error_chain,
    helpers::{is_helper, remove_helpers},
    jobs::{Jobs, back_off},
    message::Replicas,
    past_logs::Tail,
    pause_guard::PauseGuard,
};

/// How long an operation waits for a replica that is about to start, or to arrive from another node.
const ACCESS_TIMEOUT: Duration = Duration::from_secs(60);

/// One operation on a replica's data.
pub(crate) struct Work<'a> {
    pub(crate) jobs: &'a Jobs,
    pub(crate) key: &'a RunKey,
    pub(crate) replica: &'a ReplicaKey,
    /// The id of the container in which `before` has run, and the `after` that must follow.
    pub(super) pending_after_hook: Mutex<Option<(String, Vec<String>)>>,
    /// Its share in a backup or a restore of its project, as it was at the start.
    pub(super) part: Option<Box<ProjectPart>>,
    pub(super) pause_guard: Mutex<Option<PauseGuard>>,
    /// The replica's container, if this node has rendered it.
    pub(super) spec: Mutex<Option<EngineSpec>>,
    /// What it is doing, and the bytes that this has read.
    step: Mutex<(String, Option<u64>)>,
    log: Mutex<Tail>,
    mask: Mutex<Mask>,
}

impl<'a> Work<'a> {
    pub(crate) fn new(jobs: &'a Jobs, key: &'a RunKey) -> Self {
        Self {
            jobs,
            key,
            replica: &key.replica,
            pending_after_hook: Mutex::default(),
            part: jobs.control.row(&key.row_key()).ok().flatten().and_then(|run| run.part),
            pause_guard: Mutex::default(),
            spec: Mutex::default(),
            step: Mutex::default(),
            log: Mutex::default(),
            mask: Mutex::default(),
        }
    }

    /// Executes the commands of a machine until it is complete.
    pub(crate) async fn drive<M: Machine, F: Future<Output = Result>>(
        &self,
        mut machine: M,
        execute: impl Fn(M::Command) -> F,
    ) -> Result {
        let began = Instant::now();
        loop {
            let now = Clock { time: Timestamp::now(), elapsed: began.elapsed() };
            let Some(OperationStep { command, progress, limit }) = machine.step(now)? else {
                return Ok(());
            };
            if let Some(progress) = progress {
                self.begin_step(&progress);
            }
            let executed = Box::pin(execute(command));
            match limit {
                Some(TimeLimit { deadline, failure }) => {
                    timeout(deadline.saturating_sub(now.elapsed), executed)
                        .await
                        .unwrap_or(Err(failure))?;
                }
                None => executed.await?,
            }
        }
    }

    /// Waits until all parts of the project's backup or restore have reached a stage.
    pub(super) async fn meet(&self, stage: PartStage) -> Result {
        self.begin_step("waiting for the project's other services");
        self.jobs.store_until(self.key.row_key().range(), |plan| plan.meet(self.key, stage)).await
    }

    /// Does `work` once a helper may use these mounts, and drops it when it no longer may.
    pub(crate) async fn with_access<T>(
        &self,
        mounts: &[Mount],
        kind: ContainerKind,
        work: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let wanted = mounts.to_vec();
        let allowed = self.when_possible(kind, move |replicas, key| {
            match replicas.access(key, &wanted, kind).cause() {
                Some(cause) => Err(Failure::Restricted(cause.reason())),
                None => Ok(()),
            }
        });
        allowed.await?;
        tokio::select! {
            done = work => done,
            reason = self.jobs.controller.revoked(self.replica, mounts, kind) => Err(Failure::Restricted(reason)),
        }
    }

    /// Waits a while for `attempt` to succeed, and otherwise returns its last error.
    pub(super) async fn when_possible<T: Send + 'static>(
        &self,
        kind: ContainerKind,
        attempt: impl Fn(&Replicas, &ReplicaKey) -> Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let try_access = |should_wait: bool| {
            let key = self.replica.clone();
            let attempt = attempt.clone();
            self.jobs.controller.until(move |replicas| {
                // Fail at once: only a new restore completes the data, and it would queue behind this operation.
                let needs_restore = matches!(
                    replicas.access(&key, &[], kind),
                    Access::MustStop(Cause::IncompleteRestore(..) | Cause::ProjectRestore)
                );
                let result = attempt(replicas, &key);
                (result.is_ok() || needs_restore || !should_wait).then_some(result)
            })
        };
        let waiting = try_access(true);
        let last = try_access(false);
        let result = match timeout(ACCESS_TIMEOUT, waiting).await {
            Ok(result) => result,
            Err(_) => last.await,
        };
        self.mask_replica_secrets().await;
        result
    }

    /// Keeps these values out of its log and its error.
    pub(super) fn hide(&self, mask: &Mask) {
        lock(&self.mask).merge(mask);
    }

    /// Hides the values that the replica has now. A release may change them during the operation.
    pub(super) async fn mask_replica_secrets(&self) {
        let key = self.replica.clone();
        if let Some(mask) =
            self.jobs.controller.ask(move |replicas| replicas.mask(&key).cloned()).await
        {
            self.hide(&mask);
        }
    }

    pub(crate) fn message(&self, failure: &Failure) -> MaskedText {
        failure.message(&lock(&self.mask))
    }

    pub(crate) fn begin_step(&self, step: &str) {
        self.note(step);
        *lock(&self.step) = (step.to_owned(), None);
    }

    /// Sets the bytes that the current step has read.
    pub(crate) fn advance(&self, bytes: u64) {
        lock(&self.step).1 = Some(bytes);
    }

    pub(crate) fn step(&self) -> MaskedText {
        let text = match &*lock(&self.step) {
            (step, Some(bytes)) => format!("{step} ({} MB)", bytes / 1_000_000),
            (step, None) => step.clone(),
        };
        lock(&self.mask).message(&text)
    }

    /// Logs a line of smr's own.
    pub(crate) fn note(&self, line: &str) {
        self.log(Channel::Stdout, &lock(&self.mask).own(line));
    }

    /// Logs a line of restic or of a user's command.
    pub(super) fn log_output(&self, channel: Channel, line: &str) {
        self.log(channel, &lock(&self.mask).hide(line).0);
    }

    fn log(&self, channel: Channel, line: &str) {
        lock(&self.log)
            .push(Chunk { channel, bytes: format!("{} {line}\n", Timestamp::now()).into() });
    }

    pub(crate) fn take_log(&self) -> Tail {
        std::mem::take(&mut lock(&self.log))
    }

    pub(crate) fn container_name(&self, role: &str) -> String {
        format!("{}.{role}", self.key.container_name())
    }

    /// Removes the containers with these roles, retrying while the engine is unreachable.
    pub(crate) async fn remove_containers(&self, roles: &[&str]) {
        let engine = self.jobs.engine.as_ref();
        let attempt = async || {
            let mut found = Vec::new();
            for role in roles {
                found.extend(engine.inspect(&self.container_name(role)).await?.filter(is_helper));
            }
            remove_helpers(engine, found).await
        };
        while let Err(error) = attempt().await {
            tracing::warn!(error = %error_chain(&error), "cannot remove the containers of {}, retrying", self.key.container_name());
            back_off().await;
        }
    }
}
