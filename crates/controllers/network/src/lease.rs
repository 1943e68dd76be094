//! Leases this node's subnet and remembers it across restarts.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use anyhow::{Context as _, bail, ensure};
use ipnet::Ipv4Net;
use smr_agent::{CLUSTER, ClusterNetwork};
use smr_config::Config;
use smr_control::Control;
use smr_host_net::HostNet;
use smr_mesh::{Lease, NetworkConfig, Origin, Severity, SubnetKey, conflicts};
use smr_pki::write_private;

use crate::{
    NetworkContext,
    backend::{self, LeaseInput},
    keys::Keys,
    networks,
    node_subnet::NodeSubnet,
};

/// The file in the data directory that holds the last leased subnet.
const SUBNET_FILE: &str = "overlay.subnet";

/// An unassigned address from the documentation range.
const DOCUMENTATION_V6: Ipv6Addr = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);

/// Fallback ranges for a new network if the host already uses the default range, as with some
/// providers.
pub(crate) const FALLBACK_RANGES: [Ipv4Net; 4] = [
    Ipv4Net::new_assert(Ipv4Addr::new(10, 66, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(10, 142, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(172, 29, 0, 0), 16),
    Ipv4Net::new_assert(Ipv4Addr::new(192, 168, 0, 0), 16),
];

/// Returns the network configuration that this node's settings specify, with this range.
fn configured_network(config: &Config, range: Ipv4Net) -> NetworkConfig {
    let overlay = &config.overlay;
    let backend = backend::for_kind(overlay.backend);
    let mut network = NetworkConfig::new(range, overlay.subnet_len, backend.kind());
    backend.set_port(&mut network, overlay.port);
    network
}

/// Leases a subnet at startup, in a range that does not conflict with the host.
pub(crate) async fn acquire_at_startup(
    config: &Config,
    control: &Control,
    host: Option<&HostNet>,
    keys: &Keys,
) -> anyhow::Result<NodeSubnet> {
    let usable_range = async || match host {
        Some(host) => choose_range(config, control, host).await,
        None => Ok(config.overlay.cidr),
    };
    let range = usable_range().await?;
    if let Some(subnet) = resume(config, control, host, keys).await? {
        return Ok(subnet);
    }
    let acquired = acquire(config, control, host, keys, range).await?;
    // Another node may have created the network concurrently, with a range checked only against its
    // own host.
    ensure!(
        host.is_none() || usable_range().await? == acquired.network.network,
        "another node has just created the network; checking its range again"
    );
    Ok(acquired)
}

/// Returns the subnet that this node had before its restart, if its lease needs no update.
///
/// Taking a lease needs a quorum, and containers cannot reach other nodes in the meantime. This
/// reads only the local copy of the state. If that is stale, the running overlay takes the lease
/// again when it catches up, as it does after a partition.
async fn resume(
    config: &Config,
    control: &Control,
    host: Option<&HostNet>,
    keys: &Keys,
) -> anyhow::Result<Option<NodeSubnet>> {
    let state = control.network().state()?;
    let (Some(network), Some(subnet)) = (state.config, remembered_subnet(config)) else {
        return Ok(None);
    };
    // During a rotation, only the current lease tells which of the two keys is in use.
    if keys.own().second.is_some() || check_settings(config, &network).is_err() {
        return Ok(None);
    }
    let public = public_address(config, host).await?;
    let PacketSizes { mtu, max_segment, max_packet } = packet_sizes(config, host, public).await;
    let lease = own_lease(config, control, keys, &network, public, max_packet)?;
    if state.leases.get(&subnet) != Some(&lease) || !network.network.contains(&subnet.v4) {
        return Ok(None);
    }
    Ok(Some(NodeSubnet { network, subnet, public, mtu, max_segment }))
}

/// Leases the subnet. If the network does not exist yet, creates it with this range.
pub(crate) async fn acquire(
    config: &Config,
    control: &Control,
    host: Option<&HostNet>,
    keys: &Keys,
    range: Ipv4Net,
) -> anyhow::Result<NodeSubnet> {
    let network = control.network().init_network(&configured_network(config, range)).await?;
    check_settings(config, &network)?;
    let public = public_address(config, host).await?;
    let PacketSizes { mtu, max_segment, max_packet } = packet_sizes(config, host, public).await;
    let lease = own_lease(config, control, keys, &network, public, max_packet)?;
    let previous = remembered_subnet(config);
    let subnet = control.network().lease_subnet(&network, previous, &lease).await?;
    if previous != Some(subnet) {
        let (file, text) = (config.data.dir.join(SUBNET_FILE), format!("{subnet}\n"));
        write_private(&file, text.as_bytes())
            .with_context(|| format!("cannot write `{}`", file.display()))?;
        tracing::info!(%subnet, "this node leased subnet `{}`", subnet.v4);
    }
    Ok(NodeSubnet { network, subnet, public, mtu, max_segment })
}

/// Fails if this node's settings contradict the cluster's network.
fn check_settings(config: &Config, network: &NetworkConfig) -> anyhow::Result<()> {
    let wanted = configured_network(config, network.network);
    let differs = (config.overlay.is_cidr_set && network.network != config.overlay.cidr)
        || (config.overlay.is_subnet_len_set && network.subnet_len() != wanted.subnet_len())
        || network.backend.family() != wanted.backend.family();
    ensure!(
        !differs,
        "the cluster network is `{}` with /{} subnets and backend `{}`, but this node is configured with `{}`, \
         /{}, `{}`: set overlay.cidr, overlay.subnet_len and overlay.backend to the cluster's values, or \
         remove them. To change the cluster's range, use `smrctl net set`",
        network.network,
        network.subnet_len(),
        backend::compatible_names(network),
        config.overlay.cidr,
        wanted.subnet_len(),
        config.overlay.backend.as_str()
    );
    Ok(())
}

/// Returns the lease that describes this node as it is now.
fn own_lease(
    config: &Config,
    control: &Control,
    keys: &Keys,
    network: &NetworkConfig,
    public: IpAddr,
    max_packet: u16,
) -> anyhow::Result<Lease> {
    /// What WireGuard leaves of Ethernet's MTU.
    const USUAL_PACKET: u16 = 1420;

    let (node, port) = (control.node_id(), config.overlay.port);
    let announced = control.network().own_announcement()?.map(|own| own.keys);
    let keys = keys.own().announcement_to_keep(announced.as_ref());
    let backend = backend::for_kind(config.overlay.backend);

    let mut lease = backend.lease(&LeaseInput { node, public, port, network, keys });
    lease.backend_data.max_packet = Some(max_packet).filter(|size| *size < USUAL_PACKET);
    Ok(lease)
}

fn remembered_subnet(config: &Config) -> Option<SubnetKey> {
    let text = std::fs::read_to_string(config.data.dir.join(SUBNET_FILE)).ok()?;
    SubnetKey::parse(text.trim()).ok()
}

/// Publishes this node's subnet and range to the status and the agent.
pub(crate) fn publish_subnet(context: &NetworkContext, node_subnet: &NodeSubnet) {
    context.shared.set_node_subnet(node_subnet.clone());
    let cluster = ClusterNetwork::Configured {
        subnet: node_subnet.subnet.v4.to_string(),
        bridge: context.config.overlay.bridge(),
        mtu: node_subnet.mtu,
    };
    context.shared.node_network.send_if_modified(|node_network| {
        let range = BTreeSet::from([node_subnet.network.network.into()]);
        let known = node_network.ranges.get(CLUSTER) == Some(&range);
        let changed = !known || node_network.cluster != cluster;
        node_network.ranges.insert(CLUSTER.to_owned(), range);
        node_network.cluster = cluster;
        changed
    });
}

/// Returns the network's range: the cluster's, else the configured one, else the first free
/// fallback. Fails if it conflicts with the host.
async fn choose_range(
    config: &Config,
    control: &Control,
    host: &HostNet,
) -> anyhow::Result<Ipv4Net> {
    let known = control.network().state()?.config.map(|config| config.network);
    let range = known.unwrap_or(config.overlay.cidr);
    let Ok(mut routes) = host.routes().await else { return Ok(range) };
    // With `host-gw`, the administrator's routes lead to other nodes and are not conflicts.
    let backend = backend::for_kind(config.overlay.backend);
    routes.retain(|route| !backend.allows_admin_routes() || route.origin == Origin::Address);
    let bridge = config.overlay.bridge();
    let interfaces = routes.iter().filter_map(|route| route.interface.as_deref());
    let isolated = networks::isolated_bridges(&config.overlay.interface, interfaces);
    let own_interfaces: Vec<&str> =
        isolated.chain([config.overlay.interface.as_str(), bridge.as_str()]).collect();
    let blocking = |range: Ipv4Net| {
        let found = conflicts(range.into(), &routes, &own_interfaces).into_iter();
        let blocking = found.filter(|conflict| conflict.severity == Severity::Blocks);
        blocking.map(|conflict| conflict.to_string()).collect::<Vec<String>>()
    };
    let found = blocking(range);
    if found.is_empty() {
        return Ok(range);
    }
    let may_choose = known.is_none() && !config.overlay.is_cidr_set;
    match FALLBACK_RANGES.into_iter().find(|other| may_choose && blocking(*other).is_empty()) {
        Some(other) => {
            tracing::warn!("using `{other}` as the network range because {}", found.join("; "));
            Ok(other)
        }
        None => bail!("{}", found.join("; ")),
    }
}

/// What fits this node's link, in bytes.
struct PacketSizes {
    /// The overlay's MTU.
    mtu: u16,
    /// The limit of TCP segments, if the MTU allows more than fits.
    max_segment: Option<u16>,
    /// The largest overlay packet that needs no IP fragments.
    max_packet: u16,
}

async fn packet_sizes(config: &Config, host: Option<&HostNet>, public: IpAddr) -> PacketSizes {
    if let Some(mtu) = config.overlay.mtu {
        return PacketSizes { mtu, max_segment: None, max_packet: mtu };
    }
    let link = match host {
        // Behind NAT, no interface has the public address.
        Some(host) => match host.interface_of(public).await.ok().flatten() {
            Some(link) => Some(link),
            None => host.uplink(public).await.ok().flatten(),
        },
        None => None,
    };
    let link = smr_mesh::assumed_path_mtu(link.map(|link| link.mtu));
    let backend = backend::for_kind(config.overlay.backend).kind();
    PacketSizes {
        mtu: smr_mesh::mtu(link, backend),
        max_segment: smr_mesh::max_segment(link, backend),
        max_packet: smr_mesh::max_packet(link, backend),
    }
}

/// Chooses among the addresses of the machine's own name, which Debian and NixOS also resolve to loopback.
fn most_reachable(addresses: impl Iterator<Item = IpAddr>) -> Option<IpAddr> {
    addresses.min_by_key(|ip| (ip.is_loopback(), ip.is_ipv6()))
}

/// Returns the address that other nodes send packets to.
async fn public_address(config: &Config, host: Option<&HostNet>) -> anyhow::Result<IpAddr> {
    if let Some(address) = config.overlay.public_address {
        return Ok(address);
    }
    let address = config.cluster.address.as_str();
    let name = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let name = name.trim_matches(['[', ']']);
    let found: Option<IpAddr> = match name.parse() {
        Ok(ip) => Some(ip),
        Err(_) if name.is_empty() => None,
        Err(_) => {
            let all = tokio::net::lookup_host((name, 0))
                .await
                .with_context(|| {
                    format!(
                        "`{name}` in cluster.address does not resolve to an address; set overlay.public_address"
                    )
                })?
                .map(|socket| socket.ip());
            most_reachable(all)
        }
    };
    if let Some(ip) = found.filter(|ip| !ip.is_loopback() && !ip.is_unspecified()) {
        return Ok(ip);
    }
    if found.is_some() && name.parse::<IpAddr>().is_err() && name != "localhost" {
        tracing::warn!(
            "`{name}` resolves only to loopback here, so the overlay uses the address of the default route; if other nodes \
             cannot reach that, set overlay.public_address"
        );
    }
    // Use the source address for outgoing traffic.
    let targets = [IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), IpAddr::V6(DOCUMENTATION_V6)];
    for target in targets {
        let Some(host) = host else { break };
        if let Ok(Some(uplink)) = host.uplink(target).await {
            return Ok(uplink.address);
        }
    }
    Ok(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_loopback_address_of_the_own_name_comes_last() {
        let all = ["127.0.0.2", "2001:db8::1", "192.0.2.1"].map(|it| it.parse().unwrap());
        assert_eq!(super::most_reachable(all.into_iter()), Some(all[2]));
        assert_eq!(super::most_reachable(all.into_iter().take(2)), Some(all[1]));
    }
}
