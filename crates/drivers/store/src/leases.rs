//! Expires leases. This is the only clock that affects the keyspace.
//!
//! Every member runs this task, but only the leader proposes. A new leader resets every lease to
//! its full TTL, so a leader change never expires a lease early.

use std::{collections::HashMap, sync::Arc, time::Duration};

use openraft::{BasicNode, metrics::RaftServerMetrics};
use smr_state::{Command, LeaseId, leases};
use tokio::{
    sync::{Notify, mpsc, watch},
    time::Instant,
};

use crate::{applied::Applied, proposer::Proposal};

/// Runs until the store stops.
pub(crate) async fn run(
    mut metrics: watch::Receiver<RaftServerMetrics<u64, BasicNode>>,
    applied: Arc<Applied>,
    changed: Arc<Notify>,
    proposals: mpsc::WeakSender<Proposal>,
) {
    let mut deadlines: HashMap<LeaseId, (u64, Instant)> = HashMap::new();
    let mut was_leader = false;
    loop {
        let is_leader = {
            let metrics = metrics.borrow_and_update();
            metrics.current_leader == Some(metrics.id)
        };
        if !is_leader || !was_leader {
            deadlines.clear();
        }
        was_leader = is_leader;
        if is_leader {
            let Ok(active) = applied.read(|view| leases(view)) else { return };
            let now = Instant::now();
            deadlines.retain(|id, _| active.binary_search_by_key(id, |lease| lease.id).is_ok());
            for lease in active {
                let deadline = now + Duration::from_secs(lease.ttl_seconds);
                let known = deadlines.entry(lease.id).or_insert((lease.renewals, deadline));
                if known.0 != lease.renewals {
                    *known = (lease.renewals, deadline);
                }
            }
            for (id, (renewals, deadline)) in &mut deadlines {
                if *deadline <= now {
                    let Some(proposals) = proposals.upgrade() else { return };
                    let command = Command::ExpireLease { id: *id, renewals: *renewals };
                    // Ignore the result: if the lease still exists in a second, retry.
                    let _ = proposals.send(Proposal::local(command).0).await;
                    *deadline = now + Duration::from_secs(1);
                }
            }
        }
        let earliest = deadlines.values().map(|(_, deadline)| *deadline).min();
        let expiry = async {
            match earliest {
                Some(deadline) => tokio::time::sleep_until(deadline).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            () = changed.notified() => {}
            () = expiry => {}
            moved = metrics.changed() => if moved.is_err() { return },
        }
    }
}
