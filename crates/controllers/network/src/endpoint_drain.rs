//! Drains a container before it is stopped: waits until no node sends clients to it, its
//! connections are idle, and no proxy has a request open at it.

use std::{net::IpAddr, time::Duration};

use futures_util::future::join_all;
use smr_agent::Withdrawn;
use smr_control::Control;
use smr_host_net::has_busy_connections;
use smr_model::Health;
use smr_peer::Peers;

use crate::{AppliedRevisions, error_chain::error_chain};

/// The maximum time that a stop waits for near nodes.
const PEER_TIMEOUT: Duration = Duration::from_millis(1000);
/// The maximum time that a stop waits for busy connections.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval; the kernel sends no notification when a connection becomes idle.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long one question about open requests waits for them to end.
const REQUEST_WAIT: Duration = Duration::from_secs(1);

/// The implementation of `smr_agent::DrainBarrier`, which queries the other nodes.
pub(crate) struct DrainBarrier {
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) applied: AppliedRevisions,
}

#[async_trait::async_trait]
impl smr_agent::DrainBarrier for DrainBarrier {
    async fn drained(&self, withdrawn: Withdrawn) {
        let Withdrawn { replica, addresses, sequence, revision, stop_timeout } = withdrawn;
        self.applied.wait_for_local(sequence).await;
        let name = replica.generated_name();
        self.wait_for_peers(&name, revision).await;

        let object = (replica.group, replica.name);
        let is_exposed = self.applied.exposed_objects.borrow().contains(&object);
        // Clients that got the address from DNS keep using it, so their connections never go idle.
        let is_balanced =
            is_exposed || self.applied.objects_with_virtual_ip.borrow().contains(&object);
        let connections = async {
            if is_balanced {
                let _ = tokio::time::timeout(IDLE_WAIT_TIMEOUT, wait_until_idle(&addresses)).await;
            }
        };
        // A slow request sends no packets while the replica works on it. Only its proxy knows of it.
        let requests = async {
            if is_exposed {
                let _ = tokio::time::timeout(stop_timeout, self.wait_for_proxies(&name)).await;
            }
        };
        tokio::join!(connections, requests);
    }
}

impl AppliedRevisions {
    /// Waits up to a second for the requests that this node's proxy has open at a withdrawn
    /// container of the replica with this name. Returns whether they have ended.
    pub async fn wait_for_requests(&self, replica: &str) -> bool {
        let own = async {
            let Some(proxy) = self.proxy.get() else { return true };
            tokio::time::timeout(REQUEST_WAIT, proxy.wait_for_requests(replica)).await.is_ok()
        };
        let of_workers = async {
            let Some(workers) = self.workers.get() else { return true };
            workers.wait_for_requests(replica).await
        };
        tokio::join!(own, of_workers) == (true, true)
    }
}

/// Waits until all connections to these addresses have been idle for a second.
async fn wait_until_idle(addresses: &[IpAddr]) {
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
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
    /// Waits until no node's proxy has a request open at the replica's withdrawn container.
    async fn wait_for_proxies(&self, replica: &str) {
        let own = async { while !self.applied.wait_for_requests(replica).await {} };
        // A node that does not answer has lost its requests, or is too old to report them.
        let others = self.live_peers().unwrap_or_default().into_iter().map(|node| async move {
            while matches!(self.peers.wait_for_requests(node, replica).await, Ok(false)) {}
        });
        tokio::join!(own, join_all(others));
    }

    /// Waits until the other nodes have applied this revision.
    async fn wait_for_peers(&self, replica: &str, revision: Option<u64>) {
        let Some(revision) = revision.filter(|revision| *revision > 0) else { return };
        let others = match self.live_peers() {
            Ok(others) => others,
            Err(error) => {
                tracing::warn!(%error, "cannot check with the other nodes before stopping a container");
                return;
            }
        };

        let requests = others.into_iter().map(|node| async move {
            let answer = self.peers.wait_for_dns_revision(node, revision);
            let limit = PEER_TIMEOUT + self.peers.allowance(node);
            let is_late = match tokio::time::timeout(limit, answer).await {
                Ok(Ok(applied)) => applied < revision,
                // An unreachable node will either be marked down or come back.
                Ok(Err(error)) => {
                    tracing::debug!(node, %error, "cannot check with a node before stopping a container");
                    false
                }
                Err(_) => true,
            };
            is_late.then_some(node)
        });
        let workers = tokio::time::timeout(PEER_TIMEOUT, self.applied.wait_for_workers(revision));
        let (managers, workers) = tokio::join!(join_all(requests), workers);

        let names = self.control.nodes().node_names().unwrap_or_default();
        let name = |node: u64| names.get(&node).cloned().unwrap_or_else(|| node.to_string());
        let mut late: Vec<String> = managers.into_iter().flatten().map(name).collect();
        late.extend(workers.is_err().then(|| "a worker".to_owned()));

        if !late.is_empty() {
            metrics::counter!("smr_late_drains_total").increment(1);
            tracing::warn!(
                replica,
                nodes = late.join(", "),
                "a container is stopped although these nodes may still send clients to it"
            );
        }
    }

    /// Returns the other managers that are not down. They answer for their workers.
    fn live_peers(&self) -> Result<Vec<u64>, smr_control::Error> {
        let health = self.control.nodes().node_health()?;
        let members = self.peers.managers().into_iter();
        let up = |id: &u64| health.get(id).is_none_or(|health| health.state == Health::Ready);
        Ok(members.filter(|id| *id != self.control.node_id()).filter(up).collect())
    }
}
