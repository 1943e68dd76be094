//! Executes the commands of a [`Restore`].

use std::sync::{
    OnceLock,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use smr_backups::{Coverage, Exit, Series, SnapshotKind, Space, have_common_files};
use smr_model::{Copied, Mount, RestoreMode, Snapshot, alias_of};
use smr_operations::{Failure, Restore, RestoreCommand};
use smr_reconcile::{Cause, OneOff};

use crate::data::{
    Backups, Result, action_failed,
    dump::{DumpLoad, Effect, PresentVolume},
    series::source_of,
    shell,
    snapshot::{OpenSnapshot, SavedFiles},
    words,
};

/// What the commands of one restore share.
pub(super) struct Execution<'a> {
    backups: &'a Backups<'a>,
    /// The replica, if this node has rendered it.
    replica: Option<&'a OneOff>,
    mounts: &'a [Mount],
    snapshot: &'a OpenSnapshot,
    /// Those of the mounts that the snapshot is for.
    coverage: Coverage,
    present: Vec<PresentVolume>,
    /// The sources of the lost volumes.
    lost: Vec<String>,
    /// Whether a dump is loaded into empty volumes.
    is_fresh: AtomicBool,
    /// Whether nothing has shown that `load` has an effect.
    is_unproven: AtomicBool,
    staged: OnceLock<SavedFiles>,
    /// The id of the snapshot of the present data.
    saved: OnceLock<String>,
}

impl<'a> Execution<'a> {
    pub(super) fn new(
        backups: &'a Backups<'a>,
        replica: Option<&'a OneOff>,
        mounts: &'a [Mount],
        snapshot: &'a OpenSnapshot,
    ) -> Result<Self> {
        Ok(Self {
            backups,
            replica,
            mounts,
            snapshot,
            coverage: backups.coverage(&snapshot.select(mounts)?, &[]),
            present: Vec::new(),
            lost: Vec::new(),
            is_fresh: AtomicBool::new(false),
            is_unproven: AtomicBool::new(false),
            staged: OnceLock::new(),
            saved: OnceLock::new(),
        })
    }

    /// Returns the procedure that loads a dump into the running replica.
    pub(super) fn online_procedure(&mut self, starts_empty: bool) -> Restore {
        *self.is_fresh.get_mut() = starts_empty;
        Restore::online(starts_empty)
    }

    /// Measures the volumes, and returns the safest procedure that the disk allows.
    pub(super) async fn choose_procedure(
        &mut self,
        mode: RestoreMode,
        is_incomplete: bool,
        lost: Vec<String>,
    ) -> Result<Restore> {
        self.lost = lost;
        self.present = self.backups.present_volumes(self.coverage.mounts()).await?;
        let usage: Vec<_> = self.present.iter().map(|it| it.usage.clone()).collect();
        let disk = self.backups.measure_disk().await?;
        let bytes = self.snapshot.listed.view().bytes;
        let is_lost = is_incomplete || usage.iter().all(|it| it.is_empty);
        // A database may start on half-restored files, and still be damaged.
        let is_fresh = is_lost || mode == RestoreMode::Fresh;
        if !self.snapshot.is_dump() {
            let switch @ Space { needed, free } = Space::for_switch(bytes, &usage);
            if !switch.is_enough() && !is_fresh {
                return Err(Failure::SnapshotTooLarge { needed, free });
            }
            return Ok(Restore::of_files(
                is_lost,
                Space::for_staged_files(bytes, &usage, &disk).is_enough(),
            ));
        }
        *self.is_fresh.get_mut() = is_fresh;
        let copied = if is_fresh { &[][..] } else { &usage };
        let can_stage = Space::for_staged_dump(bytes, copied, &disk).is_enough()
            && !have_common_files(self.coverage.mounts());
        if is_fresh && !can_stage && !self.is_safe_to_empty() {
            return Err(Failure::SeveralToEmpty);
        }
        self.backups.check_lost_volumes(self.mounts, &self.lost, can_stage)?;
        Ok(Restore::of_dump(is_lost, can_stage))
    }

    /// Returns whether there is nothing to empty, or only one volume can be the database's.
    fn is_safe_to_empty(&self) -> bool {
        let candidates = self.present.iter().filter(|it| it.is_emptied() || it.usage.is_empty);
        candidates.count() == 1 || !self.present.iter().any(PresentVolume::is_emptied)
    }

    pub(super) async fn run(&self, machine: Restore) -> Result {
        self.backups.work.drive(machine, |command| self.execute(command)).await
    }

