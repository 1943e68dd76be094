//! Takes the workers back after a restore or recovery.
//!
//! The state may be older than a move, so nothing may act on it before the workers have said where the data
//! is. Until then the manager runs no controller and opens no feed, and the workers keep their mirrors.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::future::join_all;
use jiff::Timestamp;
use smr_control::Error;
use smr_keyspace::REJOINING;
use smr_model::ReplicaKey;
use smr_operations::DataReport;
use smr_peer::{Announcement, Ping, ServiceError};
use tokio::time::{Instant, interval, timeout};

use super::Dispatcher;
use crate::protocol::{REPORT_TIMEOUT, Reply, encode};

const PING_INTERVAL: Duration = Duration::from_secs(1);
/// For how long a worker that replaces its mirror counts as ready.
const RESTART_TIME: Duration = Duration::from_secs(30);
/// The most replicas that a worker may report on.
const MAX_REPORTS: usize = 10_000;
/// The largest report on one replica, encoded.
const MAX_REPORT_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Recovery {
    holds_feeds: bool,
    /// When each worker has reported that has no feed yet.
    reported: BTreeMap<u64, Instant>,
}

impl Recovery {
    pub(super) fn restarting_workers(&self) -> impl Iterator<Item = u64> {
        self.reported.iter().filter(|(_, at)| at.elapsed() < RESTART_TIME).map(|(id, _)| *id)
    }
}

impl Dispatcher {
    /// Returns this node's health check of another one.
    pub fn ping_for(&self, node: u64) -> Ping {
        let leader = self.peers.id();
        let restricted = self.peers.is_worker(node);
        let announce = || {
            let address = self.control.nodes().member(leader).ok()??.peer;
            Some(Announcement { address, recovery: self.control.nodes().last_recovery().ok()? })
        };
        let term = self.control.store().status().term;
        Ping {
            leader,
            term,
            time: Timestamp::now(),
            restricted,
            announcement: restricted.then(announce).flatten(),
        }
    }

    /// Sets whether the workers must wait with the state that they have.
    pub fn hold_feeds(&self, holds: bool) {
        self.recovery.send_modify(|it| it.holds_feeds = holds);
    }

    /// Asks these workers for their reports. Returns those that have not answered in time, which report later.
    pub async fn collect_reports(&self, workers: &BTreeSet<u64>) -> Vec<u64> {
        let silent = |recovery: &Recovery| -> Vec<u64> {
            workers.iter().copied().filter(|id| !recovery.reported.contains_key(id)).collect()
        };
        let announce = async {
            let mut ticks = interval(PING_INTERVAL);
            loop {
                ticks.tick().await;
                let ids = silent(&self.recovery.borrow());
                join_all(
                    ids.into_iter().map(async |id| self.peers.ping(id, &self.ping_for(id)).await),
                )
                .await;
            }
        };
        let mut changes = self.recovery.subscribe();
        tokio::select! {
            _ = timeout(REPORT_TIMEOUT, announce) => {}
            _ = changes.wait_for(|it| silent(it).is_empty()) => {}
        }
        silent(&self.recovery.borrow())
    }

    pub(super) async fn rejoin(
        &self,
        worker: u64,
        reports: &[(ReplicaKey, DataReport)],
    ) -> Result<Reply, Error> {
        if reports.len() > MAX_REPORTS
            || reports.iter().any(|it| encode(it).len() > MAX_REPORT_BYTES)
        {
            return Ok(Reply::Refused("its report is too large; join it again".to_owned()));
        }
        self.adopt(worker, reports).await?;
        drop(self.recovery.subscribe().wait_for(|it| !it.holds_feeds).await);
        // The reports of the others may have brought data to this worker.
        self.adopt(worker, reports).await?;
        self.end_rejoining(worker).await?;
        Ok(Reply::Done { revision: 0, succeeded: true })
    }

    /// A report can keep replicas from starting, so a worker is heard only once after each recovery.
    async fn adopt(&self, worker: u64, reports: &[(ReplicaKey, DataReport)]) -> Result<(), Error> {
        if !self.control.has_row(&REJOINING.key(worker))? {
            return Ok(());
        }
        for (replica, report) in reports {
            let has_resumed = !self.recovery.borrow().holds_feeds;
            for step in DataReport::steps(has_resumed) {
                self.control
                    .data()
                    .store_decision("a worker's report", |plan| step(report, plan, worker, replica))
                    .await?;
            }
        }
        self.recovery.send_modify(|it| _ = it.reported.insert(worker, Instant::now()));
        Ok(())
    }

    async fn end_rejoining(&self, worker: u64) -> Result<(), Error> {
        let row = REJOINING.key(worker);
        if self.control.has_row(&row)? {
            self.control.write(vec![row.delete()]).await?;
        }
        Ok(())
    }

    /// Refuses a feed for a mirror whose revisions belong to another history.
    pub(super) async fn admit_after_recovery(
        &self,
        worker: u64,
        of_mirror: Option<String>,
    ) -> Result<(), ServiceError> {
        let failed = |error: Error| ServiceError(error.to_string());
        let own = self.control.nodes().last_recovery().map_err(failed)?;
        if self.recovery.borrow().holds_feeds || of_mirror.is_some_and(|it| it != own) {
            return Err(ServiceError("the cluster is being recovered".to_owned()));
        }
        self.recovery.send_modify(|it| _ = it.reported.remove(&worker));
        self.end_rejoining(worker).await.map_err(failed)
    }
}
