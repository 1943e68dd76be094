//! Tests of zone responses, decoded with hickory.

use std::collections::{BTreeMap, BTreeSet};

use hickory_proto::op::{Message, ResponseCode};
use proptest::prelude::*;

use super::*;
use crate::wire::kind;

fn replica(builder: &mut ZoneBuilder, index: u8, addresses: &[&str]) {
    let addresses: Vec<_> = addresses.iter().map(|it| it.parse().unwrap()).collect();
    let ports = [Port { name: Some("http".into()), number: 80, protocol: Protocol::Tcp }];
    builder.replica(&Replica {
        network: "cluster",
        group: "shop",
        name: "web",
        replica: &format!("shop-web-{index}"),
        addresses: &addresses,
        ports: &ports,
        revision: "7",
    });
}

fn shop() -> ZoneBuilder {
    let mut builder = ZoneBuilder::new("private").unwrap();
    builder.revision(42).search_suffix("corp.example").local_node(&["10.0.0.1".parse().unwrap()]);
    builder.node("alpha", &["10.0.0.1".parse().unwrap()]);
    builder.headless("cluster", "shop", "idle");
    replica(&mut builder, 1, &["10.10.1.2"]);
    replica(&mut builder, 2, &["10.10.2.2", "fd00::2"]);
    builder
}

fn ask(zone: &Zone, name: &str, kind: u16) -> Option<Message> {
    let bytes = zone.answer(name, kind).unwrap()?;
    Some(Message::from_vec(&bytes).unwrap())
}

/// Returns the response code and the sorted answer data, or `SOA` for a negative response that has
/// one.
fn said(zone: &Zone, name: &str, kind: u16) -> String {
    let Some(message) = ask(zone, name, kind) else { return "elsewhere".to_owned() };
    let mut data: Vec<String> = message.answers.iter().map(|it| it.data.to_string()).collect();
    data.sort();
    if let Some(soa) = message.authorities.first() {
        data.push(format!("SOA of {}", soa.name));
    }
    let code = match message.metadata.response_code {
        ResponseCode::NoError => "",
        ResponseCode::NXDomain => "NXDOMAIN ",
        ResponseCode::ServFail => "SERVFAIL",
        _ => "?",
    };
    format!("{code}{}", data.join(" "))
}

#[track_caller]
fn check(name: &str, kind: u16, expected: &str) {
    assert_eq!(said(&shop().build(), name, kind), expected, "{name} {kind}");
}

#[test]
fn replicas_and_groups_have_addresses() {
    check("cluster.shop-web-1.private", kind::A, "10.10.1.2");
    check("cluster.shop-web-2.private", kind::AAAA, "fd00::2");
    check("cluster.shop.web.private", kind::A, "10.10.1.2 10.10.2.2");
    check("CLUSTER.Shop.WEB.private", kind::A, "10.10.1.2 10.10.2.2");
    check("cluster.shop.web.private.corp.example", kind::A, "10.10.1.2 10.10.2.2");
    check("web.shop.cluster.svc.private", kind::A, "10.10.1.2 10.10.2.2");
    check("node.private", kind::A, "10.0.0.1");
    check("alpha.node.private", kind::A, "10.0.0.1");
}

#[test]
fn search_domains_find_groups_by_name_alone() {
    let zone = shop().build();
    let found = |name: &str, search: &str| said(&zone, &format!("{name}.{search}"), kind::A);
    let [own, others] = search_domains("private", "cluster", "shop").try_into().unwrap();
    assert_eq!(found("web", &own), "10.10.1.2 10.10.2.2");
    assert_eq!(found("web.shop", &others), "10.10.1.2 10.10.2.2");
    assert_eq!(headless_name("private", "cluster", "shop", "web"), "cluster.shop.web.private");
    assert_eq!(replica_name("private", "cluster", "shop-web-1"), "cluster.shop-web-1.private");
}

#[test]
fn nodata_is_distinguished_from_nxdomain() {
    check("cluster.shop-web-1.private", kind::AAAA, "SOA of private.");
    check("cluster.shop.idle.private", kind::A, "SOA of private.");
    check("shop.private", kind::A, "NXDOMAIN SOA of private.");
    check("web.private", kind::A, "SOA of private.");
    check("cluster.shop.nobody.private", kind::A, "NXDOMAIN SOA of private.");
    check("a.cluster.shop-web-1.private", kind::A, "NXDOMAIN SOA of private.");
    check("nobody.private.corp.example", kind::A, "NXDOMAIN SOA of private.corp.example.");
    check("cluster.shop.web.private", 15, "SOA of private.");
    // An empty non-terminal, which exists.
    check("_tcp.cluster.shop.web.private", kind::A, "SOA of private.");
    check("svc.private", kind::A, "SOA of private.");
}

