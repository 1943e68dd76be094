//! Stores what the controller reports: what piles up while one write is under way goes into the next.

use std::collections::BTreeMap;

use smr_model::{NodeStatus, NodeVolumes, ReplicaKey, ReplicaStatus};
use smr_replicas::Report;
use smr_state::{Command, Op, Txn};

use super::json;
use crate::{Ms, keyspace};

/// Pause before a report that was not stored is tried again.
const RETRY: Ms = 200;

type Statuses = BTreeMap<ReplicaKey, Option<Box<ReplicaStatus>>>;

/// The reports of one node.
pub(crate) struct Reporter {
    me: u64,
    engine_ready: bool,
    statuses: Statuses,
    /// What the engine has.
    volumes: Option<NodeVolumes>,
    /// The node itself has something new to say.
    is_node_news: bool,
    /// What is being stored.
    under_way: Option<Statuses>,
    next_at: Ms,
}

impl Reporter {
    pub(crate) fn new(me: u64) -> Self {
        Self {
            me,
            engine_ready: false,
            statuses: Statuses::new(),
            volumes: None,
            is_node_news: true,
            under_way: None,
            next_at: 0,
        }
    }

    pub(crate) fn engine_is(&mut self, ready: bool) {
        self.is_node_news |= self.engine_ready != ready;
        self.engine_ready = ready;
    }

    pub(crate) fn list_volumes(&mut self, volumes: NodeVolumes) {
        self.volumes = Some(volumes);
        self.is_node_news = true;
    }

    pub(crate) fn add(&mut self, report: Report) {
        self.statuses.insert(report.key, report.status);
    }

    /// The next write, if there is something to store and none is under way.
    pub(crate) fn next(&mut self, now: Ms, node: &NodeStatus) -> Option<Command> {
        if self.under_way.is_some() || now < self.next_at || self.is_idle() && !self.is_node_news {
            return None;
        }
        let mut txn = Txn::new();
        if std::mem::take(&mut self.is_node_news) {
            let node = NodeStatus { engine_ready: self.engine_ready, ..node.clone() };
            txn = txn.then(Op::put(keyspace::node(self.me), json(&node)));
            if let Some(volumes) = &self.volumes {
                txn = txn.then(Op::put(keyspace::volumes(self.me), json(volumes)));
            }
        }
        let statuses = std::mem::take(&mut self.statuses);
        for (key, status) in &statuses {
            let path = keyspace::status(key, self.me);
            txn = txn.then(match status {
                Some(status) => Op::put(path, json(status)),
                None => Op::delete(path),
            });
        }
        self.under_way = Some(statuses);
        Some(Command::Txn(txn))
    }

    /// The write under way was stored, or perhaps not.
    pub(crate) fn stored(&mut self, now: Ms, is_stored: bool) {
        let Some(statuses) = self.under_way.take() else { return };
        if !is_stored {
            for (key, status) in statuses {
                self.statuses.entry(key).or_insert(status);
            }
            self.is_node_news = true;
            self.next_at = now + RETRY;
        }
    }

    /// Whether the last status of a replica is stored.
    pub(crate) fn is_stored(&self, key: &ReplicaKey) -> bool {
        self.under_way.iter().chain([&self.statuses]).all(|it| !it.contains_key(key))
    }

    /// Whether every status is stored.
    pub(crate) fn is_idle(&self) -> bool {
        self.statuses.is_empty() && self.under_way.is_none()
    }
}
