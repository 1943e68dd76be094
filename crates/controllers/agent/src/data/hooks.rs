//! The commands of a user around the moment of a backup.

use std::time::Duration;

use smr_engine::{Container, Role};
use smr_model::spec::Backup;
use smr_operations::Failure;
use tokio::time::timeout;

use super::{Result, Work, commands::Output, engine_failed, lock};

/// How long a container may take to become ready.
pub(super) const START_TIMEOUT: Duration = Duration::from_mins(5);

impl Work<'_> {
    /// Runs `before`, if the replica runs.
    pub(super) async fn run_before(&self, backup: &Backup) -> Result {
        let Some(id) = self.running_container().await? else { return Ok(()) };
        *lock(&self.pending_after_hook) =
            (!backup.after.is_empty()).then(|| (id.clone(), backup.after.clone()));
        self.run_hook("`before`", &id, &backup.before).await
    }

    /// Undoes a pause, a stop and [`Self::run_before`], as far as they have happened.
    pub(crate) async fn release(&self) -> Result {
        self.resume_writers().await;
        let Some((prepared, after)) = lock(&self.pending_after_hook).take() else { return Ok(()) };
        // After a stop, the replica has a new container.
        let id = match self.running_container().await? {
            Some(id) if id == prepared => id,
            _ => self.ready_container().await?,
        };
        self.run_hook("`after`", &id, &after).await
    }

    /// Returns the id of the replica's container, if it runs.
    async fn running_container(&self) -> Result<Option<String>> {
        let all = self.jobs.engine.list().await.map_err(engine_failed)?;
        let is_main = |container: &Container| {
            container
                .ownership
                .as_ref()
                .is_some_and(|owner| owner.role == Role::Main && owner.replica == *self.replica)
        };
        Ok(all
            .into_iter()
            .filter(is_main)
            .filter(Container::is_running)
            .max_by_key(|it| it.created_at)
            .map(|it| it.id))
    }

    /// Waits until the replica is ready, and returns the id of its container.
    pub(super) async fn ready_container(&self) -> Result<String> {
        let key = self.replica.clone();
        let ready = self.jobs.controller.until(move |replicas| {
            let status = &replicas.replica(&key)?.status;
            status.ready.then(|| status.container_id.clone())
        });
        timeout(START_TIMEOUT, ready).await.map_err(|_| Failure::NotReady)
    }

    pub(super) async fn run_hook(&self, name: &str, id: &str, command: &[String]) -> Result {
        if !command.is_empty() {
            let session = self.start_in(id, command, false).await?;
            self.finish(session, Output::Log).await?.success(name)?;
        }
        Ok(())
    }
}
