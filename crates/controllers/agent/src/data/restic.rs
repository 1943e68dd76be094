//! Runs restic and other programs in the helper.

use std::time::Duration;

use bytes::Bytes;
use smr_backups::{Exit, Listing};
use smr_engine::{ExecRequest, ExecSession};
use smr_operations::{Failure, Quote};
use tokio::sync::mpsc;

use super::{
    Backups, Result,
    commands::{ExecOutcome, Output},
    engine_failed, words,
};

/// How long a target may take to list its snapshots. restic itself retries for 15 minutes.
const CONTACT_TIMEOUT: Duration = Duration::from_secs(45);

impl Backups<'_> {
    /// Starts a command in the helper. Only it gets the credentials, so no container's settings have them.
    pub(super) async fn start_in_helper(
        &self,
        command: Vec<String>,
        stdin: bool,
    ) -> Result<ExecSession> {
        let env = self.repository.variables.clone();
        let request = ExecRequest { command, env, stdin, ..ExecRequest::default() };
        self.work
            .jobs
            .engine
            .exec(&self.work.container_name("helper"), request)
            .await
            .map_err(engine_failed)
    }

    pub(super) async fn start_restic(
        &self,
        arguments: &[String],
        stdin: bool,
    ) -> Result<ExecSession> {
        self.start_in_helper(self.repository.command(arguments), stdin).await
    }

    /// Runs a command in the helper, and returns its last line.
    pub(super) async fn in_helper(&self, command: &[String]) -> Result<String> {
        let session = self.start_in_helper(command.to_vec(), false).await?;
        let mut last = String::new();
        let mut keep = |line: &[u8]| last = String::from_utf8_lossy(line).into_owned();
        let ended = self.work.finish(session, Output::Lines(&mut keep)).await?;
        ended.success(&format!("`{}` in the helper", command[0]))?;
        Ok(last)
    }

    /// Gives a command its input, and waits for its end.
    pub(super) async fn feed(&self, mut session: ExecSession, input: Bytes) -> Result<ExecOutcome> {
        let sender = std::mem::replace(&mut session.input, mpsc::channel(1).0);
        let _ = sender.send(input).await;
        drop(sender);
        self.work.finish(session, Output::Log).await
    }

    /// Runs restic. If the repository is locked, removes the locks of dead processes and waits for others.
    pub(super) async fn try_restic(
        &self,
        arguments: &[String],
        input: &str,
    ) -> Result<ExecOutcome> {
        let run = async |arguments: &[String], input: &str| {
            let session = self.start_restic(arguments, !input.is_empty()).await?;
            self.feed(session, Bytes::copy_from_slice(input.as_bytes())).await
        };
        let ended = run(arguments, input).await?;
        if ended.code != Exit::LOCKED {
            return Ok(ended);
        }
        self.work.begin_step(
            &self.work.message(&Failure::Locked(ended.first_error.unwrap_or_default())),
        );
        run(&words("unlock"), "").await?;
        run(&[&words("--retry-lock 10m"), arguments].concat(), input).await
    }

    pub(super) async fn restic(&self, arguments: &[String]) -> Result<ExecOutcome> {
        self.try_restic(arguments, "").await?.restic_success()
    }

    /// Lists the snapshots. A missing repository has none, and is created if `creates`.
    pub(super) async fn open_repository(&self, creates: bool) -> Result<Listing> {
        let session = self.start_restic(&words("snapshots --json --no-lock"), false).await?;
        let mut listing = Listing::parse(b"");
        let mut read = |line: &[u8]| listing = Listing::parse(line);
        let ended = self.work.follow(session, Output::Lines(&mut read), CONTACT_TIMEOUT).await;
        let ended = ended.map_err(|cause| Failure::TargetSilent(Box::new(cause)))?;
        if ended.code != Exit::NO_REPOSITORY {
            ended.restic_success()?;
            return listing.map_err(|error| Failure::UnreadableOutput(Quote::new(&error)));
        }
        if creates {
            self.work.begin_step("creating the repository");
            let session = self.start_restic(&words("init"), false).await?;
            self.work.follow(session, Output::Log, CONTACT_TIMEOUT).await?.restic_success()?;
        }
        Ok(Listing::default())
    }
}
