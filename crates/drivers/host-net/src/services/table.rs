//! The layout of the service table and the changes that update it.
//!
//! - `prerouting` and `output` look up a connection's destination: `via-BRIDGE` holds the services
//!   reachable from a bridge, `from-host` those reachable from the host. Each service has a chain
//!   that picks a ready replica round-robin.
//! - `postrouting` masquerades connections whose replies would otherwise bypass the host: those of
//!   a replica to itself, and those on a bridge that the firewall does not filter.
//! - `forward` and `own` handle packets left untranslated because no replica is ready: they are
//!   dropped at first, and rejected later.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    io,
    net::Ipv4Addr,
};

use ipnet::{IpNet, Ipv4Net};

use super::{NO_REPLICA_GRACE, Service, ServiceRouting};
use crate::{
    netlink::Netlink,
    nft::{
        self, Chain, Change, Expressions, Family, Hook, MembersKind, NamedSet, RoundRobinMap, Set,
        Side,
    },
};

const INET: Family = Family::Inet;

const CHAINS: [Chain; 5] = [
    // Before all other NAT, including Docker's published ports.
    Chain { name: "prerouting", kind: "nat", hook: Hook::Prerouting, priority: -102 },
    Chain { name: "output", kind: "nat", hook: Hook::Output, priority: -102 },
    Chain { name: "postrouting", kind: "nat", hook: Hook::Postrouting, priority: 98 },
    // Before the overlay's `forward` chain, which would drop packets for unknown networks.
    Chain { name: "forward", kind: "filter", hook: Hook::Forward, priority: -160 },
    Chain { name: "own", kind: "filter", hook: Hook::Output, priority: 0 },
];

/// All addresses of services.
const ADDRESSES: NamedSet = NamedSet::new("addresses", 1, MembersKind::Addresses);
/// The addresses of services without a ready replica, while their clients are made to wait.
const WAITING: NamedSet = NamedSet::new("waiting", 2, MembersKind::Expiring);
/// The local replicas, each paired with itself.
const HAIRPIN_PAIRS: NamedSet = NamedSet::new("themselves", 3, MembersKind::Pairs);
/// The chains of all services.
const FROM_HOST: NamedSet = NamedSet::new("from-host", 4, MembersKind::Chains);
const SUBNETS_ID: u32 = 5;
const BRIDGE_MAP_PREFIX: &str = "via-";
/// The first set IDs for per-bridge maps and for per-rule maps.
const FIRST_BRIDGE_MAP_ID: u32 = 16;
const FIRST_RULE_MAP_ID: u32 = 1 << 16;

/// The part of the table that does not depend on the services. Bridges rarely change; when they do,
/// the whole table is replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct TableLayout {
    bridges: BTreeMap<String, BridgeLayout>,
    device: Option<(String, Ipv4Addr)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct BridgeLayout {
    subnets: Vec<Ipv4Net>,
    /// Whether callers on this bridge are masqueraded as the gateway.
    masquerades: bool,
}

impl TableLayout {
    pub(super) fn new(plan: &ServiceRouting, masqueraded: &BTreeSet<String>) -> Self {
        let bridge = |(name, bridge): (&String, &super::ServiceBridge)| {
            let masquerades = masqueraded.contains(name);
            (name.clone(), BridgeLayout { subnets: bridge.subnets.clone(), masquerades })
        };
        Self { bridges: plan.bridges.iter().map(bridge).collect(), device: plan.device.clone() }
    }

    /// Returns the map of the services reachable from a bridge.
    fn bridge_map(&self, bridge: &str) -> Option<NamedSet> {
        let entry =
            (FIRST_BRIDGE_MAP_ID..).zip(self.bridges.keys()).find(|(_, name)| *name == bridge);
        let (id, name) = entry?;
        Some(NamedSet {
            name: Cow::Owned(format!("{BRIDGE_MAP_PREFIX}{name}")),
            id,
            kind: MembersKind::Chains,
        })
    }

    /// Returns the map that holds a service in addition to [`FROM_HOST`].
    fn bridge_map_of(&self, service: &Service) -> Option<NamedSet> {
        service.bridge.as_deref().and_then(|bridge| self.bridge_map(bridge))
    }

    /// Returns the local replicas, which may be balanced to themselves.
    fn local_replicas(&self, services: &BTreeMap<Ipv4Addr, Service>) -> BTreeSet<Ipv4Addr> {
        let local = services.values().flat_map(|service| {
            let bridge = service.bridge.as_ref().and_then(|name| self.bridges.get(name));
            let subnets = bridge.map(|bridge| bridge.subnets.as_slice()).unwrap_or_default();
            let is_here = move |it: &&Ipv4Addr| subnets.iter().any(|subnet| subnet.contains(*it));
            service.replicas.iter().filter(is_here)
        });
        local.copied().collect()
    }

