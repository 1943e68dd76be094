//! Backs up, checks and restores the data of this node's replicas. [`crate::jobs`] claims each
//! operation and stores its result.
//!
//! restic runs in a helper container, so the node needs no access to the engine's files. An operation may be
//! dropped at any point: [`Work::release`] resumes its replicas, and after a crash the containers
//! that it has left tell the next process what to undo.

mod backup;
mod check;
mod commands;
mod dump;
mod helper;
mod hooks;
mod restic;
mod restore;
mod series;
mod snapshot;
mod staging;
mod trial;
mod work;
mod writers;
mod written_files;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
};

use smr_backups::{Coverage, Repository, Series};
use smr_keyspace::OBJECTS;
use smr_model::{
    BackupSeries, Mount, MountKind, ReplicaKey, Snapshot, Spec,
    spec::{Backup, BackupTargetSpec},
};
use smr_operations::{Failure, Quote};
use smr_reconcile::{ActionError, BackupTarget, ContainerKind, OneOff, mask_commands};

pub(crate) use self::{helper::create_helper, work::Work};
use crate::convert::action_error;

/// The result of a step of a run.
pub(crate) type Result<T = ()> = std::result::Result<T, Failure>;

pub(crate) fn action_failed(ActionError { message, .. }: ActionError) -> Failure {
    Failure::Engine(Quote::new(&message))
}

pub(crate) fn engine_failed(error: smr_engine::Error) -> Failure {
    action_failed(action_error(&error))
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lets the operations of one replica take turns.
#[derive(Default)]
pub(crate) struct ReplicaLocks(Mutex<BTreeMap<ReplicaKey, Weak<tokio::sync::Mutex<()>>>>);

impl ReplicaLocks {
    /// Returns whether this process has begun an operation.
    pub(crate) fn were_taken(&self) -> bool {
        !lock(&self.0).is_empty()
    }

    pub(crate) async fn take(&self, replica: &ReplicaKey) -> tokio::sync::OwnedMutexGuard<()> {
        let mutex = {
            let mut all = lock(&self.0);
            all.retain(|_, mutex| mutex.strong_count() > 0);
            let mutex = all.get(replica).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(replica.clone(), Arc::downgrade(&mutex));
            mutex
        };
        mutex.lock_owned().await
    }
}

/// An operation on the backups of a replica.
pub(crate) struct Backups<'a> {
    work: &'a Work<'a>,
    settings: Backup,
    series: Series,
    /// The series as it is recorded with the data, or else as it would begin.
    record: BackupSeries,
    target: BackupTargetSpec,
    repository: Repository,
    /// The helper's image, once the engine has it.
    image: tokio::sync::OnceCell<String>,
}

impl<'a> Backups<'a> {
    /// Reads the current definition and its target. `from` names another object whose repository is read.
    pub(crate) fn new(work: &'a Work<'a>, from: &str) -> Result<Self> {
        let control = &work.jobs.control;
        let replica = work.replica;
        let row = control.raw_row(&OBJECTS.key(replica.object()))?.ok_or(Failure::JobRemoved)?;
        let object = control.decode(&row)?;
        let Spec::Containers(spec, _) = object.definition.spec else {
            return Err(Failure::NoBackup);
        };
        let (target, _) =
            control.nodes().backup_target(&spec.backup_target().ok_or(Failure::NoBackup)?);
        let BackupTarget { spec: target, mut mask } = target.map_err(|why| {
            let note = ", or lacks `allowWorkers: true`, which a restricted worker needs";
            Failure::InvalidTarget(why + if control.is_restricted_worker() { note } else { "" })
        })?;
        // The replica may still be at an earlier generation, with other commands.
        mask_commands("spec", &spec, &mut mask);
        work.hide(&mask);
        let own = format!("{}/{}", replica.group, replica.name);
        let short = |id: &str| {
            id.chars().filter(char::is_ascii_alphanumeric).rev().take(8).collect::<String>()
        };
        let origin = format!("{}-{}", short(&work.jobs.engine.owner().cluster), short(&object.uid));
        let first = || BackupSeries {
            path: own,
            host: replica.generated_name(),
            origin,
            ..BackupSeries::default()
        };
        let record = control.data().data_plan().series_of(replica)?.unwrap_or_else(first);
        Ok(Self {
            work,
            settings: *spec.backup.ok_or(Failure::NoBackup)?,
            series: Series { replica: record.host.clone(), origin: record.origin.clone() },
            repository: Repository::new(&target, if from.is_empty() { &record.path } else { from }),
            record,
            target,
            image: Default::default(),
        })
    }