#[test]
fn other_names_are_not_ours() {
    for name in ["example.com", "private.com", "notprivate", "corp.example", ""] {
        check(name, kind::A, "elsewhere");
    }
    check("9.9.10.10.in-addr.arpa", kind::PTR, "elsewhere");
}

#[test]
fn srv_records_have_port_replica_and_its_address() {
    let both = "0 1 80 cluster.shop-web-1.private. 0 1 80 cluster.shop-web-2.private.";
    check("_http._tcp.cluster.shop.web.private", kind::SRV, both);
    check("_80._tcp.cluster.shop.web.private", kind::SRV, both);
    check("_http._tcp.web.shop.cluster.svc.private", kind::SRV, both);
    let one = "0 1 80 cluster.shop-web-1.private.";
    check("_http._tcp.cluster.shop-web-1.private", kind::SRV, one);
    check("_http._udp.cluster.shop.web.private", kind::SRV, "NXDOMAIN SOA of private.");
    let message = ask(&shop().build(), "_http._tcp.cluster.shop.web.private", kind::SRV).unwrap();
    let extra: Vec<_> = message.additionals.iter().map(|it| it.data.to_string()).collect();
    assert_eq!(extra, ["10.10.1.2", "10.10.2.2", "fd00::2"]);
}

#[test]
fn addresses_have_ptr_records() {
    check("2.1.10.10.in-addr.arpa", kind::PTR, "cluster.shop-web-1.private.");
    check("1.0.0.10.in-addr.arpa", kind::PTR, "alpha.node.private.");
    check("2.1.10.10.in-addr.arpa", kind::A, "SOA of 2.1.10.10.in-addr.arpa.");
    let v6 = format!("2.{}0.0.d.f.ip6.arpa", "0.".repeat(27));
    check(&v6, kind::PTR, "cluster.shop-web-2.private.");
}

#[test]
fn the_zone_apex_has_soa_ns_and_txt_records() {
    let soa = "node.private. hostmaster.private. 42 3600 600 86400 5";
    check("private", kind::SOA, soa);
    check("private", kind::NS, "node.private.");
    check("private", kind::TXT, "revision=42");
    check("private", kind::A, "SOA of private.");
    check("cluster.shop.web.private", kind::TXT, "revision=7");
    check("private", kind::ANY, soa);
    check("cluster.shop-web-2.private", kind::ANY, "10.10.2.2");
    let message = ask(&shop().build(), "cluster.shop.web.private", kind::A).unwrap();
    assert!(message.metadata.authoritative && message.metadata.recursion_available);
    assert!(message.answers.iter().all(|it| it.ttl == 5));
}

#[test]
fn nothing_is_answered_before_the_state_is_known() {
    let zone = Zone::unready("private").unwrap();
    assert_eq!(said(&zone, "cluster.shop.web.private", kind::A), "SERVFAIL");
    assert_eq!(said(&zone, "example.com", kind::A), "elsewhere");
    assert!(!zone.is_ready() && zone.is_empty());
}

#[test]
fn invalid_names_are_reported_as_problems() {
    let mut builder = shop();
    let long = "x".repeat(64);
    builder.replica(&Replica {
        network: "cluster",
        group: "shop",
        name: "long",
        replica: &long,
        addresses: &["10.10.9.9".parse().unwrap()],
        ports: &[],
        revision: "",
    });
    let zone = builder.build();
    let problems: Vec<&str> = zone.problems().collect();
    assert_eq!(problems.len(), 1);
    assert!(problems[0].contains(&format!("`cluster.{long}`")), "{problems:?}");
    assert_eq!(said(&zone, "cluster.shop.long.private", kind::A), "10.10.9.9");
    assert!(ZoneBuilder::new("").is_err() && ZoneBuilder::new("a..b").is_err());
}