    /// Returns the subnets of all bridges. A rule that named each would exceed the kernel's limit at 31.
    fn subnets(&self) -> Set {
        let subnets = self.bridges.values().flat_map(|bridge| &bridge.subnets);
        let subnets: Vec<_> = subnets.copied().map(IpNet::V4).collect();
        Set::new("subnets".to_owned(), SUBNETS_ID, true, &subnets)
    }

    /// Returns the rules that belong to no single service, as chain, expressions and comment.
    fn rules(&self) -> Vec<(&'static str, Expressions, &'static str)> {
        let mut rules = Vec::new();
        for name in self.bridges.keys() {
            let Some(map) = self.bridge_map(name) else { continue };
            let rule = Expressions::new().interface(Side::From, name).goto_by_destination(&map);
            rules.push(("prerouting", rule, "containers connect to services of their network"));
        }
        let own = Expressions::new().goto_by_destination(&FROM_HOST);
        rules.push(("output", own, "this host connects to services"));
        let hairpin = Expressions::new().address_pair_in(&HAIRPIN_PAIRS).masquerade();
        rules.push(("postrouting", hairpin, "a replica that gets itself sees the gateway"));
        if let Some((device, address)) = &self.device {
            let rule = Expressions::new().interface(Side::To, device);
            let rule =
                rule.not_in_set(Side::From, &self.subnets()).original_destination_in(&ADDRESSES);
            // Use SNAT: masqueraded connections are dropped with the device when the node process
            // exits.
            rules.push(("postrouting", rule.snat_to(*address), "this host enters the overlay"));
        }
        for (name, bridge) in &self.bridges {
            let Some((first, others)) = bridge.subnets.split_first() else { continue };
            let rule = Expressions::new().interface(Side::To, name);
            let rule = rule.outside(Side::From, IpNet::V4(*first));
            let others = others.iter().map(|subnet| IpNet::V4(*subnet));
            let rule = others.fold(rule, |rule, subnet| rule.and_outside(Side::From, subnet));
            let rule = rule.original_destination_in(&ADDRESSES).masquerade();
            rules.push(("postrouting", rule, "replicas here see this host as the gateway"));
        }
        for (name, bridge) in self.bridges.iter().filter(|(_, bridge)| bridge.masquerades) {
            for subnet in &bridge.subnets {
                let rule = Expressions::new().interface(Side::To, name);
                let rule = rule.within(Side::From, IpNet::V4(*subnet));
                let rule = rule.original_destination_in(&ADDRESSES).masquerade();
                rules.push(("postrouting", rule, "containers here see each other as the gateway"));
            }
            let redirect = Expressions::new().interface(Side::To, name).icmp_redirect().drop();
            rules.push(("own", redirect, "advice to go around this host"));
        }
        for chain in ["forward", "own"] {
            let drop_waiting = Expressions::new().destination_in(&WAITING).drop();
            rules.push((chain, drop_waiting, "no replica is ready yet: clients try again"));
            let reject_comment = "no replica is ready";
            rules.push((
                chain,
                Expressions::new().destination_in(&ADDRESSES).reject_with_reset(),
                reject_comment,
            ));
            rules.push((
                chain,
                Expressions::new().destination_in(&ADDRESSES).reject_unreachable(),
                reject_comment,
            ));
        }
        rules
    }

    fn sets(&self) -> Vec<NamedSet> {
        let bridges = self.bridges.keys().filter_map(|name| self.bridge_map(name));
        [ADDRESSES, WAITING, HAIRPIN_PAIRS, FROM_HOST].into_iter().chain(bridges).collect()
    }
}

fn chain(address: &Ipv4Addr) -> String {
    format!("service-{address}")
}

fn octets(address: &Ipv4Addr) -> Vec<u8> {
    address.octets().to_vec()
}

/// Returns an element of [`HAIRPIN_PAIRS`]: the replica as both source and destination.
fn pair(replica: &Ipv4Addr) -> Vec<u8> {
    [replica.octets(), replica.octets()].concat()
}

/// Returns the services in `one` that are missing or different in `other`.
fn differing(
    one: &BTreeMap<Ipv4Addr, Service>,
    other: &BTreeMap<Ipv4Addr, Service>,
) -> BTreeMap<Ipv4Addr, Service> {
    let services = one.iter().filter(|(address, service)| other.get(address) != Some(service));
    services.map(|(address, service)| (*address, service.clone())).collect()
}

