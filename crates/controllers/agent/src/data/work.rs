//! The step, the log and the holds of an operation.

use std::{
    collections::BTreeSet,
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use jiff::Timestamp;
use smr_engine::{Channel, Chunk, Container};
use smr_model::{EngineSpec, EngineState, Mask, Mount, ReplicaKey};
use smr_reconcile::{DataHold, written_sources};
use tokio::{
    sync::{oneshot, watch},
    time::{Instant, sleep},
};

use super::{POLL_INTERVAL, Step, create_helper, failed, is_helper, remove_helpers};
use crate::{convert::error_chain, jobs::Jobs, message::Message, past_logs::Tail};

/// How long the containers may take to stop, beyond their own grace period.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);

/// What every operation has. It keeps all that writes to a replica's data still, and lets it go on.
pub(crate) struct Work<'a> {
    pub(crate) jobs: &'a Jobs,
    pub(crate) replica: &'a ReplicaKey,
    /// The start of the names of its containers.
    name: String,
    /// What it is doing.
    pub(crate) step: watch::Sender<String>,
    log: Mutex<Tail>,
    mask: OnceLock<Mask>,
}

impl<'a> Work<'a> {
    pub(crate) fn new(jobs: &'a Jobs, replica: &'a ReplicaKey, name: String) -> Self {
        Self {
            jobs,
            replica,
            name,
            step: watch::Sender::default(),
            log: Mutex::default(),
            mask: OnceLock::new(),
        }
    }

    /// Keeps these values out of the log.
    pub(crate) fn hide(&self, mask: Mask) {
        let _ = self.mask.set(mask);
    }

    pub(crate) fn take_log(&self) -> Tail {
        std::mem::take(&mut self.log.lock().unwrap_or_else(PoisonError::into_inner))
    }

    pub(crate) fn enter(&self, step: &str) {
        self.note(Channel::Stdout, step);
        self.step.send_replace(step.to_owned());
    }

    /// Adds the bytes so far to the step.
    pub(crate) fn advance(&self, bytes: u64) {
        self.step.send_modify(|step| {
            step.truncate(step.find(" (").unwrap_or(step.len()));
            step.push_str(&format!(" ({} MB)", bytes / 1_000_000));
        });
    }

    pub(crate) fn note(&self, channel: Channel, line: &str) {
        let line = self.mask.get().map_or_else(|| line.to_owned(), |it| it.hide(line).0);
        let bytes = format!("{} {line}\n", Timestamp::now()).into();
        self.log.lock().unwrap_or_else(PoisonError::into_inner).push(Chunk { channel, bytes });
    }

    pub(crate) fn container_name(&self, role: &str) -> String {
        format!("{}.{role}", self.name)
    }

    /// Returns whether the replicas have come to rest.
    async fn set_hold(&self, hold: Option<(BTreeSet<String>, DataHold)>) -> bool {
        let (reply, response) = oneshot::channel();
        let _ =
            self.jobs.messages.send(Message::HoldData { key: self.replica.clone(), hold, reply });
        response.await.unwrap_or(false)
    }

    /// Returns the running containers that can write to one of these mounts.
    pub(crate) async fn writers(&self, mounts: &[Mount]) -> Step<Vec<Container>> {
        let (mut all, sources) =
            (self.jobs.engine.list().await.map_err(|it| failed(&it))?, written_sources(mounts));
        all.retain(|it| {
            it.is_running() && !is_helper(it) && !written_sources(&it.mounts).is_disjoint(&sources)
        });
        Ok(all)
    }

    /// Lets no replica with these mounts start or be replaced, and with `stops` stops them.
    pub(crate) async fn hold(&self, mounts: &[Mount], stops: bool, grace: Duration) -> Step {
        let sources: BTreeSet<String> =
            written_sources(mounts).into_iter().map(str::to_owned).collect();
        let message = "its data is being copied or restored; see `smrctl operation ls`".to_owned();
        let (hold, deadline) =
            (Some((sources, DataHold { stops, message })), Instant::now() + grace + HOLD_TIMEOUT);
        loop {
            let is_at_rest = self.set_hold(hold.clone()).await;
            let left = if stops { self.writers(mounts).await? } else { Vec::new() };
            if is_at_rest && left.is_empty() {
                return Ok(());
            }
            if Instant::now() > deadline {
                let name = left.first().map_or("a container", |it| &it.name);
                return Err(format!("{name} keeps using the data"));
            }
            sleep(POLL_INTERVAL / 2).await;
        }
    }

    /// Pauses the writers, except those that a user has paused. A marker names them first, so that the
    /// next process resumes them if this one dies.
    pub(crate) async fn pause(&self, mounts: &[Mount], image: &str) -> Step {
        let mut writers = self.writers(mounts).await?;
        writers.retain(|it| it.state != EngineState::Paused);
        let ids: Vec<&str> = writers.iter().map(|it| it.id.as_str()).collect();
        let marker = EngineSpec {
            name: self.container_name("paused"),
            image: image.to_owned(),
            network_mode: "none".to_owned(),
            entrypoint: vec!["true".to_owned()],
            ..EngineSpec::default()
        };
        create_helper(self.jobs.engine.as_ref(), self.replica, marker, &ids.join(" ")).await?;
        for id in ids {
            self.jobs.engine.set_paused(id, true).await.map_err(|it| failed(&it))?;
        }
        Ok(())
    }

    /// Fails unless all writers are still paused or stopped.
    pub(crate) async fn check_still(&self, mounts: &[Mount]) -> Step {
        match self.writers(mounts).await?.iter().find(|it| it.state != EngineState::Paused) {
            Some(writer) => Err(format!("{} was resumed or started during the copy", writer.name)),
            None => Ok(()),
        }
    }

    /// Undoes [`Self::pause`] and [`Self::hold`], as far as they have happened.
    pub(crate) async fn resume(&self) {
        self.remove(&["paused"]).await;
        self.set_hold(None).await;
    }

    /// Removes the containers with these roles, however long the engine is away.
    pub(crate) async fn remove(&self, roles: &[&str]) {
        let engine = self.jobs.engine.as_ref();
        let attempt = async || {
            let mut found = Vec::new();
            for role in roles {
                found.extend(engine.inspect(&self.container_name(role)).await?.filter(is_helper));
            }
            remove_helpers(engine, found).await
        };
        while let Err(error) = attempt().await {
            tracing::warn!(error = %error_chain(&error), "cannot remove the containers of {}, retrying", self.name);
            tokio::time::sleep(POLL_INTERVAL * 20).await;
        }
    }
}
