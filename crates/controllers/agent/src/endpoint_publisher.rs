//! Publishes the serving containers of replicas and drains them before they stop.
//!
//! Clients would get connection errors if a container stopped while DNS or load-balancing rules
//! still pointed to it. So its addresses are withdrawn first, and the stop waits, with a timeout,
//! until the withdrawal has propagated.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use smr_endpoints::{Condition, ExposedPorts, LocalEndpoints};
use smr_model::{ReplicaKey, ReplicaStatus};
use smr_reconcile::{Action, ActionKind};
use tokio::sync::watch;

use crate::reporter::StoredPosition;

/// How long a stop waits for the withdrawal to be stored, which cannot happen without a quorum.
const STORE_TIMEOUT: Duration = Duration::from_secs(1);

/// A container that is about to stop and has been removed from this node's endpoints.
#[derive(Debug, Clone)]
pub struct Withdrawn {
    /// The replica.
    pub replica: ReplicaKey,
    /// The addresses it was serving on.
    pub addresses: Vec<IpAddr>,
    /// The number of the [`LocalEndpoints`] update that removed them.
    pub sequence: u64,
    /// The keyspace revision at which other nodes see the withdrawal; `None` if it could not be
    /// stored.
    pub revision: Option<u64>,
    /// The container's grace period, which also limits the wait for its open requests.
    pub stop_timeout: Duration,
}

/// A hook into the network layer that waits for a withdrawal to propagate.
#[async_trait::async_trait]
pub trait DrainBarrier: Send + Sync {
    /// Resolves when no client is directed to the container any more, or after a timeout.
    async fn drained(&self, withdrawn: Withdrawn);
}

/// The publisher of this node's replica endpoints.
pub(crate) struct EndpointPublisher {
    endpoints: watch::Sender<Arc<LocalEndpoints>>,
    drain_barrier: Option<Arc<dyn DrainBarrier>>,
    stored: watch::Sender<StoredPosition>,
    sequence: u64,
    /// By replica, the number of the last report that withdrew addresses, and those addresses.
    /// Clients may still be directed to them.
    withdrawn: BTreeMap<ReplicaKey, (u64, Vec<IpAddr>)>,
}

/// A pending drain that a stop must wait for.
pub(crate) struct Drain {
    drain_barrier: Arc<dyn DrainBarrier>,
    stored: watch::Receiver<StoredPosition>,
    withdrawn: Withdrawn,
}

impl Drain {
    /// Waits until the container's addresses are no longer advertised.
    pub(crate) async fn wait(mut self) {
        let sequence = self.withdrawn.sequence;
        let is_stored = self.stored.wait_for(|(last_sequence, _)| *last_sequence >= sequence);
        self.withdrawn.revision = match tokio::time::timeout(STORE_TIMEOUT, is_stored).await {
            Ok(Ok(stored)) => {
                let (_, revision) = *stored;
                Some(revision)
            }
            _ => None,
        };
        self.drain_barrier.drained(self.withdrawn).await;
    }
}

impl EndpointPublisher {
    /// Creates a publisher from the last stored statuses.
    pub(crate) fn new<'a>(
        statuses: impl Iterator<Item = (&'a ReplicaKey, &'a ReplicaStatus)>,
        drain_barrier: Option<Arc<dyn DrainBarrier>>,
        stored: watch::Sender<StoredPosition>,
    ) -> Self {
        let mut endpoints = LocalEndpoints::default();
        for (key, status) in statuses {
            if !status.serving.is_empty() {
                endpoints.replicas.insert(key.clone(), status.serving.clone());
            }
            endpoints.set_exposed(key, ExposedPorts::from_status(status));
            endpoints.set_condition(key, Condition::from_status(status));
            if !status.addresses.is_empty() {
                endpoints.containers.insert(key.clone(), vec![status.addresses.clone()]);
            }
        }
        let (endpoints, _) = watch::channel(Arc::new(endpoints));
        Self { endpoints, drain_barrier, stored, sequence: 0, withdrawn: BTreeMap::new() }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<Arc<LocalEndpoints>> {
        self.endpoints.subscribe()
    }

    /// Publishes the endpoints of a status before it is stored, and returns the report's sequence
    /// number.
    pub(crate) fn publish(&mut self, key: &ReplicaKey, status: Option<&ReplicaStatus>) -> u64 {
        self.sequence += 1;
        let sequence = self.sequence;
        let serving = status.map(|status| &status.serving).filter(|serving| !serving.is_empty());
        let exposed = status.and_then(ExposedPorts::from_status);
        let condition = status.and_then(Condition::from_status);
        let mut removed = None;
        self.endpoints.send_if_modified(|endpoints| {
            let before = endpoints.replicas.get(key);
            if before == serving
                && endpoints.conditions.get(key) == condition.as_ref()
                && endpoints.exposed.get(key) == exposed.as_ref()
            {
                return false;
            }
            removed = before.filter(|_| before != serving).map(|before| {
                before.values().filter_map(|it| it.parse().ok()).collect::<Vec<IpAddr>>()
            });
            let endpoints = Arc::make_mut(endpoints);
            endpoints.version = sequence;
            endpoints.set_exposed(key, exposed);
            endpoints.set_condition(key, condition);
            match serving {
                Some(serving) => endpoints.replicas.insert(key.clone(), serving.clone()),
                None => endpoints.replicas.remove(key),
            };
            true
        });
        if status.is_none() {
            self.withdrawn.remove(key);
        } else if let Some(addresses) = removed {
            self.withdrawn.insert(key.clone(), (sequence, addresses));
        }
        sequence
    }

    /// Publishes the addresses of the containers of a replica.
    pub(crate) fn publish_containers(
        &mut self,
        key: ReplicaKey,
        addresses: Vec<BTreeMap<String, String>>,
    ) {
        self.endpoints.send_if_modified(|endpoints| {
            if endpoints.containers.get(&key).map_or(&[][..], Vec::as_slice) == addresses {
                return false;
            }
            let containers = &mut Arc::make_mut(endpoints).containers;
            if addresses.is_empty() {
                containers.remove(&key);
            } else {
                containers.insert(key, addresses);
            }
            true
        });
    }

    /// Returns the drain that must finish before this action starts, if the action stops
    /// containers.
    pub(crate) fn drain(&self, key: &ReplicaKey, action: &Action) -> Option<Drain> {
        let (Action::Stop { timeout, .. }
        | Action::RemoveOld { timeout, .. }
        | Action::Remove { timeout, .. }) = action
        else {
            return None;
        };
        let (sequence, addresses) = self.withdrawn.get(key)?.clone();
        let drain_barrier = self.drain_barrier.clone()?;
        let withdrawn = Withdrawn {
            replica: key.clone(),
            addresses,
            sequence,
            revision: None,
            stop_timeout: *timeout,
        };
        Some(Drain { drain_barrier, stored: self.stored.subscribe(), withdrawn })
    }

    /// Clears the withdrawal once an action that stops containers has finished.
    pub(crate) fn action_finished(&mut self, key: &ReplicaKey, kind: ActionKind) {
        if stops_containers(kind) {
            self.withdrawn.remove(key);
        }
    }
}

fn stops_containers(kind: ActionKind) -> bool {
    matches!(kind, ActionKind::Stop | ActionKind::RemoveOld | ActionKind::Remove)
}
