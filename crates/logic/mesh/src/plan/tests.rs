//! Tests of plans for small networks, one special case each.

use super::*;
use crate::LinkReport;

struct Net {
    config: NetworkConfig,
    leases: Leases,
    reports: Reports,
    down: BTreeSet<u64>,
}

impl Net {
    fn new(nodes: u8) -> Self {
        let lease =
            |node: u8| Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, key(node));
        let leases = (1..=nodes).map(|node| (subnet(node), lease(node))).collect();
        let config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, "wireguard");
        Self { config, leases, reports: Reports::new(), down: BTreeSet::new() }
    }

    fn view(&self, me: u64) -> PlanInput<'_> {
        PlanInput {
            restricted: &NONE,
            me,
            config: &self.config,
            leases: &self.leases,
            reports: &self.reports,
            down: &self.down,
        }
    }

    fn plan(&self, me: u64) -> Plan {
        plan(&self.view(me))
    }

    fn cut(&mut self, from: u64, to: &[u64]) {
        self.reports.entry(from).or_default().unreachable.extend(to);
    }

    fn foreign(&mut self, node: u8) {
        let mut lease = Lease::wireguard(0, [10, 77, 0, node].into(), 1, key(node));
        (lease.backend_data.node, lease.backend_data.port) = (None, None);
        self.leases.insert(subnet(node), lease);
    }
}

static NONE: BTreeSet<u64> = BTreeSet::new();

fn key(node: u8) -> PublicKey {
    PublicKey([node; 32])
}

fn subnet(node: u8) -> SubnetKey {
    SubnetKey::parse(&format!("10.10.{node}.0-24")).unwrap()
}

fn allowed(plan: &Plan, node: u8) -> Vec<String> {
    plan.peers[&key(node)].allowed_ips.iter().map(ToString::to_string).collect()
}

#[test]
fn every_other_node_is_a_peer_with_its_own_subnet() {
    let plan = Net::new(3).plan(1);
    assert_eq!(plan.peers.keys().copied().collect::<Vec<_>>(), [key(2), key(3)]);
    assert_eq!(allowed(&plan, 2), ["10.10.2.0/24"]);
    let peer = &plan.peers[&key(3)];
    assert_eq!(
        (peer.endpoint, peer.keepalive, peer.node),
        (Some("10.77.0.3:51820".parse().unwrap()), Some(25), Some(3))
    );
    assert_eq!(plan.routes, ["10.10.0.0/16".parse::<IpNet>().unwrap()]);
    assert_eq!(plan.problems, []);
}

#[test]
fn two_partitioned_nodes_relay_through_the_third() {
    let mut net = Net::new(3);
    net.cut(1, &[2]);
    let (one, two, three) = (net.plan(1), net.plan(2), net.plan(3));
    assert_eq!(
        (allowed(&one, 2), allowed(&one, 3)),
        (vec![], vec!["10.10.2.0/24".to_owned(), "10.10.3.0/24".to_owned()])
    );
    assert_eq!(
        (allowed(&two, 1), allowed(&two, 3)),
        (vec![], vec!["10.10.1.0/24".to_owned(), "10.10.3.0/24".to_owned()])
    );
    assert_eq!(three, Net::new(3).plan(3));
    assert!(one.peers[&key(2)].keepalive.is_some(), "its return is to be noticed");
}

#[test]
fn a_node_that_is_down_relays_nothing() {
    let mut net = Net::new(4);
    net.cut(1, &[2]);
    let relay =
        net.plan(1).peers.values().find(|peer| peer.allowed_ips.len() == 2).unwrap().node.unwrap();
    net.down.insert(relay);
    let other =
        net.plan(1).peers.values().find(|peer| peer.allowed_ips.len() == 2).unwrap().node.unwrap();
    assert_ne!(relay, other);
    net.down.insert(other);
    assert_eq!(net.plan(1).problems, [Problem::Unreachable(2)]);
    assert_eq!(allowed(&net.plan(1), 2), ["10.10.2.0/24"], "it is tried all the same");
    assert_eq!(allowed(&net.plan(2), 1), ["10.10.1.0/24"]);
}

#[test]
fn two_relays_in_a_row_work_when_one_is_not_enough() {
    let mut net = Net::new(4); // only 1-3, 3-4 and 4-2 are left
    net.cut(1, &[2, 4]);
    net.cut(2, &[3]);
    assert_eq!(trace(&net.view(1), 2), Some(vec![1, 3, 4, 2]));
    assert_eq!(trace(&net.view(2), 1), Some(vec![2, 4, 3, 1]));
    assert_eq!((trace(&net.view(1), 1), trace(&net.view(1), 9)), (Some(vec![1]), None));
    assert_eq!(allowed(&net.plan(1), 3), ["10.10.2.0/24", "10.10.3.0/24", "10.10.4.0/24"]);
    assert_eq!(allowed(&net.plan(3), 4), ["10.10.2.0/24", "10.10.4.0/24"]);
    assert_eq!(allowed(&net.plan(4), 3), ["10.10.1.0/24", "10.10.3.0/24"]);
    assert_eq!(allowed(&net.plan(2), 4), ["10.10.1.0/24", "10.10.3.0/24", "10.10.4.0/24"]);
}

