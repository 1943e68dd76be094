//! Makes a snapshot, and removes old ones once it is complete.

use std::{sync::OnceLock, time::Duration};

use smr_backups::{Coverage, Line, Listing, Series, SnapshotKind, Unsettled, data_path};
use smr_engine::Container;
use smr_model::{Hazard, Mount, PartStage, Snapshot, spec::BackupMode};
use smr_operations::{BackupCommand, Failure, VolumeBackup};
use smr_reconcile::ContainerKind;
use tokio::time::{Instant, timeout};

use super::{Backups, Result, commands::Output, helper_mounts, shell, words};

/// Every backup with a multiple of this as its number also frees the space of removed snapshots.
const PRUNE_EVERY: u64 = 7;
/// How long a backup that stops its replica waits for a job to end.
const JOB_TIMEOUT: Duration = Duration::from_mins(10);

/// What the commands of one backup share.
struct Passes<'a> {
    coverage: &'a Coverage,
    helper: &'a Container,
    parent: Option<&'a str>,
    /// The snapshot of the first pass, if the last may take unchanged files from it.
    first: OnceLock<String>,
    /// The id and the size of the result.
    saved: OnceLock<(String, u64)>,
    /// The arguments of `restic tag` that link a dump to its written files.
    beside_dump: &'a OnceLock<Vec<String>>,
    /// When the pause or the stop began.
    resting_since: OnceLock<Instant>,
    /// Why it is no longer a part of its project's backup.
    alone: &'a OnceLock<Failure>,
}

