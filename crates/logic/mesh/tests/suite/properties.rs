//! Properties of every network: leases do not overlap, plans agree with each other, packets arrive.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;
use smr_mesh::{
    Lease, Leases, LinkReport, NetworkConfig, Plan, PlanInput, Problem, PublicKey, Reports,
    SubnetKey, choose_subnet, plan,
};

fn key(node: u64) -> PublicKey {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&node.to_be_bytes());
    PublicKey(bytes)
}

fn lease(node: u64) -> Lease {
    let [.., high, low] = node.to_be_bytes();
    Lease::wireguard(node, [10, 77, high, low].into(), 51820, key(node))
}

fn config() -> NetworkConfig {
    NetworkConfig::new("10.0.0.0/8".parse().unwrap(), 24, "wireguard")
}

fn network(nodes: &BTreeSet<u64>) -> (NetworkConfig, Leases) {
    let config = config();
    let mut leases = Leases::new();
    for node in nodes {
        let subnet = choose_subnet(&config, &leases, None, *node).unwrap();
        leases.insert(subnet, lease(*node));
    }
    (config, leases)
}

fn reports(cuts: &[(u64, u64)]) -> Reports {
    let mut reports = Reports::new();
    for (from, to) in cuts {
        let report: &mut LinkReport = reports.entry(*from).or_default();
        report.unreachable.insert(*to);
    }
    reports
}

fn plans(
    nodes: &BTreeSet<u64>,
    leases: &Leases,
    reports: &Reports,
    down: &BTreeSet<u64>,
) -> BTreeMap<u64, Plan> {
    let config = config();
    nodes
        .iter()
        .map(|me| {
            (
                *me,
                plan(&PlanInput {
                    restricted: &Default::default(),
                    me: *me,
                    config: &config,
                    leases,
                    reports,
                    down,
                }),
            )
        })
        .collect()
}

/// Returns the next hop for a subnet in a plan.
fn next(plan: &Plan, subnet: &SubnetKey) -> Option<u64> {
    plan.peers
        .values()
        .find(|peer| peer.allowed_ips.contains(&subnet.v4.into()))
        .and_then(|peer| peer.node)
}

fn small_networks() -> impl Strategy<Value = (BTreeSet<u64>, Vec<(u64, u64)>, BTreeSet<u64>)> {
    (2_u64..10).prop_flat_map(|count| {
        let pairs = prop::collection::vec((1..=count, 1..=count), 0..30);
        (Just((1..=count).collect()), pairs, prop::collection::btree_set(1..=count, 0..3))
    })
}

