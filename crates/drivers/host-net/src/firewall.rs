//! The firewall: our own table, plus tagged rules in other tables that would drop overlay packets.
//!
//! The table `inet TAG` has four chains:
//!
//! - `prerouting` drops packets from outside the overlay that spoof an overlay address.
//! - `forward` clamps the TCP MSS to the device's MTU. It lets an isolated network reach itself and
//!   external addresses, but no other bridge on the host except an uplink.
//! - `guard` runs last and drops packets for the overlay that would leave through anything but its
//!   device or bridges.
//! - `postrouting` runs just before Docker's NAT. Packets between containers keep their source
//!   address; packets from the host or other networks into the overlay get the device's address.
//!
//! Without a device, overlay packets cannot be recognized by interface, so the table has only
//! address-based rules (`direct`).
//!
//! An accept in one chain cannot override a drop in another, and Docker's `FORWARD` drops by
//! default. So one rule for each pair of our interfaces is added to `DOCKER-USER` ([`foreign`]),
//! and another ahead of Docker's drop rules in the `raw` table ([`raw`]).
//!
//! The table is replaced atomically, so it is never missing.

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr},
};

use ipnet::IpNet;

use crate::{
    Bridge, EnsureOutcome, HostError, HostPlan,
    bridges::BridgeMatcher,
    foreign,
    ip::RouteNetlink,
    netlink::Netlink,
    nft::{self, Chain, Change, Expressions, Family, Hook, Interfaces, RuleInfo, Set, Side},
    ports::CONNECTION_MARK,
    raw,
};

/// A problem that can only be resolved later or by the administrator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Warning {
    /// The device does not exist yet.
    NoDevice(String),
    /// A bridge does not exist yet.
    NoBridge(String),
    /// Forwarding is disabled on this interface, and either enabling it failed or the interface is
    /// not ours.
    NotForwarding(String),
    /// IPv6 forwarding is disabled.
    NotForwardingIpv6,
    /// IPv6 forwarding is disabled, although replicas behind published ports have IPv6 addresses.
    RelayingIpv6,
    /// A node is not on-link, and there is no route to its subnet.
    NoRoute {
        /// The subnet.
        subnet: IpNet,
        /// Address of the node.
        gateway: IpAddr,
    },
    /// An unknown firewall drops forwarded packets by default. Holds the chain, such as `inet other
    /// forward`.
    ForeignDrop(String),
    /// Firewalld may block traffic from this interface.
    Firewalld(String),
    /// Firewalld rejects the connections to published ports.
    StrictForwardPorts,
    /// The host has this address or route in the transit range.
    TransitRangeInUse(IpNet),
    /// The node with this address is not on-link, so transit packets cannot be routed to it.
    NoTransitRoute(Ipv4Addr),
}

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDevice(name) => write!(f, "interface `{name}` does not exist yet"),
            Self::NoBridge(name) => write!(f, "bridge `{name}` does not exist yet"),
            Self::NotForwarding(name) => {
                write!(f, "IP forwarding is disabled on `{name}`: set `net.ipv4.ip_forward = 1`")
            }
            Self::NotForwardingIpv6 => write!(
                f,
                "IPv6 forwarding is disabled, and enabling it turns off interface autoconfiguration: set \
                 `net.ipv6.conf.all.forwarding = 1` if the host does not need autoconfiguration"
            ),
            Self::RelayingIpv6 => write!(
                f,
                "replicas do not see the addresses of IPv6 clients that connect to this node. {}",
                Self::NotForwardingIpv6
            ),
            Self::NoRoute { subnet, gateway } => write!(
                f,
                "`{gateway}` is not on a local link and there is no route to its subnet `{subnet}`, so containers \
                 there are unreachable: add a route via a router that can reach the subnet"
            ),
            Self::Firewalld(name) => write!(
                f,
                "firewalld blocks traffic from other hosts to containers unless `{name}` is trusted: run \
                 `firewall-cmd --permanent --zone=trusted --add-interface={name}`, then `firewall-cmd --reload`"
            ),
            Self::StrictForwardPorts => write!(
                f,
                "firewalld rejects connections to published ports: set `StrictForwardPorts=no` in \
                 `/etc/firewalld/firewalld.conf`, then run `firewall-cmd --reload`"
            ),
            Self::TransitRangeInUse(network) => write!(
                f,
                "this host uses `{network}`, but published ports need `240.0.0.0/4` to reach replicas on other nodes: \
                 move that network to another range"
            ),
            Self::NoTransitRoute(gateway) => write!(
                f,
                "`{gateway}` is not on a local link, so published ports cannot reach the replicas on that node: use \
                 the `wireguard` or `vxlan` backend"
            ),
            Self::ForeignDrop(chain) => write!(
                f,
                "chain `{chain}` drops forwarded packets by default, so containers are unreachable from other hosts: \
                 add a rule that accepts traffic between the overlay's interfaces"
            ),
        }
    }
}

