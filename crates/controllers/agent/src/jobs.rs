//! Carries out the runs of scheduled jobs that the leader has created for this node's replicas.
//!
//! A run is claimed in the keyspace before it starts, so it starts on one node, once. Its container
//! is named after it, and outlives a restart of smr.

mod operation;
mod run;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use smr_control::{Change, Control};
use smr_engine::ContainerEngine;
use smr_keyspace::{ASSIGNMENTS, JOB_RUNS};
use smr_model::{JobRun, ReplicaKey};
use smr_store::KeyValue;
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

pub(crate) use crate::run_key::RunKey;
use crate::{EngineStatus, message::Message, past_logs::PastLogs};

/// How often a run that cannot start yet looks at its replica again, and the delay after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// How long a node that stops tries to end its operations.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Jobs {
    pub(crate) control: Control,
    pub(crate) engine: Arc<dyn ContainerEngine>,
    pub(crate) messages: mpsc::UnboundedSender<Message>,
    pub(crate) logs: PastLogs,
    pub(crate) runner: crate::one_offs::Runner,
    pub(crate) turns: crate::data::Turns,
    pub(crate) copies: crate::copies::Copies,
}

impl Jobs {
    /// Carries out runs until `stop`. Their containers keep running, but no service stays paused.
    pub(crate) async fn run(
        self: Arc<Self>,
        engine: watch::Receiver<EngineStatus>,
        stop: CancellationToken,
    ) {
        let all =
            async { tokio::join!(self.follow(engine), self.follow_holds(), self.tend_copies()) };
        stop.run_until_cancelled(all).await;
        if self.turns.were_taken() || self.copies.turns.were_taken() {
            let end = async {
                let mut helpers = self.engine.list().await?;
                helpers.retain(crate::helpers::is_helper);
                crate::helpers::remove_helpers(self.engine.as_ref(), helpers).await
            };
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, end).await;
        }
    }

    /// Returns a replica as it is rendered here, or why it is not.
    pub(crate) async fn one_off(&self, key: &ReplicaKey) -> Result<smr_reconcile::OneOff, String> {
        let (reply, response) = tokio::sync::oneshot::channel();
        let _ = self.messages.send(Message::PrepareRun { key: key.clone(), reply });
        response.await.map_err(|_| "the node is shutting down")?.map_err(|it| it.message)
    }

    async fn follow(&self, mut engine: watch::Receiver<EngineStatus>) {
        // An outdated copy could take the container of a claimed run for a leftover.
        while self.control.store().barrier().await.is_err() {
            tokio::time::sleep(RETRY_DELAY).await;
        }
        let mut changes = self.control.reflector([JOB_RUNS.range(), ASSIGNMENTS.range()]);
        // The runs that no node has claimed, and those that have a task here, with its wake-up call.
        let (mut open, mut active) =
            (BTreeSet::new(), BTreeMap::<RunKey, watch::Sender<()>>::new());
        let (mut tasks, mut has_listed) = (FuturesUnordered::new(), false);
        loop {
            let mut wanted = BTreeSet::new();
            tokio::select! {
                change = changes.next() => for (key, run) in self.changed_runs(change, &mut open, &active) {
                    active.get(&key).into_iter().for_each(|task| task.send_replace(()));
                    open.remove(&key);
                    match run {
                        Some(run) if run.is_open() => drop(open.insert(key)),
                        Some(run) if run.is_owed_by(self.control.node_id()) => drop(wanted.insert(key)),
                        Some(_) => {}
                        None => drop(self.logs.run_path(&key.container_name()).map(std::fs::remove_file)),
                    }
                },
                Some(key) = tasks.next() => drop(active.remove(&key)),
                // The containers of runs that have ended or were forgotten while smr was away.
                Ok(()) = engine.changed(), if !has_listed => if let Ok(all) = self.engine.list().await {
                    wanted.extend(all.iter().filter_map(|it| RunKey::of_container(it.ownership.as_ref()?)));
                    has_listed = true;
                },
            }
            wanted.extend(open.iter().filter(|it| self.claimable(it).is_some()).cloned());
            for key in wanted.into_iter().filter(|it| !active.contains_key(it)).collect::<Vec<_>>()
            {
                let (sender, changed) = watch::channel(());
                active.insert(key.clone(), sender);
                tasks.push(run::Run { jobs: self, key, changed }.carry_out().boxed());
            }
        }
    }

    /// Returns the runs that have changed, or are gone.
    fn changed_runs(
        &self,
        change: Change,
        open: &mut BTreeSet<RunKey>,
        active: &BTreeMap<RunKey, watch::Sender<()>>,
    ) -> Vec<(RunKey, Option<JobRun>)> {
        let read = |kv: &KeyValue| Some((RunKey::of_row(kv)?, JOB_RUNS.decode(kv).ok()));
        match change {
            Change::One(batch) => batch.events.iter().filter_map(|it| read(&it.kv)).collect(),
            Change::Everything => {
                let Ok(rows) = self.control.scan(JOB_RUNS.query()) else { return Vec::new() };
                let all: Vec<_> = rows.kvs.iter().filter_map(read).collect();
                self.logs.retain_runs(&all.iter().map(|(key, _)| key.container_name()).collect());
                for task in active.values() {
                    task.send_replace(());
                }
                open.clear();
                all
            }
        }
    }

    /// Returns a run, its revision and that of its replica's assignment, while this node may claim it.
    fn claimable(&self, key: &RunKey) -> Option<(JobRun, u64, u64)> {
        let (assignment, assigned) =
            self.control.row_with_revision(&ASSIGNMENTS.key(&key.replica)).ok()??;
        let me = Some(self.control.node_id());
        // Most open runs belong to other nodes.
        (assignment.node == me || smr_model::DataJob::named(&key.job).is_some()).then_some(())?;
        let (run, revision) = self.control.row_with_revision(&key.row()).ok()??;
        (run.is_open() && run.node(assignment.node) == me).then_some((run, revision, assigned))
    }
}