    /// Lists the snapshots, and with `creates` makes the repository if it is missing.
    pub(crate) async fn list(&self, creates: bool) -> Result<Vec<Snapshot>> {
        self.start_helper(Vec::new(), None, Vec::new()).await?;
        let listing = self.open_repository(creates).await?;
        self.work.begin_step("the target works");
        let mut snapshots = listing.views();

        let own_until = self.own_backups_until()?;
        let accepted =
            self.work.jobs.control.data().data_plan().accepted_doubts(self.work.replica)?;
        let Series { replica, origin } = &self.series;

        for snapshot in
            snapshots.iter_mut().filter(|it| it.origin == *origin && it.replica == *replica)
        {
            snapshot.foreign = own_until.is_some_and(|until| snapshot.time > until)
                && !(snapshot.before_restore || snapshot.doubted);
            snapshot.doubted &= !accepted.iter().any(|period| period.contains(&snapshot.time));
        }

        // A recreated container continues the series under the name of its predecessor.
        for snapshot in snapshots.iter_mut().filter(|it| it.replica == self.record.host) {
            snapshot.replica = self.work.replica.generated_name();
        }
        Ok(snapshots)
    }

    /// Returns the image that the replica runs. After a failed release, the definition has another one.
    fn replica_image(&self) -> String {
        let status = self.work.jobs.control.replicas().assigned_status(self.work.replica);
        status.ok().flatten().map(|status| status.image).unwrap_or_default()
    }

    /// Returns what a snapshot of these mounts covers.
    fn coverage(&self, mounts: &[Mount], exclude: &[String]) -> Coverage {
        let target = self.repository.directory.as_ref().map(|(host_path, _)| host_path.as_str());
        Coverage::new(mounts, exclude, target)
    }

    /// Returns the replica as it is rendered here, with the mounts that hold its data.
    async fn replica_data(&self, kind: ContainerKind) -> Result<(OneOff, Vec<Mount>)> {
        let needs_volumes = self.settings.dump.is_empty() && kind != ContainerKind::Restorer;
        let found = self.work.when_possible(kind, move |replicas, key| {
            let replica = replicas.one_off(key, kind).map_err(Failure::Restricted)?;
            let mounts = replica.data_mounts();
            if mounts.is_empty() && needs_volumes && replica.spec.lasting_paths.is_empty() {
                Err(Failure::NoData)
            } else {
                Ok((replica, mounts))
            }
        });
        let (replica, mounts) = found.await?;
        *lock(&self.work.spec) = Some(replica.spec.clone());
        Ok((replica, mounts))
    }
}

/// Returns the mounts of a helper that has these mounts of a replica under `/data`.
fn helper_mounts(mounts: &[Mount], read_only: bool) -> Vec<Mount> {
    let moved = |mount: &Mount| Mount {
        target: smr_backups::data_path(&mount.target),
        read_only,
        no_copy: mount.kind == MountKind::Volume,
        // A restore may bring back a volume that was deleted.
        must_exist: read_only,
        ..mount.clone()
    };
    mounts.iter().map(moved).collect()
}

/// Returns the command that runs a script with these arguments.
fn shell(script: &str, arguments: impl IntoIterator<Item = String>) -> Vec<String> {
    ["sh", "-c", script, "sh"].map(str::to_owned).into_iter().chain(arguments).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
