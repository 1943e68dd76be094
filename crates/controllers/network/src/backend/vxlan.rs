//! The kernel VXLAN backend.

use std::net::{IpAddr, SocketAddr};

use smr_host_net::{HostPlan, Vxlan};
use smr_mesh::{DEFAULT_PORT, Lease, NetworkConfig, Plan, PlanInput, vxlan_peers};
use smr_wire::NetworkPeer;

use super::{Backend, LeaseInput, routed_peer};

/// The default VXLAN network identifier, the same as flannel's.
const DEFAULT_VNI: u32 = 1;
/// The default UDP port, the same as flannel's.
const DEFAULT_VXLAN_PORT: u16 = 8472;

/// The VXLAN backend, whose kernel device is created as part of the host plan.
pub(super) struct VxlanBackend;

fn vni(network: &NetworkConfig) -> u32 {
    network.backend.vni.unwrap_or(DEFAULT_VNI)
}

impl Backend for VxlanBackend {
    fn kind(&self) -> &'static str {
        "vxlan"
    }

    fn set_port(&self, network: &mut NetworkConfig, port: u16) {
        // The default of `overlay.port` is WireGuard's.
        if port != DEFAULT_PORT {
            network.backend.port = Some(port);
        }
    }

    fn port(&self, _: u16, network: Option<&NetworkConfig>) -> u16 {
        network.and_then(|it| it.backend.port).unwrap_or(DEFAULT_VXLAN_PORT)
    }

    fn lease(&self, input: &LeaseInput<'_>) -> Lease {
        Lease::vxlan(input.node, input.public, vni(input.network), Vxlan::mac_of(input.node))
    }

    fn adapt_plan(
        &self,
        public: IpAddr,
        view: &PlanInput<'_>,
        plan: &mut Plan,
        host: &mut HostPlan,
    ) -> Vec<NetworkPeer> {
        let (peers, problems) = vxlan_peers(view);
        let port = self.port(0, Some(view.config));
        let routed_peers = peers
            .iter()
            .map(|it| routed_peer(view, &it.subnet, SocketAddr::new(it.remote, port).to_string()))
            .collect();
        plan.problems = problems;
        host.routes.clear();
        host.vxlan = Some(Vxlan {
            vni: vni(view.config),
            port,
            local: public,
            interface: None,
            mac: Vxlan::mac_of(view.me),
            peers,
        });
        routed_peers
    }
}
