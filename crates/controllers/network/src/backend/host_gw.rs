//! Flannel's `host-gw` backend: plain routing without encapsulation.

use std::net::IpAddr;

use smr_host_net::HostPlan;
use smr_mesh::{Lease, NetworkConfig, Plan, PlanInput, gateways};
use smr_wire::NetworkPeer;

use super::{Backend, LeaseInput, routed_peer};

/// The backend that adds routes to on-link nodes. Routes to other nodes are up to the
/// administrator.
pub(super) struct HostGwBackend;

impl Backend for HostGwBackend {
    fn kind(&self) -> &'static str {
        "host-gw"
    }

    fn allows_admin_routes(&self) -> bool {
        true
    }

    fn set_port(&self, _: &mut NetworkConfig, _: u16) {}

    fn port(&self, _: u16, _: Option<&NetworkConfig>) -> u16 {
        0
    }

    fn lease(&self, input: &LeaseInput<'_>) -> Lease {
        Lease::host_gw(input.node, input.public)
    }

    fn adapt_plan(
        &self,
        _: IpAddr,
        view: &PlanInput<'_>,
        plan: &mut Plan,
        host: &mut HostPlan,
    ) -> Vec<NetworkPeer> {
        let (routes, problems) = gateways(view);
        let routed_peers =
            routes.iter().map(|(subnet, at)| routed_peer(view, subnet, at.to_string())).collect();
        plan.problems = problems;
        host.device.clear();
        host.addresses.clear();
        host.routes.clear();
        host.device_only = false;
        // `alloc` only leases subnets and leaves all routes to the administrator.
        if view.config.backend.kind != "alloc" {
            host.gateways = routes;
        }
        routed_peers
    }
}
