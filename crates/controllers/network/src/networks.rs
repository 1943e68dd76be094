//! Networks with the `overlay` driver: this node's subnets and the bridges they need.
//!
//! A node leases a subnet when a local replica first needs the network, and keeps it across
//! restarts. It releases the subnet once both the object and the engine's network are gone.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ipnet::IpNet;
use smr_agent::{CLUSTER, ClusterNetwork, Networks};
use smr_control::{Control, LeaseError, NetworkState, OverlayNetwork, Reflector};
use smr_host_net::Bridge;
use smr_keyspace::{OBJECTS, SERVICE_ADDRESSES, flannel_range};
use smr_mesh::{
    Lease, NetworkConfig, SubnetKey, is_isolated_bridge, isolated_bridge, service_block, subnets_of,
};
use smr_model::{Kind, ServiceAddresses, ServiceKey};
use smr_wire::{NetworkService, NetworkSubnet};
use tokio::sync::watch;

use crate::{
    NetworkContext, error_chain::error_chain, node_subnet::NodeSubnet, status::NetworkShared,
};

/// The retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The component that leases subnets for isolated networks.
pub(crate) struct IsolatedNetworks {
    pub(crate) context: NetworkContext,
    /// The names of the networks that local replicas need.
    pub(crate) asked: watch::Receiver<BTreeSet<String>>,
    /// The engine's networks.
    pub(crate) there: watch::Receiver<Networks>,
    /// The networks for which leasing failed, with the reason.
    pub(crate) missing: BTreeMap<String, String>,
}

/// The difference between this node's leases and its needs.
#[derive(Debug, Default, PartialEq, Eq)]
struct LeaseDiff {
    /// Subnets whose leases are up to date.
    here: BTreeMap<String, SubnetKey>,
    /// Networks to lease a subnet for, with the previous subnet.
    lease: BTreeMap<String, Option<SubnetKey>>,
    /// Subnets to release.
    release: Vec<SubnetKey>,
}

