//! Traces the path from this node to a container, node or address, using this node's state.

use std::{collections::BTreeMap, net::IpAddr};

use smr_control::{Control, Error, NetworkState, read};
use smr_endpoints::{Endpoints, LocalEndpoints};
use smr_mesh::{Lease, Plan};
use smr_wire::{NetworkPeer, NetworkTrace, TraceStep};

use crate::{
    node_subnet::NodeSubnet,
    status::{NetworkShared, blocked_port_message, never_replied},
    trace_names::{NameTracer, Resolution},
};

/// Resolves a host name or address and traces the path to each target.
pub(crate) fn trace(
    shared: &NetworkShared,
    control: &Control,
    local: &LocalEndpoints,
    domain: &str,
    host: &str,
) -> Result<NetworkTrace, Error> {
    let mut endpoints = Endpoints::new(control.node_id());
    read(control.store(), &mut endpoints)?;
    let routed = shared.routed_addresses().borrow().clone();
    let mut resolution =
        NameTracer { endpoints: &endpoints, local, routed: &routed, domain }.explain(host);
    let is_service = !resolution.steps.is_empty() && endpoints.find_node(host).is_none();

    if let Some(node) = endpoints.find_node(host) {
        let state = control.network().state()?;
        let is_cluster_lease =
            |lease: &Lease| lease.node() == Some(node) && lease.network().is_none();
        let lease = state.leases.iter().find(|(_, lease)| is_cluster_lease(lease));
        resolution = Resolution::default();
        resolution.step("node", format!("`{}` is node {node}", endpoints.node_name(node)), true);
        resolution.targets.extend(lease.map(|(subnet, _)| IpAddr::from(subnet.gateway())));
    }

    let Resolution { mut steps, virtual_address, targets } = resolution;
    let all_ok = steps.iter().all(|step| step.ok);
    let mut step = |what: &str, detail: String, ok: bool| {
        steps.push(TraceStep { what: what.to_owned(), detail, ok });
    };
    if targets.is_empty() && all_ok {
        step(
            "name",
            format!("`{host}` does not resolve: no replica with that name is ready"),
            false,
        );
    }

    let state = control.network().state()?;
    let plan = shared.plan();
    let names: BTreeMap<u64, String> =
        control.nodes().members()?.into_iter().map(|member| (member.id, member.name)).collect();
    let peers = shared.peers(&names);
    let node_subnet = shared.node_subnet();
    let path = PathTracer {
        me: control.node_id(),
        endpoints: &endpoints,
        state,
        plan,
        peers,
        node_subnet,
    };

    for address in &targets {
        if is_service {
            step("replica", format!("{address} is ready"), true);
        } else if host.parse::<IpAddr>().is_err() {
            step("name", format!("`{host}` resolves to {address}"), true);
        }
        path.trace(address, &mut step);
    }

    let addresses = match virtual_address {
        Some(address) => vec![address.to_string()],
        None => targets.iter().map(ToString::to_string).collect(),
    };
    Ok(NetworkTrace { host: host.to_owned(), addresses, steps })
}

/// This node's view of the overlay, for tracing the path to an address.
struct PathTracer<'a> {
    me: u64,
    endpoints: &'a Endpoints,
    state: NetworkState,
    plan: Plan,
    peers: Vec<NetworkPeer>,
    node_subnet: Option<NodeSubnet>,
}

