//! The rules of the table for published ports, as a pure function of the plan.
//!
//! - `prerouting` and `output` look up the port of a new connection: in the map `entry` for clients
//!   of this node, and in `forwarded` for clients that another node sent here. Each port has a chain
//!   per map that picks a slot, which is one entry in its list of targets. The map `replicas` serves the proxies of other nodes.
//! - `postrouting` keeps the address of external clients and replaces all others, whose replies
//!   would not return through this host.
//! - `transit` lets only other nodes use transit addresses, and passes relayed packets untouched.
//! - `replies` and `own-replies` mark the replies to forwarded clients, so that they are routed into
//!   the overlay instead of directly to the client.
//! - `aliases` restores the address of an IPv6 client on this node that was forwarded back here.
//! - `input` and `forward` handle packets left untranslated because there is no replica.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use smr_mesh::{
    HostPort, PortForwarding, TRANSIT_RANGE, TRANSIT_RANGE_V6, Transit, TransitPath, Transport,
};

use super::{CONNECTION_MARK, PACKET_MARK, plan::PortPlan, protocol_number};
use crate::{
    nft::{Chain, Elements, Expressions, Hook, MembersKind, NamedSet, Rule, Ruleset, Side, Value},
    services::NO_REPLICA_GRACE,
};

pub(super) const CHAINS: [Chain; 9] = [
    // Before connection tracking and reverse path filters.
    Chain { name: "transit", kind: "filter", hook: Hook::Prerouting, priority: -300 },
    // Before Docker's published ports, and after the resolver's redirects.
    Chain { name: "prerouting", kind: "nat", hook: Hook::Prerouting, priority: -102 },
    Chain { name: "output", kind: "nat", hook: Hook::Output, priority: -102 },
    // Before the overlay's and Docker's masquerading: the first NAT decision is final.
    Chain { name: "postrouting", kind: "nat", hook: Hook::Postrouting, priority: 97 },
    // After all NAT.
    Chain { name: "aliases", kind: "filter", hook: Hook::Postrouting, priority: 110 },
    // After firewalld's IPv6 reverse path filter, which finds no route to a replica with the mark.
    Chain { name: "replies", kind: "filter", hook: Hook::Prerouting, priority: 100 },
    Chain { name: "own-replies", kind: "route", hook: Hook::Output, priority: -90 },
    Chain { name: "input", kind: "filter", hook: Hook::Input, priority: -10 },
    Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: -160 },
];

const ENTRY: NamedSet = NamedSet::new("entry", 1, MembersKind::PortChains);
const FORWARDED: NamedSet = NamedSet::new("forwarded", 2, MembersKind::PortChains);
const REPLICAS: NamedSet = NamedSet::new("replicas", 3, MembersKind::Endpoints);
/// The ports without a ready replica.
const UNSERVED: NamedSet = NamedSet::new("unserved", 4, MembersKind::Ports);
/// The paused ports and those without a ready replica, while their clients are made to wait.
const WAITING: NamedSet = NamedSet::new("waiting", 5, MembersKind::ExpiringPorts);
/// The addresses of the other nodes.
const NODES: NamedSet = NamedSet::new("nodes", 6, MembersKind::Addresses);
/// The address of each other node, paired with the transit address that leads back to it.
const ROUND_TRIPS: NamedSet = NamedSet::new("round-trips", 7, MembersKind::Pairs);

const LOOPBACK: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::new(127, 0, 0, 0), 8));
const LINK_LOCAL_V6: IpNet =
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0), 10));
const TRANSIT_V4: IpNet = IpNet::V4(TRANSIT_RANGE);
const TRANSIT_V6: IpNet = IpNet::V6(TRANSIT_RANGE_V6);

/// Inverting this bit moves global and unique local addresses into [`ALIASES`], and back.
const ALIAS_BIT: Ipv6Addr = Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 0);
/// Reserved ranges, from which no client on the Internet connects.
const ALIASES: [IpNet; 2] = [
    IpNet::V6(Ipv6Net::new_assert(ALIAS_BIT, 2)),
    IpNet::V6(Ipv6Net::new_assert(Ipv6Addr::new(0x8000, 0, 0, 0, 0, 0, 0, 0), 2)),
];

fn rule() -> Expressions {
    Expressions::new()
}

fn host(address: Ipv4Addr) -> IpNet {
    IpAddr::V4(address).into()
}

