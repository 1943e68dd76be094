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

use crate::{
    drain::{Drain, DrainBarrier, Withdrawn},
    reporter::StoredPosition,
};

/// The publisher of this node's replica endpoints.
pub(crate) struct EndpointPublisher {
    endpoints: watch::Sender<Arc<LocalEndpoints>>,
    drain_barrier: Option<Arc<dyn DrainBarrier>>,
    stored: watch::Sender<StoredPosition>,
    sequence: u64,
    /// The last withdrawal of each replica. Clients may still be directed to its addresses.
    withdrawn: BTreeMap<ReplicaKey, Withdrawal>,
}

struct Withdrawal {
    /// The number of the report that withdrew the addresses.
    sequence: u64,
    addresses: Vec<IpAddr>,
    /// Whether an action has begun to wait for it.
    is_draining: bool,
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
            endpoints.set_role(key, status.role);
            if !status.addresses.is_empty() {
                endpoints.containers.insert(key.clone(), vec![status.addresses.clone()]);
            }
            endpoints.unready.extend(unready_addresses(status).map(|it| (key.clone(), it.clone())));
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
        let unready = status.and_then(unready_addresses);
        let role = status.and_then(|status| status.role);
        let mut removed = None;
        self.endpoints.send_if_modified(|endpoints| {
            let before = endpoints.replicas.get(key);
            if before == serving
                && endpoints.unready.get(key) == unready
                && endpoints.conditions.get(key) == condition.as_ref()
                && endpoints.exposed.get(key) == exposed.as_ref()
                && endpoints.roles.get(key) == role.as_ref()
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
            endpoints.set_role(key, role);
            match unready {
                Some(addresses) => endpoints.unready.insert(key.clone(), addresses.clone()),
                None => endpoints.unready.remove(key),
            };
            match serving {
                Some(serving) => endpoints.replicas.insert(key.clone(), serving.clone()),
                None => endpoints.replicas.remove(key),
            };
            true
        });
        if status.is_none() {
            self.withdrawn.remove(key);
        } else if let Some(addresses) = removed {
            self.withdrawn
                .insert(key.clone(), Withdrawal { sequence, addresses, is_draining: false });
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

    /// Returns what a readiness check must wait for. Until the node's DNS knows a new container, the name
    /// of its service leads it to its predecessor, which would answer the check.
    pub(crate) fn names_known(
        &self,
        key: &ReplicaKey,
        action: &Action,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let endpoints = self.endpoints.borrow();
        let is_first_check =
            matches!(action, Action::Readiness { .. }) && endpoints.unready.contains_key(key);
        let barrier = self.drain_barrier.clone().filter(|_| is_first_check)?;
        let version = endpoints.version;
        Some(async move { barrier.resolves(version).await })
    }

    /// Returns the drain that must finish before this action starts, if the action stops
    /// containers.
    pub(crate) fn drain(&mut self, key: &ReplicaKey, action: &Action) -> Option<Drain> {
        let (Action::Stop { timeout, .. }
        | Action::RemoveOld { timeout, .. }
        | Action::Remove { timeout, .. }) = action
        else {
            return None;
        };
        self.drain_before_stop(key, *timeout)
    }

    /// Returns the drain that must finish before a container with this grace period stops.
    pub(crate) fn drain_before_stop(
        &mut self,
        key: &ReplicaKey,
        stop_timeout: Duration,
    ) -> Option<Drain> {
        let withdrawal = self.withdrawn.get_mut(key)?;
        withdrawal.is_draining = true;
        let withdrawn = Withdrawn {
            replica: key.clone(),
            addresses: withdrawal.addresses.clone(),
            sequence: withdrawal.sequence,
            stop_timeout,
            stored: self.stored.subscribe(),
        };
        Some(Drain { barrier: self.drain_barrier.clone()?, withdrawn })
    }

    /// Clears the withdrawal once an action that stops containers has finished. One that was made
    /// during the action concerns another container, and stays for the next stop.
    pub(crate) fn action_finished(&mut self, key: &ReplicaKey, kind: ActionKind) {
        if stops_containers(kind) && self.withdrawn.get(key).is_some_and(|it| it.is_draining) {
            self.withdrawn.remove(key);
        }
    }
}

fn unready_addresses(status: &ReplicaStatus) -> Option<&BTreeMap<String, String>> {
    Some(&status.addresses).filter(|it| status.state.awaits_readiness() && !it.is_empty())
}

fn stops_containers(kind: ActionKind) -> bool {
    matches!(kind, ActionKind::Stop | ActionKind::RemoveOld | ActionKind::Remove)
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    #[test]
    fn a_successor_is_published_as_unready_before_its_status_is_stored() {
        let key = ReplicaKey::new("shop", "web", 1);
        let mut publisher =
            EndpointPublisher::new(std::iter::empty(), None, watch::channel((0, 0)).0);
        let endpoints = publisher.subscribe();
        let mut status = ReplicaStatus::new(key.clone(), "n1", 1, Timestamp::UNIX_EPOCH);
        status.serving.insert("cluster".to_owned(), "10.0.0.2".to_owned());
        publisher.publish(&key, Some(&status));

        status.state = smr_model::ReplicaState::ReadinessCheck;
        status.addresses.insert("cluster".to_owned(), "10.0.0.3".to_owned());
        let version = publisher.publish(&key, Some(&status));
        assert_eq!(endpoints.borrow().unready[&key], status.addresses);
        assert_eq!(endpoints.borrow().version, version);

        status.state = smr_model::ReplicaState::Running;
        publisher.publish(&key, Some(&status));
        assert!(endpoints.borrow().unready.is_empty());
    }

    #[test]
    fn a_withdrawal_during_the_stop_of_another_container_is_kept() {
        let key = ReplicaKey::new("shop", "web", 1);
        let mut publisher =
            EndpointPublisher::new(std::iter::empty(), None, watch::channel((0, 0)).0);
        let mut status = ReplicaStatus::new(key.clone(), "n1", 1, Timestamp::UNIX_EPOCH);
        status.serving.insert("cluster".to_owned(), "10.0.0.2".to_owned());
        publisher.publish(&key, Some(&status));
        status.serving.clear();
        publisher.publish(&key, Some(&status));

        publisher.action_finished(&key, ActionKind::RemoveOld);
        assert!(publisher.withdrawn.contains_key(&key));
    }
}