#[test]
fn answers_rotate_and_every_replica_is_first() {
    let mut builder = ZoneBuilder::new("private").unwrap();
    for index in 1..=5 {
        replica(&mut builder, index, &[&format!("10.10.0.{index}")]);
    }
    let zone = builder.build();
    let query = crate::wire::Query::new(1, b"\x07cluster\x04shop\x03web\x07private\0", kind::A);
    let packet = [vec![0; 12], query.name().to_vec(), vec![0, 1, 0, 1]].concat();
    let first = |turn: usize| {
        let mut out = Vec::new();
        assert!(crate::answer::answer(&mut out, &packet, &query, &zone, turn, 512));
        let message = Message::from_vec(&out).unwrap();
        assert_eq!(message.answers.len(), 5);
        message.answers[0].data.to_string()
    };
    // Clients that query both address types, or several names in turn, see only every nth response.
    for step in 1..=4 {
        let mut seen = BTreeMap::<String, usize>::new();
        for round in 0..500 {
            *seen.entry(first(round * step)).or_default() += 1;
        }
        assert!(
            seen.len() == 5 && seen.values().all(|count| (85..=115).contains(count)),
            "{seen:?}"
        );
    }
}

#[test]
fn the_any_prefix_returns_a_different_replica_each_time() {
    let mut builder = shop();
    for index in 1..=200 {
        replica(&mut builder, index, &[&format!("10.10.0.{index}")]);
    }
    let zone = builder.build();
    check("any.cluster.shop.idle.private", kind::A, "SOA of private.");
    check("any.cluster.shop.nobody.private", kind::A, "NXDOMAIN SOA of private.");
    check("any.cluster.shop-web-1.private", kind::A, "NXDOMAIN SOA of private.");
    check("any.web.shop.cluster.svc.private", kind::AAAA, "fd00::2");
    let name = b"\x03any\x07cluster\x04shop\x03web\x07private\0";
    let query = crate::wire::Query::new(1, name, kind::A);
    let packet = [vec![0; 12], query.name().to_vec(), vec![0, 1, 0, 1]].concat();
    let mut seen = BTreeSet::new();
    for turn in 0..1000 {
        let mut out = Vec::new();
        assert!(crate::answer::answer(&mut out, &packet, &query, &zone, turn, 512));
        let message = Message::from_vec(&out).unwrap();
        assert_eq!((message.answers.len(), message.metadata.truncation), (1, false));
        seen.insert(message.answers[0].data.to_string());
    }
    assert_eq!(seen.len(), 202, "`shop` has two more");
}

#[test]
fn an_oversized_answer_is_truncated_at_a_record_and_flagged() {
    let mut builder = ZoneBuilder::new("private").unwrap();
    for index in 1..=100 {
        replica(&mut builder, index, &[&format!("10.10.0.{index}")]);
    }
    let zone = builder.build();
    let query = crate::wire::Query::new(1, b"\x07cluster\x04shop\x03web\x07private\0", kind::A);
    let packet = [vec![0; 12], query.name().to_vec(), vec![0, 1, 0, 1]].concat();
    for turn in 0..100 {
        let mut out = Vec::new();
        crate::answer::answer(&mut out, &packet, &query, &zone, turn, 512);
        let message = Message::from_vec(&out).unwrap();
        assert!(message.metadata.truncation && out.len() <= 512 && message.answers.len() == 29);
    }
}

/// Generates an object's replicas by index. Two of the three objects have colliding names.
fn objects() -> impl Strategy<Value = (usize, BTreeMap<u8, u8>)> {
    (0..3_usize, proptest::collection::btree_map(1..4_u8, 1..5_u8, 0..3))
}

const OBJECTS: [(&str, &str); 3] = [("a", "b-c"), ("a-b", "c"), ("a", "d")];

fn part_of(object: usize, replicas: &BTreeMap<u8, u8>) -> ZonePart {
    let mut builder = ZoneBuilder::new("private").unwrap();
    add(&mut builder, object, replicas);
    builder.build_part()
}

fn add(builder: &mut ZoneBuilder, object: usize, replicas: &BTreeMap<u8, u8>) {
    let (group, name) = OBJECTS[object];
    for (index, address) in replicas {
        builder.replica(&Replica {
            network: "cluster",
            group,
            name,
            replica: &format!("{group}-{name}-{index}"),
            addresses: &[[10, 10, object as u8, *address].into()],
            ports: &[Port { name: None, number: 80, protocol: Protocol::Tcp }],
            revision: &address.to_string(),
        });
    }
}

