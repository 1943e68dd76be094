//! Backs up, checks and restores the data of this node's replicas. [`crate::jobs`] claims each
//! operation and stores its result.
//!
//! restic runs in a helper container, so the node needs no path of the engine. An operation may be
//! dropped at any point: all that it has to undo is in [`Operation::clean_up`], and the containers
//! that it leaves behind tell the next process what to undo.

mod backup;
mod check;
mod helper;
mod hooks;
mod restic;
mod restore;
mod work;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use smr_backups::{Repository, Series};
use smr_engine::{Channel, Container};
use smr_keyspace::OBJECTS;
use smr_model::{DataJob, DataTask, Mount, ReplicaKey, Snapshot, Spec, spec::Backup};
use smr_reconcile::{BackupTarget, OneOff};

pub(crate) use self::{helper::create_helper, work::Work};
use crate::convert::action_error;
pub(crate) use crate::helpers::{is_helper, remove_helpers};

/// How often an operation looks again at something that it waits for.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of a step. The error is for the user.
pub(crate) type Step<T = ()> = Result<T, String>;

/// Lets the operations of one replica take turns.
#[derive(Default)]
pub(crate) struct Turns(Mutex<BTreeMap<ReplicaKey, Weak<tokio::sync::Mutex<()>>>>);

impl Turns {
    /// Returns whether this process has begun an operation.
    pub(crate) fn were_taken(&self) -> bool {
        !self.0.lock().unwrap_or_else(PoisonError::into_inner).is_empty()
    }

    pub(crate) async fn take(&self, replica: &ReplicaKey) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = {
            let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
            all.retain(|_, it| it.strong_count() > 0);
            let turn = all.get(replica).and_then(Weak::upgrade).unwrap_or_default();
            all.insert(replica.clone(), Arc::downgrade(&turn));
            turn
        };
        turn.lock_owned().await
    }
}

/// An operation on the backups of a replica.
pub(crate) struct Operation<'a> {
    work: &'a Work<'a>,
    backup: Backup,
    series: Series,
    target: BackupTarget,
    repository: Repository,
    task: Option<DataTask>,
    /// The container in which `after` has yet to run.
    owes_after: Mutex<Option<String>>,
}

pub(crate) fn failed(error: &smr_engine::Error) -> String {
    action_error(error).message
}

impl<'a> std::ops::Deref for Operation<'a> {
    type Target = Work<'a>;

    fn deref(&self) -> &Work<'a> {
        self.work
    }
}

impl<'a> Operation<'a> {
    /// Reads the current definition and its target.
    pub(crate) fn new(work: &'a Work<'a>, task: Option<DataTask>) -> Step<Self> {
        let Work { jobs, replica, .. } = work;
        let control = &jobs.control;
        let row = control.raw_row(&OBJECTS.key(replica.object()));
        let object = row.and_then(|it| it.map(|kv| control.decode(&kv)).transpose());
        let object = object.map_err(|it| it.to_string())?.ok_or("its object was removed")?;
        let Spec::Containers(spec, _) = object.definition.spec else { return Err(String::new()) };
        let (key, backup) = spec.backup_target().zip(spec.backup).ok_or("it has no `backup`")?;
        let target = control.backup_target(&key).0.map_err(|why| {
            let note = ", or lacks `allowWorkers: true`, which a restricted worker needs";
            why + if control.is_restricted_worker() { note } else { "" }
        })?;
        let own = format!("{}/{}", replica.group, replica.name);
        let from = task.as_ref().map(|it| &it.from).filter(|it| !it.is_empty()).unwrap_or(&own);
        let short = |id: &str| {
            id.chars().filter(char::is_ascii_alphanumeric).rev().take(8).collect::<String>()
        };
        let origin = format!("{}-{}", short(&jobs.engine.owner().cluster), short(&object.uid));
        work.hide(target.mask.clone());
        Ok(Self {
            work,
            backup: *backup,
            series: Series { replica: replica.generated_name(), origin },
            repository: Repository::new(&target.spec, from),
            target,
            task,
            owes_after: Mutex::default(),
        })
    }

    /// Carries it out, and returns the snapshots that it has made, used or listed.
    pub(crate) async fn run(&self, job: DataJob, number: u64) -> Step<Vec<Snapshot>> {
        let done = match job {
            DataJob::Backup => self.back_up(number).await.map(|it| vec![it]),
            DataJob::Check => self.check().await.map(|it| vec![it]),
            DataJob::Restore => self.restore().await.map(|it| vec![it]),
            DataJob::Snapshots => self.list().await,
            DataJob::Move | DataJob::Standby => Err("it is no job of a backup".to_owned()),
        };
        done.map_err(|why| self.target.mask.hide(&why).0)
    }

    async fn list(&self) -> Step<Vec<Snapshot>> {
        self.start_helper(Vec::new(), None, Vec::new()).await?;
        let listing = self.open_repository(self.task.is_none()).await?;
        self.enter("the target works");
        Ok(if self.task.is_some() { listing.views() } else { Vec::new() })
    }

    /// Resumes the service, and removes the containers. `holds` is false for a listing, which runs
    /// beside other operations.
    pub(crate) async fn clean_up(&self, holds: bool) {
        if holds && let Err(why) = self.release().await {
            self.note(Channel::Stderr, &why);
        }
        self.remove_containers().await;
    }

    /// Returns the replica as it is rendered here, with the mounts that hold its data.
    async fn replica_data(&self) -> Step<(OneOff, Vec<Mount>)> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(60);
        loop {
            // The replica may be about to start, or to arrive from another node.
            let found = self.jobs.one_off(self.replica).await.and_then(|it| {
                let mounts = it.data_mounts();
                let is_dump = !self.backup.dump.is_empty();
                let none = "it has no volume with data on this node; `smrctl volume ls` lists them";
                if mounts.is_empty() && !is_dump { Err(none.to_owned()) } else { Ok((it, mounts)) }
            });
            if found.is_ok() || tokio::time::Instant::now() > deadline {
                return found;
            }
            tokio::time::sleep(POLL_INTERVAL * 5).await;
        }
    }

    /// Returns the replica's container, if it runs.
    async fn running_container(&self) -> Step<Option<Container>> {
        let all = self.jobs.engine.list().await.map_err(|it| failed(&it))?;
        let is_main = |it: &Container| {
            let owner = it.ownership.as_ref().filter(|it| it.role == smr_engine::Role::Main);
            owner.is_some_and(|it| it.replica == *self.replica) && it.is_running()
        };
        Ok(all.into_iter().filter(is_main).max_by_key(|it| it.created_at))
    }
}

/// Returns the mounts of a helper that has these mounts of a replica under `/data`.
fn under_data(mounts: &[Mount], read_only: bool) -> Vec<Mount> {
    let moved = |it: &Mount| Mount {
        target: smr_backups::data_path(&it.target),
        read_only,
        no_copy: it.kind == smr_model::MountKind::Volume,
        // A restore may bring back a volume that was deleted.
        must_exist: read_only,
        ..it.clone()
    };
    mounts.iter().map(moved).collect()
}

fn words(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}