/// Returns the table for a plan.
pub(super) fn ruleset(plan: &PortPlan<'_>) -> Ruleset {
    let chains = CHAINS.iter().map(|chain| (chain.name.to_owned(), Vec::new())).collect();
    let mut table = Ruleset { chains, sets: Vec::new() };
    let untranslated = rule().connection_mark(CONNECTION_MARK, false).accept();
    table.push("postrouting", untranslated, "not for a published port");
    if let Some(path) = plan.transit {
        if plan.has_aliases {
            add_round_trips_v6(&mut table, plan);
        }
        add_transit_guards(&mut table, plan, path);
        add_target_rules(&mut table, plan, path);
        add_source_rules(&mut table, plan, path);
    }
    add_entry_rules(&mut table, plan);
    add_ports(&mut table, plan);
    add_node_sets(&mut table, plan);
    table
}

/// The transit addresses of one IP version.
struct Ranges {
    all: IpNet,
    own: IpNet,
    own_ports: IpNet,
}

fn ranges(plan: &PortPlan<'_>) -> Vec<Ranges> {
    let node = plan.routing.node;
    let v4 =
        Ranges { all: TRANSIT_V4, own: node.range().into(), own_ports: node.port_range().into() };
    let own = node.range_v6().into();
    let v6 = plan.has_transit_v6.then_some(Ranges { all: TRANSIT_V6, own, own_ports: own });
    std::iter::once(v4).chain(v6).collect()
}

/// Adds the rules for IPv6 clients on this node that another node forwards back here.
///
/// Their replies would be delivered locally instead of through the entry node. That node cannot
/// replace the source as for IPv4, because it does not know our IPv6 addresses. NAT here does not
/// help either: it is undone before routing. So the client's address is rewritten to an alias
/// ahead of connection tracking, and restored once its replies have been routed.
fn add_round_trips_v6(table: &mut Ruleset, plan: &PortPlan<'_>) {
    let own: IpNet = plan.routing.node.range_v6().into();
    let arriving = || rule().within(Side::To, own);
    let containers = plan.bridge_subnets(false).map(|subnet| arriving().within(Side::From, subnet));
    for client in containers.chain([arriving().local_address(Side::From)]) {
        let aliased = client.invert_address_bits(Side::From, ALIAS_BIT);
        table.push("transit", aliased, "a client here gets an alias");
    }
    for aliases in ALIASES {
        let aliased = rule().original_destination_within(own).within(Side::From, aliases);
        table.push("postrouting", aliased.masquerade(), "replicas see an alias as the gateway");
        let reply = rule().within(Side::From, own).within(Side::To, aliases);
        let restored = reply.invert_address_bits(Side::To, ALIAS_BIT);
        table.push("aliases", restored, "a reply to an alias");
    }
}

/// Returns a table that the kernel accepts only if it allows aliases.
pub(super) fn alias_probe() -> Ruleset {
    let mut table = Ruleset::default();
    table.push("probe", rule().ip_version(false).invert_address_bits(Side::To, ALIAS_BIT), "probe");
    table
}

/// Adds the guards of the chain `transit`.
fn add_transit_guards(table: &mut Ruleset, plan: &PortPlan<'_>, path: &TransitPath) {
    const OUTSIDER: &str = "a transit address from outside the overlay";
    let mut add = |rule, comment| table.push("transit", rule, comment);
    add(rule().within(Side::To, host(Ipv4Addr::BROADCAST)).accept(), "not a transit address");
    let device = path.device.as_str();
    if device.is_empty() {
        let to_transit = || rule().within(Side::To, TRANSIT_V4);
        add(to_transit().source_not_in(&NODES).counter().drop(), OUTSIDER);
        for bridge in plan.routing.bridges.keys() {
            add(to_transit().interface(Side::From, bridge).counter().drop(), OUTSIDER);
        }
        return;
    }
    // With the mark, reverse path filters find the route to a client in the overlay, and a relay
    // sends replies there. Kernel devices need neither, and VXLAN would route its own packets by it.
    let mark = |rule: Expressions| {
        if path.keeps_client_address { rule.set_packet_mark(PACKET_MARK) } else { rule }
    };
    for Ranges { all, own, .. } in ranges(plan) {
        for side in [Side::To, Side::From] {
            let outsider = rule().within(side, all).not_interface(Side::From, device);
            add(outsider.counter().drop(), OUTSIDER);
        }
        add(mark(rule().within(Side::To, own)).accept(), "for this node");
        // A relay can take over in the middle of a connection, so it must keep no state.
        add(mark(rule().within(Side::To, all)).notrack().accept(), "relayed to another node");
        let entered_here = plan.routing.node.entry_pattern(all.addr().is_ipv4());
        add(rule().address_bits(Side::From, entered_here).accept(), "a reply to a client here");
        let mut relayed = rule().within(Side::From, all);
        if all == TRANSIT_V4 {
            relayed = relayed.and_outside(Side::To, host(path.source));
        }
        add(mark(relayed).notrack(), "a reply relayed to another node");
    }
}