    /// Says what a successful restore has done.
    pub(super) fn summary(&self) -> String {
        let base = if self.is_fresh.load(Relaxed) { " into empty volumes" } else { "" };
        let saved = self.saved.get().map(|id| format!("; snapshot {id} has the previous data"));
        let doubt = if self.is_unproven.load(Relaxed) {
            "; check the data, because a dump has the same size as before the load"
        } else {
            ""
        };
        format!(
            "snapshot {} is restored{base}{doubt}{}",
            self.snapshot.listed.view().id,
            saved.unwrap_or_default()
        )
    }

    async fn execute(&self, command: RestoreCommand) -> Result {
        let Self { backups, snapshot, coverage, .. } = self;
        let work = backups.work;
        let not_saved = |cause| Failure::NotSaved(Box::new(cause));
        let not_verified = |cause| Failure::NotVerified(Box::new(cause));
        let with_way_back = |cause| match self.saved.get() {
            Some(id) => Failure::AfterSave(id.clone(), Box::new(cause)),
            None => cause,
        };
        let keep_staged = |files| drop(self.staged.set(files));
        let note_effect = |effect| self.is_unproven.store(effect == Effect::Unknown, Relaxed);

        match command {
            RestoreCommand::CheckWritable => self.check_writable().await.map_err(not_saved),
            RestoreCommand::Verify => backups.verify(snapshot).await.map_err(not_verified),
            RestoreCommand::Download => {
                backups.download(snapshot).await.map(keep_staged).map_err(not_verified)
            }
            RestoreCommand::FetchImage => self.fetch_image().await,
            RestoreCommand::StopWriters => {
                work.refuse_neighbours(coverage.mounts()).await?;
                // The restores of other parts may share a volume, and must go on.
                let cause =
                    if work.part.is_some() { Cause::ProjectRestore } else { Cause::OperationStops };
                work.stop_writers_for(coverage.mounts(), cause).await
            }
            RestoreCommand::SaveFiles => self.save_files().await.map_err(not_saved),
            RestoreCommand::LoadIntoScratch => self.stage_dump().await.map(keep_staged),
            RestoreCommand::RaiseFence => {
                // The file is not encrypted, so it names no host path that was made from a secret.
                let mut public = self.mounts.to_vec();
                if let Some(replica) = self.replica {
                    public.retain(|mount| {
                        alias_of(&replica.locations.aliases, &mount.source).is_none()
                    });
                }
                work.jobs.raise_fence(work.replica, &public, false).await
            }
            RestoreCommand::MarkIncomplete(is_incomplete) => {
                work.jobs.store(|plan| plan.mark_incomplete(work.replica, is_incomplete)).await
            }
            RestoreCommand::CopyBack => {
                let files = self.staged.get_or_init(|| snapshot.saved_files());
                if !snapshot.listed.has_only_written_files() {
                    backups.replace_files(files, coverage).await.map_err(with_way_back)?;
                }
                let staged = Some(files.selector.as_str());
                backups.restore_written_files(snapshot, staged).await.map_err(with_way_back)
            }
            RestoreCommand::LoadInPlace => {
                self.dump_load()?.load_in_place().await.map(note_effect).map_err(with_way_back)?;
                backups.restore_written_files(snapshot, None).await.map_err(with_way_back)
            }
            RestoreCommand::ReplaceWrittenFiles => {
                backups.replace_written_files(snapshot).await.map_err(with_way_back)
            }
            RestoreCommand::SettleData { is_complete } => {
                let sources: Vec<_> = coverage.mounts().iter().map(source_of).collect();
                let now = jiff::Timestamp::now();
                let settle =
                    work.jobs.store(|plan| plan.settle_restored_data(&sources, is_complete, now));
                self.reopening_files(settle).await
            }
            RestoreCommand::Report => {
                work.begin_step(&self.summary());
                let copied = Copied {
                    node: work.jobs.control.node_id(),
                    as_of: snapshot.listed.view().time,
                };
                let report = work.jobs.store_until(work.key.row_key().range(), |plan| {
                    plan.report_copy(work.key, copied, &work.step())
                });
                self.reopening_files(report).await
            }
            // Without a health check, it counts as ready while it still initializes its files.
            RestoreCommand::AwaitReplica => {
                backups
                    .wait_until_ready(self.dump_load()?.replica, &work.ready_container().await?)
                    .await
            }
            RestoreCommand::Meet(stage) => work.meet(stage).await,
            RestoreCommand::SaveDump => self.save_dump().await.map_err(not_saved),
            RestoreCommand::LoadOnline => {
                let replica = work.ready_container().await?;
                self.dump_load()?
                    .load_online(&replica, self.mounts)
                    .await
                    .map(note_effect)
                    .map_err(with_way_back)
            }
        }
    }

