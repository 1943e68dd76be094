//! The overlay backends, behind a trait that covers their differences.

mod host_gw;
mod vxlan;
mod wireguard;

use std::{collections::BTreeSet, net::IpAddr, sync::Arc};

use async_trait::async_trait;
use smr_config::Backend as BackendName;
use smr_host_net::{EnsureOutcome, HostNet, HostPlan, Warning};
use smr_mesh::{
    Lease, NetworkConfig, Plan, PlanInput, SubnetKey, TransitPath, peers_keep_client_address,
    rotation::AnnouncedKeys, transit_peers,
};
use smr_overlay::device::PrivateKey;
use smr_wire::NetworkPeer;

use crate::{NetworkContext, node_subnet::NodeSubnet, tunnel::TunnelDevice};

/// The input for building a node's lease.
pub(crate) struct LeaseInput<'a> {
    /// The node ID.
    pub(crate) node: u64,
    /// The address that other nodes send to.
    pub(crate) public: IpAddr,
    /// `overlay.port`.
    pub(crate) port: u16,
    /// The cluster's network configuration.
    pub(crate) network: &'a NetworkConfig,
    /// The node's WireGuard keys.
    pub(crate) keys: AnnouncedKeys,
}

/// A transport for packets between nodes.
#[async_trait]
pub(crate) trait Backend: Send + Sync {
    /// Returns flannel's name for the backend.
    fn kind(&self) -> &'static str;

    /// Returns whether container traffic is encrypted and authenticated in transit.
    fn is_encrypted(&self) -> bool {
        false
    }

    /// Returns whether routes to other nodes may be managed by the administrator.
    fn allows_admin_routes(&self) -> bool {
        false
    }

    /// Returns whether packets with a source outside the overlay can travel between nodes, and their
    /// replies can find the way back.
    fn keeps_client_address(&self) -> bool {
        false
    }

    /// Stores `overlay.port` in the configuration of a new network.
    fn set_port(&self, network: &mut NetworkConfig, port: u16);

    /// Returns the UDP port that other nodes send to, or 0 if there is none. `own` is this node's
    /// configured port.
    fn port(&self, own: u16, network: Option<&NetworkConfig>) -> u16;

    /// Builds this node's lease.
    fn lease(&self, input: &LeaseInput<'_>) -> Lease;

    /// Creates the device that carries packets. Returns `None` if that fails or the host plan alone
    /// sets up the transport.
    async fn create_device(
        &self,
        context: &NetworkContext,
        host: Option<&HostNet>,
        subnet: &NodeSubnet,
        key: &PrivateKey,
    ) -> Option<Arc<TunnelDevice>> {
        let _ = (context, host, subnet, key);
        None
    }

    /// Adapts the plans, which assume WireGuard, to this backend. Returns the peers that are
    /// reached through kernel routes. `public` is the address that other nodes send to.
    fn adapt_plan(
        &self,
        public: IpAddr,
        view: &PlanInput<'_>,
        plan: &mut Plan,
        host: &mut HostPlan,
    ) -> Vec<NetworkPeer> {
        let _ = (public, view, plan, host);
        Vec::new()
    }
}

/// Returns the backend for a value of `overlay.backend`.
pub(crate) fn for_kind(kind: BackendName) -> &'static dyn Backend {
    match kind {
        BackendName::Wireguard => &wireguard::Wireguard { in_kernel: false },
        BackendName::WireguardKernel => &wireguard::Wireguard { in_kernel: true },
        BackendName::Vxlan => &vxlan::VxlanBackend,
        BackendName::HostGw => &host_gw::HostGwBackend,
    }
}

/// Returns the path to other nodes for published ports, or `None` if this node has no IPv4 address
/// to send from. `host` is the plan after [`Backend::adapt_plan`].
pub(crate) fn transit_path(
    backend: &dyn Backend,
    subnet: &NodeSubnet,
    view: &PlanInput<'_>,
    host: &HostPlan,
) -> Option<TransitPath> {
    let source = match subnet.public {
        _ if !host.device.is_empty() => subnet.subnet.v4.network(),
        IpAddr::V4(public) => public,
        IpAddr::V6(_) => return None,
    };
    Some(TransitPath {
        device: host.device.clone(),
        source,
        keeps_client_address: backend.keeps_client_address() && peers_keep_client_address(view),
        peers: transit_peers(view),
    })
}