impl IsolatedNetworks {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let stop = self.context.stop.clone();
        tokio::select! {
            () = stop.cancelled() => {}
            () = self.follow() => {}
        }
    }

    async fn follow(&mut self) {
        let mut node_network = self.context.shared.node_network.subscribe();
        let objects = OBJECTS.of_kind(Kind::Network).range();
        let ranges = [flannel_range(), objects, SERVICE_ADDRESSES.range()];
        let store = self.context.control.store();
        let mut changes = Reflector::new(store, ranges);
        let mut needs_retry = false;
        loop {
            tokio::select! {
                () = changes.changed() => {}
                Ok(()) = self.asked.changed() => {}
                Ok(()) = self.there.changed() => {}
                Ok(()) = node_network.changed() => {}
                () = tokio::time::sleep(RETRY_DELAY), if needs_retry => {}
            }
            needs_retry = self.reconcile().await;
        }
    }

    /// Reconciles the leases and publishes the result. Returns whether a retry is needed.
    async fn reconcile(&mut self) -> bool {
        let Some(node_subnet) = self.context.shared.node_subnet() else { return false };
        let control = self.context.control.clone();
        let me = control.node_id();
        if control.nodes().is_removed(me) {
            return false;
        }
        let (state, networks) =
            match (control.network().state(), control.network().overlay_networks()) {
                (Ok(state), Ok(networks)) => (state, networks),
                (Err(error), _) | (_, Err(error)) => {
                    tracing::warn!(%error, "failed to read the overlay networks");
                    return true;
                }
            };
        let needed = self.asked.borrow_and_update().clone();
        let existing = self.there.borrow_and_update().clone();
        let LeaseDiff { here: mut held, lease, release } =
            diff_leases(me, &state, &networks, &needed, &existing);
        let mut needs_retry = false;
        // Publish the existing subnets before any call that may block.
        self.missing.retain(|name, _| lease.contains_key(name));
        self.publish(&node_subnet, &state, &networks, &held);
        for (name, previous) in lease {
            match control.network().lease_network(&name, previous).await {
                Ok(subnet) => {
                    self.missing.remove(&name);
                    tracing::info!(%subnet, "this node leased subnet `{}` for network `{name}`", subnet.v4);
                    held.insert(name, subnet);
                }
                Err(LeaseError::NoNetwork { .. }) => drop(self.missing.remove(&name)),
                Err(error) => {
                    needs_retry = true;
                    held.extend(
                        previous
                            .filter(|it| is_own_lease(me, &state, it))
                            .map(|it| (name.clone(), it)),
                    );
                    self.missing.insert(name, error_chain(&error));
                }
            }
        }
        for subnet in release {
            match control.network().release_network(&subnet).await {
                Ok(()) => tracing::info!(%subnet, "this node released subnet `{}`", subnet.v4),
                Err(error) => {
                    tracing::debug!(%subnet, %error, "cannot release the subnet yet");
                    needs_retry = true;
                }
            }
        }
        self.publish(&node_subnet, &state, &networks, &held);
        needs_retry
    }

    fn service_blocks(&self, state: &NetworkState) -> BTreeSet<(String, IpNet)> {
        let services = self.context.control.network().service_addresses().unwrap_or_default();
        state.config.as_ref().map(|config| blocks(config, &services)).unwrap_or_default()
    }

    /// Publishes the subnets to the agent and the problems to the status.
    fn publish(
        &self,
        node_subnet: &NodeSubnet,
        state: &NetworkState,
        networks: &BTreeMap<String, OverlayNetwork>,
        held: &BTreeMap<String, SubnetKey>,
    ) {
        let missing = &self.missing;
        let interface = &self.context.config.overlay.interface;
        let mut overlays: BTreeMap<String, ClusterNetwork> = missing
            .iter()
            .map(|(name, why)| (name.clone(), ClusterNetwork::Missing(why.clone())))
            .collect();
        overlays.extend(held.iter().filter_map(|(name, subnet)| {
            let network = ClusterNetwork::Configured {
                subnet: subnet.v4.to_string(),
                bridge: isolated_bridge(interface, name),
                mtu: networks.get(name)?.mtu(node_subnet.mtu),
            };
            Some((name.clone(), network))
        }));
        let problems =
            missing.iter().map(|(name, why)| format!("network `{name}`: {why}")).collect();
        self.context.shared.set_problems("networks", problems);
        let subnets_by_name = |name: &String| {
            let subnets = subnets_of(&state.leases, Some(name)).into_iter().collect();
            (name.clone(), subnets)
        };
        let mut ranges: BTreeMap<String, BTreeSet<IpNet>> =
            held.keys().map(subnets_by_name).collect();
        for (network, block) in self.service_blocks(state) {
            // Skip isolated networks without a local subnet: no local container is on them.
            if held.contains_key(&network) || !networks.contains_key(&network) {
                ranges.entry(network).or_default().insert(block);
            }
        }
        self.context.shared.node_network.send_if_modified(|node_network| {
            let cluster = node_network.ranges.get(CLUSTER).cloned();
            ranges.extend(cluster.map(|range| (CLUSTER.to_owned(), range)));
            let changed = node_network.overlays != overlays || node_network.ranges != ranges;
            node_network.overlays = overlays;
            node_network.ranges = ranges;
            changed
        });
    }
}

/// Returns the blocks of virtual addresses, each with its network.
fn blocks(
    config: &NetworkConfig,
    services: &BTreeMap<ServiceKey, ServiceAddresses>,
) -> BTreeSet<(String, IpNet)> {
    let addresses = services.values().flat_map(ServiceAddresses::routed);
    // The `cluster` network already has a route for the whole range.
    let addresses = addresses.filter(|(network, _)| *network != CLUSTER);
    addresses
        .map(|(network, address)| (network.to_owned(), service_block(config, address).into()))
        .collect()
}

fn is_own_lease(me: u64, state: &NetworkState, subnet: &SubnetKey) -> bool {
    state.leases.get(subnet).and_then(Lease::node) == Some(me)
}

