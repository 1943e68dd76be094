//! Decides what the proxy does about nodes that it cannot reach.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use smr_mesh::NodeNumber;

use crate::{Backend, RoutePlan};

/// A node has been silent for at least this long when the overlay reports it as unreachable.
const DETECTION_TIME: Duration = Duration::from_secs(1);

/// Tracks for how long nodes have been unreachable.
///
/// The leader declares a node down after `down_after`. That takes longer if the lost node was the
/// leader, and never happens without a quorum, so the proxy also measures the time itself.
#[derive(Debug, Default)]
pub struct Outages {
    unreachable_since: BTreeMap<u64, Duration>,
}

impl Outages {
    /// Returns the nodes that have been silent for `down_after`, and when the next one will be.
    pub fn update(
        &mut self,
        unreachable: &BTreeSet<u64>,
        down_after: Duration,
        now: Duration,
    ) -> (BTreeSet<u64>, Option<Duration>) {
        let since = |node: &u64| (*node, self.unreachable_since.get(node).copied().unwrap_or(now));
        self.unreachable_since = unreachable.iter().map(since).collect();
        let patience = down_after.saturating_sub(DETECTION_TIME);
        let deadlines = self.unreachable_since.iter().map(|(node, at)| (*node, *at + patience));
        let lost = deadlines.clone().filter(|(_, at)| *at <= now).map(|(node, _)| node).collect();
        (lost, deadlines.map(|(_, at)| at).filter(|at| *at > now).min())
    }
}

/// Returns whether the address of a [`Backend`] leads to one of these other nodes.
pub fn is_on_any(address: SocketAddr, nodes: &BTreeSet<u64>) -> bool {
    let SocketAddr::V4(address) = address else { return false };
    nodes.iter().any(|node| NodeNumber::from_id(*node).range().contains(address.ip()))
}

/// Returns whether this node's own connectivity keeps it from forwarding any request.
///
/// One route that works is enough, and so is a cluster without ready replicas. Otherwise the failure
/// of one application would make all nodes fail their health checks, and take the others with it.
pub fn is_isolated(routes: &[RoutePlan], unreachable: &BTreeSet<u64>, lacks_overlay: bool) -> bool {
    let forwarding = || routes.iter().filter(|it| it.route.redirect.is_empty());
    let is_reachable = |backend: &Backend| !is_on_any(backend.address, unreachable);
    let works =
        |it: &RoutePlan| !it.route.target.is_empty() || it.backends.iter().any(is_reachable);
    // Without the overlay, the plan omits the replicas on other nodes.
    forwarding().any(|it| lacks_overlay || !it.backends.is_empty()) && !forwarding().any(works)
}

/// Decides when a node that can forward no request refuses connections.
///
/// A client tries a host's next address only if its connection fails. But a node also looks isolated
/// while the only one with replicas restarts, or has died and is about to be replaced. Clients are
/// better off waiting for that, which can take longer while the node still has a leader.
#[derive(Debug, Default)]
pub struct Isolation {
    since: Option<Duration>,
    is_refusing: bool,
}

impl Isolation {
    /// How many times `down_after` a node with a leader waits.
    const PATIENCE_WITH_LEADER: u32 = 3;

    /// Takes the present state. Returns when to call again although nothing changes.
    pub fn update(
        &mut self,
        is_isolated: bool,
        has_leader: bool,
        down_after: Duration,
        now: Duration,
    ) -> Option<Duration> {
        self.since = is_isolated.then(|| self.since.unwrap_or(now));
        let patience = down_after * if has_leader { Self::PATIENCE_WITH_LEADER } else { 1 };

        let due_at = self.since.map(|since| since + patience);
        self.is_refusing = due_at.is_some_and(|at| self.is_refusing || at <= now);
        due_at.filter(|_| !self.is_refusing)
    }

    /// Returns whether the ports of routes must be closed.
    pub fn is_refusing(&self) -> bool {
        self.is_refusing
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use smr_model::{ReplicaKey, spec::Route};

    use super::*;

    #[test]
    fn a_node_is_lost_after_one_unbroken_outage_of_down_after() {
        let (mut outages, seconds) = (Outages::default(), Duration::from_secs);
        let mut at = |now, nodes: &[u64]| {
            let (lost, next) =
                outages.update(&nodes.iter().copied().collect(), seconds(5), seconds(now));
            (Vec::from_iter(lost), next.map(|it| it.as_secs()))
        };
        assert_eq!(at(10, &[2]), (vec![], Some(14)));
        assert_eq!(at(12, &[]), (vec![], None));
        assert_eq!(at(13, &[2]), (vec![], Some(17)));
        assert_eq!(at(15, &[2, 3]), (vec![], Some(17)));
        assert_eq!(at(17, &[2, 3]), (vec![2], Some(19)));
    }

    #[test]
    fn a_node_refuses_connections_only_during_an_isolation_that_has_lasted() {
        let (mut isolation, seconds) = (Isolation::default(), Duration::from_secs);
        let mut at = |now, is_isolated, has_leader| {
            let next = isolation.update(is_isolated, has_leader, seconds(5), seconds(now));
            (isolation.is_refusing(), next.map(|it| it.as_secs()))
        };
        assert_eq!(at(0, false, false), (false, None));
        assert_eq!(at(100, false, false), (false, None), "a lost quorum alone closes nothing");
        assert_eq!(at(100, true, true), (false, Some(115)));
        assert_eq!(at(102, true, false), (false, Some(105)));
        assert_eq!(at(105, true, false), (true, None));
        assert_eq!(at(106, true, true), (true, None));
        assert_eq!(at(107, false, false), (false, None));
        assert_eq!(at(110, true, true), (false, Some(125)));
        assert_eq!(at(125, true, true), (true, None));
    }

    #[test]
    fn a_node_is_isolated_only_if_no_route_works_and_the_network_is_to_blame() {
        let route = |nodes: &[u64]| {
            let backend = |node: &u64| Backend {
                replica: Arc::new(ReplicaKey::new("shop", "web", 1)),
                address: (NodeNumber::from_id(*node).range().addr(), 80).into(),
            };
            let backends = nodes.iter().map(backend).collect();
            RoutePlan {
                object: smr_model::ServiceKey::new("shop", "web"),
                route: Route::default(),
                backends,
            }
        };
        let unreachable = BTreeSet::from([2, 3]);
        assert!(is_isolated(&[route(&[2, 3]), route(&[])], &unreachable, false));
        assert!(!is_isolated(&[route(&[2, 3]), route(&[4])], &unreachable, false));
        assert!(!is_isolated(&[route(&[])], &unreachable, false));
        assert!(is_isolated(&[route(&[])], &BTreeSet::new(), true));
    }
}
