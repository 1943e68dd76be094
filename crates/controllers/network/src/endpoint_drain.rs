//! Drains a container before it is stopped: waits until no node sends clients to it
//! ([`withdrawal`]), its connections are idle, and no proxy has a request open at it.

mod withdrawal;

use std::{collections::BTreeSet, net::IpAddr, time::Duration};

use futures_util::future::join_all;
use smr_agent::{Drained, Missing, Withdrawn};
use smr_control::Control;
use smr_host_net::connection_activity;
use smr_ingress::DRAIN_TIME;
use smr_model::{Health, ServiceKey};
use smr_peer::Peers;
use tokio::time::{Instant, timeout};

use self::withdrawal::{Answer, Nodes};
use crate::{AppliedRevisions, applied_revisions::ANSWER_WAIT, error_chain::error_chain};

/// The time for a withdrawal to reach all nodes if they are near. It covers a slow commit, and a
/// restart of a node that is too short to mark it down.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(7);
/// The maximum time that a stop waits for busy connections.
const IDLE_WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// The polling interval; the kernel sends no notification when a connection becomes idle.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node must be without a leader to conclude that this is more than an election.
const ELECTION_TIME: Duration = Duration::from_secs(1);

/// The implementation of `smr_agent::DrainBarrier`, which queries the nodes.
pub(crate) struct DrainBarrier {
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) applied: AppliedRevisions,
}

#[async_trait::async_trait]
impl smr_agent::DrainBarrier for DrainBarrier {
    async fn drained(&self, withdrawn: Withdrawn) -> Drained {
        let allowance = self.live().into_iter().map(|node| self.peers.allowance(node)).max();
        let allowance = allowance.unwrap_or_default();
        // The commit and the question each need their round trips. After `DRAIN_TIME`, this node no
        // longer forwards the clients of others to the container, so waiting would not help them.
        let deadline = Instant::now() + (WITHDRAWAL_TIME + allowance * 2).min(DRAIN_TIME);
        let missing =
            withdrawal::wait(self, withdrawn.sequence, withdrawn.revision(), deadline).await;

        let Withdrawn { replica, addresses, stop_timeout, .. } = withdrawn;
        let name = replica.generated_name();
        let object = ServiceKey::new(replica.group, replica.name);
        let is_exposed = self.applied.exposed_objects.borrow().contains(&object);
        // Clients that got the address from DNS keep using it, so their connections never go idle.
        let is_balanced =
            is_exposed || self.applied.objects_with_virtual_ip.borrow().contains(&object);

        let connections =
            async { if is_balanced { wait_until_idle(&addresses).await } else { None } };
        // A slow request sends no packets while the replica works on it. Only its proxy knows of it.
        let requests = async {
            let nodes = if is_exposed { self.informed_nodes(&missing) } else { Vec::new() };
            // Even without a grace period, each node has the time to answer once.
            let limit = stop_timeout.max(ANSWER_WAIT + allowance);
            join_all(nodes.into_iter().map(|node| self.wait_for_proxy(node, &name, limit))).await
        };
        let (connections, requests) = tokio::join!(connections, requests);

        missing.into_iter().chain(connections).chain(requests.into_iter().flatten()).collect()
    }

    async fn resolves(&self, version: u64) {
        self.applied.wait_for_dns(version).await;
    }
}

impl DrainBarrier {
    /// Returns the nodes that can know of the withdrawal, and have answered.
    fn informed_nodes(&self, missing: &BTreeSet<Missing>) -> Vec<u64> {
        if missing.contains(&Missing::NotStored) {
            return vec![self.own_id()];
        }
        let mut nodes = self.live();
        nodes.retain(|node| !missing.contains(&Missing::Unreachable(*node)));
        nodes
    }

    /// Waits until a node's proxy has no request open at the replica's withdrawn container.
    async fn wait_for_proxy(&self, node: u64, replica: &str, limit: Duration) -> Option<Missing> {
        let ask = async {
            loop {
                let answer = if node == self.own_id() {
                    Ok(self.applied.wait_for_requests(replica).await)
                } else {
                    self.peers.wait_for_requests(node, replica).await
                };
                match answer {
                    Ok(true) => return None,
                    Ok(false) => {}
                    // Requests do not outlive the process of their proxy, so its return is not awaited.
                    Err(error) => {
                        tracing::debug!(node, %error, "cannot ask a node for its open requests");
                        return Some(Missing::Unreachable(node));
                    }
                }
            }
        };
        timeout(limit, ask).await.unwrap_or(Some(Missing::OpenRequests))
    }
}

#[async_trait::async_trait]
impl Nodes for DrainBarrier {
    fn own_id(&self) -> u64 {
        self.control.node_id()
    }

    fn live(&self) -> Vec<u64> {
        // If the health cannot be read, all nodes are asked.
        let health = self.control.nodes().node_health().unwrap_or_default();
        let mut nodes = self.peers.managers();
        nodes.retain(|id| {
            *id != self.own_id() && health.get(id).is_none_or(|it| it.state == Health::Ready)
        });
        nodes.push(self.own_id());
        nodes
    }

    async fn wait_for_local(&self, version: u64) {
        self.applied.wait_for_local(version).await;
    }

    async fn ask(&self, node: u64, revision: u64) -> Answer {
        let applied = if node == self.own_id() {
            Ok(self.applied.wait_for_revision(revision).await)
        } else {
            self.peers.wait_for_dns_revision(node, revision).await
        };
        match applied {
            Ok(applied) if applied >= revision => Answer::Applied,
            Ok(_) => Answer::Behind,
            Err(error) => {
                tracing::debug!(node, %error, "cannot check with a node before stopping a container");
                Answer::Silent
            }
        }
    }

    async fn wait_for_lost_quorum(&self) {
        let mut leadership = self.control.store().leadership();
        while leadership.wait_for(|it| it.leader.is_none()).await.is_ok() {
            let elected = async { leadership.wait_for(|it| it.leader.is_some()).await.is_ok() };
            if !timeout(ELECTION_TIME, elected).await.unwrap_or(false) {
                return;
            }
        }
    }
}

/// Waits until all connections to these addresses have been idle for a second.
async fn wait_until_idle(addresses: &[IpAddr]) -> Option<Missing> {
    let deadline = Instant::now() + IDLE_WAIT_TIMEOUT;
    let mut ticker = tokio::time::interval(POLL_INTERVAL);
    loop {
        ticker.tick().await;
        let activity = match connection_activity(addresses) {
            Ok(activity) => activity,
            // A host without connection tracking has no rules that forward clients either.
            Err(error) => {
                tracing::debug!(error = %error_chain(&error), "cannot wait for open connections to close");
                return None;
            }
        };

        if !activity.is_busy || Instant::now() >= deadline {
            return if activity.has_handshakes {
                Some(Missing::Handshakes)
            } else {
                activity.is_busy.then_some(Missing::BusyConnections)
            };
        }
    }
}
