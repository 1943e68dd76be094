//! The routing table for transit addresses and for replies to forwarded clients, with the policy
//! rules that select it. The main table is left alone.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use rtnetlink::{
    RouteMessageBuilder,
    packet_route::{
        AddressFamily,
        route::{RouteAttribute, RouteMessage, RouteProtocol, RouteType},
        rule::{RuleAction, RuleAttribute, RuleMessage},
    },
};

use super::{
    ROUTE_PROTOCOL, RouteNetlink, destination, fallback, ip, is_ours, netlink_error, read_route,
    route_message, rules,
};
use crate::{EnsureOutcome, HostError};

/// The number of the table and the priority of its rules: after the overlay's own rules, and ahead
/// of Tailscale's.
pub(super) const TABLE: u32 = 5154;

/// What a route does with a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NextHop {
    /// Drops it silently, if no other route to the same network exists.
    Blackhole,
    /// Continues with the next table.
    Throw,
    /// Sends it.
    Interface { index: u32, gateway: Option<IpAddr>, source: Option<IpAddr> },
}

/// The packets that a policy rule sends to the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Selector {
    Destination(IpNet),
    Mark { bit: u32, is_v4: bool },
}

/// The desired contents of the table, and its rules.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct TransitRoutes {
    pub(crate) routes: BTreeSet<(IpNet, NextHop)>,
    pub(crate) rules: BTreeSet<Selector>,
}

impl RouteNetlink {
    /// Sets the table and its rules.
    pub(crate) async fn ensure_transit_routes(
        &self,
        wanted: TransitRoutes,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let TransitRoutes { mut routes, mut rules } = wanted;
        let is_transit = |it: &RouteMessage| {
            is_ours(it) && it.attributes.contains(&RouteAttribute::Table(TABLE))
        };
        for message in self.all_routes().await?.into_iter().filter(is_transit) {
            if !read_transit_route(&message).is_some_and(|route| routes.remove(&route)) {
                let deleted = self.handle.route().del(message).execute().await;
                deleted.map_err(|error| netlink_error("delete a transit route", error))?;
                outcome.changes.push(format!("a route deleted from table {TABLE}"));
            }
        }
        for (network, next_hop) in routes {
            let action = format!("add route `{network}` to table {TABLE}");
            let added = self.handle.route().add(transit_route(network, next_hop)).execute().await;
            added.map_err(|error| netlink_error(action, error))?;
            outcome.changes.push(format!("route `{network}` added to table {TABLE}"));
        }
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            for message in self.our_rules(family, TABLE).await?.unwrap_or_default() {
                if !read_selector(&message).is_some_and(|selector| rules.remove(&selector)) {
                    self.delete_rule(message).await?;
                    outcome.changes.push(format!("a routing rule for table {TABLE} deleted"));
                }
            }
        }
        for selector in rules {
            let request = self.handle.rule().add(rule(selector));
            let action = format!("add a routing rule for table {TABLE}");
            request.execute().await.map_err(|error| netlink_error(action, error))?;
            outcome.changes.push(format!("a routing rule for table {TABLE} added"));
        }
        Ok(())
    }

    /// Returns the addresses of the host with their interface indexes.
    pub(crate) async fn indexed_addresses(&self) -> Result<Vec<(u32, IpNet)>, HostError> {
        let addresses = self.addresses().await?.into_iter();
        Ok(addresses.map(|(message, address)| (message.header.index, address)).collect())
    }

    /// Returns the destination of a route in the main table that lies within `range`, if any.
    pub(crate) async fn route_within(&self, range: IpNet) -> Result<Option<IpNet>, HostError> {
        let routes = self.all_routes().await?;
        let mut networks = routes.iter().filter_map(read_route).map(|route| route.network);
        Ok(networks.find(|it| range.contains(it) && it.addr() != Ipv4Addr::BROADCAST))
    }
}

fn transit_route(network: IpNet, next_hop: NextHop) -> RouteMessage {
    let mut message = match next_hop {
        NextHop::Blackhole => fallback(network),
        NextHop::Throw => RouteMessageBuilder::<IpAddr>::new_static()
            .destination_prefix(network.network(), network.prefix_len())
            .kind(RouteType::Throw)
            .protocol(RouteProtocol::from(ROUTE_PROTOCOL))
            .build(),
        NextHop::Interface { index, gateway, source } => {
            route_message(index, network, gateway, source)
        }
    };
    message.attributes.push(RouteAttribute::Table(TABLE));
    message
}

fn read_transit_route(message: &RouteMessage) -> Option<(IpNet, NextHop)> {
    let default = match message.header.address_family {
        AddressFamily::Inet => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
        _ => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
    };
    let network = destination(message).or_else(|| IpNet::new(default, 0).ok())?;
    let (mut index, mut gateway, mut source) = (None, None, None);
    for attribute in &message.attributes {
        match attribute {
            RouteAttribute::Oif(interface) => index = Some(*interface),
            RouteAttribute::Gateway(address) => gateway = ip(address),
            RouteAttribute::PrefSource(address) => source = ip(address),
            _ => {}
        }
    }
    let next_hop = match message.header.kind {
        RouteType::BlackHole => NextHop::Blackhole,
        RouteType::Throw => NextHop::Throw,
        _ => NextHop::Interface { index: index?, gateway, source },
    };
    Some((network, next_hop))
}

fn rule(selector: Selector) -> RuleMessage {
    let mut message = RuleMessage::default();
    let is_v4 = match selector {
        Selector::Destination(range) => {
            message.header.dst_len = range.prefix_len();
            message.attributes.push(RuleAttribute::Destination(range.network()));
            range.addr().is_ipv4()
        }
        Selector::Mark { bit, is_v4 } => {
            message.attributes.extend([RuleAttribute::FwMark(bit), RuleAttribute::FwMask(bit)]);
            is_v4
        }
    };
    message.header.family = if is_v4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    message.header.action = RuleAction::ToTable;
    message.attributes.extend([
        RuleAttribute::Table(TABLE),
        RuleAttribute::Priority(TABLE),
        RuleAttribute::Protocol(RouteProtocol::from(ROUTE_PROTOCOL)),
    ]);
    message
}

fn read_selector(message: &RuleMessage) -> Option<Selector> {
    let is_v4 = message.header.family == AddressFamily::Inet;
    let mark = message.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::FwMark(bit) => Some(Selector::Mark { bit: *bit, is_v4 }),
        _ => None,
    });
    mark.or_else(|| rules::destination(message).map(Selector::Destination))
}