/// Compares this node's leases with the networks it needs.
fn diff_leases(
    me: u64,
    state: &NetworkState,
    networks: &BTreeMap<String, OverlayNetwork>,
    needed: &BTreeSet<String>,
    existing: &Networks,
) -> LeaseDiff {
    let own = state.leases.values().find(|it| it.node() == Some(me) && it.network().is_none());
    let mut diff = LeaseDiff::default();
    for (subnet, lease) in state.leases.iter().filter(|(_, lease)| lease.node() == Some(me)) {
        let Some(name) = lease.network() else { continue };
        // Keep the lease if the engine still has the network or has not been listed yet.
        let is_used = existing.is_empty()
            || existing.get(name).is_some_and(|it| it.subnets.contains(&subnet.v4.to_string()));
        if !networks.contains_key(name) {
            if !is_used {
                diff.release.push(*subnet);
            }
        } else if own.is_none_or(|own| own.clone().for_network(name) == *lease)
            && !diff.here.contains_key(name)
            && !diff.lease.contains_key(name)
        {
            diff.here.insert(name.to_owned(), *subnet);
        } else {
            // A duplicate lease, or one with an outdated address or key of this node.
            let first = diff.here.remove(name).unwrap_or(*subnet);
            diff.lease.entry(name.to_owned()).or_insert(Some(first));
        }
    }
    for name in needed.iter().filter(|name| networks.contains_key(*name)) {
        if !diff.here.contains_key(name) && !diff.lease.contains_key(name) {
            // The engine's network may still have the subnet that the keyspace lost.
            let previous = existing.get(name).and_then(|it| it.subnets.first()?.parse().ok());
            diff.lease.insert(name.clone(), previous.map(SubnetKey::new));
        }
    }
    diff
}

/// Returns the bridges that this node's leases require. A deleted network stays isolated until its
/// subnet is released.
pub(crate) fn bridges(
    interface: &str,
    me: u64,
    state: &NetworkState,
    networks: &BTreeMap<String, OverlayNetwork>,
) -> Vec<Bridge> {
    let mut bridges: BTreeMap<&str, Bridge> = BTreeMap::new();
    for (subnet, lease) in state.leases.iter().filter(|(_, lease)| lease.node() == Some(me)) {
        let Some(name) = lease.network() else { continue };
        let bridge = bridges.entry(name).or_insert_with(|| Bridge {
            name: isolated_bridge(interface, name),
            subnets: Vec::new(),
            allowed_subnets: subnets_of(&state.leases, Some(name)),
            internal: networks.get(name).is_some_and(|network| network.spec.internal),
        });
        bridge.subnets.extend(subnet.networks());
    }
    bridges.into_values().collect()
}

/// Filters the host's interface names to current or former bridges of isolated networks.
pub(crate) fn isolated_bridges<'a>(
    interface: &'a str,
    interfaces: impl Iterator<Item = &'a str>,
) -> impl Iterator<Item = &'a str> {
    interfaces.filter(move |name| is_isolated_bridge(interface, name))
}

/// Returns the status of each `overlay` network, for display.
pub(crate) fn subnets(
    shared: &NetworkShared,
    control: &Control,
    state: &NetworkState,
) -> Vec<NetworkSubnet> {
    let networks = control.network().overlay_networks().unwrap_or_default();
    let node_network = shared.node_network.borrow();
    let names: BTreeSet<&String> = networks.keys().chain(node_network.overlays.keys()).collect();
    let subnet = |name: &String| {
        let network = networks.get(name);
        let mut status = NetworkSubnet {
            network: name.clone(),
            object: network.map(|it| it.key.to_string()).unwrap_or_default(),
            nodes: subnets_of(&state.leases, Some(name)).len(),
            internal: network.is_some_and(|it| it.spec.internal),
            ..NetworkSubnet::default()
        };
        match node_network.overlays.get(name) {
            Some(ClusterNetwork::Configured { subnet, bridge, mtu }) => {
                status.subnet.clone_from(subnet);
                status.bridge.clone_from(bridge);
                status.mtu = *mtu;
            }
            Some(ClusterNetwork::Missing(why)) => status.problem.clone_from(why),
            Some(ClusterNetwork::Off) | None => {}
        }
        status
    };
    names.into_iter().map(subnet).collect()
}

