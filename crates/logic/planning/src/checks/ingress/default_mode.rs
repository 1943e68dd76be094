//! Resolves `mode: auto`, which Compose ports get when their file has no `mode`.
//!
//! A new object is published on every node. Changing the mode recreates containers and opens the
//! port on more machines, so an existing object keeps its mode until its file sets one explicitly.

use smr_keyspace::NODES;
use smr_model::{
    HTTP_PORTS, MAX_INGRESS_PORTS, ObjectKey, PortBinding, Protocol, published_ports,
    spec::{ContainersSpec, Port, PortMode},
};

use crate::{Error, HostReservations, Planner};

/// The default ports of the overlay (WireGuard, VXLAN) and of the resolver. A node releases them
/// only for a local replica, so it cannot forward them to other nodes.
const NODE_DEFAULT_PORTS: [u16; 3] = [smr_mesh::DEFAULT_PORT, 8472, 10053];

pub(crate) fn is_auto(port: &Port) -> bool {
    port.mode == Some(PortMode::Auto)
}

pub(crate) fn bindings(port: &Port) -> impl Iterator<Item = PortBinding> {
    published_ports(std::slice::from_ref(port))
}

impl Planner<'_> {
    /// Replaces each `mode: auto` with a concrete mode.
    pub(crate) fn resolve_port_modes(
        &self,
        group: &str,
        spec: &mut ContainersSpec,
        stored: Option<&ContainersSpec>,
    ) -> Result<(), Error> {
        if spec.ports.iter().any(is_auto) {
            let nodes =
                if self.is_from_compose_host(group)? { None } else { self.forwarding_nodes()? };
            resolve(spec, stored, nodes.as_deref());
        }
        Ok(())
    }

    /// Refuses an `auto` port without an address beside an external network that would give it one.
    /// The cluster would publish that port on every address.
    pub(crate) fn check_host_bindings(
        &self,
        key: &ObjectKey,
        spec: &ContainersSpec,
    ) -> Result<(), Error> {
        let is_open =
            |port: &Port| is_auto(port) && !port.host.is_empty() && !port.host.contains(':');
        let mut external = spec.networks.iter().filter(|it| it.group.is_empty()).peekable();
        let Some(index) = spec.ports.iter().position(is_open).filter(|_| external.peek().is_some())
        else {
            return Ok(());
        };

        let nodes = self.table(&NODES)?;
        for network in external {
            for node in nodes.values() {
                let Some(address) = node.host_bindings.get(&network.name) else { continue };
                let message = format!(
                    "the network `{}` on {} binds ports to {address}, but this one would answer on every address",
                    network.name, node.name
                );
                let hint = format!(
                    "put `{address}:` before the port, or give it `mode: ingress` to open it"
                );
                return Err(Error::invalid(key, format!("spec.ports[{index}]"), message, hint));
            }
        }
        Ok(())
    }

    /// Returns the host reservations of all members, or `None` if some member cannot forward ports.
    /// A node that lacks the overlay or host networking has no subnet lease.
    fn forwarding_nodes(&self) -> Result<Option<Vec<HostReservations>>, Error> {
        let (members, leases) = (self.members()?, self.network_state()?.leases);
        let has_subnet = |id| leases.values().any(|lease| lease.node() == Some(id));
        if members.is_empty() || !members.iter().all(|member| has_subnet(member.id)) {
            return Ok(None);
        }
        Ok(Some(self.host_reservations()?.into_values().flatten().collect()))
    }
}

/// Chooses the mode of each `auto` port. `nodes` is `None` if new ports must stay on their host.
fn resolve(
    spec: &mut ContainersSpec,
    stored: Option<&ContainersSpec>,
    nodes: Option<&[HostReservations]>,
) {
    // Large ranges usually carry media streams, which must reach the same replica as the service's
    // other ports. So if the limit is exceeded, none of the `auto` ports uses ingress mode.
    let candidates = spec.ports.iter().filter(|port| is_auto(port) || port.is_ingress());
    let fits = candidates.flat_map(bindings).nth(MAX_INGRESS_PORTS).is_none();
    let is_possible = fits && spec.has_addresses();
    // Clients of a global service, or of replicas with their own data, connect to a specific node.
    let is_wanted = !spec.is_global()
        && spec.suits_virtual_address()
        && stored.is_none_or(|it| it.ports.iter().any(Port::is_ingress));
    let nodes = nodes.filter(|_| is_wanted && is_possible);
    for port in spec.ports.iter_mut().filter(|port| is_auto(port)) {
        let is_same = |it: &&Port| it.container == port.container && it.host == port.host;
        let mode = match stored.and_then(|it| it.ports.iter().find(is_same)) {
            Some(stored) => stored.mode,
            None => nodes.filter(|it| suits_ingress(port, it)).map(|_| PortMode::Ingress),
        };
        port.mode = mode.filter(|mode| is_possible || *mode != PortMode::Ingress);
    }
}

fn suits_ingress(port: &Port, nodes: &[HostReservations]) -> bool {
    let suits = |binding: PortBinding| {
        let (number, protocol) = (binding.host.unwrap_or_default(), binding.protocol);
        binding.host_ip.is_empty()
            && protocol != Protocol::Sctp
            // Ports 80 and 443 are for the user's own reverse proxy, so Docker binds them.
            && !HTTP_PORTS.contains(&number)
            && !NODE_DEFAULT_PORTS.contains(&number)
            && nodes.iter().all(|it| it.conflicting_listener(number, protocol, None).is_none())
    };
    bindings(port).next().is_some() && bindings(port).all(suits)
}