/// Returns the values of `overlay.backend` that are compatible with a network, for error messages.
pub(crate) fn compatible_names(network: &NetworkConfig) -> &str {
    match network.backend.family() {
        "wireguard" => "wireguard` or `wireguard-kernel",
        other => other,
    }
}

/// Logs a startup warning if the backend does not encrypt.
pub(crate) fn warn_if_unencrypted(kind: BackendName) {
    if !for_kind(kind).is_encrypted() {
        tracing::warn!(
            "overlay backend `{}` does not encrypt traffic: anyone on the path between two nodes can read and modify \
             container traffic",
            kind.as_str()
        );
    }
}

/// Returns the host's warnings. A missing device is omitted if the failure to create it was already
/// reported.
pub(crate) fn warnings(outcome: &EnsureOutcome, is_device_missing: bool) -> Vec<String> {
    let is_reported = |it: &&Warning| !(is_device_missing && matches!(it, Warning::NoDevice(_)));
    outcome.warnings.iter().filter(is_reported).map(ToString::to_string).collect()
}

/// Returns the names of planned bridges that are missing on the host.
pub(crate) fn lost_bridges(outcome: &EnsureOutcome) -> BTreeSet<String> {
    let lost = outcome.warnings.iter().filter_map(|warning| match warning {
        Warning::NoBridge(name) => Some(name.clone()),
        _ => None,
    });
    lost.collect()
}

/// Describes a peer that is reached through a kernel route.
fn routed_peer(view: &PlanInput<'_>, subnet: &ipnet::IpNet, endpoint: String) -> NetworkPeer {
    let key = SubnetKey::parse(&subnet.to_string().replace('/', "-")).ok();
    NetworkPeer {
        node: key.and_then(|key| view.leases.get(&key)).and_then(Lease::node),
        endpoint,
        allowed_ips: vec![subnet.to_string()],
        ..NetworkPeer::default()
    }
}

#[cfg(test)]
mod tests {
    use smr_mesh::{Leases, Reports};

    use super::*;

    fn adapted_plan(backend: BackendName, lease: Lease) -> (Plan, HostPlan, Vec<NetworkPeer>) {
        let network =
            NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, for_kind(backend).kind());
        let subnet = SubnetKey::parse("10.10.2.0-24").unwrap();
        let leases: Leases = [(subnet, lease)].into();
        let (reports, down) = (Reports::new(), BTreeSet::new());
        let view = PlanInput {
            restricted: &Default::default(),
            me: 1,
            config: &network,
            leases: &leases,
            reports: &reports,
            down: &down,
        };
        let mut plan = smr_mesh::plan(&view);
        let mut host = HostPlan {
            device: "smr0".to_owned(),
            routes: plan.routes.clone(),
            device_only: true,
            ..HostPlan::default()
        };
        let known =
            for_kind(backend).adapt_plan([10, 77, 0, 1].into(), &view, &mut plan, &mut host);
        (plan, host, known)
    }

    #[test]
    fn vxlan_has_a_device_with_peers() {
        let lease = Lease::vxlan(2, [10, 77, 0, 2].into(), 1, [2, 0, 0, 0, 0, 2]);
        let (plan, host, known) = adapted_plan(BackendName::Vxlan, lease);
        assert_eq!((host.device.as_str(), host.device_only, host.routes.len()), ("smr0", true, 0));
        let vxlan = host.vxlan.unwrap();
        assert_eq!((vxlan.vni, vxlan.port, vxlan.peers.len()), (1, 8472, 1));
        assert_eq!((known[0].node, known[0].endpoint.as_str()), (Some(2), "10.77.0.2:8472"));
        assert!(plan.problems.is_empty());
    }

    #[test]
    fn host_gw_has_gateways_and_no_device() {
        let (plan, host, known) =
            adapted_plan(BackendName::HostGw, Lease::host_gw(2, [10, 77, 0, 2].into()));
        assert_eq!((host.device.as_str(), host.device_only, host.gateways.len()), ("", false, 1));
        assert_eq!((known[0].node, known[0].endpoint.as_str()), (Some(2), "10.77.0.2"));
        assert!(plan.problems.is_empty());
    }
}