/// The traffic that one of our rules has dropped since the table was installed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DropCounter {
    /// The rule's comment, such as `unencrypted packets for the overlay`.
    pub rule: String,
    /// The number of packets.
    pub packets: u64,
    /// The number of bytes.
    pub bytes: u64,
}

/// Returns the drop counters of our table, summed over rules with the same comment.
pub(crate) fn drop_counters(tag: &str) -> Result<Vec<DropCounter>, HostError> {
    let mut socket = open()?;
    let rules = nft::rules(&mut socket, Family::Inet, tag, None)
        .map_err(|source| nft_error("list rules", source))?;
    let mut found: Vec<DropCounter> = Vec::new();
    for rule in rules.iter().filter(|rule| rule.denies) {
        let (Some(name), Some((packets, bytes))) = (&rule.comment, rule.counters) else { continue };
        match found.iter_mut().find(|other| other.rule == *name) {
            Some(other) => {
                (other.packets, other.bytes) = (other.packets + packets, other.bytes + bytes)
            }
            None => found.push(DropCounter { rule: name.clone(), packets, bytes }),
        }
    }
    Ok(found)
}

/// Returns whether Docker has its NAT rules in nftables. It has none there with `iptables-legacy`.
pub fn has_docker_rules() -> Result<bool, HostError> {
    let chains =
        nft::chains(&mut open()?, Family::V4).map_err(|source| nft_error("list chains", source))?;
    Ok(chains
        .iter()
        .any(|it| it.table == raw::DOCKER_TABLE || (it.table == "nat" && it.name == "DOCKER")))
}

const CHAINS: [Chain; 4] = [
    Chain { name: "prerouting", kind: "filter", hook: Hook::Prerouting, priority: -300 },
    Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: -150 },
    Chain { name: "guard", kind: "filter", hook: Hook::Postrouting, priority: 300 },
    // Just before `srcnat`: the first NAT decision for a connection is final.
    Chain { name: "postrouting", kind: "nat", hook: Hook::Postrouting, priority: 99 },
];

/// A rule in our table: chain, expressions and comment.
struct Rule(&'static str, Expressions, &'static str);

/// Returns the sets of addresses that each isolated bridge may communicate with, paired with the
/// bridge name.
fn sets(plan: &HostPlan) -> Vec<(&str, Set)> {
    let isolated = plan.bridges.iter().filter(|bridge| !bridge.allowed_subnets.is_empty());
    let versions = isolated.flat_map(|bridge| [(bridge, true), (bridge, false)]);
    let numbered = (1_u32..).zip(versions);
    numbered
        .map(|(id, (Bridge { name, allowed_subnets, .. }, v4))| {
            let set = format!("{}-{name}", if v4 { "only4" } else { "only6" });
            (name.as_str(), Set::new(set, id, v4, allowed_subnets))
        })
        .collect()
}

/// A rule that named each bridge would soon be too long for the kernel to list, and then to accept.
fn own_interfaces(plan: &HostPlan) -> Interfaces {
    let bridges = plan.bridges.iter().map(|bridge| bridge.name.as_str());
    let names = bridges.chain([plan.device.as_str(), "lo"]).filter(|name| !name.is_empty());
    Interfaces { name: "ours", id: u32::MAX - 1, members: names.map(str::to_owned).collect() }
}