fn comment(service: &Service) -> String {
    let replicas: Vec<String> = service.replicas.iter().map(ToString::to_string).collect();
    let mut text = format!("{}: {}", service.name, replicas.join(", "));
    let end =
        (0..=nft::MAX_COMMENT_LEN.min(text.len())).rev().find(|end| text.is_char_boundary(*end));
    text.truncate(end.unwrap_or_default());
    text
}

/// The service table.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) name: String,
}

impl Table {
    pub(super) fn new(tag: &str) -> Self {
        Self { name: format!("{tag}-services") }
    }

    /// Returns the changes that replace the whole table.
    pub(super) fn replace_all(
        &self,
        layout: &TableLayout,
        services: &BTreeMap<Ipv4Addr, Service>,
    ) -> Vec<Change> {
        let table = self.name.as_str();
        // Deleting a missing table fails, so create it first.
        let mut changes = vec![
            nft::add_table(INET, table),
            nft::delete_table(INET, table),
            nft::add_table(INET, table),
        ];
        changes.extend(CHAINS.iter().map(|chain| nft::add_chain(INET, table, chain)));
        changes.extend(layout.sets().iter().map(|set| nft::add_named_set(INET, table, set)));
        changes.extend(nft::add_set(INET, table, &layout.subnets()));
        let rules = layout.rules().into_iter();
        changes.extend(
            rules.map(|(chain, rule, text)| nft::append_rule(INET, table, chain, rule, text)),
        );
        changes.extend(self.changes(layout, &BTreeMap::new(), services));
        changes
    }

    /// Returns the changes that update the table from `before` to `after`.
    pub(super) fn changes(
        &self,
        layout: &TableLayout,
        before: &BTreeMap<Ipv4Addr, Service>,
        after: &BTreeMap<Ipv4Addr, Service>,
    ) -> Vec<Change> {
        let table = self.name.as_str();
        // A replica can belong to several services, so this set is computed from all of them.
        let (local_before, local_after) =
            (layout.local_replicas(before), layout.local_replicas(after));
        // Most updates affect one service among many: build names and comments only for those that
        // differ.
        let (before, after) = (&differing(before, after), &differing(after, before));
        let new: Vec<&Ipv4Addr> = after.keys().filter(|it| !before.contains_key(it)).collect();
        let removed: Vec<&Ipv4Addr> = before.keys().filter(|it| !after.contains_key(it)).collect();

        let mut changes = Vec::new();
        let chains = new.iter().map(|it| nft::add_regular_chain(INET, table, &chain(it)));
        changes.extend(chains);
        for (map_id, (address, service)) in (FIRST_RULE_MAP_ID..).zip(after) {
            let known = before.get(address);
            if known.is_none_or(|known| {
                comment(known) != comment(service) || known.replicas != service.replicas
            }) {
                let is_empty = known.is_none_or(|known| known.replicas.is_empty());
                changes.extend(self.replace_rule(map_id, address, service, is_empty));
            }
        }

        changes.extend(self.diff_elements(
            &FROM_HOST,
            &chains_of(before, |_| true),
            &chains_of(after, |_| true),
        ));
        for map in layout.sets().iter().filter(|set| set.name.starts_with(BRIDGE_MAP_PREFIX)) {
            let is_in =
                |service: &Service| layout.bridge_map_of(service).is_some_and(|via| via == *map);
            changes.extend(self.diff_elements(
                map,
                &chains_of(before, is_in),
                &chains_of(after, is_in),
            ));
        }

        let plain = |services: &BTreeMap<Ipv4Addr, Service>| -> BTreeMap<Vec<u8>, Option<String>> {
            services.keys().map(|address| (octets(address), None)).collect()
        };
        changes.extend(self.diff_elements(&ADDRESSES, &plain(before), &plain(after)));

        let left = local_before.difference(&local_after).map(pair);
        changes.extend(nft::remove_members(INET, table, &HAIRPIN_PAIRS, left));
        let joined = local_after.difference(&local_before).map(|replica| (pair(replica), None));
        changes.extend(nft::add_members(INET, table, &HAIRPIN_PAIRS, joined, None));

        let is_new = |address: &Ipv4Addr| {
            before.get(address).is_none_or(|service| !service.replicas.is_empty())
        };
        let waiting: Vec<_> = after
            .iter()
            .filter(|(address, service)| service.replicas.is_empty() && is_new(address))
            .map(|(address, _)| (octets(address), None))
            .collect();
        changes.extend(nft::add_members(INET, table, &WAITING, waiting, Some(NO_REPLICA_GRACE)));

        for address in removed {
            changes.push(nft::flush_chain(INET, table, &chain(address)));
            changes.push(nft::delete_chain(INET, table, &chain(address)));
        }
        changes
    }