/// Adds the rules for connections that other nodes send here.
fn add_target_rules(table: &mut Ruleset, plan: &PortPlan<'_>, path: &TransitPath) {
    let replicas: IpNet = plan.routing.node.replica_range().into();
    let to_replica = || rule().within(Side::To, replicas);
    for transport in [Transport::Tcp, Transport::Udp] {
        let marked =
            to_replica().protocol(protocol_number(transport)).set_connection_mark(CONNECTION_MARK);
        table.push("prerouting", marked.dnat_by_endpoint(&REPLICAS), "proxies of other nodes");
    }
    // The container may have no default route, or have it on another network.
    let proxied = rule().original_destination_within(replicas).masquerade();
    table.push("postrouting", proxied, "replicas see other nodes as the gateway");
    table.push("forward", to_replica().reject_with_reset(), "no such replica");
    table.push("forward", to_replica().reject_unreachable(), "no such replica");
    for Ranges { all, own, own_ports } in ranges(plan) {
        let forwarded = rule().within(Side::To, own_ports).goto_by_port(&FORWARDED);
        table.push("prerouting", forwarded, "clients that other nodes forward");
        let unserved = rule().within(Side::To, own).counter().drop();
        table.push("forward", unserved, "no replica here: clients try again");
        let stray = rule().within(Side::From, all).invalid().counter().drop();
        table.push("forward", stray, "a reply that cannot be translated");
        for chain in ["replies", "own-replies"].iter().filter(|_| path.keeps_client_address) {
            let reply = rule().reply().original_destination_within(own_ports);
            table.push(chain, reply.set_packet_mark(PACKET_MARK), "back through the entry node");
        }
    }
}

/// Adds the rules that choose the source address of connections to other nodes. They use SNAT,
/// because masqueraded connections are dropped with the device when the node process exits.
fn add_source_rules(table: &mut Ruleset, plan: &PortPlan<'_>, path: &TransitPath) {
    let mut add = |rule, comment| table.push("postrouting", rule, comment);
    let leaving = || rule().within(Side::To, TRANSIT_V4);
    if !path.keeps_client_address {
        return add(leaving().snat_to(path.source), "the backend carries only overlay addresses");
    }
    let mut replace = |rule: Expressions, comment| add(rule.snat_to(path.source), comment);
    replace(leaving().local_address(Side::From), "this host is the client");
    replace(leaving().interface(Side::From, &path.device), "the client is in the overlay");
    replace(leaving().address_pair_in(&ROUND_TRIPS), "the target node is the client");
    for subnet in plan.bridge_subnets(true) {
        replace(leaving().within(Side::From, subnet), "a container here is the client");
    }
    for Ranges { all, .. } in ranges(plan) {
        add(rule().within(Side::To, all).keep_source(all), "external clients keep their address");
    }
}

/// Adds the rules for clients that connect to this node.
fn add_entry_rules(table: &mut Ruleset, plan: &PortPlan<'_>) {
    const RELAY: &str = "left to the relay socket";
    table.push("prerouting", rule().within(Side::To, LOOPBACK).accept(), RELAY);
    // These IPv6 clients would need another source address, and the overlay may have none.
    for subnet in plan.bridge_subnets(false).chain([LINK_LOCAL_V6]) {
        table.push("prerouting", rule().within(Side::From, subnet).accept(), RELAY);
    }
    if let Some(path) = plan.transit.filter(|path| !path.device.is_empty()) {
        let from_overlay = rule().ip_version(false).interface(Side::From, &path.device);
        table.push("prerouting", from_overlay.accept(), RELAY);
    }
    let clients = rule().local_address(Side::To).goto_by_port(&ENTRY);
    table.push("prerouting", clients, "clients of this node");
    let not_loopback = || rule().outside(Side::To, LOOPBACK).and_outside(Side::From, LOOPBACK);
    let own = not_loopback().local_address(Side::To).goto_by_port(&ENTRY);
    table.push("output", own, "this host is the client");
    // A replica would answer a neighbour directly, and Docker drops packets between bridges.
    for subnet in plan.bridge_subnets(true) {
        let container = rule().within(Side::From, subnet).masquerade();
        table.push("postrouting", container, "replicas see containers here as the gateway");
    }
    let unserved = || not_loopback().unsolicited().port_in(&UNSERVED);
    table.push("input", unserved().reject_with_reset(), "no replica is ready");
    table.push("input", unserved().reject_unreachable(), "no replica is ready");
}