fn interface_sets(plan: &HostPlan, bridges: &BridgeMatcher) -> Vec<Interfaces> {
    bridges.set().cloned().into_iter().chain([own_interfaces(plan)]).collect()
}

fn rules(plan: &HostPlan, bridges: &BridgeMatcher) -> Vec<Rule> {
    if plan.device.is_empty() {
        return rules_without_device(plan, bridges);
    }

    let device = plan.device.as_str();
    let own = own_interfaces(plan);
    let on_other_interface = |side| Expressions::new().interface_not_in_set(side, &own);
    let mut rules = Vec::new();

    for cidr in plan.cidrs.iter().filter(|_| plan.device_only) {
        let from_outside = on_other_interface(Side::From).within(Side::From, *cidr);
        rules.push(Rule(
            "prerouting",
            from_outside.counter().drop(),
            "an address of the overlay from outside of it",
        ));
        rules.extend(plan.bridges.iter().filter_map(|bridge| anti_spoofing_rule(*cidr, bridge)));
        let leaving = on_other_interface(Side::To).within(Side::To, *cidr);
        rules.push(Rule("guard", leaving.counter().drop(), "unencrypted packets for the overlay"));
    }

    let redirect = Expressions::new().interface(Side::To, device).icmp_redirect();
    rules.push(Rule("guard", redirect.counter().drop(), "advice to go around a relay"));

    for side in [Side::From, Side::To] {
        let segments = Expressions::new().interface(side, device).tcp_syn().clamp_mss();
        rules.push(Rule("forward", segments, "segments fit the device"));
    }
    // These hooks also see the host's own connections, such as those of the proxy.
    for (chain, side) in [("prerouting", Side::From), ("guard", Side::To)] {
        let segments =
            |bytes| Expressions::new().interface(side, device).tcp_syn().limit_mss(bytes);
        rules.extend(plan.max_segment.map(|it| Rule(chain, segments(it), "segments fit the link")));
    }

    rules.extend(published_ports_rule(plan));

    for (bridge, set) in sets(plan) {
        let inward = Expressions::new().interface(Side::From, device).interface(Side::To, bridge);
        let outward = Expressions::new().interface(Side::From, bridge).interface(Side::To, device);
        for (rule, remote_side) in [(inward, Side::From), (outward, Side::To)] {
            rules.push(Rule(
                "forward",
                rule.not_in_set(remote_side, &set).counter().drop(),
                "packets between closed networks",
            ));
        }
    }
    for bridge in plan.bridges.iter().filter(|bridge| !bridge.allowed_subnets.is_empty()) {
        rules.extend(isolation_rules(device, bridge, bridges));
    }

    for cidr in &plan.cidrs {
        let inner = Expressions::new()
            .interface(Side::To, device)
            .within(Side::From, *cidr)
            .keep_source(*cidr);
        rules.push(Rule("postrouting", inner, "packets between containers keep their source"));
        let outer =
            Expressions::new().interface(Side::To, device).outside(Side::From, *cidr).masquerade();
        rules.push(Rule("postrouting", outer, "others enter with the address of the device"));
    }
    for Bridge { subnets, .. } in plan.bridges.iter().filter(|_| plan.masquerade) {
        for subnet in subnets {
            let rule = on_other_interface(Side::To).within(Side::From, *subnet).masquerade();
            rules.push(Rule("postrouting", rule, "containers leave with the address of the host"));
        }
    }
    rules
}

/// Returns the rule that exempts ports published on every node from the isolation of networks.
fn published_ports_rule(plan: &HostPlan) -> Option<Rule> {
    let has_isolated = plan.bridges.iter().any(|bridge| !bridge.allowed_subnets.is_empty());
    let rule = Expressions::new().connection_mark(CONNECTION_MARK, true).accept();
    has_isolated.then_some(Rule("forward", rule, "connections to published ports"))
}

