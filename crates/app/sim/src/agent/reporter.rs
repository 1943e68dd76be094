//! Persists the controller's reports, batching those that arrive while a write is in progress.

use std::collections::BTreeMap;

use smr_keyspace::{NODES, STATUSES, VOLUMES};
use smr_model::{NodeStatus, NodeVolumes, ReplicaKey, ReplicaStatus};
use smr_replicas::Report;
use smr_state::{Command, Txn};

use crate::time::Ms;

/// The retry delay for a failed write.
const RETRY_DELAY: Ms = 200;

type Statuses = BTreeMap<ReplicaKey, Option<Box<ReplicaStatus>>>;

/// The reports of one node.
pub(crate) struct Reporter {
    me: u64,
    engine_ready: bool,
    statuses: Statuses,
    /// The engine's volumes.
    volumes: Option<NodeVolumes>,
    /// Whether the node's own status needs to be written.
    node_dirty: bool,
    /// The statuses of the write in progress.
    in_flight: Option<Statuses>,
    next_at: Ms,
}

impl Reporter {
    pub(crate) fn new(me: u64) -> Self {
        Self {
            me,
            engine_ready: false,
            statuses: Statuses::new(),
            volumes: None,
            node_dirty: true,
            in_flight: None,
            next_at: 0,
        }
    }

    pub(crate) fn set_engine_ready(&mut self, ready: bool) {
        self.node_dirty |= self.engine_ready != ready;
        self.engine_ready = ready;
    }

    pub(crate) fn is_engine_ready(&self) -> bool {
        self.engine_ready
    }

    pub(crate) fn list_volumes(&mut self, volumes: NodeVolumes) {
        self.volumes = Some(volumes);
        self.node_dirty = true;
    }

    pub(crate) fn add(&mut self, report: Report) {
        self.statuses.insert(report.key, report.status);
    }

    /// Returns the next write, if there is something to store and no write is in progress.
    pub(crate) fn next(&mut self, now: Ms, node: &NodeStatus) -> Option<Command> {
        if self.in_flight.is_some() || now < self.next_at || self.is_idle() && !self.node_dirty {
            return None;
        }
        let mut txn = Txn::new();
        if std::mem::take(&mut self.node_dirty) {
            let node = NodeStatus { engine_ready: self.engine_ready, ..node.clone() };
            txn = txn.then(NODES.key(self.me).put(&node));
            if let Some(volumes) = &self.volumes {
                txn = txn.then(VOLUMES.key(self.me).put(volumes));
            }
        }
        let statuses = std::mem::take(&mut self.statuses);
        for (key, status) in &statuses {
            let row = STATUSES.key((key, self.me));
            txn = txn.then(match status {
                Some(status) => row.put(status),
                None => row.delete(),
            });
        }
        self.in_flight = Some(statuses);
        Some(Command::Txn(txn))
    }

    /// Handles the result of the write in progress, requeueing it unless it is known to be stored.
    pub(crate) fn on_write_result(&mut self, now: Ms, is_stored: bool) {
        let Some(statuses) = self.in_flight.take() else { return };
        if !is_stored {
            for (key, status) in statuses {
                self.statuses.entry(key).or_insert(status);
            }
            self.node_dirty = true;
            self.next_at = now + RETRY_DELAY;
        }
    }

    /// Returns whether the latest status of a replica is stored.
    pub(crate) fn is_stored(&self, key: &ReplicaKey) -> bool {
        self.in_flight.iter().chain([&self.statuses]).all(|it| !it.contains_key(key))
    }

    /// Returns whether all statuses are stored.
    pub(crate) fn is_idle(&self) -> bool {
        self.statuses.is_empty() && self.in_flight.is_none()
    }
}