/// The maximum number of objects listed in one message.
const MAX_LISTED: usize = 5;

/// Returns the virtual addresses of services, and messages for the services that have none.
pub(crate) fn services(
    shared: &NetworkShared,
    control: &Control,
) -> (Vec<NetworkService>, Vec<String>) {
    let routed = shared.routed_addresses().borrow().clone();
    let (mut found, mut by_problem) = (Vec::new(), BTreeMap::<String, Vec<String>>::new());
    for (ServiceKey { group, name }, record) in
        control.network().service_addresses().unwrap_or_default()
    {
        let object = format!("{group}/{name}");
        found.extend(record.addresses.into_iter().map(|(network, address)| NetworkService {
            object: object.clone(),
            network,
            address: address.to_string(),
            active: routed.contains(&address),
        }));
        if !record.problem.is_empty() {
            by_problem.entry(record.problem).or_default().push(format!("`{object}`"));
        }
    }
    let describe = |(why, objects): (String, Vec<String>)| {
        let more = match objects.len().saturating_sub(MAX_LISTED) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        let listed = objects[..objects.len().min(MAX_LISTED)].join(", ");
        format!("no virtual IP for {listed}{more} (DNS returns replica addresses instead): {why}")
    };
    (found, by_problem.into_iter().map(describe).collect())
}

#[cfg(test)]
mod tests {
    use smr_mesh::PublicKey;
    use smr_model::{Kind, ObjectKey, spec::NetworkSpec};

    use super::*;

    fn lease(node: u64) -> Lease {
        let key = PublicKey([u8::try_from(node).unwrap(); 32]);
        Lease::wireguard(node, [10, 77, 0, 1].into(), 51820, key)
    }

    fn state(of: &[(&str, u64, &str)]) -> NetworkState {
        let one = |(subnet, node, network): &(&str, u64, &str)| {
            let lease = lease(*node);
            let lease = if network.is_empty() { lease } else { lease.for_network(network) };
            (SubnetKey::parse(subnet).unwrap(), lease)
        };
        NetworkState { leases: of.iter().map(one).collect(), ..NetworkState::default() }
    }

    fn objects(names: &[&str]) -> BTreeMap<String, OverlayNetwork> {
        let one = |name: &&str| {
            let key = ObjectKey::new(Kind::Network, "shop", *name);
            ((*name).to_owned(), OverlayNetwork { key, spec: NetworkSpec::default() })
        };
        names.iter().map(one).collect()
    }

    fn there(of: &[(&str, &str)]) -> Networks {
        let one = |(name, subnet): &(&str, &str)| {
            let subnets = vec![(*subnet).to_owned()];
            let network =
                smr_engine::Network { name: (*name).to_owned(), subnets, ..Default::default() };
            ((*name).to_owned(), network)
        };
        of.iter().map(one).collect()
    }

    fn look(state: &NetworkState, names: &[&str], asked: &[&str], there: &Networks) -> LeaseDiff {
        let asked = asked.iter().map(|name| (*name).to_owned()).collect();
        diff_leases(1, state, &objects(names), &asked, there)
    }

    #[test]
    fn a_subnet_is_leased_when_it_is_needed_and_kept() {
        let state = state(&[("10.10.1.0-24", 1, ""), ("10.10.130.0-24", 1, "back")]);
        let found = look(&state, &["back", "front", "idle"], &["front"], &there(&[]));
        assert_eq!(found.here.keys().collect::<Vec<_>>(), ["back"]);
        assert_eq!(found.lease, BTreeMap::from([("front".to_owned(), None)]));
        assert_eq!(found.release, []);
        let known = there(&[("front", "10.10.200.0/24")]);
        let found = look(&state, &["back", "front"], &["front", "gone"], &known);
        let before = SubnetKey::parse("10.10.200.0-24").unwrap();
        assert_eq!(found.lease, BTreeMap::from([("front".to_owned(), Some(before))]));
    }