/// Returns the rules that separate an isolated network from all other bridges on this host and from
/// machines that use this host as a router. Published ports stay reachable from outside the host's
/// bridges.
fn isolation_rules(device: &str, bridge: &Bridge, bridges: &BridgeMatcher) -> Vec<Rule> {
    let name = bridge.name.as_str();
    let (outward, inward) = (
        || Expressions::new().interface(Side::From, name).not_interface(Side::To, name),
        || Expressions::new().interface(Side::To, name).not_interface(Side::From, name),
    );
    let comment = "packets between closed networks";
    let mut rules = vec![
        Rule("forward", bridges.match_bridge(Side::To, outward()).counter().drop(), comment),
        Rule("forward", bridges.match_bridge(Side::From, inward()).counter().drop(), comment),
    ];
    let from_external = inward().not_interface(Side::From, device);
    if bridge.internal {
        let to_external = outward().not_interface(Side::To, device);
        let reason = "packets of a network without a way out";
        rules.push(Rule("forward", to_external.counter().drop(), reason));
        rules.push(Rule("forward", from_external.counter().drop(), reason));
    } else {
        let rule = from_external.unsolicited().counter().drop();
        rules.push(Rule("forward", rule, "packets for a closed network from outside"));
    }
    rules
}

/// Returns the rule that stops containers from using overlay source addresses outside their
/// bridge's subnets.
fn anti_spoofing_rule(cidr: IpNet, Bridge { name, subnets, .. }: &Bridge) -> Option<Rule> {
    let is_same_family = |net: &&IpNet| net.addr().is_ipv4() == cidr.addr().is_ipv4();
    let own: Vec<&IpNet> = subnets.iter().filter(is_same_family).collect();
    if own.is_empty() {
        return None;
    }
    let rule = Expressions::new().interface(Side::From, name).within(Side::From, cidr);
    let rule = own.into_iter().fold(rule, |rule, net| rule.and_outside(Side::From, *net));
    Some(Rule("prerouting", rule.counter().drop(), "a container with the address of another"))
}

/// Returns the rules for an overlay without a device.
fn rules_without_device(plan: &HostPlan, bridges: &BridgeMatcher) -> Vec<Rule> {
    let mut rules = Vec::new();
    for cidr in &plan.cidrs {
        rules.extend(plan.bridges.iter().filter_map(|bridge| anti_spoofing_rule(*cidr, bridge)));
        let inner = Expressions::new().within(Side::From, *cidr).within(Side::To, *cidr);
        let inner = inner.keep_source(*cidr);
        rules.push(Rule("postrouting", inner, "packets between containers keep their source"));
    }
    rules.extend(published_ports_rule(plan));
    for (name, set) in &sets(plan) {
        let comment = "packets between closed networks";
        let internal = plan.bridges.iter().any(|bridge| bridge.name == *name && bridge.internal);
        let outward =
            || Expressions::new().interface(Side::From, name).not_interface(Side::To, name);
        let inward =
            || Expressions::new().interface(Side::To, name).not_interface(Side::From, name);
        rules.push(Rule(
            "forward",
            bridges.match_bridge(Side::To, outward()).counter().drop(),
            comment,
        ));
        rules.push(Rule(
            "forward",
            bridges.match_bridge(Side::From, inward()).counter().drop(),
            comment,
        ));
        let drop_outsiders =
            |rule: Expressions, remote_side| rule.not_in_set(remote_side, set).counter().drop();
        if internal {
            rules.push(Rule("forward", drop_outsiders(outward(), Side::To), comment));
            rules.push(Rule("forward", drop_outsiders(inward(), Side::From), comment));
        } else {
            for cidr in plan.cidrs.iter().filter(|cidr| cidr.addr().is_ipv4() == set.v4) {
                let outward = outward().within(Side::To, *cidr);
                rules.push(Rule("forward", drop_outsiders(outward, Side::To), comment));
            }
            rules.push(Rule(
                "forward",
                drop_outsiders(inward().unsolicited(), Side::From),
                comment,
            ));
        }
    }
    for Bridge { name, subnets, .. } in plan.bridges.iter().filter(|_| plan.masquerade) {
        for subnet in subnets {
            let rule =
                Expressions::new().not_interface(Side::To, name).not_interface(Side::To, "lo");
            let rule = rule.within(Side::From, *subnet).masquerade();
            rules.push(Rule("postrouting", rule, "containers leave with the address of the host"));
        }
    }
    rules
}

