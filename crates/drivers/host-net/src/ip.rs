//! Links, addresses and routes of the host, managed through rtnetlink.

mod bridge;
mod bridge_filter;
mod gateways;
mod lists;
mod rules;
mod service_routes;
mod transit_routes;
mod vxlan;

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    sync::Mutex,
};

use futures_util::StreamExt;
use ipnet::IpNet;
use rtnetlink::{
    Handle, LinkMessageBuilder, LinkUnspec, RouteMessageBuilder,
    packet_route::{
        AddressFamily,
        address::{AddressAttribute, AddressFlags, AddressMessage},
        route::{
            RouteAddress, RouteAttribute, RouteHeader, RouteMessage, RouteProtocol, RouteScope,
            RouteType,
        },
    },
    proto::NetlinkProtoError,
    sys::{AsyncSocket as _, TokioSocket},
};
use smr_mesh::{HostRoute, Origin};
use tokio::task::JoinHandle;

use self::service_routes::is_service_route;
pub(crate) use self::{
    bridge::BridgeSnapshots,
    bridge_filter::HairpinPorts,
    lists::Link,
    transit_routes::{NextHop, Selector, TransitRoutes},
};
use crate::{
    EnsureOutcome, HostError, HostPlan, Uplink,
    netlink::{NETLINK_ROUTE, Netlink},
};

/// The protocol number of our routes (`ip route show proto 153`): it marks them as ours.
pub const ROUTE_PROTOCOL: u8 = 153;

/// The interface index of `lo` on every kernel.
pub(crate) const LOOPBACK_INDEX: u32 = 1;

/// The metric of the blackhole routes, high enough that any other route to the same network wins.
const FALLBACK_METRIC: u32 = 4_000_000_000;

/// An rtnetlink connection.
#[derive(Debug)]
pub(crate) struct RouteNetlink {
    handle: Handle,
    lists: Mutex<Netlink>,
    connection: JoinHandle<Result<(), NetlinkProtoError>>,
}

impl Drop for RouteNetlink {
    fn drop(&mut self) {
        self.connection.abort();
    }
}

fn netlink_error(action: impl Into<String>, error: rtnetlink::Error) -> HostError {
    let action = action.into();
    let source = match error {
        rtnetlink::Error::NetlinkError(message) => message.to_io(),
        other => io::Error::other(other),
    };
    match source.raw_os_error() {
        Some(1) => HostError::NotPermitted { action },
        _ => HostError::Route { action, source },
    }
}

impl RouteNetlink {
    pub(crate) fn open() -> Result<Self, HostError> {
        let failed = |source| HostError::Open { family: "route", source };
        let lists = Mutex::new(Netlink::route().map_err(failed)?);
        let (connection, handle, _) =
            rtnetlink::from_socket(TokioSocket::new(NETLINK_ROUTE).map_err(failed)?);
        Ok(Self { handle, lists, connection: tokio::spawn(connection) })
    }

    /// Returns the names of all interfaces that are up and are neither bridges nor bridge ports.
    /// Rules see only the bridge and not its ports, so starting or stopping containers does not
    /// change the result.
    pub(crate) async fn non_bridge_interfaces(&self) -> Result<BTreeSet<String>, HostError> {
        let links = self.links().await?;
        let bridges = links.iter().filter(|link| link.is_bridge());
        let bridges: BTreeSet<u32> = bridges.map(|link| link.index).collect();
        let seen = links.iter().filter(|link| {
            let is_port = link.master.is_some_and(|master| bridges.contains(&master));
            link.up && !is_port && !bridges.contains(&link.index)
        });
        Ok(seen.map(|link| link.name.clone()).collect())
    }

    /// Returns the names of the bridges that carry an IPv4 or IPv6 default route.
    pub(crate) async fn bridged_uplinks(&self) -> Result<BTreeSet<String>, HostError> {
        let routes = self.all_routes().await?;
        let used: BTreeSet<u32> = routes.iter().flat_map(default_route_interfaces).collect();
        let links = self.links().await?.into_iter();
        let bridges = links.filter(|link| link.is_bridge());
        Ok(bridges.filter(|link| used.contains(&link.index)).map(|link| link.name).collect())
    }

