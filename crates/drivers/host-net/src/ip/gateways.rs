//! Direct routes to other nodes, for the `host-gw` backend.

use std::collections::BTreeSet;

use super::{DesiredRoute, Link, Route, RouteNetlink, is_ours, read_route};
use crate::{EnsureOutcome, HostError, HostPlan, Warning, sysctl};

impl RouteNetlink {
    /// Adds routes to the subnets of on-link nodes, for a backend without a device.
    pub(crate) async fn ensure_gateways(
        &self,
        links: &[Link],
        plan: &HostPlan,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let addresses = self.addresses().await?;
        let others: Vec<Route> = self
            .all_routes()
            .await?
            .iter()
            .filter(|message| !is_ours(message))
            .filter_map(read_route)
            .collect();
        let mut wanted: BTreeSet<DesiredRoute> = BTreeSet::new();
        for (subnet, gateway) in &plan.gateways {
            // Keep the administrator's own route to the subnet.
            if others.iter().any(|route| route.network == *subnet) {
                continue;
            }
            let on_link = addresses
                .iter()
                .filter(|(_, own)| own.contains(gateway) && own.addr() != *gateway)
                .max_by_key(|(_, own)| own.prefix_len());
            if let Some((message, _)) = on_link {
                wanted.insert((*subnet, Some(*gateway), message.header.index));
                continue;
            }
            let covers_subnet =
                |route: &Route| route.network.prefix_len() > 0 && route.network.contains(subnet);
            if !others.iter().any(covers_subnet) {
                outcome.warnings.push(Warning::NoRoute { subnet: *subnet, gateway: *gateway });
            }
        }
        let used: BTreeSet<u32> = wanted.iter().map(|(_, _, interface)| *interface).collect();
        for link in links.iter().filter(|link| used.contains(&link.index)) {
            sysctl::warn_forwarding(&link.name, outcome);
        }
        self.ensure_routes(wanted, &[], outcome).await
    }
}
