//! Replaces a replica's data by a snapshot, or fills a new volume with one.

use smr_backups::{DUMP, Exit, Listed, Series, data_path};
use smr_model::{DataTask, Mount, MountKind, ReplicaVolumes, Snapshot, spec::BackupMode};
use smr_reconcile::OneOff;

use super::{Operation, Step, failed, under_data, words};

impl Operation<'_> {
    pub(super) async fn restore(&self) -> Step<Snapshot> {
        let task =
            self.task.as_ref().ok_or("no snapshot was chosen; use `smrctl volume restore`")?;
        if !task.into.is_empty() {
            return self.fill_volume(task).await;
        }
        let (replica, mounts) = self.replica_data().await?;
        self.start_helper(under_data(&mounts, false), Some(&replica), Vec::new()).await?;
        let snapshot = self.find(task).await?;
        if snapshot.view().mode == BackupMode::Dump {
            self.restore_dump(&replica, &snapshot).await?;
        } else {
            self.restore_files(&replica, &mounts, &snapshot).await?;
        }
        self.enter(&format!("snapshot {} is restored", snapshot.view().id));
        Ok(snapshot.view())
    }

    async fn find(&self, task: &DataTask) -> Step<Listed> {
        let found = self.open_repository(false).await?.find(&task.snapshot).cloned();
        found.ok_or_else(|| format!("there is no complete snapshot `{}`", task.snapshot))
    }

    async fn restore_files(&self, replica: &OneOff, mounts: &[Mount], snapshot: &Listed) -> Step {
        let is_mounted = |path: &&String| mounts.iter().any(|it| data_path(&it.target) == **path);
        if let Some(path) = snapshot.paths.iter().find(|it| !is_mounted(it)) {
            return Err(format!(
                "the snapshot has `{path}`, but the replica has no volume at that path; `--into` restores it into a new volume"
            ));
        }
        self.enter("stopping the replica");
        self.hold(mounts, true, replica.target.rendered.stop_timeout).await?;
        let paths = mounts.iter().map(|it| data_path(&it.target)).collect::<Vec<_>>().join(" ");
        let list =
            ["sh", "-c", &format!("find {paths} -mindepth 1 | head -n 1")].map(str::to_owned);
        if !self.in_helper(&list).await?.is_empty() {
            self.enter("saving the current data");
            let ended = self
                .try_restic(
                    &[self.series.backup(BackupMode::Stop, None), words(&paths)].concat(),
                    "",
                )
                .await?;
            // Damaged files may be the reason for the restore.
            let ended = if ended.code == Exit::INCOMPLETE { ended } else { ended.of_restic()? };
            let (id, _) = ended.saved.ok_or("restic has saved no snapshot of the current data")?;
            self.restic(&Series::finish(&id, false)).await?;
        }
        self.set_incoming(true).await?;
        self.copy_back(snapshot).await?;
        self.set_incoming(false).await
    }

    /// Makes the volumes under the helper's `/data` equal to a snapshot, and syncs them.
    pub(super) async fn copy_back(&self, snapshot: &Listed) -> Step {
        self.enter("restoring");
        // Restoring each volume by its own path would lose the owner and mode of its root.
        let mut arguments = words(&format!(
            "restore {}:/data --target /data --json --delete --sparse --verify",
            snapshot.id
        ));
        arguments.extend(
            snapshot.paths.iter().map(|it| format!("--include={}", it.replacen("/data", "", 1))),
        );
        self.restic(&arguments).await?;
        // restic also succeeds if its patterns match nothing.
        let find = ["sh", "-c", "find /data -type f | head -n 1"].map(str::to_owned);
        if snapshot.view().bytes > 0 && self.in_helper(&find).await?.is_empty() {
            return Err("restic has restored no file of the snapshot".to_owned());
        }
        self.in_helper(&[words("sync -f"), snapshot.paths.clone()].concat()).await.map(drop)
    }

    /// Records whether the replica's volumes on this node are incomplete.
    async fn set_incoming(&self, is_incoming: bool) -> Step {
        let control = &self.jobs.control;
        let mark = |known: &mut ReplicaVolumes| {
            for volume in known.volumes.iter_mut().filter(|it| it.node == control.node_id()) {
                volume.facts.is_incoming = is_incoming;
            }
        };
        // A change of the leader must not fail a restore that has come this far.
        for _ in 0..60 {
            if control.update_volumes(self.replica, mark, false).await.is_ok() {
                return Ok(());
            }
            tokio::time::sleep(super::POLL_INTERVAL * 10).await;
        }
        Err("the cluster has no quorum to record the restore".to_owned())
    }

    async fn restore_dump(&self, replica: &OneOff, snapshot: &Listed) -> Step {
        if self.backup.load.is_empty() {
            return Err("the snapshot is a dump, which needs `mode: dump` and `load`".to_owned());
        }
        // On a new node, the helper has just created the volumes, and the replica starts empty.
        let is_new = replica.locations.hold.is_some();
        self.set_incoming(false).await?;
        self.enter("waiting for the replica");
        let container = self.ready_container().await?;
        if !is_new {
            self.restic(&Series::finish(&self.save_dump(&container).await?.0, false)).await?;
        }
        self.load(&container, snapshot).await
    }

    pub(super) async fn load(&self, container: &str, snapshot: &Listed) -> Step {
        self.enter("loading the dump");
        let dump = self
            .start_restic(&words(&format!("dump --no-lock {} {DUMP}", snapshot.id)), false)
            .await?;
        let (dump, load) =
            self.pipe(dump, self.start_in(container, &self.backup.load, true).await?).await?;
        load.success("`load`")?;
        dump.of_restic().map(drop)
    }

    async fn fill_volume(&self, task: &DataTask) -> Step<Snapshot> {
        let name = &task.into;
        if self.jobs.engine.volume_exists(name).await.map_err(|it| failed(&it))? {
            return Err(format!("the volume `{name}` exists already; choose another name"));
        }
        // The snapshot decides where the volume belongs, and a mistake should leave none behind.
        self.start_helper(Vec::new(), None, Vec::new()).await?;
        let snapshot = self.find(task).await?;
        self.remove_containers().await;
        let target = match &snapshot.paths[..] {
            [only] if only != DUMP => only.clone(),
            _ => "/data".to_owned(),
        };
        let volume =
            Mount { kind: MountKind::Volume, source: name.clone(), target, ..Mount::default() };
        self.start_helper(vec![volume], None, Vec::new()).await?;
        let filled = if snapshot.paths == [DUMP] {
            self.restic(&words(&format!("restore {} --target /data --json", snapshot.id)))
                .await
                .map(drop)
        } else {
            self.copy_back(&snapshot).await
        };
        filled.map_err(|why| format!("{why}; the volume `{name}` is incomplete"))?;
        self.enter(&format!("snapshot {} is in the volume `{name}`", snapshot.view().id));
        Ok(snapshot.view())
    }
}
