//! Makes a snapshot, and removes old ones once it is complete.

use std::time::Duration;

use smr_backups::{Coverage, Line, Listing, Series, SnapshotKind, Unsettled, data_path};
use smr_engine::Container;
use smr_model::{Hazard, Mount, Snapshot, spec::BackupMode};
use smr_operations::Failure;
use smr_reconcile::ContainerKind;
use tokio::time::{Instant, timeout};

use super::{Backups, Result, commands::Output, helper_mounts, words};

/// Every backup with a multiple of this as its number also frees the space of removed snapshots.
const PRUNE_EVERY: u64 = 7;
/// How long a backup that stops its replica waits for a job to end.
const JOB_TIMEOUT: Duration = Duration::from_mins(10);

impl Backups<'_> {
    pub(crate) async fn back_up(mut self) -> Result<Snapshot> {
        let work = self.work;
        let (replica, mounts) = self.replica_data(ContainerKind::Reader).await?;
        let mode = self.settings.mode;
        let coverage = self.coverage(&mounts, &self.settings.exclude);
        let (mounts, read) = match coverage.mounts() {
            [] if mode == BackupMode::Dump => (mounts, Vec::new()),
            covered if mode == BackupMode::Dump => (covered.to_vec(), Vec::new()),
            [] => return Err(Failure::AllExcluded),
            covered => (covered.to_vec(), helper_mounts(covered, true)),
        };
        let covered = self.examine(&mounts).await?;
        let may_be_empty = covered.values().any(|it| it.may_be_empty);
        let helper = self.start_helper(read, Some(&replica), Vec::new()).await?;
        let before = self.open_repository(true).await?;
        self.choose_series(&mounts, &covered, &before)?;
        let save = self.save(&coverage, &helper, before.parent(&self.series, mode));
        let ((id, bytes), downtime) =
            work.with_access(&mounts, ContainerKind::Reader, Box::pin(save)).await?;
        let after_hook = work.release().await;
        if !may_be_empty
            && bytes == 0
            && before.latest(&self.series).is_some_and(|latest| latest.view().bytes > 0)
        {
            return Err(Failure::EmptyData);
        }
        let afterwards = self.examine(&mounts).await?;
        let is_doubted =
            covered.values().chain(afterwards.values()).any(|it| it.suspect_since().is_some());
        let kind = if is_doubted { SnapshotKind::Doubted } else { SnapshotKind::Backup };
        self.restic(&Series::tag_arguments(&id, kind, &self.replica_image())).await?;
        let listing = self.open_repository(false).await?;
        let snapshot = listing.successor(&id).ok_or(Failure::NothingSaved)?.view();
        let after_snapshot = |cause| Failure::AfterSnapshot(snapshot.id.clone(), Box::new(cause));
        if !is_doubted {
            self.record_backup(&covered, &snapshot).await?;
        }
        after_hook.map_err(after_snapshot)?;
        if is_doubted {
            work.begin_step(&format!("snapshot {} is of data that has lost its files, so no backup expires; see `smrctl volume ls`", snapshot.id));
            return Ok(snapshot);
        }
        self.remove_old(&listing)
            .await
            .map_err(|cause| after_snapshot(Failure::Retention(Box::new(cause))))?;
        // Only a node can tell that the image has further volumes with files.
        if let Some(Hazard { message, hint, .. }) =
            work.jobs.control.objects().hazard_of_dump(work.replica)
        {
            return Err(after_snapshot(Failure::VolumesBesideDump(format!("{message}; {hint}"))));
        }

        let downtime = downtime
            .map(|time| format!("; the {} took {:.1} s", mode.as_str(), time.as_secs_f64()));
        work.begin_step(&format!(
            "snapshot {} is complete{}",
            snapshot.id,
            downtime.unwrap_or_default()
        ));
        Ok(snapshot)
    }

    /// Returns the id and the size of a snapshot that is not yet tagged as complete, and how long the
    /// service was paused or stopped. The caller resumes the service.
    async fn save(
        &self,
        coverage: &Coverage,
        helper: &Container,
        parent: Option<&str>,
    ) -> Result<((String, u64), Option<Duration>)> {
        let work = self.work;
        let mounts = coverage.mounts();
        match self.settings.mode {
            BackupMode::Dump => {
                let container = work.ready_container().await?;
                work.run_before(&self.settings).await?;
                Ok((self.save_dump(&container).await?, None))
            }
            BackupMode::Live => {
                work.run_before(&self.settings).await?;
                work.begin_step("copying");
                Ok((self.save_files(coverage, parent).await?, None))
            }
            mode @ (BackupMode::Pause | BackupMode::Stop) => {
                let unsettled = Unsettled::new(helper.started_at.ok_or(Failure::HelperGone)?);
                let first_snapshot = self.first_pass(coverage, parent, unsettled).await?;
                let first_snapshot =
                    self.has_exact_timestamps(mounts).await?.then_some(first_snapshot.as_str());
                if mode == BackupMode::Stop {
                    work.begin_step("waiting for the jobs that use the data");
                    work.await_jobs(mounts, JOB_TIMEOUT).await?;
                } else {
                    work.begin_step("waiting until the replica has started");
                    work.await_ready(mounts).await;
                }
                work.run_before(&self.settings).await?;
                let since = Instant::now();
                Ok((self.last_pass(coverage, first_snapshot).await?, Some(since.elapsed())))
            }
        }
    }

    /// Returns the id and the size of a snapshot of the dump.
    pub(super) async fn save_dump(&self, container: &str) -> Result<(String, u64)> {
        self.work.begin_step("dumping");
        // A dump cannot be repeated after restic has met the lock of a dead process.
        self.try_restic(&words("unlock"), "").await?;
        let restic = self
            .start_restic(
                &[words("--retry-lock 10m"), self.series.backup_arguments(BackupMode::Dump, None)]
                    .concat(),
                true,
            )
            .await?;
        let (dump, restic) = self
            .work
            .pipe(self.work.start_in(container, &self.settings.dump, false).await?, restic)
            .await?;
        dump.success("`dump`")?;
        let saved = restic.restic_success()?.saved.filter(|(_, bytes)| *bytes > 0);
        saved.ok_or(Failure::EmptyDump)
    }

    async fn save_files(&self, coverage: &Coverage, parent: Option<&str>) -> Result<(String, u64)> {
        let mut ended = self.try_restic(&self.arguments(coverage, parent), "").await?;
        if !(self.settings.mode == BackupMode::Live && ended.lacks_only_vanished_files()) {
            ended = ended.restic_success()?;
        }
        ended.saved.ok_or(Failure::NothingSaved)
    }

    fn arguments(&self, coverage: &Coverage, parent: Option<&str>) -> Vec<String> {
        [self.series.backup_arguments(self.settings.mode, parent), coverage.backup_arguments()]
            .concat()
    }

    async fn sync(&self, mounts: &[Mount]) -> Result {
        let paths = mounts.iter().map(|mount| data_path(&mount.target));
        self.in_helper(&words("sync -f").into_iter().chain(paths).collect::<Vec<_>>())
            .await
            .map(drop)
    }

    /// Returns whether a write through `mmap` changes a timestamp on all these mounts. If not, the last
    /// pass reads everything.
    async fn has_exact_timestamps(&self, mounts: &[Mount]) -> Result<bool> {
        /// The magic numbers of ext4, XFS and Btrfs.
        const EXACT: [&str; 3] = ["ef53", "58465342", "9123683e"];
        let paths =
            mounts.iter().map(|mount| data_path(&mount.target)).collect::<Vec<_>>().join(" ");
        let types = self
            .in_helper(&["sh", "-c", &format!("echo $(stat -f -c %t {paths})")].map(str::to_owned))
            .await?;
        Ok(types.split(' ').all(|magic| EXACT.contains(&magic)))
    }

    /// Copies the files while the service runs. Returns a snapshot with those that can be trusted.
    async fn first_pass(
        &self,
        coverage: &Coverage,
        parent: Option<&str>,
        mut unsettled: Unsettled,
    ) -> Result<String> {
        self.work.begin_step("copying");
        self.sync(coverage.mounts()).await?;
        let mut ended = self.try_restic(&self.arguments(coverage, parent), "").await?;
        // The running service may delete files during this pass, so an incomplete snapshot is accepted.
        if ended.code != smr_backups::Exit::INCOMPLETE {
            ended = ended.restic_success()?;
        }
        let (id, _) = ended.saved.ok_or(Failure::NothingSaved)?;
        let mut read = |line: &[u8]| {
            if let Some(Line::Node { path, kind, ctime }) = Line::parse(line)
                && kind == "file"
            {
                unsettled.add(&path, ctime);
            }
        };
        let session =
            self.start_restic(&words(&format!("ls --json --no-lock {id}")), false).await?;
        self.work.finish(session, Output::Lines(&mut read)).await?.restic_success()?;
        let patterns = unsettled.into_lines();
        if patterns.is_empty() {
            return Ok(id);
        }
        // An append-only target refuses `--forget`. Retention removes both snapshots.
        let rewrite = words(&format!("rewrite --quiet --exclude-file /dev/stdin {id}"));
        self.try_restic(&rewrite, &patterns).await?.restic_success()?;
        Ok(self
            .open_repository(false)
            .await?
            .successor(&id)
            .ok_or(Failure::NothingSaved)?
            .id
            .clone())
    }

    /// Copies what has changed while nothing writes.
    async fn last_pass(
        &self,
        coverage: &Coverage,
        first_snapshot: Option<&str>,
    ) -> Result<(String, u64)> {
        let work = self.work;
        let mounts = coverage.mounts();
        let pauses = self.settings.mode == BackupMode::Pause;
        work.begin_step(&format!("copying the rest during a {}", self.settings.mode.as_str()));
        if pauses {
            work.block_starts(mounts).await?;
        } else {
            work.stop_writers(mounts).await?;
        }
        let copy = async {
            if pauses {
                work.pause_writers(mounts, self.image().await?).await?;
            }
            // A page that stayed dirty could change again without a new timestamp, and the next
            // backup would take its file from this one.
            tokio::try_join!(self.save_files(coverage, first_snapshot), self.sync(mounts))
        };
        let limit = self.settings.pause_limit();
        let (saved, ()) =
            timeout(limit, copy).await.map_err(|_| Failure::BackupPauseTooLong(limit))??;
        work.check_no_writer_runs(mounts).await?;
        Ok(saved)
    }

    async fn remove_old(&self, listing: &Listing) -> Result {
        let Some(forget) = self.series.forget_arguments(self.settings.retention()) else {
            return Ok(());
        };
        self.work.begin_step("removing old snapshots");
        let leftovers: Vec<String> = listing.partial_ids(&self.series).take(1000).collect();
        if !leftovers.is_empty() {
            self.restic(&[words("forget"), leftovers].concat()).await?;
        }
        if listing.views().len() > 1 {
            self.restic(&forget).await?;
        }
        if self.work.key.number.is_multiple_of(PRUNE_EVERY) {
            self.restic(&words("prune")).await?;
        }
        Ok(())
    }
}