/// The last installed plan and the kernel's listing of it. Comparing listings detects changes
/// without modelling how the kernel normalizes rules.
#[derive(Debug, Default)]
pub(crate) struct InstalledFirewall {
    plan: Option<(HostPlan, BridgeMatcher)>,
    listing: TableListing,
    /// Whether the kernel can match on interface kinds; `None` until probed.
    supports_kinds: Option<bool>,
}

/// Our table as listed by the kernel.
#[derive(Debug, Default, PartialEq, Eq)]
struct TableListing {
    chains: Vec<String>,
    rules: Vec<ListedRule>,
    sets: Vec<Vec<u8>>,
}

impl TableListing {
    /// Returns whether the table has exactly these rules, in order, and no extra chains.
    fn has_exactly(&self, written: &[Rule]) -> bool {
        let mut written: Vec<_> =
            written.iter().map(|Rule(chain, _, comment)| (*chain, Some(*comment))).collect();
        written.sort_by_key(|(chain, _)| *chain);
        let listed =
            self.rules.iter().map(|(chain, comment, _)| (chain.as_str(), comment.as_deref()));
        self.chains.len() == CHAINS.len() && listed.eq(written)
    }
}

/// One of our rules as listed by the kernel: chain, comment and body.
type ListedRule = (String, Option<String>, Vec<u8>);

/// Returns the part of a plan that the firewall depends on.
fn firewall_inputs(plan: &HostPlan) -> HostPlan {
    HostPlan {
        addresses: Vec::new(),
        mtu: 0,
        routes: Vec::new(),
        vxlan: None,
        gateways: Vec::new(),
        ..plan.clone()
    }
}

impl InstalledFirewall {
    pub(crate) fn without_kinds(&mut self) {
        self.supports_kinds = Some(false);
    }

    pub(crate) async fn ensure(
        &mut self,
        tag: &str,
        plan: &HostPlan,
        ip: &RouteNetlink,
        outcome: &mut EnsureOutcome,
    ) -> Result<(), HostError> {
        let mut socket = open()?;
        let bridges =
            BridgeMatcher::detect(&mut socket, ip, plan, &mut self.supports_kinds).await?;
        let sets = set_names(plan, &bridges);
        let wanted = (firewall_inputs(plan), bridges);
        if self.plan.as_ref() != Some(&wanted)
            || self.listing != list_table(&mut socket, tag, &sets)?
        {
            replace(&mut socket, tag, plan, &wanted.1)?;
            self.listing = list_table(&mut socket, tag, &sets)?;
            // Another program may have changed the table between writing and listing it. In that
            // case the plan is not recorded, so the kernel's notification causes a rewrite.
            let is_intact = self.listing.has_exactly(&rules(plan, &wanted.1));
            self.plan = is_intact.then_some(wanted);
            outcome.changes.push(format!("firewall table `inet {tag}` created"));
        }
        foreign::ensure(&mut socket, tag, plan, outcome)?;
        raw::ensure(&mut socket, tag, Some(plan), outcome)?;
        super::legacy::ensure(tag, plan, outcome).await
    }

    pub(crate) async fn remove(&mut self, tag: &str) -> Result<(), HostError> {
        let mut socket = open()?;
        (self.plan, self.listing) = (None, TableListing::default());
        let tables = nft::tables(&mut socket, Family::Inet)
            .map_err(|source| nft_error("list tables", source))?;
        if tables.iter().any(|table| table == tag) {
            commit(
                &mut socket,
                &format!("delete table `inet {tag}`"),
                vec![nft::delete_table(Family::Inet, tag)],
            )?;
        }
        foreign::remove(&mut socket, tag)?;
        raw::ensure(&mut socket, tag, None, &mut EnsureOutcome::default())?;
        super::legacy::remove(tag).await
    }
}

pub(crate) fn open() -> Result<Netlink, HostError> {
    Netlink::netfilter().map_err(|source| match source.raw_os_error() {
        // EPROTONOSUPPORT: a kernel without nfnetlink
        Some(93) => HostError::NoNfTables { source },
        _ => HostError::Open { family: "netfilter", source },
    })
}