#[test]
fn a_node_behind_nat_is_reached_at_its_observed_endpoint() {
    let mut net = Net::new(4);
    let seen = |text: &str| LinkReport {
        endpoints: [(2, text.parse().unwrap())].into(),
        ..LinkReport::default()
    };
    net.reports.insert(3, seen("5.6.7.8:1000"));
    net.reports.insert(4, seen("5.6.7.8:1000"));
    let endpoint = |net: &Net| net.plan(1).peers[&key(2)].endpoint.unwrap().to_string();
    assert_eq!(endpoint(&net), "5.6.7.8:1000");
    net.reports.insert(2, seen("6.6.6.6:6"));
    assert_eq!(endpoint(&net), "5.6.7.8:1000", "a node does not speak for itself");
    net.reports.insert(1, seen("192.168.0.9:51820"));
    assert_eq!(endpoint(&net), "192.168.0.9:51820", "own eyes come first");
}

#[test]
fn a_minority_observation_does_not_override_the_leased_endpoint() {
    let mut net = Net::new(5);
    let (odd, output) = ("192.168.0.9:51820", "10.77.0.2:51820");
    let sees = |unreachable: &[u64]| LinkReport {
        endpoints: [(2, odd.parse().unwrap())].into(),
        unreachable: unreachable.iter().copied().collect(),
        ..LinkReport::default()
    };
    let endpoint = |net: &Net| net.plan(1).peers[&key(2)].endpoint.unwrap().to_string();
    net.reports.insert(3, sees(&[]));
    assert_eq!(endpoint(&net), output, "two others reach it where its lease says");
    net.cut(4, &[2]);
    assert_eq!(endpoint(&net), odd, "as many see it there as reach it here");
    net.reports.insert(4, LinkReport::default());
    net.cut(1, &[2]);
    assert_eq!(endpoint(&net), odd, "this node tried the other one");
}

#[test]
fn a_foreign_peer_is_a_peer_but_no_relay() {
    let mut net = Net::new(2);
    net.foreign(9);
    let plan = net.plan(1);
    assert_eq!(plan.peers[&key(9)].endpoint, Some("10.77.0.9:51820".parse().unwrap()));
    assert_eq!(
        (plan.peers[&key(9)].node, allowed(&plan, 9)),
        (None, vec!["10.10.9.0/24".to_owned()])
    );
    net.cut(1, &[2]);
    assert_eq!(net.plan(1).problems, [Problem::Unreachable(2)]);
}

#[test]
fn leases_that_cannot_be_used_are_named() {
    let mut net = Net::new(3);
    let lease = |node: u8, key| Lease::wireguard(node.into(), [10, 77, 0, node].into(), 51820, key);
    net.leases.insert(SubnetKey::parse("10.11.0.0-24").unwrap(), lease(7, key(7)));
    net.leases.insert(SubnetKey::parse("10.10.3.128-25").unwrap(), lease(8, key(8)));
    net.leases.insert(subnet(9), lease(9, key(2)));
    net.leases.insert(subnet(10), lease(10, key(1)));
    let plan = net.plan(1);
    assert_eq!(plan.peers.keys().copied().collect::<Vec<_>>(), [key(2), key(3)]);
    let texts: Vec<String> = plan.problems.iter().map(ToString::to_string).collect();
    assert_eq!(
        texts,
        [
            "subnet `10.11.0.0-24` is outside the network: its node is unreachable",
            "subnet `10.10.3.128-25` overlaps `10.10.3.0-24`: its node is unreachable",
            "subnet `10.10.9.0-24` has the same WireGuard key as `10.10.2.0-24`: its node is \
             unreachable",
            "subnet `10.10.10.0-24` has the same WireGuard key as `10.10.1.0-24`: its node is \
             unreachable",
        ]
    );
}

#[test]
fn a_preshared_key_applies_to_all_peers_and_does_not_print() {
    let mut net = Net::new(2);
    net.config.backend.psk = Some(PresharedKey::new([42; 32]));
    let plan = net.plan(1);
    assert_eq!(plan.peers[&key(2)].preshared.as_ref().unwrap().expose(), &[42; 32]);
    assert!(!format!("{plan:?}").contains("42"));
}