    async fn link(&self, name: &str) -> Result<Option<Link>, HostError> {
        Ok(self.links().await?.into_iter().find(|link| link.name == name))
    }

    /// Sets the addresses, MTU and routes of the overlay device.
    pub(crate) async fn ensure_device(
        &self,
        link: &Link,
        plan: &HostPlan,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        self.ensure_link(link, plan.mtu, outcome).await?;
        let name = &link.name;
        let (mut missing, mut superfluous) = (plan.addresses.clone(), Vec::new());
        for (message, address) in self
            .addresses()
            .await?
            .into_iter()
            .filter(|(message, _)| message.header.index == link.index)
        {
            if missing.contains(&address) {
                missing.retain(|wanted| *wanted != address);
            } else if plan.cidrs.iter().any(|cidr| cidr.contains(&address)) {
                superfluous.push((message, address));
            }
        }
        for address in missing {
            let mut request =
                self.handle.address().add_ip(link.index, address.addr(), address.prefix_len());
            if address.addr().is_ipv6() {
                // Skip duplicate address detection: the lease guarantees that the address is
                // unique.
                let flags = AddressAttribute::Flags(AddressFlags::NoDad);
                request.message_mut().attributes.push(flags);
            }
            let action = || format!("add address `{address}` to `{name}`");
            request.execute().await.map_err(|error| netlink_error(action(), error))?;
            outcome.changes.push(format!("address `{address}` added to `{name}`"));
        }
        for (message, address) in superfluous {
            let action = || format!("delete address `{address}` from `{name}`");
            self.handle
                .address()
                .del(message)
                .execute()
                .await
                .map_err(|error| netlink_error(action(), error))?;
            outcome.changes.push(format!("address `{address}` deleted from `{name}`"));
        }
        let gateways = plan.vxlan.iter().flat_map(|vxlan| &vxlan.peers);
        let wanted: BTreeSet<DesiredRoute> = match plan.vxlan {
            Some(_) => gateways.map(|peer| (peer.subnet, Some(peer.gateway), link.index)).collect(),
            None => plan.routes.iter().map(|route| (*route, None, link.index)).collect(),
        };
        self.ensure_routes(wanted, &plan.addresses, outcome).await?;
        match &plan.vxlan {
            Some(vxlan) => self.ensure_vxlan_peers(link, vxlan, outcome).await,
            None => Ok(()),
        }
    }

    async fn ensure_link(
        &self,
        link: &Link,
        mtu: u16,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        if link.up && link.mtu == u32::from(mtu) {
            return Ok(());
        }
        let message = LinkUnspec::new_with_ifindex(link.index).mtu(mtu.into()).up().build();
        let action = || format!("set MTU {mtu} on `{}` and bring it up", link.name);
        self.handle
            .link()
            .change(message)
            .execute()
            .await
            .map_err(|error| netlink_error(action(), error))?;
        outcome.changes.push(format!("`{}` is up with MTU {mtu}", link.name));
        Ok(())
    }

    async fn ensure_routes(
        &self,
        mut missing: BTreeSet<DesiredRoute>,
        addresses: &[IpNet],
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let is_managed = |message: &RouteMessage| is_ours(message) && !is_service_route(message);
        for message in self.all_routes().await?.into_iter().filter(is_managed) {
            let Some(route) = read_route(&message) else { continue };
            let is_wanted = route.interface.is_some_and(|interface| {
                missing.remove(&(route.network, route.gateway, interface))
            });
            if !is_wanted {
                let action = || format!("delete route `{}`", route.network);
                self.handle
                    .route()
                    .del(message)
                    .execute()
                    .await
                    .map_err(|error| netlink_error(action(), error))?;
                outcome.changes.push(format!("route `{}` deleted", route.network));
            }
        }
        for (network, gateway, interface) in missing {
            let source = addresses
                .iter()
                .map(IpNet::addr)
                .find(|address| address.is_ipv4() == network.addr().is_ipv4());
            let message = route_message(interface, network, gateway, source);
            let action = || match gateway {
                Some(gateway) => format!("add route `{network}` via `{gateway}`"),
                None => format!("add route `{network}` via the overlay interface"),
            };
            self.handle
                .route()
                .add(message)
                .execute()
                .await
                .map_err(|error| netlink_error(action(), error))?;
            outcome.changes.push(format!("route `{network}` added"));
        }
        Ok(())
    }