fn port_key(port: HostPort) -> Vec<u8> {
    let [high, low] = port.number.to_be_bytes();
    vec![protocol_number(port.transport), 0, 0, 0, high, low, 0, 0]
}

fn chain_name(kind: &str, port: HostPort) -> String {
    let protocol = if port.transport == Transport::Tcp { "tcp" } else { "udp" };
    format!("{kind}-{protocol}-{}", port.number)
}

/// Adds the chains of each port, and the sets that lead to them.
fn add_ports(table: &mut Ruleset, plan: &PortPlan<'_>) {
    let [mut entry, mut forwarded, mut unserved, mut waiting] = [const { Elements::new() }; 4];
    for (port, forwarding) in plan.ports() {
        let slots = [true, false].map(|is_v4| plan.forwarded_slots(port, is_v4));
        let rules: Vec<Rule> =
            slots.into_iter().filter_map(|slots| balance(port, forwarding, slots)).collect();
        if !rules.is_empty() {
            let chain = chain_name("forwarded", port);
            table.chains.insert(chain.clone(), rules);
            forwarded.insert(port_key(port), Value::Chain(chain));
        }
        if plan.routing.used_by_others.contains(&port) {
            continue;
        }
        let name = forwarding.name.as_str();
        let chain = chain_name("entry", port);
        if !forwarding.allow.is_empty() {
            let allow = chain_name("allow", port);
            for network in &forwarding.allow {
                table.push(&allow, rule().within(Side::From, *network).return_to_caller(), name);
            }
            table.push(&allow, rule().counter().drop(), name);
            table.push(&chain, rule().jump(&allow), name);
        }
        let slots = [true, false].map(|is_v4| plan.entry_slots(port, is_v4));
        if slots[0].is_empty() {
            // Dropped before the connection is tracked, so a retransmission is a new attempt.
            table.push(&chain, rule().ip_version(true).port_in(&WAITING).drop(), name);
            unserved.insert(port_key(port), Value::Present);
            waiting.insert(port_key(port), Value::Expiring(NO_REPLICA_GRACE));
        }
        let rules = slots.into_iter().filter_map(|slots| balance(port, forwarding, slots));
        table.chains.entry(chain.clone()).or_default().extend(rules);
        entry.insert(port_key(port), Value::Chain(chain));
    }
    for &port in &plan.routing.paused {
        let chain = chain_name("paused", port);
        table.push(&chain, rule().port_in(&WAITING).drop(), "the node is restarting");
        waiting.insert(port_key(port), Value::Expiring(NO_REPLICA_GRACE));
        entry.insert(port_key(port), Value::Chain(chain));
    }
    let sets = [(ENTRY, entry), (FORWARDED, forwarded), (UNSERVED, unserved), (WAITING, waiting)];
    table.sets.extend(sets);
}

/// Returns the rule that translates a connection to one of the slots, if there are any.
fn balance(port: HostPort, forwarding: &PortForwarding, slots: Vec<SocketAddr>) -> Option<Rule> {
    let is_v4 = slots.first()?.is_ipv4();
    let count = u32::try_from(slots.len()).ok()?;
    let marked = rule()
        .ip_version(is_v4)
        .protocol(protocol_number(port.transport))
        .set_connection_mark(CONNECTION_MARK);
    let expressions = if forwarding.has_affinity {
        marked.index_by_source(count, is_v4)
    } else {
        marked.next_index(count)
    };
    Some(Rule { expressions, slots, comment: forwarding.name.clone() })
}

/// Adds the sets that describe other nodes and what their proxies may reach.
fn add_node_sets(table: &mut Ruleset, plan: &PortPlan<'_>) {
    let replicas = plan.replicas().map(|((transport, from), to)| {
        let port = port_key(HostPort { transport: *transport, number: from.port() });
        ([from.ip().octets().to_vec(), port].concat(), Value::Endpoint((*to).into()))
    });
    let (mut nodes, mut round_trips) = (Elements::new(), Elements::new());
    for (&target, peer) in plan.transit.iter().flat_map(|path| &path.peers) {
        let IpAddr::V4(address) = peer.address else { continue };
        let transit = Transit::Port { target, entry: plan.routing.node }.address();
        nodes.insert(address.octets().to_vec(), Value::Present);
        round_trips.insert([address.octets(), transit.octets()].concat(), Value::Present);
    }
    table.sets.extend([(REPLICAS, replicas.collect()), (NODES, nodes), (ROUND_TRIPS, round_trips)]);
}
