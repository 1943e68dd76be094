//! Replaces a replica's data by a snapshot, or fills a new volume with one.

mod execution;

use smr_keyspace::ASSIGNMENTS;
use smr_model::{EngineSpec, Mount, MountKind, RestoreMode, Snapshot, VolumeOrigin};
use smr_operations::{Failure, Restore};
use smr_reconcile::{ContainerKind, OneOff};

use self::execution::Execution;
use super::{
    Backups, Result, action_failed, engine_failed, helper_mounts, shell, snapshot::OpenSnapshot,
    words,
};
use crate::{helpers::LABEL, one_offs::PROCESS_TOKEN, volume_checks::create_declared};

impl Backups<'_> {
    pub(crate) async fn restore(
        &self,
        id: &str,
        skips_save: bool,
        mode: RestoreMode,
    ) -> Result<Snapshot> {
        let work = self.work;
        let (replica, mounts) = if work.jobs.control.has_row(&ASSIGNMENTS.key(work.replica))?
            || !work.jobs.control.data().data_plan().can_restore_unassigned(work.replica)?
        {
            let (replica, mounts) = self.claimed_data().await?;
            (Some(replica), mounts)
        } else {
            (None, self.recorded_mounts()?)
        };
        work.jobs.end_orphaned_receivers().await?;
        let snapshot = self.open_snapshot(Some(id)).await?;
        if snapshot.is_dump() && self.settings.load.is_empty() {
            return Err(Failure::NoLoadCommand);
        }
        if snapshot.listed.has_only_written_files() {
            return self.restore_single_files(&snapshot, skips_save).await;
        }
        let restored = snapshot.select(&mounts)?;
        // The helper creates what is missing. If the restore fails, that must still count as lost.
        let is_incomplete =
            work.jobs.control.data().data_plan().has_incomplete_restore(work.replica)?;
        let mut lost = Vec::new();
        for mount in restored.chunks(1) {
            if let Err(Failure::FilesGone(source)) = self.examine(mount).await {
                lost.push(source);
            }
        }
        let starts_empty = !lost.is_empty() || is_incomplete;
        // On a new node, all volumes are missing.
        if is_incomplete {
            lost.clear();
        }
        // Without a volume, the database is elsewhere, and only the replica can reach it.
        let is_online = snapshot.is_dump() && (mode == RestoreMode::Online || mounts.is_empty());
        if is_online && work.part.is_some() {
            return Err(Failure::NoData);
        }
        if snapshot.is_dump() {
            self.check_lost_volumes(&mounts, &lost, !is_online)?;
        }
        // On a new node, the volumes without a backup start empty. Otherwise a lost one stays lost.
        let mounts = if is_incomplete { mounts } else { restored.clone() };
        create_declared(&work.jobs.control, work.jobs.engine.as_ref(), |it| {
            mounts.iter().any(|mount| mount.source == it.name)
        })
        .await
        .map_err(action_failed)?;
        self.start_restorer(&mounts, replica.as_ref(), &snapshot).await?;
        let mut execution = Execution::new(self, replica.as_ref(), &mounts, &snapshot)?;
        let machine = if is_online {
            execution.online_procedure(starts_empty)
        } else {
            execution.choose_procedure(mode, is_incomplete, lost).await?
        };
        let machine = if work.part.is_some() { machine.in_project() } else { machine };
        let run = execution.run(machine.skipping_save(skips_save));
        work.with_access(&restored, ContainerKind::Restorer, run).await?;
        work.begin_step(&execution.summary());
        Ok(snapshot.listed.view())
    }

    /// Restores a snapshot without volumes, and leaves those of the replica alone.
    async fn restore_single_files(
        &self,
        snapshot: &OpenSnapshot,
        skips_save: bool,
    ) -> Result<Snapshot> {
        let work = self.work;
        let mut machine = Restore::of_files(false, false).skipping_save(skips_save);
        if work.part.is_some() {
            machine = machine.in_project();
        } else if work.jobs.control.data().data_plan().has_incomplete_restore(work.replica)? {
            return Err(Failure::OnlySingleFiles);
        }

        let execution = Execution::new(self, None, &[], snapshot)?;
        let run = execution.run(machine.without_volumes());
        work.with_access(&[], ContainerKind::Restorer, run).await?;
        work.begin_step(&execution.summary());
        Ok(snapshot.listed.view())
    }

    /// Returns the replica and its data. One that has never had a container, such as a scheduled job,
    /// first claims its volumes as a run would.
    async fn claimed_data(&self) -> Result<(OneOff, Vec<Mount>)> {
        let work = self.work;
        let (replica, mounts) = self.replica_data(ContainerKind::Restorer).await?;
        if !mounts.is_empty() || replica.target.rendered.volumes.is_empty() {
            return Ok((replica, mounts));
        }
        let labels = [(LABEL.to_owned(), String::new())].into();
        let spec =
            EngineSpec { name: work.container_name("trial"), labels, ..replica.spec.clone() };
        let runner = &work.jobs.runner;
        let created = runner.create_from(work.replica, &replica, &spec, &PROCESS_TOKEN).await;
        let container = created.map_err(action_failed)?;
        runner.claim_volumes(work.replica, &replica, &container).await.map_err(action_failed)?;
        work.remove_containers(&["trial"]).await;
        work.when_possible(ContainerKind::Restorer, move |replicas, key| {
            let replica =
                replicas.one_off(key, ContainerKind::Restorer).map_err(Failure::Restricted)?;
            let mounts = replica.data_mounts();
            let is_recorded = replica.claims(jiff::Timestamp::now(), &container).is_empty();
            if is_recorded { Ok((replica, mounts)) } else { Err(Failure::NoData) }
        })
        .await
    }

    /// Returns the mounts of a replica that this node has not rendered.
    fn recorded_mounts(&self) -> Result<Vec<Mount>> {
        let volumes =
            self.work.jobs.control.data().data_plan().written_volumes(self.work.replica)?;
        let mounts = volumes.into_iter().map(|volume| Mount {
            kind: if volume.kind == VolumeOrigin::Bind {
                MountKind::Bind
            } else {
                MountKind::Volume
            },
            source: volume.source,
            target: volume.mount_point,
            ..Mount::default()
        });
        Ok(mounts.collect())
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
            self.in_helper(&shell(CREATE_FILE, [format!("/data/{name}")])).await?;
        }
        let restored = snapshot.select(mounts)?;
        if restored.len() < mounts.len() {
            self.start_helper(helper_mounts(mounts, false), replica, Vec::new()).await?;
        }
        self.start_helper(helper_mounts(&restored, false), replica, Vec::new()).await.map(drop)
    }

    async fn open_volumes(&self, id: &str) -> Result<OpenSnapshot> {
        let snapshot = self.open_snapshot(Some(id)).await?;
        if snapshot.listed.has_only_written_files() {
            return Err(Failure::OnlySingleFiles);
        }
        Ok(snapshot)
    }

    /// Fills this node's copy with a snapshot, and has the leader switch to it.
    pub(crate) async fn restore_copy(&self, id: &str, skips_save: bool) -> Result<Snapshot> {
        let work = self.work;
        let control = &work.jobs.control;
        let copy = control.row(&smr_keyspace::COPIES.key((work.replica, control.node_id())))?;
        work.jobs.prepare_copy(&copy.ok_or(Failure::CopyDiscarded)?, &[]).await?;
        let mounts = self.recorded_mounts()?;
        let snapshot = self.open_volumes(id).await?;
        self.start_restorer(&mounts, None, &snapshot).await?;
        let execution = Execution::new(self, None, &mounts, &snapshot)?;
        execution.run(Restore::of_copy().skipping_save(skips_save)).await?;
        Ok(snapshot.listed.view())
    }

    pub(crate) async fn fill_volume(&self, id: &str, name: &str) -> Result<Snapshot> {
        if self.work.jobs.engine.volume_exists(name).await.map_err(engine_failed)? {
            return Err(Failure::VolumeExists(name.to_owned()));
        }
        let snapshot = self.open_volumes(id).await?;
        let target = match snapshot.volumes.first() {
            Some(only) if snapshot.volumes.len() == 1 && snapshot.files.is_empty() => only.clone(),
            _ => "/data".to_owned(),
        };
        let volume =
            Mount { kind: MountKind::Volume, source: name.to_owned(), target, ..Mount::default() };
        self.start_helper(vec![volume], None, Vec::new()).await?;
        self.work.begin_step("restoring");
        let filled = if snapshot.is_dump() {
            let restore = format!("restore {} --target /data --json --no-lock", snapshot.listed.id);
            self.restic(&words(&restore)).await.map(drop)
        } else {
            self.copy_back(&snapshot.saved_files(), "", Vec::new()).await
        };
        filled.map_err(|cause| Failure::VolumeIncomplete(name.to_owned(), Box::new(cause)))?;
        let view = snapshot.listed.view();
        self.work.begin_step(&format!("snapshot {} is in the volume `{name}`", view.id));
        Ok(view)
    }
}
