//! The wait before a container stops, and its result.
//!
//! A stop cannot wait forever, so a drain may end while clients can still reach the container. A
//! request that is lost then must be traceable: the result names everything that was missing, and
//! becomes an event of the replica.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_control::Control;
use smr_model::{Event, Kind, ObjectKey, ReplicaKey};
use tokio::sync::watch;

use crate::reporter::StoredPosition;

/// The most causes that one event lists, which bounds its size in a large cluster.
const MAX_LISTED_CAUSES: usize = 10;

/// A container that is about to stop and has been removed from this node's endpoints.
#[derive(Debug, Clone)]
pub struct Withdrawn {
    /// The replica.
    pub replica: ReplicaKey,
    /// The addresses it was serving on.
    pub addresses: Vec<IpAddr>,
    /// The number of the [`LocalEndpoints`](smr_endpoints::LocalEndpoints) update that removed them.
    pub sequence: u64,
    /// The container's grace period, which also limits the wait for its open requests.
    pub stop_timeout: Duration,
    pub(crate) stored: watch::Receiver<StoredPosition>,
}

impl Withdrawn {
    /// Waits until the withdrawal is stored, and returns a revision that includes it. Returns `None`
    /// if statuses are no longer stored.
    pub async fn revision(&self) -> Option<u64> {
        let mut stored = self.stored.clone();
        let (_, revision) = *stored.wait_for(|(last, _)| *last >= self.sequence).await.ok()?;
        Some(revision)
    }
}

/// How a drain ended.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
pub enum Drained {
    /// No node sends clients to the container, and those that it had are done.
    Complete,
    /// The stop may cost requests.
    Incomplete(BTreeSet<Missing>),
}

impl FromIterator<Missing> for Drained {
    fn from_iter<I: IntoIterator<Item = Missing>>(causes: I) -> Self {
        let missing: BTreeSet<Missing> = causes.into_iter().collect();
        if missing.is_empty() { Self::Complete } else { Self::Incomplete(missing) }
    }
}

/// Something that a drain stopped waiting for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Missing {
    /// The withdrawal was not stored, so no other node knows of it.
    NotStored,
    /// The node with this ID answered that it, or one of its workers, has not applied the withdrawal.
    Late(u64),
    /// The node with this ID did not answer. Its kernel rules outlive its process.
    Unreachable(u64),
    /// A connection to the container was half-open.
    Handshakes,
    /// A connection to the container still carried packets.
    BusyConnections,
    /// A proxy had a request open at the container.
    OpenRequests,
}

impl Missing {
    fn label(self) -> &'static str {
        match self {
            Self::NotStored => "not_stored",
            Self::Late(_) => "late",
            Self::Unreachable(_) => "unreachable",
            Self::Handshakes => "handshakes",
            Self::BusyConnections => "busy_connections",
            Self::OpenRequests => "open_requests",
        }
    }

    /// Returns whether some node may still send new clients to the container.
    fn admits_new_clients(self) -> bool {
        match self {
            Self::NotStored | Self::Late(_) | Self::Unreachable(_) => true,
            Self::Handshakes | Self::BusyConnections | Self::OpenRequests => false,
        }
    }

    fn describe(self, names: &BTreeMap<u64, String>) -> String {
        let name = |node: u64| names.get(&node).cloned().unwrap_or_else(|| node.to_string());
        match self {
            Self::NotStored => "the other nodes were not told, because the cluster had no quorum \
                                or was too slow"
                .to_owned(),
            Self::Late(node) => {
                format!("node `{}` or a worker of it had not replaced its rules", name(node))
            }
            Self::Unreachable(node) => format!("node `{}` did not answer", name(node)),
            Self::Handshakes => "a client had not finished its handshake".to_owned(),
            Self::BusyConnections => "connections were still busy".to_owned(),
            Self::OpenRequests => "requests were still open after `stopTimeout`".to_owned(),
        }
    }
}

/// A hook into the network layer that waits for a withdrawal to propagate.
#[async_trait::async_trait]
pub trait DrainBarrier: Send + Sync {
    /// Waits, for a limited time, until no client uses the container any more.
    async fn drained(&self, withdrawn: Withdrawn) -> Drained;

    /// Waits until this node's DNS answers from that version of the
    /// [`LocalEndpoints`](smr_endpoints::LocalEndpoints), or a later one.
    async fn resolves(&self, version: u64);
}

/// A pending drain that a stop must wait for.
pub(crate) struct Drain {
    pub(crate) barrier: Arc<dyn DrainBarrier>,
    pub(crate) withdrawn: Withdrawn,
}

impl Drain {
    /// Waits for the drain. Counts and logs an incomplete one, and returns its event.
    pub(crate) async fn wait(self, control: &Control) -> Option<Event> {
        let replica = self.withdrawn.replica.clone();
        let Drained::Incomplete(missing) = self.barrier.drained(self.withdrawn).await else {
            return None;
        };

        for cause in missing.iter().map(|it| it.label()).collect::<BTreeSet<_>>() {
            metrics::counter!("smr_incomplete_drains_total", "cause" => cause).increment(1);
        }
        if missing.iter().any(|it| it.admits_new_clients()) {
            metrics::counter!("smr_late_drains_total").increment(1);
        }

        let message = describe(&missing, &control.nodes().node_names().unwrap_or_default());
        tracing::warn!(%replica, "{replica}: {message}");
        Some(Event {
            revision: 0,
            kind: "drain_incomplete".to_owned(),
            object: ObjectKey::new(Kind::Containers, &replica.group, replica.generated_name()),
            time: Timestamp::now(),
            node: String::new(),
            message,
        })
    }
}

fn describe(missing: &BTreeSet<Missing>, names: &BTreeMap<u64, String>) -> String {
    let mut causes: Vec<String> =
        missing.iter().take(MAX_LISTED_CAUSES).map(|it| it.describe(names)).collect();
    if missing.len() > MAX_LISTED_CAUSES {
        causes.push(format!("and {} more", missing.len() - MAX_LISTED_CAUSES));
    }
    format!("its stop may have cost requests: {}", causes.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_message_names_each_cause_up_to_a_limit() {
        let names = BTreeMap::from([(2, "edge".to_owned())]);
        assert_eq!(
            describe(&[Missing::Handshakes, Missing::Unreachable(2)].into(), &names),
            "its stop may have cost requests: node `edge` did not answer; a client had not finished \
             its handshake"
        );

        let many = describe(&(1..=100).map(Missing::Unreachable).collect(), &names);
        assert!(many.ends_with("node `10` did not answer; and 90 more"), "{many}");
    }
}
