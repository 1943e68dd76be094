//! Steps through the phases of one take-over, and stores each before its first command.

use std::time::Duration;

use futures_util::future::join_all;
use smr_control::{Actor, ApplyRequest, Control};
use smr_model::Kind;
use smr_takeover::{Command, TakeOver};
use smr_wire::TakeOverPhase;
use tokio::time::{Instant, sleep};

use super::{Claim, engine::Failure};

/// For how long a command is repeated. An engine frees names, ports and networks a moment after it has answered.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// What is applied. It is kept in memory only, because it may be large.
pub(super) struct Release {
    pub(super) apply: ApplyRequest,
    /// How long its replicas may take to become ready.
    pub(super) timeout: Duration,
}

pub(super) struct Runner {
    pub(super) control: Control,
    pub(super) record: TakeOver,
    /// The revision at which the present phase was stored.
    pub(super) revision: u64,
    pub(super) actor: Actor,
    /// `None` after a restart, and for a hand-back.
    pub(super) release: Option<Release>,
}

impl Runner {
    pub(super) fn spawn(self, claim: Claim) {
        tokio::spawn(async move {
            self.run().await;
            drop(claim);
        });
    }

    async fn run(mut self) {
        while self.record.phase.is_active() {
            let errors = self.run_phase().await;
            let before = self.record.phase;

            self.record.advance(errors);
            if self.record.phase == TakeOverPhase::Finishing {
                self.record_generations().await;
            }

            let TakeOver { name, phase, errors, .. } = &self.record;
            tracing::info!(name, ?phase, ?errors, "take-over");
            match self.store_after(before).await {
                Some(revision) => self.revision = revision,
                None => return,
            }
        }
    }

    async fn run_phase(&self) -> Vec<String> {
        let mut errors = Vec::new();

        for batch in self.record.batches() {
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
                Failure::NoAnswer(_) if self.record.waits_for_engines() => {
                    deadline = Instant::now() + PATIENCE
                }
                Failure::NoAnswer(_) | Failure::Refused(_) if Instant::now() < deadline => {}
                _ => return Some(Self::explain(command, &failure)),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Stores the record once there is a quorum. Returns `None` if another node has taken it, as after `node rm`.
    async fn store_after(&self, before: TakeOverPhase) -> Option<u64> {
        let record = &self.record;
        // An attempt without an answer may have been stored.
        let is_own = |stored: &TakeOver| {
            stored.runner == record.runner && [before, record.phase].contains(&stored.phase)
        };

        loop {
            match self.control.store_take_over(record, &is_own).await {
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