    /// Installs blackhole routes that catch overlay packets while the device is missing. The
    /// packets neither leak through the default route nor are rejected, so connections survive a
    /// restart of the device.
    pub(crate) async fn ensure_fallback(
        &self,
        plan: &HostPlan,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let mut missing: BTreeSet<IpNet> =
            plan.cidrs.iter().filter(|_| plan.device_only).copied().collect();
        for message in self.all_routes().await?.into_iter().filter(is_fallback) {
            let Some(network) = destination(&message) else { continue };
            if missing.remove(&network) {
                continue;
            }
            let action = || format!("delete route `blackhole {network}`");
            self.handle
                .route()
                .del(message)
                .execute()
                .await
                .map_err(|error| netlink_error(action(), error))?;
            outcome.changes.push(format!("route `blackhole {network}` deleted"));
        }
        for network in missing {
            let action = || format!("add route `blackhole {network}`");
            let request = self.handle.route().add(fallback(network));
            request.execute().await.map_err(|error| netlink_error(action(), error))?;
            outcome.changes.push(format!("route `blackhole {network}` added"));
        }
        Ok(())
    }

    async fn set_alias(&self, link: &Link, text: &str) -> Result<(), HostError> {
        let message = LinkUnspec::new_with_ifindex(link.index).alias(text).build();
        self.handle.link().change(message).execute().await.map_err(|error| {
            netlink_error(format!("mark `{}` as managed by smr", link.name), error)
        })
    }

    /// Creates a kernel WireGuard link if needed and marks it as ours.
    pub(crate) async fn ensure_wireguard(&self, tag: &str, name: &str) -> Result<(), HostError> {
        let wanted = alias(tag, "wireguard");
        if let Some(link) = self.link(name).await? {
            if link.alias.as_deref() == Some(wanted.as_str()) {
                return Ok(());
            }
            if !is_tagged(&link, tag) && !is_unfinished(&link) {
                return Err(HostError::ForeignLink { name: name.to_owned() });
            }
            self.delete_link(&link).await?;
        }
        let message = LinkMessageBuilder::<rtnetlink::LinkWireguard>::new(name).build();
        let created = self.handle.link().add(message).execute().await;
        created.map_err(|error| {
            match netlink_error(format!("create WireGuard interface `{name}`"), error) {
                // EOPNOTSUPP: the kernel does not know this kind of link
                HostError::Route { source, .. } if source.raw_os_error() == Some(95) => {
                    HostError::NoKernelWireGuard
                }
                error => error,
            }
        })?;
        let link = self
            .link(name)
            .await?
            .ok_or(HostError::InvalidResponse { request: "new interface" })?;
        self.set_alias(&link, &wanted).await
    }

    async fn delete_link(&self, link: &Link) -> Result<(), HostError> {
        let deleted = self.handle.link().del_ifindex(link.index).execute().await;
        deleted.map_err(|error| netlink_error(format!("delete interface `{}`", link.name), error))
    }

    /// Deletes the link of this name, if it carries our mark.
    pub(crate) async fn remove_link(&self, tag: &str, name: &str) -> Result<(), HostError> {
        match self.link(name).await?.filter(|link| is_tagged(link, tag)) {
            Some(link) => self.delete_link(&link).await,
            None => Ok(()),
        }
    }

