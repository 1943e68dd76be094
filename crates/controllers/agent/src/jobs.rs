//! Carries out the runs of scheduled jobs that the leader has created for this node's replicas.
//!
//! A run is claimed in the keyspace before it starts, so it starts on one node, once. Its container
//! is named after it, and outlives a restart of smr.

mod command;
mod keyspace;
mod operation;
mod run;
mod volume_removals;
mod volume_watch;

use std::{
    collections::{BTreeMap, BTreeSet},
    convert::Infallible,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, future::join_all, stream::FuturesUnordered};
use smr_control::{Change, Control};
use smr_engine::{Container, ContainerEngine, Role};
use smr_keyspace::{ASSIGNMENTS, JOB_RUNS, Row};
use smr_model::JobRun;
use smr_operations::RunKey;
use smr_reconcile::ContainerKind;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::{EngineStatus, controller_handle::ControllerHandle, past_logs::PastLogs};

/// How long a node that stops tries to end its operations.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

/// The grace period of a run that is stopped, if its replica's is unknown.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits before the engine or the cluster is asked again after an error.
pub(crate) async fn back_off() {
    tokio::time::sleep(Duration::from_secs(1)).await;
}

pub(crate) struct Jobs {
    pub(crate) control: Control,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) controller: ControllerHandle,
    pub(crate) logs: PastLogs,
    pub(crate) runner: crate::one_offs::Runner,
    pub(crate) locks: crate::data::ReplicaLocks,
    /// Held during a check. Each needs free space, and counts on having it alone.
    pub(crate) check_lock: tokio::sync::Mutex<()>,
    pub(crate) copies: crate::copies::Copies,
}

/// The runs that concern this node.
#[derive(Default)]
struct KnownRuns {
    /// Those that no node has claimed.
    open: BTreeSet<RunKey>,
    /// Those that need a task here.
    wanted: BTreeSet<RunKey>,
    /// The runs that have a task. It is notified when their row changes.
    active: BTreeMap<RunKey, watch::Sender<()>>,
}

impl Jobs {
    /// Carries out runs until `stop`. Their containers keep running, but no service stays paused.
    pub(crate) async fn run(
        self: Arc<Self>,
        engine: watch::Receiver<EngineStatus>,
        stop: CancellationToken,
    ) {
        let all = async {
            tokio::join!(
                self.follow(engine),
                self.follow_fences(),
                self.reconcile_copies(),
                self.set_copies_aside(),
                self.remove_volumes(),
                self.watch_volumes()
            )
        };
        stop.run_until_cancelled(all).await;
        if self.locks.were_taken() || self.copies.locks.were_taken() {
            let end = async {
                let mut helpers = self.engine.list().await?;
                helpers.retain(crate::helpers::is_helper);
                crate::helpers::remove_helpers(self.engine.as_ref(), helpers).await
            };
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, end).await;
        }
    }

    async fn follow(&self, mut engine: watch::Receiver<EngineStatus>) {
        // An outdated keyspace could take the container of a claimed run for a leftover.
        let caught_up = async {
            while self.control.store().barrier().await.is_err() {
                back_off().await;
            }
        };
        tokio::select! {
            () = caught_up => {}
            never = self.guard_earlier_runs() => match never {},
        }
        let mut changes = self.control.reflector([JOB_RUNS.range(), ASSIGNMENTS.range()]);
        let mut runs = KnownRuns::default();
        let mut tasks = FuturesUnordered::new();
        let mut has_listed = false;
        loop {
            tokio::select! {
                change = changes.next() => self.note_change(change, &mut runs),
                Some(key) = tasks.next() => drop(runs.active.remove(&key)),
                // The containers of runs that have ended or were forgotten while smr was not running.
                Ok(()) = engine.changed(), if !has_listed => if let Ok(all) = self.engine.list().await {
                    runs.wanted.extend(all.iter().filter_map(run_of));
                    has_listed = true;
                },
            }
            let unclaimed = runs.open.iter().filter(|key| !runs.active.contains_key(key));
            runs.wanted.extend(unclaimed.filter(|key| self.claimable(key).is_some()).cloned());
            for key in std::mem::take(&mut runs.wanted) {
                runs.active.entry(key.clone()).or_insert_with(|| {
                    let (notify, changed) = watch::channel(());
                    tasks.push(run::Run { jobs: self, key, changed }.carry_out().boxed());
                    notify
                });
            }
        }
    }

    /// Without a quorum, no run of an earlier process is resumed. Their containers must stop all the same
    /// when their replica fails over.
    async fn guard_earlier_runs(&self) -> Infallible {
        let containers = loop {
            // With a quorum, this ends before it has asked the engine.
            back_off().await;
            if let Ok(containers) = self.engine.list().await {
                break containers;
            }
        };
        let guard = async |container: Container| {
            let Some(key) = run_of(&container).filter(|_| container.is_running()) else { return };
            self.controller.revoked(&key.replica, &container.mounts, ContainerKind::OneOff).await;
            while self.engine.stop(&container.id, None, STOP_TIMEOUT).await.is_err() {
                back_off().await;
            }
        };
        join_all(containers.into_iter().map(guard)).await;
        std::future::pending().await
    }

    fn note_change(&self, change: Change, runs: &mut KnownRuns) {
        match change {
            Change::One(batch) => {
                for event in batch.events.iter() {
                    let change = smr_keyspace::Change::from(event);
                    if let Some(((replica, (number, job)), row)) = change.row(&JOB_RUNS) {
                        self.note_run(RunKey { replica, number, job }, row, runs);
                    } else if let Some(replica) = change.key(&ASSIGNMENTS) {
                        let own = runs.active.iter().filter(|(key, _)| key.replica == replica);
                        own.for_each(|(_, task)| task.send_replace(()));
                    }
                }
            }
            Change::Everything => {
                let Ok(rows) = self.control.scan(JOB_RUNS.query()) else { return };
                let keys = rows.kvs.iter().filter_map(RunKey::from_row);
                self.logs.retain_runs(&keys.map(|key| key.container_name()).collect());
                runs.active.values().for_each(|task| task.send_replace(()));
                runs.open.clear();
                for row in &rows.kvs {
                    if let Some(key) = RunKey::from_row(row) {
                        self.note_run(key, Row::new(Some(row)), runs);
                    }
                }
            }
        }
    }

    fn note_run(&self, key: RunKey, row: Row<JobRun>, runs: &mut KnownRuns) {
        if let Some(task) = runs.active.get(&key) {
            task.send_replace(());
        }
        runs.open.remove(&key);
        match row.readable() {
            Some(run) if run.is_open() => drop(runs.open.insert(key)),
            Some(run) if run.is_owed_by(self.control.node_id()) => drop(runs.wanted.insert(key)),
            Some(_) => {}
            None => drop(self.logs.run_path(&key.container_name()).map(std::fs::remove_file)),
        }
    }

    /// Returns a run while this node may claim it.
    fn claimable(&self, key: &RunKey) -> Option<JobRun> {
        self.control.data().data_plan().claimable_run(key).ok()?
    }
}

fn run_of(container: &Container) -> Option<RunKey> {
    let owner = container.ownership.as_ref().filter(|owner| owner.role == Role::OneOff)?;
    RunKey::from_token(&owner.replica, &owner.spec_hash)
}