/// Returns the responses to all possible queries.
fn everything(zone: &Zone) -> BTreeMap<String, String> {
    let mut names = vec!["private".to_owned(), "svc.private".to_owned()];
    for (object, (group, name)) in OBJECTS.into_iter().enumerate() {
        names.extend((1..5).map(|it| format!("{it}.{object}.10.10.in-addr.arpa")));
        let shared = [format!("cluster.{group}.{name}"), format!("{name}.{group}.cluster.svc")];
        let own = (1..4).map(|index| format!("cluster.{group}-{name}-{index}"));
        for path in shared.into_iter().chain(own) {
            // The ancestors, and the SRV names below.
            names.extend(
                path.match_indices('.').map(|(at, _)| format!("{}.private", &path[at + 1..])),
            );
            names
                .extend(["", "any.", "_tcp.", "_80._tcp."].map(|it| format!("{it}{path}.private")));
        }
    }
    let kinds = [kind::A, kind::SRV, kind::PTR, kind::TXT, kind::SOA];
    let asked = names.iter().flat_map(|name| kinds.map(|kind| (name, kind)));
    asked.map(|(name, kind)| (format!("{name} {kind}"), said(zone, name, kind))).collect()
}

proptest! {
    // Each case queries every name after every update. `PROPTEST_CASES` raises the number.
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// After any sequence of updates, the zone equals a newly built one.
    #[test]
    fn an_updated_zone_equals_a_rebuilt_one(changes in proptest::collection::vec(objects(), 1..12)) {
        let mut zone = ZoneBuilder::new("private").unwrap().build();
        let mut now = BTreeMap::new();
        for (revision, (object, replicas)) in changes.into_iter().enumerate() {
            zone.replace_part(&object.to_string(), part_of(object, &replicas));
            zone.set_revision(revision as u64);
            now.insert(object, replicas);
            let mut new = ZoneBuilder::new("private").unwrap().build();
            for (object, replicas) in &now {
                new.replace_part(&object.to_string(), part_of(*object, replicas));
            }
            new.set_revision(revision as u64);
            prop_assert_eq!(everything(&zone), everything(&new));
            prop_assert_eq!(zone.len(), new.len());
        }
    }

    /// Names shared by several parts resolve as if they were all in one part.
    #[test]
    fn parts_are_joined(parts in proptest::collection::vec(objects(), 1..4)) {
        let parts: BTreeMap<_, _> = parts.into_iter().collect();
        let mut zone = ZoneBuilder::new("private").unwrap().build();
        let mut whole = ZoneBuilder::new("private").unwrap();
        for (object, replicas) in &parts {
            zone.replace_part(&object.to_string(), part_of(*object, replicas));
            add(&mut whole, *object, replicas);
        }
        prop_assert_eq!(everything(&zone), everything(&whole.build()));
    }

    /// Every replica resolves under all its names, and hickory can parse every response.
    #[test]
    fn every_replica_is_found(
        replicas in proptest::collection::btree_map("[a-z]{1,8}-[a-z]{1,8}-[0-9]{1,3}", any::<u32>(), 1..40)
    ) {
        let mut builder = ZoneBuilder::new("private").unwrap();
        let parts = |it: &str| {
            let (group, rest) = it.split_once('-').unwrap();
            (group.to_owned(), rest.rsplit_once('-').unwrap().0.to_owned())
        };
        for (generated, address) in &replicas {
            let (group, name) = parts(generated);
            builder.replica(&Replica {
                network: "cluster",
                group: &group,
                name: &name,
                replica: generated,
                addresses: &[std::net::Ipv4Addr::from_bits(*address).into()],
                ports: &[],
                revision: "",
            });
        }
        let zone = builder.build();
        for (generated, address) in &replicas {
            let (group, name) = parts(generated);
            let address = std::net::Ipv4Addr::from_bits(*address).to_string();
            for asked in [
                replica_name("private", "cluster", generated),
                headless_name("private", "cluster", &group, &name),
                format!("{name}.{}", search_domains("private", "cluster", &group)[0]),
            ] {
                let found = said(&zone, &asked, kind::A);
                prop_assert!(found.split(' ').any(|it| it == address), "{asked}: {found}");
            }
        }
    }
}
