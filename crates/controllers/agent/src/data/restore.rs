//! Replaces a replica's data by a snapshot, or fills a new volume with one.

use std::collections::BTreeMap;

use smr_backups::{DUMP, Exit, ListedSnapshot, Series, SnapshotKind, data_path};
use smr_model::{Copied, Mount, MountKind, Snapshot, VolumeOrigin, alias_of, spec::BackupMode};
use smr_operations::{Failure, Restore, RestoreCommand};
use smr_reconcile::ContainerKind;

use super::{Backups, Result, action_failed, engine_failed, helper_mounts, words};
use crate::volume_checks::create_declared;

impl Backups<'_> {
    pub(crate) async fn restore(&self, id: &str) -> Result<Snapshot> {
        let work = self.work;
        let (replica, mounts) = self.replica_data(ContainerKind::Restorer).await?;
        work.jobs.end_orphaned_receivers().await?;
        // The helper creates what is missing. If the restore fails, that must still count as lost.
        let is_lost = matches!(self.examine(&mounts).await, Err(Failure::Restricted(_)));
        create_declared(&work.jobs.control, work.jobs.engine.as_ref(), |it| {
            mounts.iter().any(|mount| mount.source == it.name)
        })
        .await
        .map_err(action_failed)?;
        self.start_helper(helper_mounts(&mounts, false), Some(&replica), Vec::new()).await?;
        let snapshot = self.find(id).await?;
        let machine = if snapshot.view().mode == BackupMode::Dump {
            if self.settings.load.is_empty() {
                return Err(Failure::NoLoadCommand);
            }
            Restore::of_dump(
                is_lost || work.jobs.control.data_plan().has_incomplete_restore(work.replica)?,
            )
        } else {
            check_paths(&snapshot, &mounts)?;
            Restore::of_files()
        };
        let restore = work.drive(machine, |command| {
            self.execute(command, &replica.locations.aliases, &mounts, &snapshot)
        });
        work.with_access(&mounts, ContainerKind::Restorer, restore).await?;
        work.begin_step(&format!("snapshot {} is restored", snapshot.view().id));
        Ok(snapshot.view())
    }

    /// Fills this node's copy with a snapshot, and has the leader switch to it.
    pub(crate) async fn restore_copy(&self, id: &str) -> Result<Snapshot> {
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
        self.start_helper(helper_mounts(&mounts, false), None, Vec::new()).await?;
        let snapshot = self.find(id).await?;
        check_paths(&snapshot, &mounts)?;
        let no_aliases = BTreeMap::new();
        work.drive(Restore::of_copy(), |command| {
            self.execute(command, &no_aliases, &mounts, &snapshot)
        })
        .await?;
        Ok(snapshot.view())
    }

    async fn execute(
        &self,
        command: RestoreCommand,
        aliases: &BTreeMap<String, String>,
        mounts: &[Mount],
        snapshot: &ListedSnapshot,
    ) -> Result {
        let work = self.work;
        match command {
            RestoreCommand::StopWriters => work.stop_writers(mounts).await,
            RestoreCommand::SaveFiles => self.save_current_files(mounts).await,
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
                work.jobs.store(|plan| plan.settle_restored_data(work.replica, is_complete)).await
            }
            RestoreCommand::Report => {
                let Snapshot { id, time, .. } = snapshot.view();
                work.begin_step(&format!("snapshot {id} is restored"));
                let copied = Copied { node: work.jobs.control.node_id(), as_of: time };
                work.jobs
                    .store_until(work.key.row_key().range(), |plan| {
                        plan.report_copy(work.key, copied, &work.step())
                    })
                    .await
            }
            RestoreCommand::CopyBack => self.copy_back(snapshot).await,
            RestoreCommand::AwaitReplica => work.ready_container().await.map(drop),
            RestoreCommand::SaveDump => {
                let (id, _) = self.save_dump(&work.ready_container().await?).await?;
                self.restic(&Series::tag_arguments(&id, SnapshotKind::BeforeRestore))
                    .await
                    .map(drop)
            }
            RestoreCommand::LoadDump => self.load(&work.ready_container().await?, snapshot).await,
        }
    }

    async fn find(&self, id: &str) -> Result<ListedSnapshot> {
        let found = self.open_repository(false).await?.find(id).cloned();
        found.ok_or_else(|| Failure::NoSnapshot(id.to_owned()))
    }

    async fn save_current_files(&self, mounts: &[Mount]) -> Result {
        let paths =
            mounts.iter().map(|mount| data_path(&mount.target)).collect::<Vec<_>>().join(" ");
        let first_file =
            ["sh", "-c", &format!("find {paths} -mindepth 1 | head -n 1")].map(str::to_owned);
        if self.in_helper(&first_file).await?.is_empty() {
            return Ok(());
        }
        let arguments =
            [self.series.backup_arguments(BackupMode::Stop, None), words(&paths)].concat();
        let ended = self.try_restic(&arguments, "").await?;
        // Damaged files may be the reason for the restore.
        let ended = if ended.code == Exit::INCOMPLETE { ended } else { ended.restic_success()? };
        let (id, _) = ended.saved.ok_or(Failure::NothingSaved)?;
        self.restic(&Series::tag_arguments(&id, SnapshotKind::BeforeRestore)).await.map(drop)
    }

    /// Makes the volumes under the helper's `/data` equal to a snapshot, and syncs them.
    pub(super) async fn copy_back(&self, snapshot: &ListedSnapshot) -> Result {
        self.work.begin_step("restoring");
        // Restoring each volume by its own path would lose the owner and mode of its root.
        let mut arguments = words(&format!(
            "restore {}:/data --target /data --json --delete --sparse --verify",
            snapshot.id
        ));
        arguments.extend(
            snapshot
                .paths
                .iter()
                .map(|path| format!("--include={}", path.replacen("/data", "", 1))),
        );
        self.restic(&arguments).await?;
        // restic also succeeds if its patterns match nothing.
        let find = ["sh", "-c", "find /data -type f | head -n 1"].map(str::to_owned);
        if snapshot.view().bytes > 0 && self.in_helper(&find).await?.is_empty() {
            return Err(Failure::NothingRestored);
        }
        self.in_helper(&[words("sync -f"), snapshot.paths.clone()].concat()).await.map(drop)
    }

    pub(super) async fn load(&self, container: &str, snapshot: &ListedSnapshot) -> Result {
        self.work.begin_step("loading the dump");
        let dump = self
            .start_restic(&words(&format!("dump --no-lock {} {DUMP}", snapshot.id)), false)
            .await?;
        let (dump, load) = self
            .work
            .pipe(dump, self.work.start_in(container, &self.settings.load, true).await?)
            .await?;
        load.success("`load`")?;
        dump.restic_success().map(drop)
    }

    pub(crate) async fn fill_volume(&self, id: &str, name: &str) -> Result<Snapshot> {
        if self.work.jobs.engine.volume_exists(name).await.map_err(engine_failed)? {
            return Err(Failure::VolumeExists(name.to_owned()));
        }
        // The snapshot's paths determine the mount point. A failed lookup must not leave an empty volume.
        self.start_helper(Vec::new(), None, Vec::new()).await?;
        let snapshot = self.find(id).await?;
        self.work.remove_containers(&["helper"]).await;
        let target = match &snapshot.paths[..] {
            [only] if only != DUMP => only.clone(),
            _ => "/data".to_owned(),
        };
        let volume =
            Mount { kind: MountKind::Volume, source: name.to_owned(), target, ..Mount::default() };
        self.start_helper(vec![volume], None, Vec::new()).await?;
        let filled = if snapshot.paths == [DUMP] {
            self.restic(&words(&format!("restore {} --target /data --json", snapshot.id)))
                .await
                .map(drop)
        } else {
            self.copy_back(&snapshot).await
        };
        filled.map_err(|cause| Failure::VolumeIncomplete(name.to_owned(), Box::new(cause)))?;
        self.work.begin_step(&format!("snapshot {} is in the volume `{name}`", snapshot.view().id));
        Ok(snapshot.view())
    }
}

/// Fails if the snapshot has a volume that none of the mounts would receive.
fn check_paths(snapshot: &ListedSnapshot, mounts: &[Mount]) -> Result {
    let is_mounted = |path: &str| mounts.iter().any(|mount| data_path(&mount.target) == path);
    let unmounted = snapshot.paths.iter().find(|path| !is_mounted(path));
    unmounted.map_or(Ok(()), |path| Err(Failure::PathNotMounted(path.clone())))
}