impl Backups<'_> {
    pub(crate) async fn back_up(mut self) -> Result<Snapshot> {
        let work = self.work;
        let (replica, mounts) = self.replica_data(ContainerKind::Reader).await?;
        let mode = self.settings.mode;
        let coverage = self.coverage(&mounts, &self.settings.exclude);
        let (mounts, read) = match coverage.mounts() {
            [] if mode == BackupMode::Dump => (mounts, Vec::new()),
            covered if mode == BackupMode::Dump => (covered.to_vec(), Vec::new()),
            [] if replica.spec.lasting_paths.is_empty() => return Err(Failure::AllExcluded),
            covered => (covered.to_vec(), helper_mounts(covered, true)),
        };
        let covered = self.examine(&mounts).await?;
        let has_only_files = mounts.is_empty() && mode != BackupMode::Dump;
        let may_be_empty = has_only_files || covered.values().any(|it| it.may_be_empty);
        let helper = self.start_helper(read, Some(&replica), Vec::new()).await?;
        let before = self.open_repository(true).await?;
        self.choose_series(&mounts, &covered, &before)?;
        let may_lose_all = mode != BackupMode::Dump
            && !has_only_files
            && !self.settings.exclude.is_empty()
            && self.has_files(&coverage).await?;
        let (alone, beside_dump) = (OnceLock::new(), OnceLock::new());
        let save = self.save(Passes {
            coverage: &coverage,
            helper: &helper,
            parent: before.parent(&self.series, mode),
            first: OnceLock::new(),
            saved: OnceLock::new(),
            resting_since: OnceLock::new(),
            beside_dump: &beside_dump,
            alone: &alone,
        });
        let ((id, bytes), downtime) =
            work.with_access(&mounts, ContainerKind::Reader, Box::pin(save)).await?;
        let after_hook = work.release().await;
        // The service may have written its first file, or deleted its last, during the backup.
        if may_lose_all && bytes == 0 && self.has_files(&coverage).await? {
            return Err(Failure::AllFilesExcluded);
        }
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
        // A part gets the project's name only once all others have their snapshots too.
        let part = work.part.as_deref().filter(|_| !is_doubted);
        if part.is_some() {
            self.keep_pace(PartStage::Done, VolumeBackup::PATIENCE, &alone).await;
        }
        let alone = alone.into_inner();
        let part = part.filter(|_| alone.is_none());
        let tag = Series::tag_arguments(&id, kind, &self.replica_image(), part);
        self.restic(&[tag, beside_dump.into_inner().unwrap_or_default()].concat()).await?;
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
        if let Some(cause) = alone {
            return Err(after_snapshot(Failure::NotOneMoment(Box::new(cause))));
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

    /// Returns whether the volumes have a file with content, whatever `exclude` says.
    async fn has_files(&self, coverage: &Coverage) -> Result<bool> {
        let first = shell(r#"find "$@" | head -n 1"#, coverage.find_arguments());
        Ok(!self.in_helper(&first).await?.is_empty())
    }

    /// Returns the id and the size of a snapshot that is not yet tagged as complete, and how long the
    /// service was paused or stopped. The caller resumes the service.
    async fn save(&self, passes: Passes<'_>) -> Result<((String, u64), Option<Duration>)> {
        let part = self.work.part.as_deref();
        let machine = VolumeBackup::new(self.settings.mode, self.settings.pause_limit(), part);
        self.work.drive(machine, |command| self.execute(command, &passes)).await?;
        let saved = passes.saved.get().cloned().ok_or(Failure::NothingSaved)?;
        Ok((saved, passes.resting_since.get().map(Instant::elapsed)))
    }

    async fn execute(&self, command: BackupCommand, passes: &Passes<'_>) -> Result {
        let work = self.work;
        let Passes { coverage, parent, .. } = *passes;
        let mounts = coverage.mounts();
        let keep = |saved: (String, u64)| drop(passes.saved.set(saved));
        match command {
            BackupCommand::FirstPass if mounts.is_empty() => {}
            BackupCommand::FirstPass => {
                let started = passes.helper.started_at.ok_or(Failure::HelperGone)?;
                let first = self.first_pass(coverage, parent, Unsettled::new(started)).await?;
                if self.has_exact_timestamps(mounts).await? {
                    passes.first.get_or_init(|| first);
                }
            }
            BackupCommand::AwaitJobs => work.await_jobs(mounts, JOB_TIMEOUT).await?,
            BackupCommand::AwaitReady => work.await_ready(mounts).await,
            BackupCommand::RunBefore => work.run_before(&self.settings).await?,
            BackupCommand::BlockStarts => work.block_starts(mounts).await?,
            BackupCommand::StopWriters => {
                passes.resting_since.get_or_init(Instant::now);
                work.stop_writers(mounts).await?;
            }
            BackupCommand::PauseWriters => {
                passes.resting_since.get_or_init(Instant::now);
                work.pause_writers(mounts, self.image().await?, self.settings.pause_limit())
                    .await?;
            }
            BackupCommand::LastPass => {
                let first = passes.first.get().map(String::as_str);
                // A page that stayed dirty could change again without a new timestamp, and the next
                // backup would take its file from this one.
                let (saved, ()) =
                    tokio::try_join!(self.save_files(coverage, first), self.sync(mounts))?;
                keep(saved);
            }
            BackupCommand::CheckNoWriterRuns => work.check_no_writer_runs(mounts).await?,
            BackupCommand::SaveDump => {
                let container = work.ready_container().await?;
                work.run_before(&self.settings).await?;
                keep(self.save_dump(&container).await?);
                let _ = passes.beside_dump.set(self.save_files_beside_dump().await?);
            }
            BackupCommand::SaveLive => keep(self.save_files(coverage, parent).await?),
            BackupCommand::Meet(stage, limit) => self.keep_pace(stage, limit, passes.alone).await,
        }
        Ok(())
    }

    /// Waits for the project's other parts, or records in `alone` why it does not.
    async fn keep_pace(&self, stage: PartStage, limit: Duration, alone: &OnceLock<Failure>) {
        if alone.get().is_some() {
            return;
        }
        let began = Instant::now();
        let failure = match timeout(limit, self.work.meet(stage)).await {
            // If this process has hung meanwhile, the guard may have ended the pause.
            Ok(Ok(())) if began.elapsed() <= limit => return,
            Ok(Err(failure)) => failure,
            _ => Failure::PartsLate(limit),
        };
        self.work.begin_step("going on without the project's other services");
        alone.get_or_init(|| failure);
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
        let (written, written_bytes) = self.stage_written_files().await?;
        if written.is_empty() && coverage.mounts().is_empty() {
            return Err(Failure::NoData);
        }
        let arguments = [self.arguments(coverage, parent), written].concat();
        let mut ended = self.try_restic(&arguments, "").await?;
        if !(self.settings.mode == BackupMode::Live && ended.lacks_only_vanished_files()) {
            ended = ended.restic_success()?;
        }
        let (id, bytes) = ended.saved.ok_or(Failure::NothingSaved)?;
        Ok((id, bytes.saturating_sub(written_bytes)))
    }

    fn arguments(&self, coverage: &Coverage, parent: Option<&str>) -> Vec<String> {
        [self.series.backup_arguments(self.settings.mode, parent), coverage.backup_arguments()]
            .concat()
    }

    async fn sync(&self, mounts: &[Mount]) -> Result {
        if mounts.is_empty() {
            return Ok(());
        }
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

    async fn remove_old(&self, listing: &Listing) -> Result {
        let has_parts = listing.has_project_parts(&self.series);
        let calls = self.series.forget_arguments(self.settings.retention(), has_parts);
        if calls.is_empty() {
            return Ok(());
        }
        self.work.begin_step("removing old snapshots");
        let leftovers: Vec<String> = listing.partial_ids(&self.series).take(1000).collect();
        if !leftovers.is_empty() {
            self.restic(&[words("forget"), leftovers].concat()).await?;
        }
        if listing.views().len() > 1 {
            for forget in &calls {
                self.restic(forget).await?;
            }
        }
        if self.work.key.number.is_multiple_of(PRUNE_EVERY) {
            self.restic(&words("prune")).await?;
        }
        Ok(())
    }
}