impl PathTracer<'_> {
    fn trace(&self, address: &IpAddr, step: &mut impl FnMut(&str, String, bool)) {
        let owner = self
            .state
            .leases
            .iter()
            .find(|(subnet, _)| subnet.networks().any(|network| network.contains(address)));
        let Some((subnet, lease)) = owner else {
            let is_in_overlay = self
                .node_subnet
                .as_ref()
                .is_some_and(|it| it.network.networks().iter().any(|net| net.contains(address)));
            if is_in_overlay {
                step("subnet", format!("no leased subnet contains {address}"), false);
            } else {
                let text = format!("{address} is outside the overlay: the host's routes apply");
                step("route", text, true);
            }
            return;
        };

        let node = lease.node();
        let owner = node.map_or_else(
            || format!("an external peer at {}", lease.address()),
            |node| format!("node `{}`", self.endpoints.node_name(node)),
        );
        step("subnet", format!("{address} is in {}, leased by {owner}", subnet.v4), true);
        if let Some(network) = lease.network() {
            step("network", format!("only containers on `{network}` can reach it"), true);
        }
        if node == Some(self.me) {
            step("bridge", "it is on this node and is reached over the bridge".to_owned(), true);
            return;
        }
        if let Some(node_subnet) = &self.node_subnet {
            step("mtu", format!("packets up to {} bytes", node_subnet.mtu), true);
        }

        let covers_address = |network: &String| {
            network.parse().is_ok_and(|network: ipnet::IpNet| network.contains(address))
        };
        if let Some(peer) = self
            .peers
            .iter()
            .find(|it| it.public_key.is_empty() && it.allowed_ips.iter().any(covers_address))
        {
            let text = format!("routed by the kernel to {}, not encrypted", peer.endpoint);
            step("route", text, true);
            return;
        }

        self.trace_tunnel(address, lease, step);
    }

    /// Traces the encrypted path to an address in the subnet of `lease`.
    fn trace_tunnel(
        &self,
        address: &IpAddr,
        lease: &Lease,
        step: &mut impl FnMut(&str, String, bool),
    ) {
        let node = lease.node();
        let via = self
            .plan
            .peers
            .iter()
            .find(|(_, peer)| peer.allowed_ips.iter().any(|network| network.contains(address)));
        let Some((key, peer)) = via else {
            step("path", "no peer routes this address".to_owned(), false);
            return;
        };
        if peer.node != node {
            let relay = peer.node.map_or_else(
                || "an external peer".to_owned(),
                |id| format!("node `{}`", self.endpoints.node_name(id)),
            );
            step("relay", format!("not directly reachable: relayed through {relay}"), true);
            if let Some(direct) = self.peers.iter().find(|it| it.node == node && never_replied(it))
            {
                step("direct", blocked_port_message(direct), false);
            }
        }

        match self.peers.iter().find(|it| it.public_key == key.to_string()) {
            None => step("peer", "this node has no overlay interface".to_owned(), false),
            Some(peer) => {
                let age = peer.latest_handshake.map_or_else(
                    || "no handshake yet".to_owned(),
                    |at| {
                        let seconds = jiff::Timestamp::now().duration_since(at).as_secs();
                        format!("last handshake {seconds} s ago")
                    },
                );
                let ok = peer.alive != Some(false);
                step("peer", format!("{} at {}, {age}", peer.public_key, peer.endpoint), ok);
                if never_replied(peer) {
                    step("direct", blocked_port_message(peer), false);
                }
            }
        }

        if let Some(node) = node
            && is_unreachable_from(&self.state, self.me, node)
            && self.peers.iter().any(|peer| peer.node == Some(node) && sent_only_initiations(peer))
        {
            let name = self.endpoints.node_name(node);
            let port = lease.backend_data.port.map_or_else(String::new, |port| format!(" {port}"));
            let text = format!(
                "UDP{port} is probably blocked on `{name}`: this node receives its packets, but it receives none from \
                 this node"
            );
            step("direct", text, false);
        }
    }
}

/// The size of a handshake initiation in bytes.
const HANDSHAKE_INITIATION_BYTES: u64 = 148;

/// Returns whether a peer has sent only handshake initiations, which means that our responses do
/// not reach it.
fn sent_only_initiations(peer: &NetworkPeer) -> bool {
    peer.rx_bytes > 0 && peer.rx_bytes.is_multiple_of(HANDSHAKE_INITIATION_BYTES)
}

/// Returns whether `node` reports `me` as unreachable.
fn is_unreachable_from(state: &NetworkState, me: u64, node: u64) -> bool {
    state.reports.get(&node).is_some_and(|report| report.unreachable.contains(&me))
}
