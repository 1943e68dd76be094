//! The containers that a node stops itself when its machine shuts down.
//!
//! The planner takes no part in that. After the reboot it finds what a shutdown of the engine leaves, and
//! so applies the same restart policies and waits for the same dependencies.

use std::time::Duration;

use smr_model::ReplicaKey;

use crate::{Controller, Records};

/// A replica that still runs when its machine shuts down.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemainingReplica {
    /// The replica.
    pub key: ReplicaKey,
    /// The ids of its running containers, with those of its jobs.
    pub containers: Vec<String>,
    /// The time that they have to stop.
    pub stop_timeout: Duration,
}

impl<R: Records> Controller<R> {
    /// Returns the replicas that run, and withdraws their addresses and their readiness.
    /// [`finish`](Self::finish) reports that.
    pub fn withdraw_remaining(&mut self) -> Vec<RemainingReplica> {
        let mut remaining = Vec::new();
        for (key, entry) in &mut self.state.entries {
            let replica = &mut entry.replica;
            let all = replica.main.iter().chain(&replica.init).chain(&replica.previous);
            let own = all.filter(|it| it.is_running()).map(|it| &it.id);
            let one_offs = self.state.one_offs.iter().filter(|(_, it)| it.replica == *key);
            let containers: Vec<String> = own.chain(one_offs.map(|(id, _)| id)).cloned().collect();
            if containers.is_empty() || replica.engine_down.is_some() {
                continue;
            }

            replica.status.ready = false;
            replica.status.serving.clear();
            replica.status.serving_v6.clear();
            let stop_timeout = replica.last_stop_timeout.unwrap_or(smr_reconcile::QUORUM_TIMEOUT);
            remaining.push(RemainingReplica { key: key.clone(), containers, stop_timeout });
        }
        remaining
    }
}
