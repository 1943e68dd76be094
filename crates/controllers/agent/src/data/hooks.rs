//! The commands of a user around the moment of a backup.

use std::sync::PoisonError;

use tokio::time::{Instant, sleep};

use super::{Operation, POLL_INTERVAL, Step, restic::Output};

impl Operation<'_> {
    /// Runs `before`, if the replica runs.
    pub(super) async fn run_before(&self) -> Step {
        let Some(container) = self.running_container().await? else { return Ok(()) };
        *self.owes_after.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(container.id.clone());
        self.run_hook("`before`", &container.id, &self.backup.before).await
    }

    /// Undoes a pause, a stop and [`Self::run_before`], as far as they have happened.
    pub(super) async fn release(&self) -> Step {
        self.resume().await;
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