    /// Returns the changes that replace a service's rule.
    fn replace_rule(
        &self,
        id: u32,
        address: &Ipv4Addr,
        service: &Service,
        is_empty: bool,
    ) -> Vec<Change> {
        let (table, chain) = (self.name.as_str(), chain(address));
        let mut changes = Vec::new();
        if !is_empty {
            changes.push(nft::flush_chain(INET, table, &chain));
        }
        let mut replicas = service.replicas.iter();
        let rule = match (replicas.next(), replicas.next()) {
            (None, _) => return changes,
            (Some(replica), None) => Expressions::new().dnat_to(*replica),
            _ => {
                let map =
                    RoundRobinMap { id, addresses: service.replicas.iter().copied().collect() };
                changes.extend(nft::add_round_robin_map(INET, table, &map));
                Expressions::new().dnat_round_robin(&map)
            }
        };
        changes.push(nft::append_rule(INET, table, &chain, rule, &comment(service)));
        changes
    }

    /// Returns the changes that update the elements of a set from `before` to `after`.
    fn diff_elements(
        &self,
        set: &NamedSet,
        before: &BTreeMap<Vec<u8>, Option<String>>,
        after: &BTreeMap<Vec<u8>, Option<String>>,
    ) -> Vec<Change> {
        let table = self.name.as_str();
        let removed = before.keys().filter(|key| !after.contains_key(*key)).cloned();
        let new = after.iter().filter(|(key, _)| !before.contains_key(*key));
        let new = new.map(|(key, chain)| (key.clone(), chain.as_deref()));
        let mut changes = nft::remove_members(INET, table, set, removed);
        changes.extend(nft::add_members(INET, table, set, new, None));
        changes
    }

    /// Returns whether the kernel's table has exactly the expected rules and set elements.
    pub(super) fn is_intact(
        &self,
        socket: &mut Netlink,
        layout: &TableLayout,
        services: &BTreeMap<Ipv4Addr, Service>,
    ) -> io::Result<bool> {
        let table = self.name.as_str();
        let fixed = layout.rules().into_iter();
        let mut wanted: Vec<(String, String)> =
            fixed.map(|(chain, _, text)| (chain.to_owned(), text.to_owned())).collect();
        let ready = services.iter().filter(|(_, service)| !service.replicas.is_empty());
        wanted.extend(ready.map(|(address, service)| (chain(address), comment(service))));
        let rules = nft::rules(socket, INET, table, None)?.into_iter();
        let mut found: Vec<(String, String)> =
            rules.map(|rule| (rule.chain, rule.comment.unwrap_or_default())).collect();
        // Order matters within a chain, but not between chains.
        wanted.sort_by(|a, b| a.0.cmp(&b.0));
        found.sort_by(|a, b| a.0.cmp(&b.0));
        if wanted != found {
            return Ok(false);
        }
        let addresses = |is_in: &dyn Fn(&Service) -> bool| -> BTreeSet<Vec<u8>> {
            let services = services.iter().filter(|(_, service)| is_in(service));
            services.map(|(address, _)| octets(address)).collect()
        };
        for set in layout.sets().iter().filter(|set| **set != WAITING) {
            let wanted = match set {
                set if *set == HAIRPIN_PAIRS => {
                    layout.local_replicas(services).iter().map(pair).collect()
                }
                set if set.name.starts_with(BRIDGE_MAP_PREFIX) => addresses(&|service| {
                    layout.bridge_map_of(service).is_some_and(|via| via == *set)
                }),
                _ => addresses(&|_| true),
            };
            if nft::members(socket, INET, table, &set.name)? != wanted {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns the names of the bridges that the table has rules for.
    pub(super) fn bridges(&self, socket: &mut Netlink) -> io::Result<Vec<String>> {
        let sets = nft::sets(socket, INET, &self.name)?.into_iter();
        Ok(sets.filter_map(|set| set.strip_prefix(BRIDGE_MAP_PREFIX).map(str::to_owned)).collect())
    }
}

/// Returns the map elements for the matching services: each address with its chain.
fn chains_of(
    services: &BTreeMap<Ipv4Addr, Service>,
    is_in: impl Fn(&Service) -> bool,
) -> BTreeMap<Vec<u8>, Option<String>> {
    let services = services.iter().filter(|(_, service)| is_in(service));
    services.map(|(address, _)| (octets(address), Some(chain(address)))).collect()
}