fn replace(
    socket: &mut Netlink,
    tag: &str,
    plan: &HostPlan,
    bridges: &BridgeMatcher,
) -> Result<(), HostError> {
    // Deleting a missing table fails, so create it first.
    let mut changes: Vec<Change> = vec![
        nft::add_table(Family::Inet, tag),
        nft::delete_table(Family::Inet, tag),
        nft::add_table(Family::Inet, tag),
    ];
    changes.extend(CHAINS.iter().map(|chain| nft::add_chain(Family::Inet, tag, chain)));
    changes.extend(sets(plan).iter().flat_map(|(_, set)| nft::add_set(Family::Inet, tag, set)));
    let interfaces = interface_sets(plan, bridges).into_iter();
    changes.extend(interfaces.flat_map(|set| nft::add_interfaces(Family::Inet, tag, &set)));
    let rules = rules(plan, bridges).into_iter();
    changes.extend(rules.map(|Rule(chain, rule, comment)| {
        nft::append_rule(Family::Inet, tag, chain, rule, comment)
    }));
    commit(socket, &format!("create table `inet {tag}`"), changes)
}

fn set_names(plan: &HostPlan, bridges: &BridgeMatcher) -> Vec<String> {
    let networks = sets(plan).into_iter().map(|(_, set)| set.name);
    let interfaces = interface_sets(plan, bridges).into_iter().map(|set| set.name.to_owned());
    networks.chain(interfaces).collect()
}

fn list_table(socket: &mut Netlink, tag: &str, sets: &[String]) -> Result<TableListing, HostError> {
    let list_error = |source| nft_error("list smr's firewall rules", source);
    let rules = nft::rules(socket, Family::Inet, tag, None).map_err(list_error)?.into_iter();
    let rules = rules.map(|RuleInfo { chain, comment, body, .. }| (chain, comment, body));
    let chains = nft::chains(socket, Family::Inet).map_err(list_error)?.into_iter();
    let chains = chains.filter(|chain| chain.table == tag);
    let chains = chains.map(|chain| format!("{} {:?} {}", chain.name, chain.hook, chain.drops));
    let sets = sets.iter();
    let sets = sets.map(|set| nft::elements(socket, Family::Inet, tag, set).map_err(list_error));
    let sets = sets.collect::<Result<_, _>>()?;
    let mut listing = TableListing { chains: chains.collect(), rules: rules.collect(), sets };
    // Order matters within a chain, but not between chains.
    listing.rules.sort_by(|a, b| a.0.cmp(&b.0));
    listing.chains.sort();
    Ok(listing)
}

pub(crate) fn nft_error(action: &str, source: io::Error) -> HostError {
    match source.raw_os_error() {
        Some(1) => HostError::NotPermitted { action: action.to_owned() },
        // EPROTONOSUPPORT or EOPNOTSUPP: nfnetlink without nf_tables. Also returned for single
        // missing features.
        Some(93 | 95) => HostError::NoNfTables { source },
        _ => HostError::Firewall { action: action.to_owned(), source },
    }
}

pub(crate) fn commit(
    socket: &mut Netlink,
    action: &str,
    changes: Vec<Change>,
) -> Result<(), HostError> {
    nft::commit(socket, changes)
        .map_err(|(index, source)| nft_error(&format!("{action} (step {index})"), source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_added_by_other_programs_are_not_ours() {
        let written = [("forward", "one"), ("guard", "two"), ("forward", "three")];
        let written = written.map(|(chain, comment)| Rule(chain, Expressions::new(), comment));
        let shown = |rules: &[(&str, Option<&str>)], chains: usize| TableListing {
            chains: vec![String::new(); chains],
            rules: rules
                .iter()
                .map(|(chain, comment)| ((*chain).to_owned(), comment.map(str::to_owned), vec![]))
                .collect(),
            sets: vec![],
        };
        let ours = [("forward", Some("one")), ("forward", Some("three")), ("guard", Some("two"))];
        assert!(shown(&ours, 4).has_exactly(&written));
        assert!(!shown(&ours, 5).has_exactly(&written), "a chain more");
        assert!(!shown(&ours[1..], 4).has_exactly(&written), "a rule less");
        let more = [&ours[..2], &[("forward", None)], &ours[2..]].concat();
        assert!(!shown(&more, 4).has_exactly(&written), "a rule more");
    }
}
