//! Steps through the phases of one take-over, and stores each before its first command.

use std::{future::pending, mem, time::Duration};

use futures_util::future::join_all;
use smr_control::{Actor, ApplyRequest, Control};
use smr_model::Kind;
use smr_takeover::{Command, TakeOver};
use smr_wire::TakeOverPhase;
use tokio::time::{Instant, sleep};

use super::{Claim, NodeTakeOvers, engine::Failure};

/// For how long a command is repeated. An engine frees names, ports and networks a moment after it has answered.
const PATIENCE: Duration = Duration::from_secs(20);
/// For how long the quorum may be lost, or a lease not be renewed, before the old containers return. An election is shorter.
pub(super) const MAX_TIME_WITHOUT_QUORUM: Duration = Duration::from_secs(15);
const QUORUM_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What is applied. It is kept in memory only, because it may be large.
pub(super) struct PendingApply {
    pub(super) apply: ApplyRequest,
    /// How long its replicas may take to become ready.
    pub(super) timeout: Duration,
}

pub(super) struct Runner {
    pub(super) control: Control,
    pub(super) node: NodeTakeOvers,
    pub(super) record: TakeOver,
    /// The revision at which the present phase was stored.
    pub(super) revision: u64,
    pub(super) actor: Actor,
    /// `None` after a restart, and for a hand-back.
    pub(super) release: Option<PendingApply>,
    /// False only while this process knows that it has not sent the definitions.
    pub(super) may_be_applied: bool,
    /// Whether a parking was interrupted, so that the engine may still be stopping an old container.
    pub(super) may_be_stopping: bool,
}

/// The quorum has been lost for too long, and the old containers can return without it.
struct CutOff;

impl Runner {
    /// Begins with a record that is stored.
    pub(super) fn spawn(self, claim: Claim) {
        tokio::spawn(async move {
            self.run(None).await;
            drop(claim);
        });
    }

    /// Continues the work of an earlier process or of a removed node, from the local copy of its record.
    pub(super) fn resume(self, claim: Claim) {
        tokio::spawn(async move {
            let abandoned = self.record.clone();
            self.run(Some(abandoned)).await;
            drop(claim);
        });
    }

    async fn run(mut self, abandoned: Option<TakeOver>) {
        let mut outcome = match abandoned {
            Some(abandoned) => self.adopt(&abandoned).await,
            None => Ok(true),
        };

        loop {
            outcome = match outcome {
                Ok(true) if self.record.phase.is_active() => self.step().await,
                Ok(_) => return,
                Err(CutOff) => Ok(self.undo_and_report().await),
            };
        }
    }

    /// Makes an abandoned record this node's. Returns `false` if the cluster has a later one than the local copy had.
    async fn adopt(&mut self, abandoned: &TakeOver) -> Result<bool, CutOff> {
        self.record.runner = self.control.node_id();
        if self.node.local_undos.contains(&self.record.name) {
            self.record.begin_local_undo();
        } else {
            self.record.interrupt();
        }
        tracing::warn!(self.record.name, phase = ?self.record.phase, "continuing an interrupted take-over");

        // Another node's runner may only seem to be gone to one without a quorum.
        let is_unchanged = |stored: &TakeOver| stored == abandoned || *stored == self.record;
        let storing = self.store(&is_unchanged);
        let revision = if abandoned.runner == self.record.runner {
            self.unless_cut_off(storing).await?
        } else {
            storing.await
        };
        let Some(revision) = revision else { return Ok(false) };
        self.revision = revision;

        if self.record.needs_lease() {
            // A node that has made its local undo has completed the stops too.
            self.may_be_stopping &= matches!(self.send_lease(self.record.phase).await, Ok(false));
        } else if let Err(error) = self.node.leases().end(&self.record.name, revision) {
            tracing::warn!(self.record.name, %error, "cannot end the lease of a removed node");
        }
        self.complete_stops().await;
        Ok(true)
    }

    async fn complete_stops(&mut self) {
        if mem::take(&mut self.may_be_stopping) {
            // The commands that follow report a container that is gone.
            self.with_lease(self.run_batches(self.record.stop_batches())).await;
        }
    }

    /// Runs the present phase and stores the next. Returns `false` if another node has taken the record, as after `node rm`.
    async fn step(&mut self) -> Result<bool, CutOff> {
        let before = self.record.phase;
        self.may_be_applied |= before == TakeOverPhase::Starting;

        let commands = self.with_lease(self.run_batches(self.record.batches()));
        let errors = if self.record.waits_for_cluster() {
            self.unless_cut_off(commands).await?
        } else {
            commands.await
        };

        self.record.advance(errors);
        if self.record.phase == TakeOverPhase::Finishing {
            self.record_generations().await;
        }
        if super::is_undone(&self.record) {
            self.report_end().await;
        }
        let TakeOver { name, phase, errors, runner, .. } = &self.record;
        tracing::info!(name, ?phase, ?errors, "take-over");

        // An attempt without an answer may have been stored.
        let is_own = |stored: &TakeOver| {
            stored.runner == *runner && [before, *phase].contains(&stored.phase)
        };
        let revision = self.unless_cut_off(self.store(&is_own)).await?;
        Ok(revision.map(|revision| self.revision = revision).is_some())
    }