    async fn fetch_image(&self) -> Result {
        let work = self.backups.work;
        let key = work.replica.clone();
        let pull =
            work.jobs.controller.ask(move |replicas| replicas.replica(&key)?.successor_pull());
        let Some(pull) = pull.await else { return Ok(()) };

        let pulled = work.jobs.runner.run_action(work.replica, pull).await;
        pulled.map_err(|error| Failure::NoImage(Box::new(action_failed(error))))
    }

    /// Awaits a decision that makes the restored volumes count as data. The project's later edits must
    /// be written to those again.
    async fn reopening_files(&self, decision: impl Future<Output = Result>) -> Result {
        let sources: Vec<_> = self.coverage.mounts().iter().map(source_of).collect();
        let (jobs, moment) = (&self.backups.work.jobs, self.snapshot.listed.view().time);

        // A manager of the previous release refuses this, so it cannot be repeated until it works.
        let reopen = || jobs.try_store(|plan| plan.reopen_files(&sources, moment));
        let is_reopened = reopen().await.is_ok();
        let decided = decision.await;
        if !is_reopened && reopen().await.is_err() {
            tracing::warn!("the project's files may stay at their restored versions");
        }
        decided
    }

    fn dump_load(&self) -> Result<DumpLoad<'_>> {
        Ok(DumpLoad {
            backups: self.backups,
            replica: self.replica.ok_or(Failure::NotReady)?,
            snapshot: self.snapshot,
            present: &self.present,
            is_fresh: self.is_fresh.load(Relaxed),
        })
    }

    async fn stage_dump(&self) -> Result<SavedFiles> {
        loop {
            let load = self.dump_load()?;
            match load.stage(&self.lost).await {
                // Empty volumes lack all that the dump does, so the present files must have been saved.
                Err(Failure::TrialExited(_)) if !load.is_fresh && self.saved.get().is_some() => {
                    self.backups
                        .work
                        .note("the image does not start on the present files; using empty volumes");
                    self.is_fresh.store(true, Relaxed);
                }
                Err(failure @ Failure::NotInDump(..)) => return Err(failure),
                Err(cause) => {
                    return Err(Failure::NotLoaded {
                        cause: Box::new(cause),
                        was_fresh: load.is_fresh,
                    });
                }
                staged => return staged,
            }
        }
    }

    /// Returns the replica's own backups. With `--from`, the snapshot is from those of another object.
    async fn own_backups(&self) -> Result<Backups<'a>> {
        let own = Backups::new(self.backups.work, "")?;
        if own.repository.variables != self.backups.repository.variables {
            own.open_repository(true).await?;
        }
        Ok(own)
    }

    /// Any command that takes a lock shows it. This one prints nothing.
    async fn check_writable(&self) -> Result {
        self.own_backups().await?.restic(&words("snapshots --quiet --tag none")).await.map(drop)
    }

    async fn save_dump(&self) -> Result {
        let backups = self.own_backups().await?;
        let (id, _) = backups.save_dump(&backups.work.ready_container().await?).await?;
        let link = backups.save_files_beside_dump().await?;
        let image = backups.replica_image();
        let tag = Series::tag_arguments(&id, SnapshotKind::BeforeRestore, &image, None);
        backups.restic(&[tag, link].concat()).await?;
        let listing = backups.open_repository(false).await?;
        let Snapshot { id, .. } = listing.successor(&id).ok_or(Failure::NothingSaved)?.view();
        self.saved.get_or_init(|| id);
        Ok(())
    }

    async fn save_files(&self) -> Result {
        let Self { backups, coverage, .. } = self;
        let first_file = shell(r#"find "$@" ! -type d ! -size 0 | head -n 1"#, coverage.paths());
        let has_volumes = !coverage.mounts().is_empty();
        if has_volumes && backups.in_helper(&first_file).await?.is_empty() {
            return Ok(());
        }
        let backups = self.own_backups().await?;
        let part = backups.work.part.as_deref();
        let (written, _) = backups.stage_written_files().await?;
        if written.is_empty() && !has_volumes {
            return Ok(());
        }
        let arguments =
            [backups.series.before_restore_arguments(part), coverage.backup_arguments(), written];
        let ended = backups.try_restic(&arguments.concat(), "").await?;
        // Damaged files may be the reason for the restore.
        let ended = if ended.code == Exit::INCOMPLETE { ended } else { ended.restic_success()? };
        let (id, _) = ended.saved.ok_or(Failure::NothingSaved)?;
        self.saved.get_or_init(|| id.chars().take(8).collect());
        Ok(())
    }
}