#[test]
fn vxlan_peers_come_from_their_leases() {
    let mut net = Net::new(1);
    net.leases.insert(subnet(2), Lease::vxlan(2, [10, 77, 0, 2].into(), 1, [2, 0, 0, 0, 0, 2]));
    let view = PlanInput {
        restricted: &NONE,
        me: 1,
        config: &net.config,
        leases: &net.leases,
        reports: &net.reports,
        down: &net.down,
    };
    let expected = VxlanPeer {
        subnet: "10.10.2.0/24".parse().unwrap(),
        gateway: "10.10.2.0".parse().unwrap(),
        mac: [2, 0, 0, 0, 0, 2],
        remote: "10.77.0.2".parse().unwrap(),
    };
    assert_eq!(vxlan_peers(&view), (vec![expected], vec![]));
    assert!(plan(&view).peers.is_empty());
}

#[test]
fn gateways_are_peer_addresses_and_other_backends_are_reported() {
    let mut net = Net::new(1);
    net.config.backend.kind = "host-gw".to_owned();
    net.leases.insert(subnet(2), Lease::host_gw(2, [10, 77, 0, 2].into()));
    let foreign = r#"{"PublicIP":"10.77.0.3","BackendType":"host-gw","BackendData":null}"#;
    let key = subnet(3).key();
    net.leases.insert(subnet(3), Lease::parse(&key, foreign.as_bytes()).unwrap());
    let other = Lease::vxlan(4, [10, 77, 0, 4].into(), 1, [2, 0, 0, 0, 0, 4]);
    net.leases.insert(subnet(4), other.clone());
    // Subnets of isolated networks are routed like their nodes.
    let isolated = Lease::host_gw(2, [10, 77, 0, 2].into()).for_network("back");
    net.leases.extend([(subnet(128), isolated), (subnet(129), other.for_network("back"))]);
    let view = PlanInput {
        restricted: &NONE,
        me: 1,
        config: &net.config,
        leases: &net.leases,
        reports: &net.reports,
        down: &net.down,
    };
    let (found, problems) = gateways(&view);
    let expected: Vec<(IpNet, IpAddr)> = [
        ("10.10.2.0/24", "10.77.0.2"),
        ("10.10.3.0/24", "10.77.0.3"),
        ("10.10.128.0/24", "10.77.0.2"),
    ]
    .map(|(subnet, at)| (subnet.parse().unwrap(), at.parse().unwrap()))
    .into();
    assert_eq!(found, expected);
    let texts: Vec<String> = problems.iter().map(ToString::to_string).collect();
    assert_eq!(
        texts,
        ["subnet `10.10.4.0-24` uses backend `vxlan`, which differs from the network's: its \
             node is unreachable"]
    );
    assert!(plan(&view).problems.is_empty(), "told once");
    net.config.backend.kind = "wireguard".to_owned();
    assert_eq!(net.plan(1).problems.len(), 5, "none of them has a key");
}

#[test]
fn transit_addresses_take_the_path_of_their_node() {
    let mut net = Net::new(3);
    net.foreign(4);
    let with_transit = |net: &Net| {
        let plan = net.plan(1);
        NextHops::new(&net.view(1), &plan).add_transit(&plan)
    };
    let direct = with_transit(&net);
    assert_eq!(allowed(&direct, 2), ["10.10.2.0/24", "240.1.0.0/17", "fd53:6d72:2::/48"]);
    assert_eq!(allowed(&direct, 4), ["10.10.4.0/24"]);
    net.cut(1, &[2]);
    let relayed = with_transit(&net);
    assert!(allowed(&relayed, 2).is_empty());
    assert_eq!(allowed(&relayed, 3)[2..4], ["240.1.0.0/17", "240.1.128.0/17"]);
}

#[test]
fn a_silent_node_is_unreachable_only_without_a_relay() {
    let mut net = Net::new(3);
    let unreachable =
        |net: &Net| NextHops::new(&net.view(1), &net.plan(1)).unreachable(&[2].into());
    net.cut(1, &[2]);
    assert_eq!(unreachable(&net), [].into());
    net.cut(3, &[2]);
    assert_eq!(unreachable(&net), [2].into());
}

#[test]
fn transit_peers_have_the_next_hop_of_their_backend() {
    let mut net = Net::new(2);
    for (backend, gateway) in
        [("wireguard", None), ("vxlan", Some([10, 10, 2, 0])), ("host-gw", Some([10, 77, 0, 2]))]
    {
        net.config = NetworkConfig::new("10.10.0.0/16".parse().unwrap(), 24, backend);
        let peer = crate::TransitPeer {
            address: [10, 77, 0, 2].into(),
            gateway: gateway.map(Into::into),
            lacks_ipv6_forwarding: false,
        };
        assert_eq!(transit_peers(&net.view(1)), [(crate::NodeNumber::from_id(2), peer)].into());
    }
}

#[test]
fn one_node_with_kernel_wireguard_makes_the_others_masquerade() {
    let mut net = Net::new(3);
    assert!(peers_keep_client_address(&net.view(1)));
    net.leases.get_mut(&subnet(3)).unwrap().backend_data.is_kernel = true;
    assert!(!peers_keep_client_address(&net.view(1)));
}