proptest! {
    #[test]
    fn no_two_leases_overlap(wishes in prop::collection::vec((1_u64..2000, 0_u32..300, 20_u8..30), 1..60)) {
        let mut config = config();
        let mut leases = Leases::new();
        for (node, previous, len) in wishes {
            config.subnet_len = len;
            let previous = SubnetKey::parse(&format!("10.{}.{}.0-{len}", previous / 200, previous % 200)).unwrap();
            let chosen = choose_subnet(&config, &leases, Some(previous), node).unwrap();
            prop_assert!(chosen.fits(&config));
            for (other, lease) in &leases {
                prop_assert!(!other.overlaps(&chosen) || (*other == chosen && lease.node() == Some(node)));
            }
            leases.insert(chosen, lease(node));
        }
    }

    #[test]
    fn exhaustion_is_reported_only_when_nothing_is_left(taken in prop::collection::btree_set(0_u8..16, 0..16), node in 1_u64..99) {
        let config = NetworkConfig::new("10.10.0.0/20".parse().unwrap(), 24, "wireguard");
        let leases: Leases = taken.iter().map(|third| (SubnetKey::parse(&format!("10.10.{third}.0-24")).unwrap(), lease(500))).collect();
        let left = (1_u8..16).filter(|third| !taken.contains(third)).count();
        prop_assert_eq!(choose_subnet(&config, &leases, None, node).is_ok(), left > 0);
    }

    #[test]
    fn keys_survive_being_written(address in any::<u32>(), len in 0_u8..=32) {
        let subnet = SubnetKey::new(ipnet::Ipv4Net::new(address.into(), len).unwrap());
        prop_assert_eq!(SubnetKey::parse(&subnet.key()).unwrap(), subnet);
    }

    #[test]
    fn allowed_networks_of_peers_are_disjoint((nodes, cuts, down) in small_networks()) {
        let (_, leases) = network(&nodes);
        for plan in plans(&nodes, &leases, &reports(&cuts), &down).values() {
            let all: Vec<_> = plan.peers.values().flat_map(|peer| &peer.allowed_ips).collect();
            let unique: BTreeSet<_> = all.iter().collect();
            prop_assert_eq!(all.len(), unique.len());
        }
    }

    /// Follows a packet hop by hop: it arrives, and each node on the path accepts it from the
    /// previous one.
    #[test]
    fn packets_arrive_and_are_accepted_everywhere((nodes, cuts, down) in small_networks()) {
        let (_, leases) = network(&nodes);
        let reports = reports(&cuts);
        let plans = plans(&nodes, &leases, &reports, &down);
        let blocked = |one: u64, two: u64| cuts.contains(&(one, two)) || cuts.contains(&(two, one));
        let subnets: BTreeMap<u64, SubnetKey> = leases.iter().map(|(subnet, lease)| (lease.node().unwrap(), *subnet)).collect();
        for from in &nodes {
            for to in nodes.iter().filter(|to| *to != from) {
                let relay = |middle: &u64| !down.contains(middle) && !blocked(*from, *middle) && !blocked(*middle, *to);
                let one_hop = nodes.iter().filter(|node| *node != from && *node != to).any(relay);
                let (mut at, mut hops) = (*from, 0);
                while at != *to {
                    let Some(via) = next(&plans[&at], &subnets[to]) else { break };
                    if blocked(at, via) {
                        // There is no path, so the direct route is kept.
                        let problem = Problem::Unreachable(*to);
                        prop_assert!(at == *from && via == *to && plans[from].problems.contains(&problem), "{at} sends to {via}, which it does not reach");
                        break;
                    }
                    prop_assert!(via == *to || !down.contains(&via), "{via} is down");
                    prop_assert_eq!(next(&plans[&via], &subnets[from]), Some(at), "{} does not expect {} from {}", via, from, at);
                    at = via;
                    hops += 1;
                    prop_assert!(hops <= nodes.len(), "a loop from {from} to {to}");
                }
                let direct = !blocked(*from, *to);
                prop_assert!(at == *to || !(direct || one_hop), "{from} does not reach {to}");
                prop_assert_eq!(hops == 1 && at == *to, direct);
                prop_assert!(!one_hop || direct || hops == 2, "a detour from {from} to {to}");
            }
        }
    }

    #[test]
    fn down_nodes_that_relay_nothing_do_not_change_the_plan((nodes, _, down) in small_networks()) {
        let (_, leases) = network(&nodes);
        let plans = |down| plans(&nodes, &leases, &Reports::new(), down);
        prop_assert_eq!(plans(&down), plans(&BTreeSet::new()));
    }

    #[test]
    fn parsers_do_not_panic(key in ".{0,40}", json in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = SubnetKey::parse(&key);
        let _ = (Lease::parse(&key, &json), NetworkConfig::parse(&json), LinkReport::parse(&key, &json));
    }
}

#[test]
fn two_hundred_nodes_with_many_broken_links_still_form_one_network() {
    let nodes: BTreeSet<u64> = (1..=200).collect();
    let (_, leases) = network(&nodes);
    // Every node cannot reach three others.
    let cuts: Vec<(u64, u64)> = nodes
        .iter()
        .flat_map(|node| [7, 31, 90].map(|step| (*node, (node + step - 1) % 200 + 1)))
        .collect();
    let plans = plans(&nodes, &leases, &reports(&cuts), &BTreeSet::new());
    let mut most = BTreeMap::<u64, usize>::new();
    for plan in plans.values() {
        assert_eq!((plan.peers.len(), plan.problems.len()), (199, 0));
        assert_eq!(plan.peers.values().map(|peer| peer.allowed_ips.len()).sum::<usize>(), 199);
        for peer in plan.peers.values().filter(|peer| peer.allowed_ips.len() > 1) {
            *most.entry(peer.node.unwrap()).or_default() += peer.allowed_ips.len() - 1;
        }
    }
    let busiest = most.values().max().unwrap();
    assert!(*busiest < 60, "relaying is spread: {busiest} of 1200 paths through one node");
}
