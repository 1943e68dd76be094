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
