//! Tries a restore as it would be with all data lost: verifies the repository, restores the latest backup
//! into scratch volumes, and starts the replica's image on them.

use std::time::Duration;

use smr_backups::{SCRATCH, Space};
use smr_model::{Mount, Snapshot};
use smr_operations::Failure;
use smr_reconcile::{ContainerKind, OneOff};
use tokio::time::{Instant, sleep};

use super::{
    Backups, Result, dump::DumpLoad, helper_mounts, snapshot::OpenSnapshot, trial::PROBE_INTERVAL,
    words,
};

/// How long a container that is ready may take to pass `command`.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(30);

impl Backups<'_> {
    /// Checks the snapshot with this id, or the latest if that is empty.
    pub(crate) async fn check(&self, id: &str) -> Result<Snapshot> {
        self.work.begin_step("waiting for the node's other checks");
        let _turn = self.work.jobs.check_lock.lock().await;
        let (replica, mounts) = self.replica_data(ContainerKind::Reader).await?;
        let snapshot = self.open_snapshot(Some(id).filter(|id| !id.is_empty())).await?;
        let view = snapshot.listed.view();
        self.work.begin_step("verifying the repository");
        self.restic(&words("check --no-lock")).await?;
        let space @ Space { needed, free } =
            Space::for_scratch(view.bytes, &self.measure_disk().await?);
        if !space.is_enough() {
            return Err(Failure::NoSpace { needed, free });
        }
        let trial = if snapshot.listed.has_only_written_files() {
            self.verify(&snapshot).await.map(|()| None)?
        } else if snapshot.is_dump() {
            Some(self.try_dump(&replica, &mounts, &snapshot).await?)
        } else {
            self.try_files(&replica, &mounts, &snapshot).await?
        };
        let mut done = format!("snapshot {} was restored", view.id);
        if let Some(trial) = trial {
            self.run_check_command(&trial).await?;
            done += ", and the image runs on it";
        }
        self.work.begin_step(&done);
        Ok(view)
    }

    /// Returns the id of the trial, if the image is started.
    async fn try_files(
        &self,
        replica: &OneOff,
        mounts: &[Mount],
        snapshot: &OpenSnapshot,
    ) -> Result<Option<String>> {
        let mut scratch = self
            .start_helper_with_scratch(Vec::new(), replica, mounts, |it| snapshot.is_file(it))
            .await?;
        for mount in &mut scratch {
            mount.no_copy &= snapshot.volumes.contains(&smr_backups::data_path(&mount.target));
        }
        self.work.begin_step("restoring");
        self.copy_back(&snapshot.saved_files(), SCRATCH, Vec::new()).await?;
        let check = &self.settings.check;
        let starts = check.start.unwrap_or(!replica.has_dependencies || !check.command.is_empty());
        // The image of a scheduled job would do its work and exit.
        if !starts || replica.target.rendered.is_scheduled {
            return Ok(None);
        }
        self.start_trial(replica, &scratch).await.map(Some).map_err(|failure| match failure {
            Failure::TrialExited(_) | Failure::TrialNotReady => {
                Failure::NotChecked(Box::new(failure))
            }
            other => other,
        })
    }

    /// Returns the id of the trial that has loaded the dump.
    async fn try_dump(
        &self,
        replica: &OneOff,
        mounts: &[Mount],
        snapshot: &OpenSnapshot,
    ) -> Result<String> {
        let readable = if self.examine(mounts).await.is_ok() { mounts } else { &[] };
        self.start_helper(helper_mounts(readable, true), Some(replica), Vec::new()).await?;
        let present = &self.present_volumes(readable).await?;
        let load = DumpLoad { backups: self, replica, snapshot, present, is_fresh: true };
        load.rehearse(mounts).await
    }

    async fn run_check_command(&self, trial: &str) -> Result {
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        loop {
            match self.work.run_hook("`check.command`", trial, &self.settings.check.command).await {
                Err(_) if Instant::now() < deadline => sleep(PROBE_INTERVAL * 4).await,
                result => return result,
            }
        }
    }
}