    #[test]
    fn a_subnet_is_released_when_the_engine_no_longer_has_it() {
        let state = state(&[("10.10.130.0-24", 1, "back"), ("10.10.131.0-24", 2, "back")]);
        let subnet = SubnetKey::parse("10.10.130.0-24").unwrap();
        for (engine, released) in [
            (there(&[]), vec![]),
            (there(&[("bridge", "172.17.0.0/16"), ("back", "10.10.130.0/24")]), vec![]),
            (there(&[("bridge", "172.17.0.0/16")]), vec![subnet]),
            (there(&[("back", "172.20.0.0/16")]), vec![subnet]),
        ] {
            let found = look(&state, &[], &["back"], &engine);
            assert_eq!(found, LeaseDiff { release: released, ..LeaseDiff::default() });
        }
    }

    #[test]
    fn a_lease_with_a_previous_key_is_rewritten() {
        let mut state = state(&[("10.10.1.0-24", 1, ""), ("10.10.130.0-24", 1, "back")]);
        let subnet = SubnetKey::parse("10.10.130.0-24").unwrap();
        state.leases.insert(subnet, lease(9).for_network("back"));
        let mut own = lease(1).for_network("back");
        own.backend_data.port = Some(7);
        state.leases.insert(subnet, own);
        let found = look(&state, &["back"], &[], &there(&[]));
        assert_eq!(found.lease, BTreeMap::from([("back".to_owned(), Some(subnet))]));
        assert_eq!(found.here, BTreeMap::new());
    }

    #[test]
    fn a_block_of_virtual_addresses_is_a_range_of_its_network() {
        let record = |of: &[(&str, [u8; 4])]| ServiceAddresses {
            addresses: of.iter().map(|(name, ip)| ((*name).to_owned(), (*ip).into())).collect(),
            ..ServiceAddresses::default()
        };
        let service = |name| ServiceKey::new("shop", name);
        let services = [
            (service("a"), record(&[("back", [10, 10, 255, 17]), ("cluster", [10, 10, 255, 40])])),
            (service("b"), record(&[("back", [10, 10, 255, 18]), ("bridge", [10, 10, 255, 1])])),
        ];
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        let found = blocks(&config, &services.into());
        let found: Vec<String> = found.iter().map(|(name, it)| format!("{name} {it}")).collect();
        assert_eq!(found, ["back 10.10.255.16/28", "bridge 10.10.255.0/28"]);
    }

    #[test]
    fn two_subnets_of_one_network_become_one() {
        let state = state(&[("10.10.130.0-24", 1, "back"), ("10.10.140.0-24", 1, "back")]);
        let found = look(&state, &["back"], &[], &there(&[]));
        let first = SubnetKey::parse("10.10.130.0-24").unwrap();
        assert_eq!(found.lease, BTreeMap::from([("back".to_owned(), Some(first))]));
    }

    #[test]
    fn a_bridge_is_closed_to_all_but_the_subnets_of_its_network() {
        let state = state(&[
            ("10.10.1.0-24", 1, ""),
            ("10.10.130.0-24", 1, "back"),
            ("10.10.131.0-24", 2, "back"),
            ("10.10.140.0-24", 2, "front"),
        ]);
        let mut networks = objects(&["back", "front"]);
        let network = networks.get_mut("back").unwrap();
        network.spec.internal = true;
        let bridges = bridges("smr0", 1, &state, &networks);
        let net = |text: &str| text.parse().unwrap();
        let expected = Bridge {
            name: "smr0-back".to_owned(),
            subnets: vec![net("10.10.130.0/24")],
            allowed_subnets: vec![net("10.10.130.0/24"), net("10.10.131.0/24")],
            internal: true,
        };
        assert_eq!(bridges, [expected]);
        assert_eq!(
            isolated_bridges("smr0", ["eth0", "smr0-back", "br-smr0"].into_iter())
                .collect::<Vec<_>>(),
            ["smr0-back"]
        );
    }
}
