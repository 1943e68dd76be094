//! Replaces a replica's data by a snapshot, or fills a new volume with one.

use std::collections::BTreeMap;

use smr_backups::{Coverage, Exit, Series, SnapshotKind};
use smr_model::{Copied, Mount, MountKind, Snapshot, VolumeOrigin, alias_of};
use smr_operations::{Failure, Restore, RestoreCommand};
use smr_reconcile::{ContainerKind, OneOff};

use super::{
    Backups, Result, action_failed, engine_failed, helper_mounts, series::source_of,
    snapshot::OpenSnapshot, words,
};
use crate::volume_checks::create_declared;

impl Backups<'_> {
    pub(crate) async fn restore(&self, id: &str, skips_save: bool) -> Result<Snapshot> {
        let work = self.work;
        let (replica, mounts) = self.replica_data(ContainerKind::Restorer).await?;
        work.jobs.end_orphaned_receivers().await?;
        let snapshot = self.open_snapshot(Some(id)).await?;
        let restored = snapshot.select(&mounts)?;
        // The helper creates what is missing. If the restore fails, that must still count as lost.
        let is_incomplete = work.jobs.control.data_plan().has_incomplete_restore(work.replica)?;
        let is_lost =
            matches!(self.examine(&restored).await, Err(Failure::FilesGone(_))) || is_incomplete;
        // On a new node, the volumes without a backup start empty. Otherwise a lost one stays lost.
        let mounts = if is_incomplete { mounts } else { restored.clone() };
        let machine = if !snapshot.is_dump() {
            Restore::of_files(is_lost)
        } else if self.settings.load.is_empty() {
            return Err(Failure::NoLoadCommand);
        } else {
            Restore::of_dump(is_lost)
        };
        create_declared(&work.jobs.control, work.jobs.engine.as_ref(), |it| {
            mounts.iter().any(|mount| mount.source == it.name)
        })
        .await
        .map_err(action_failed)?;
        self.start_restorer(&mounts, Some(&replica), &snapshot).await?;
        let restore = work.drive(machine.skipping_save(skips_save), |command| {
            self.execute(command, &replica.locations.aliases, &mounts, &snapshot)
        });
        work.with_access(&restored, ContainerKind::Restorer, restore).await?;
        let view = snapshot.listed.view();
        work.begin_step(&format!("snapshot {} is restored", view.id));
        Ok(view)
    }

    /// Creates those of a replica's mounts that are missing, and starts the helper on those that the
    /// snapshot has.
    async fn start_restorer(
        &self,
        mounts: &[Mount],
        replica: Option<&OneOff>,
        snapshot: &OpenSnapshot,
    ) -> Result {
        // The engine would create a directory in place of a missing file.
        const CREATE_FILE: &str = r#"[ -f "$1" ] || { rmdir "$1" 2>/dev/null; : >"$1"; }"#;
        for file in mounts.iter().filter(|it| it.kind == MountKind::Bind && snapshot.is_file(it)) {
            let Some((parent, name)) = file.source.rsplit_once('/') else { continue };
            let parent = Mount {
                source: format!("{parent}/"),
                target: "/data".to_owned(),
                must_exist: false,
                ..file.clone()
            };
            self.start_helper(vec![parent], replica, Vec::new()).await?;
            let create = ["sh", "-c", CREATE_FILE, "sh", &format!("/data/{name}")];
            self.in_helper(&create.map(str::to_owned)).await?;
            self.work.remove_containers(&["helper"]).await;
        }
        let restored = snapshot.select(mounts)?;
        if restored.len() < mounts.len() {
            self.start_helper(helper_mounts(mounts, false), replica, Vec::new()).await?;
            self.work.remove_containers(&["helper"]).await;
        }
        self.start_helper(helper_mounts(&restored, false), replica, Vec::new()).await.map(drop)
    }

    /// Fills this node's copy with a snapshot, and has the leader switch to it.
    pub(crate) async fn restore_copy(&self, id: &str, skips_save: bool) -> Result<Snapshot> {
        let work = self.work;
        let control = &work.jobs.control;
        let copy = control.row(&smr_keyspace::COPIES.key((work.replica, control.node_id())))?;
        work.jobs.prepare_copy(&copy.ok_or(Failure::CopyDiscarded)?, &[]).await?;
        let volumes = control.data_plan().written_volumes(work.replica)?;
        let mounts: Vec<_> = volumes
            .into_iter()
            .map(|volume| Mount {
                kind: if volume.kind == VolumeOrigin::Bind {
                    MountKind::Bind
                } else {
                    MountKind::Volume
                },
                source: volume.source,
                target: volume.mount_point,
                ..Mount::default()
            })
            .collect();
        let snapshot = self.open_snapshot(Some(id)).await?;
        self.start_restorer(&mounts, None, &snapshot).await?;
        let no_aliases = BTreeMap::new();
        work.drive(Restore::of_copy().skipping_save(skips_save), |command| {
            self.execute(command, &no_aliases, &mounts, &snapshot)
        })
        .await?;
        Ok(snapshot.listed.view())
    }

    async fn execute(
        &self,
        command: RestoreCommand,
        aliases: &BTreeMap<String, String>,
        mounts: &[Mount],
        snapshot: &OpenSnapshot,
    ) -> Result {
        let work = self.work;
        let coverage = self.coverage(&snapshot.select(mounts)?, &[]);
        let not_saved = |cause| Failure::NotSaved(Box::new(cause));
        match command {
            // Any command that takes a lock shows it.
            RestoreCommand::CheckWritable => {
                self.restic(&words("list keys")).await.map(drop).map_err(not_saved)
            }
            RestoreCommand::Verify => {
                self.verify(snapshot).await.map_err(|cause| Failure::NotVerified(Box::new(cause)))
            }
            RestoreCommand::StopWriters => work.stop_writers(coverage.mounts()).await,
            RestoreCommand::SaveFiles => {
                self.save_current_files(&coverage).await.map_err(not_saved)
            }
            RestoreCommand::RaiseFence => {
                // The file is not encrypted, so it names no host path that was made from a secret.
                let mut public = mounts.to_vec();
                public.retain(|mount| alias_of(aliases, &mount.source).is_none());
                work.jobs.raise_fence(work.replica, &public, false).await
            }
            RestoreCommand::MarkIncomplete(is_incomplete) => {
                work.jobs.store(|plan| plan.mark_incomplete(work.replica, is_incomplete)).await
            }
            RestoreCommand::SettleData { is_complete } => {
                let sources: Vec<_> = coverage.mounts().iter().map(source_of).collect();
                work.jobs.store(|plan| plan.settle_restored_data(&sources, is_complete)).await
            }
            RestoreCommand::Report => {
                let Snapshot { id, time, .. } = snapshot.listed.view();
                work.begin_step(&format!("snapshot {id} is restored"));
                let copied = Copied { node: work.jobs.control.node_id(), as_of: time };
                work.jobs
                    .store_until(work.key.row_key().range(), |plan| {
                        plan.report_copy(work.key, copied, &work.step())
                    })
                    .await
            }
            RestoreCommand::CopyBack => self.replace_files(snapshot, &coverage).await,
            RestoreCommand::AwaitReplica => work.ready_container().await.map(drop),
            RestoreCommand::SaveDump => self.save_current_dump().await.map_err(not_saved),
            RestoreCommand::LoadDump => self.load(&work.ready_container().await?, snapshot).await,
        }
    }

    async fn save_current_dump(&self) -> Result {
        let (id, _) = self.save_dump(&self.work.ready_container().await?).await?;
        self.restic(&Series::tag_arguments(&id, SnapshotKind::BeforeRestore)).await.map(drop)
    }

    async fn save_current_files(&self, coverage: &Coverage) -> Result {
        let paths = coverage.paths().join(" ");
        let first_file = format!("find {paths} ! -type d ! -size 0 | head -n 1");
        if self.in_helper(&["sh", "-c", &first_file].map(str::to_owned)).await?.is_empty() {
            return Ok(());
        }
        let arguments = [self.series.before_restore_arguments(), coverage.backup_arguments()];
        let ended = self.try_restic(&arguments.concat(), "").await?;
        // Damaged files may be the reason for the restore.
        let ended = if ended.code == Exit::INCOMPLETE { ended } else { ended.restic_success()? };
        ended.saved.map(drop).ok_or(Failure::NothingSaved)
    }

    pub(crate) async fn fill_volume(&self, id: &str, name: &str) -> Result<Snapshot> {
        if self.work.jobs.engine.volume_exists(name).await.map_err(engine_failed)? {
            return Err(Failure::VolumeExists(name.to_owned()));
        }
        let snapshot = self.open_snapshot(Some(id)).await?;
        let target = match snapshot.volumes.first() {
            Some(only) if snapshot.volumes.len() == 1 && snapshot.files.is_empty() => only.clone(),
            _ => "/data".to_owned(),
        };
        let volume =
            Mount { kind: MountKind::Volume, source: name.to_owned(), target, ..Mount::default() };
        self.start_helper(vec![volume], None, Vec::new()).await?;
        let filled = if snapshot.is_dump() {
            let restore = format!("restore {} --target /data --json --no-lock", snapshot.listed.id);
            self.restic(&words(&restore)).await.map(drop)
        } else {
            self.copy_back(&snapshot, Vec::new()).await
        };
        filled.map_err(|cause| Failure::VolumeIncomplete(name.to_owned(), Box::new(cause)))?;
        let view = snapshot.listed.view();
        self.work.begin_step(&format!("snapshot {} is in the volume `{name}`", view.id));
        Ok(view)
    }
}
