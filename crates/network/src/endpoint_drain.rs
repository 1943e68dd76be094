//! Drains a container before it is stopped: waits until no node sends clients to it and its
//! connections are idle.

use std::{net::IpAddr, time::Duration};

use futures_util::future::join_all;
use smr_agent::Withdrawn;
use smr_control::Control;
use smr_model::Health;
use smr_overlay::host::has_busy_connections;
use smr_peer::Peers;

use crate::{AppliedRevisions, overlay::error_chain};

/// The maximum time that a stop waits for other nodes.
const PATIENCE: Duration = Duration::from_millis(1000);
/// The maximum time that a stop waits for requests in progress.
const LONGEST_REQUEST: Duration = Duration::from_secs(5);
/// The polling interval; the kernel sends no notification when a connection becomes idle.
const LOOK: Duration = Duration::from_millis(200);

/// The implementation of `smr_agent::DrainBarrier`, which queries the other nodes.
pub(crate) struct DrainBarrier {
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) answered: AppliedRevisions,
}

#[async_trait::async_trait]
impl smr_agent::DrainBarrier for DrainBarrier {
    async fn drained(&self, withdrawn: Withdrawn) {
        let Withdrawn { replica, addresses, sequence, revision } = withdrawn;
        self.answered.wait_for_local(number).await;
        self.others_reached(revision).await;
        // Only clients of a virtual address reconnect to another replica automatically.
        if self.answered.led.borrow().contains(&(replica.group, replica.name)) {
            let _ = tokio::time::timeout(LONGEST_REQUEST, quiet(&addresses)).await;
        }
    }
}

/// Waits until all connections to these addresses have been idle for a second.
async fn quiet(addresses: &[IpAddr]) {
    let mut ticker = tokio::time::interval(LOOK);
    loop {
        ticker.tick().await;
        match has_busy_connections(addresses) {
            Ok(true) => {}
            Ok(false) => return,
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "cannot wait for open connections to close");
                return;
            }
        }
    }
}

impl DrainBarrier {
    /// Waits until the other nodes have applied this revision.
    async fn others_reached(&self, revision: Option<u64>) {
        let Some(revision) = revision.filter(|revision| *revision > 0) else { return };
        let others = match self.others() {
            Ok(others) => others,
            Err(error) => {
                tracing::warn!(%error, "cannot check with the other nodes before stopping a container");
                return;
            }
        };
        let requests = others.into_iter().map(|node| async move {
            match self.peers.wait_for_dns_revision(node, revision).await {
                Ok(applied) if applied >= revision => {}
                Ok(_) => {
                    tracing::warn!(node, "a node's DNS still lists a container that is being stopped")
                }
                // Do not wait for an unreachable node: it will either be marked down or come back.
                Err(error) => tracing::debug!(node, %error, "cannot check with a node before stopping a container"),
            }
        });
        let _ = tokio::time::timeout(PATIENCE, join_all(requests)).await;
    }

    /// Returns the other members that are not down.
    fn others(&self) -> Result<Vec<u64>, smr_control::Error> {
        let health = self.control.node_health()?;
        let members = self.control.members()?.into_iter().map(|member| member.id);
        let up = |id: &u64| health.get(id).is_none_or(|health| health.state == Health::Ready);
        Ok(members.filter(|id| *id != self.control.node_id()).filter(up).collect())
    }
}