    /// Deletes links and routes that carry our mark.
    pub(crate) async fn remove(&self, tag: &str) -> Result<(), HostError> {
        self.remove_rules().await?;
        for link in self.links().await?.iter().filter(|link| is_tagged(link, tag)) {
            self.delete_link(link).await?;
        }
        for message in self.all_routes().await?.into_iter().filter(is_ours) {
            self.handle
                .route()
                .del(message)
                .execute()
                .await
                .map_err(|error| netlink_error("delete smr's routes", error))?;
        }
        Ok(())
    }

    pub(crate) async fn uplink(&self, target: IpAddr) -> Result<Option<Uplink>, HostError> {
        let len = if target.is_ipv4() { 32 } else { 128 };
        let message = RouteMessageBuilder::<IpAddr>::new().destination_prefix(target, len).build();
        let request =
            self.handle.route().lookup(message).map_err(|error| {
                netlink_error(format!("look up the route to `{target}`"), error)
            })?;
        let mut responses = std::pin::pin!(request.execute());
        // ENETUNREACH and similar errors mean that there is no route.
        let Some(Ok(response)) = responses.next().await else { return Ok(None) };
        let index = response.attributes.iter().find_map(|attribute| match attribute {
            RouteAttribute::Oif(index) => Some(*index),
            _ => None,
        });
        let source = response.attributes.iter().find_map(|attribute| match attribute {
            RouteAttribute::PrefSource(address) => ip(address),
            _ => None,
        });
        let (Some(index), Some(address)) = (index, source) else { return Ok(None) };
        Ok(self
            .links()
            .await?
            .into_iter()
            .find(|link| link.index == index)
            .map(|link| uplink(link, address)))
    }

    pub(crate) async fn interface_of(&self, address: IpAddr) -> Result<Option<Uplink>, HostError> {
        let Some((message, _)) =
            self.addresses().await?.into_iter().find(|(_, net)| net.addr() == address)
        else {
            return Ok(None);
        };
        Ok(self
            .links()
            .await?
            .into_iter()
            .find(|link| link.index == message.header.index)
            .map(|link| uplink(link, address)))
    }

    /// Returns the addresses of the host with their interface names.
    pub(crate) async fn own_addresses(&self) -> Result<Vec<(String, IpAddr)>, HostError> {
        let links = self.links().await?;
        let with_name = |(message, address): (AddressMessage, IpNet)| {
            let link = links.iter().find(|link| link.index == message.header.index)?;
            Some((link.name.clone(), address.addr()))
        };
        Ok(self.addresses().await?.into_iter().filter_map(with_name).collect())
    }

    pub(crate) async fn host_routes(&self) -> Result<Vec<HostRoute>, HostError> {
        let links = self.links().await?;
        let name = |index: u32| {
            links.iter().find(|link| link.index == index).map(|link| link.name.clone())
        };
        let addresses = self.addresses().await?.into_iter().map(|(message, net)| HostRoute {
            network: net.trunc(),
            interface: name(message.header.index),
            gateway: None,
            origin: Origin::Address,
        });
        let routes =
            self.all_routes().await?.into_iter().filter(|message| !is_ours(message)).filter_map(
                |message| {
                    let route = read_route(&message)?;
                    Some(HostRoute {
                        network: route.network,
                        interface: route.interface.and_then(&name),
                        gateway: route.gateway,
                        origin: Origin::Route,
                    })
                },
            );
        Ok(addresses.chain(routes).collect())
    }
}

/// A desired route: destination, optional gateway and interface index.
type DesiredRoute = (IpNet, Option<IpAddr>, u32);

struct Route {
    network: IpNet,
    gateway: Option<IpAddr>,
    interface: Option<u32>,
}

fn uplink(link: Link, address: IpAddr) -> Uplink {
    Uplink { interface: link.name, index: link.index, address, mtu: link.mtu }
}

fn alias(tag: &str, text: &str) -> String {
    format!("{tag}: {text}")
}

fn is_tagged(link: &Link, tag: &str) -> bool {
    link.is_tunnel() && link.alias.as_deref().is_some_and(|text| text.starts_with(&alias(tag, "")))
}

