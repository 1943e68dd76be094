//! Reading and reporting replica statuses, for agents.

use std::collections::BTreeMap;

use smr_keyspace::{RESTARTS, STATUSES};
use smr_model::{Event, ReplicaKey, ReplicaStatus};
use smr_state::Revision;

use crate::{Error, ReplicasHandle};

/// Maximum operations per transaction.
const OPS_PER_TXN: usize = 1000;

/// A batch of status updates and events from one agent.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Report {
    /// New statuses.
    pub put: Vec<ReplicaStatus>,
    /// Replicas that are gone from this node.
    pub remove: Vec<ReplicaKey>,
    /// Events, oldest first. The revision and an empty node name are filled in.
    pub events: Vec<Event>,
}

impl Report {
    /// Returns whether there is nothing to report.
    pub fn is_empty(&self) -> bool {
        self.put.is_empty() && self.remove.is_empty() && self.events.is_empty()
    }
}

impl ReplicasHandle<'_> {
    /// Returns all replica statuses in key order and the read revision, from the local copy. A
    /// moving replica has a status on both nodes (see [`ReplicaStatus::node_id`]);
    /// [`list`](Self::list) returns only the effective one.
    pub async fn statuses(self) -> Result<(Revision, Vec<ReplicaStatus>), Error> {
        let found = self.control.scan(STATUSES.query())?;
        let statuses = STATUSES.readable(&found.kvs).map(|(_, status, _)| status);
        Ok((found.revision, statuses.collect()))
    }

    /// Returns all restart tokens from the local copy. A replica must be restarted if its status
    /// has a different token.
    pub async fn restart_tokens(self) -> Result<BTreeMap<ReplicaKey, String>, Error> {
        let found = self.control.scan(RESTARTS.query())?;
        let token = |kv: smr_state::KeyValue| {
            Some((RESTARTS.key_of(&kv)?, String::from_utf8(kv.value).ok()?))
        };
        Ok(found.kvs.into_iter().filter_map(token).collect())
    }

    /// Stores this node's statuses and events, and returns the resulting revision. Uses one
    /// transaction unless there are more than about 1,000 changes.
    pub async fn report(self, report: Report) -> Result<Revision, Error> {
        let Report { put, remove, mut events } = report;
        for event in &mut events {
            event.revision = 0;
            if event.node.is_empty() {
                event.node.clone_from(&self.control.inner.options.node_name);
            }
        }
        let mut ops = Vec::with_capacity(put.len() + remove.len() + 1);
        for replica in &remove {
            ops.push(STATUSES.key((replica, self.control.node_id())).delete());
        }
        for status in &put {
            ops.push(STATUSES.key((&status.key, status.node_id)).put(status));
        }
        for events in events.chunks(OPS_PER_TXN) {
            ops.push(self.control.event_op(events).await?);
        }
        let mut revision = self.control.revision();
        let mut ops = ops.into_iter().peekable();
        while ops.peek().is_some() {
            let batch = ops.by_ref().take(OPS_PER_TXN).collect();
            revision = self.control.write(batch).await?;
        }
        Ok(revision)
    }
}