    /// Brings the old containers back, and tells the cluster once it can be reached.
    async fn undo_and_report(&mut self) -> bool {
        self.undo_locally().await;

        let revision = self.store(&|stored| stored.runner == self.record.runner).await;
        revision.map(|revision| self.revision = revision).is_some()
    }

    /// Brings the old containers back without the cluster. Returns whether that has succeeded.
    pub(super) async fn undo_locally(&mut self) -> bool {
        self.record.begin_local_undo();
        self.complete_stops().await;

        let errors = self.run_batches(self.record.local_undo_batches()).await;
        tracing::warn!(
            self.record.name,
            ?errors,
            "this node has undone a take-over, because it is cut off"
        );
        errors.is_empty()
    }

    /// Whether the old containers are on this node.
    fn is_local(&self) -> bool {
        self.record.node == self.control.node_id()
    }

    /// Renews the lease during commands. A wait for the replicas ends once their node has made a local undo.
    async fn with_lease(&self, commands: impl Future<Output = Vec<String>>) -> Vec<String> {
        let renewing = async {
            if self.is_local() || !self.record.needs_lease() {
                pending::<()>().await;
            }
            loop {
                sleep(QUORUM_INTERVAL).await;
                if self.control.strict_barrier().await.is_ok()
                    && let Err(Failure::Final(undone)) = self.execute(Command::RenewLease).await
                    && self.record.waits_for_cluster()
                {
                    return vec![undone];
                }
            }
        };
        tokio::select! {
            errors = commands => errors,
            errors = renewing => errors,
        }
    }

    /// Tells the node of the old containers that the way back has ended. Until then, it may withhold the objects.
    async fn report_end(&self) {
        let is_removed = || matches!(self.control.nodes().member(self.record.node), Ok(None));

        while !self.is_local() && !is_removed() && self.send_lease(self.record.phase).await.is_err()
        {
            sleep(QUORUM_INTERVAL).await;
        }
    }

    async fn unless_cut_off<T>(&self, work: impl Future<Output = T>) -> Result<T, CutOff> {
        if !self.is_local() || !self.record.can_undo_locally(self.may_be_applied) {
            return Ok(work.await);
        }

        let cut_off = async {
            let mut had_quorum_at = Instant::now();
            loop {
                sleep(QUORUM_INTERVAL).await;
                if self.control.strict_barrier().await.is_ok() {
                    had_quorum_at = Instant::now();
                } else if had_quorum_at.elapsed() > MAX_TIME_WITHOUT_QUORUM
                    && self.execute(Command::CheckWayBack).await.is_ok()
                {
                    return CutOff;
                }
            }
        };
        tokio::select! {
            done = work => Ok(done),
            cut_off = cut_off => Err(cut_off),
        }
    }

    async fn run_batches(&self, batches: Vec<Vec<Command<'_>>>) -> Vec<String> {
        let mut errors = Vec::new();

        for batch in batches {
            let commands: Vec<_> = batch.into_iter().map(|command| self.insist(command)).collect();
            errors.extend(join_all(commands).await.into_iter().flatten());

            if !errors.is_empty() && !self.record.continues_after_errors() {
                break;
            }
        }
        errors
    }

    /// Repeats a command until it succeeds, or returns its error.
    async fn insist(&self, command: Command<'_>) -> Option<String> {
        let mut deadline = Instant::now() + PATIENCE;

        loop {
            let failure = self.execute(command).await.err()?;
            match failure {
                Failure::NoAnswer(_) if self.record.is_on_way_back() => {
                    deadline = Instant::now() + PATIENCE
                }
                Failure::NoAnswer(_) | Failure::Refused(_) if Instant::now() < deadline => {}
                _ => return Some(Self::explain(command, &failure)),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Stores the record once there is a quorum. Returns `None` if it may not replace the stored one.
    async fn store(&self, may_replace: &(dyn Fn(&TakeOver) -> bool + Sync)) -> Option<u64> {
        loop {
            match self.control.projects().store_take_over(&self.record, may_replace).await {
                Ok(revision) => return Some(revision),
                Err(smr_control::Error::VolumeRefused { .. }) => return None,
                Err(error) => tracing::debug!(%error, "cannot store the phase of a take-over yet"),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn record_generations(&mut self) {
        for key in self.record.objects.clone() {
            if key.kind == Kind::Containers
                && let Ok(Some(object)) = self.control.object(&key).await
            {
                self.record.generations.push((key, object.generation));
            }
        }
    }
}