/// Returns whether a previous process created the link but exited before marking it: it is of a
/// kind that we create, has no alias, and is down.
fn is_unfinished(link: &Link) -> bool {
    link.is_tunnel() && link.alias.is_none() && !link.up
}

fn is_ours(message: &RouteMessage) -> bool {
    u8::from(message.header.protocol) == ROUTE_PROTOCOL
}

fn ip(address: &RouteAddress) -> Option<IpAddr> {
    match address {
        RouteAddress::Inet(ip) => Some((*ip).into()),
        RouteAddress::Inet6(ip) => Some((*ip).into()),
        _ => None,
    }
}

fn route_message(
    interface: u32,
    network: IpNet,
    gateway: Option<IpAddr>,
    source: Option<IpAddr>,
) -> RouteMessage {
    let builder = RouteMessageBuilder::<IpAddr>::new_static()
        .destination_prefix(network.network(), network.prefix_len())
        .output_interface(interface)
        .protocol(RouteProtocol::from(ROUTE_PROTOCOL));
    let builder = match gateway {
        Some(gateway) => builder.gateway(gateway).onlink(),
        None => builder.scope(RouteScope::Link),
    };
    match source {
        Some(source) => builder.pref_source(source).build(),
        None => builder.build(),
    }
}

fn fallback(network: IpNet) -> RouteMessage {
    RouteMessageBuilder::<IpAddr>::new_static()
        .destination_prefix(network.network(), network.prefix_len())
        .kind(RouteType::BlackHole)
        .protocol(RouteProtocol::from(ROUTE_PROTOCOL))
        .priority(FALLBACK_METRIC)
        .build()
}

fn is_fallback(message: &RouteMessage) -> bool {
    is_ours(message)
        && message.header.kind == RouteType::BlackHole
        && message.header.table == RouteHeader::RT_TABLE_MAIN
}

fn destination(message: &RouteMessage) -> Option<IpNet> {
    let address = message.attributes.iter().find_map(|attribute| match attribute {
        RouteAttribute::Destination(address) => ip(address),
        _ => None,
    });
    IpNet::new(address?, message.header.destination_prefix_length).ok()
}

/// Parses a unicast route of the main table.
fn read_route(message: &RouteMessage) -> Option<Route> {
    if message.header.table != RouteHeader::RT_TABLE_MAIN
        || message.header.kind != RouteType::Unicast
    {
        return None;
    }
    let unspecified = match message.header.address_family {
        AddressFamily::Inet => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        AddressFamily::Inet6 => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        _ => return None,
    };
    let (mut destination, mut gateway, mut interface) = (unspecified, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Destination(address) => destination = ip(address)?,
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::Oif(index) => interface = Some(*index),
            _ => {}
        }
    }
    let network = IpNet::new(destination, message.header.destination_prefix_length).ok()?;
    Some(Route { network, gateway, interface })
}

/// Returns the interface indexes of a default route; empty for other routes.
fn default_route_interfaces(message: &RouteMessage) -> Vec<u32> {
    if read_route(message).is_none_or(|route| route.network.prefix_len() > 0) {
        return Vec::new();
    }
    let interfaces = message.attributes.iter().flat_map(|attribute| match attribute {
        RouteAttribute::Oif(index) => vec![*index],
        RouteAttribute::MultiPath(hops) => hops.iter().map(|hop| hop.interface_index).collect(),
        _ => Vec::new(),
    });
    interfaces.collect()
}

/// Returns the local address in a message, with its prefix length.
pub(crate) fn read_address(message: &AddressMessage) -> Option<IpNet> {
    // Prefer `Local`: on a point-to-point link, `Address` is the peer's address.
    let local = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Local(address) => Some(*address),
        _ => None,
    });
    let fallback = message.attributes.iter().find_map(|attribute| match attribute {
        AddressAttribute::Address(address) => Some(*address),
        _ => None,
    });
    IpNet::new(local.or(fallback)?, message.header.prefix_len).ok()
}
