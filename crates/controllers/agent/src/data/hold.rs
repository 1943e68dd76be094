//! Keeps everything that writes to a replica's data still, and lets it go on.

use std::{collections::BTreeSet, sync::PoisonError, time::Duration};

use smr_engine::Container;
use smr_model::{EngineSpec, EngineState, Mount};
use smr_reconcile::{DataHold, written_sources};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};

use super::{Operation, POLL_INTERVAL, Step, failed, helper::is_helper, restic::Output};
use crate::message::Message;

/// How long the containers may take to stop, beyond their own grace period.
const HOLD_TIMEOUT: Duration = Duration::from_secs(60);

impl Operation<'_> {
    /// Returns whether the replicas have come to rest.
    async fn set_hold(&self, hold: Option<(BTreeSet<String>, DataHold)>) -> bool {
        let (reply, response) = oneshot::channel();
        let _ =
            self.jobs.messages.send(Message::HoldData { key: self.replica.clone(), hold, reply });
        response.await.unwrap_or(false)
    }

    /// Returns the running containers that can write to one of these mounts.
    pub(super) async fn writers(&self, mounts: &[Mount]) -> Step<Vec<Container>> {
        let (mut all, sources) =
            (self.jobs.engine.list().await.map_err(|it| failed(&it))?, written_sources(mounts));
        all.retain(|it| {
            it.is_running() && !is_helper(it) && !written_sources(&it.mounts).is_disjoint(&sources)
        });
        Ok(all)
    }

    /// Lets no replica with these mounts start or be replaced, and with `stops` stops them.
    pub(super) async fn hold(&self, mounts: &[Mount], stops: bool, grace: Duration) -> Step {
        let sources: BTreeSet<String> =
            written_sources(mounts).into_iter().map(str::to_owned).collect();
        let message =
            "its data is being backed up or restored; see `smrctl operation ls`".to_owned();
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
    pub(super) async fn pause(&self, mounts: &[Mount]) -> Step {
        let mut writers = self.writers(mounts).await?;
        writers.retain(|it| it.state != EngineState::Paused);
        let ids: Vec<&str> = writers.iter().map(|it| it.id.as_str()).collect();
        let marker = EngineSpec {
            network_mode: "none".to_owned(),
            entrypoint: vec!["true".to_owned()],
            ..EngineSpec::default()
        };
        self.create("paused", marker, &ids.join(" ")).await?;
        for id in ids {
            self.jobs.engine.set_paused(id, true).await.map_err(|it| failed(&it))?;
        }
        Ok(())
    }

    /// Runs `before`, if the replica runs.
    pub(super) async fn run_before(&self) -> Step {
        let Some(container) = self.running_container().await? else { return Ok(()) };
        *self.owes_after.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(container.id.clone());
        self.run_hook("`before`", &container.id, &self.backup.before).await
    }

    /// Undoes [`Self::pause`], [`Self::hold`] and [`Self::run_before`], as far as they have happened.
    pub(super) async fn release(&self) -> Step {
        self.remove(&["paused"]).await;
        self.set_hold(None).await;
        let owed = self.owes_after.lock().unwrap_or_else(PoisonError::into_inner).take();
        if owed.is_none() || self.backup.after.is_empty() {
            return Ok(());
        }
        // After a stop, the replica has a new container.
        let id = match self.running_container().await? {
            Some(container) if Some(&container.id) == owed.as_ref() => container.id,
            _ => self.ready_container().await?,
        };
        self.run_hook("`after`", &id, &self.backup.after).await
    }

    /// Waits until the replica is ready, and returns the id of its container.
    pub(super) async fn ready_container(&self) -> Step<String> {
        let (control, deadline) =
            (&self.jobs.control, Instant::now() + super::check::START_TIMEOUT);
        while Instant::now() < deadline {
            let status =
                control.row(&smr_keyspace::STATUSES.key((self.replica, control.node_id())));
            let ready = status.ok().flatten().filter(|it| it.ready).map(|it| it.container_id);
            if let Some(it) =
                self.running_container().await?.filter(|it| Some(&it.id) == ready.as_ref())
            {
                return Ok(it.id);
            }
            sleep(POLL_INTERVAL * 5).await;
        }
        Err("the replica is not ready; see `smrctl ps`".to_owned())
    }

    pub(super) async fn run_hook(&self, name: &str, id: &str, command: &[String]) -> Step {
        if !command.is_empty() {
            self.finish(self.start_in(id, command, false).await?, Output::Log)
                .await?
                .success(name)?;
        }
        Ok(())
    }
}
