//! Computes updates for the DNS zone: the full zone first, then increments. Pure.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr},
    sync::Arc,
};

use smr_dns::{NameError, Port, Protocol, Replica, Zone, ZoneBuilder, ZonePart};
use smr_endpoints::{Endpoint, EndpointChanges, Endpoints, LocalEndpoints};
use smr_model::{PortMapping, ServiceKey};

/// The key of the zone part that holds node names. Keys of objects contain a slash.
const NODES_PART: &str = "nodes";

/// The maximum number of changed replicas for an incremental update. Beyond it the zone is rebuilt,
/// because queries are blocked while parts are replaced.
const MAX_INCREMENTAL_REPLICAS: usize = 256;

/// The inputs of the zone other than endpoints.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ZoneSettings {
    /// The cluster's DNS domain.
    pub(crate) domain: String,
    /// Search domains of the host.
    pub(crate) suffixes: Vec<String>,
    /// The addresses that the resolver listens on.
    pub(crate) listen_addresses: Vec<IpAddr>,
    /// The virtual addresses that this node routes to replicas. Others are never returned.
    pub(crate) routed: Arc<BTreeSet<Ipv4Addr>>,
}

/// An update to the zone.
pub(crate) enum Diff {
    /// A full zone that replaces the current one.
    Full(Box<Zone>),
    /// Replacements for these parts; the rest is unchanged at this revision.
    Parts(Vec<(String, ZonePart)>, u64),
}

/// The inputs of the last update, for computing the next one.
#[derive(Debug, Default)]
pub(crate) struct ZoneDiff {
    previous: Option<(ZoneSettings, Arc<LocalEndpoints>)>,
}

impl ZoneDiff {
    /// Returns the update since the last call.
    pub(crate) fn next(
        &mut self,
        endpoints: &mut Endpoints,
        local: &Arc<LocalEndpoints>,
        settings: &ZoneSettings,
    ) -> Result<Diff, NameError> {
        let mut changed = endpoints.take_changed();
        for key in &changed.unreadable {
            tracing::error!(key, "the status of a replica cannot be read");
        }
        let current = (settings.clone(), Arc::clone(local));
        let is_same = |last: &ZoneSettings| {
            (&last.domain, &last.suffixes) == (&settings.domain, &settings.suffixes)
        };
        // Taking `last` forces a full rebuild after an error.
        let diff = match self.previous.take().filter(|(last, _)| is_same(last) && !changed.all) {
            Some((previous, previous_local)) => {
                changed.members |= previous.listen_addresses != settings.listen_addresses;
                let differs = |address| {
                    previous.routed.contains(&address) != settings.routed.contains(&address)
                };
                if previous.routed != settings.routed {
                    let services = endpoints.objects_with_vips();
                    let changes = services.filter(|(group, name)| {
                        endpoints
                            .service_addresses(group, name)
                            .any(|(_, address)| differs(address))
                    });
                    changed
                        .objects
                        .extend(changes.map(|(group, name)| ServiceKey::new(group, name)));
                }
                if !Arc::ptr_eq(&previous_local, local) {
                    changed.replicas.extend(local.changed_since(&previous_local).cloned());
                    let started_or_stopped = local.containers_changed_since(&previous_local);
                    changed.objects.extend(started_or_stopped.map(|it| it.service()));
                }
                if changed.replicas.len() <= MAX_INCREMENTAL_REPLICAS {
                    let parts = build_parts(endpoints, local, settings, changed)?;
                    Diff::Parts(parts, endpoints.revision())
                } else {
                    Diff::Full(Box::new(build_zone(endpoints, local, settings)?))
                }
            }
            None => Diff::Full(Box::new(build_zone(endpoints, local, settings)?)),
        };
        self.previous = Some(current);
        Ok(diff)
    }
}

fn build_zone(
    endpoints: &Endpoints,
    local: &LocalEndpoints,
    settings: &ZoneSettings,
) -> Result<Zone, NameError> {
    let mut builder = ZoneBuilder::new(&settings.domain)?;
    for suffix in &settings.suffixes {
        builder.search_suffix(suffix);
    }
    let mut zone = builder.build();
    for (key, part) in build_parts(endpoints, local, settings, endpoints.all_as_changed(local))? {
        zone.replace_part(&key, part);
    }
    zone.set_revision(endpoints.revision());
    Ok(zone)
}

fn build_parts(
    endpoints: &Endpoints,
    local: &LocalEndpoints,
    settings: &ZoneSettings,
    changed: EndpointChanges,
) -> Result<Vec<(String, ZonePart)>, NameError> {
    let mut parts = Vec::new();
    let mut add_part = |key: String, fill: &dyn Fn(&mut ZoneBuilder)| {
        let mut builder = ZoneBuilder::new(&settings.domain)?;
        fill(&mut builder);
        parts.push((key, builder.build_part()));
        Ok(())
    };

    if changed.members {
        add_part(NODES_PART.to_owned(), &|zone| {
            zone.local_node(&settings.listen_addresses);
            for (name, address) in endpoints.nodes() {
                zone.node(name, address.as_slice());
            }
        })?;
    }

    let mut objects: BTreeSet<ServiceKey> = changed.objects;
    for key in changed.replicas {
        let part = format!("{}/{}/{}", key.group, key.name, key.index);
        add_part(part, &|zone| {
            for_each_replica(endpoints, endpoints.for_replica(local, &key), |it| {
                zone.own_records(it);
            });
        })?;
        objects.insert(ServiceKey::new(key.group, key.name));
    }

    let sets: Vec<ServiceKey> = objects.iter().filter_map(|it| endpoints.set_of(it)).collect();
    objects.extend(sets);

    for ServiceKey { group, name: object } in objects {
        let part = format!("{group}/{object}");
        add_part(part, &|zone| {
            add_object_records(zone, endpoints, local, settings, &group, &object);
        })?;
    }
    Ok(parts)
}

/// Adds the records that the replicas of an object share.
fn add_object_records(
    zone: &mut ZoneBuilder,
    endpoints: &Endpoints,
    local: &LocalEndpoints,
    settings: &ZoneSettings,
    group: &str,
    object: &str,
) {
    // The names for all replicas of an object exist even if none is ready.
    let names = || [object].into_iter().chain(endpoints.aliases(group, object));
    for network in endpoints.networks(group, object) {
        for name in names() {
            zone.headless(network, group, name);
        }
    }

    let addresses = endpoints.service_addresses(group, object);
    for (network, address) in addresses.filter(|(_, it)| settings.routed.contains(it)) {
        let names: Vec<&str> = names().collect();
        zone.service_address(network, group, &names, address);
    }

    for (network, aliases, addresses) in endpoints.network_aliases(local, group, object) {
        let mut own = endpoints.service_addresses(group, object);
        let virtual_address = own
            .find(|(on, address)| *on == network && settings.routed.contains(address))
            .map(|(_, address)| [IpAddr::V4(address)]);

        for alias in aliases {
            // A name of the service means the same to all groups.
            let shared = virtual_address.as_ref().filter(|_| names().any(|it| it == alias));
            zone.network_alias(network, alias, shared.map_or(&addresses[..], |it| &it[..]));
        }
    }

    let all: Vec<_> = endpoints.for_object(local, group, object).collect();
    let running: Vec<_> = endpoints.running(local, group, object).collect();
    if running != all {
        for it in running {
            for name in names() {
                zone.task(it.network, group, name, it.address);
            }
        }
    }

    for_each_replica(endpoints, all.into_iter(), |it| {
        for name in names() {
            zone.shared_records(&Replica { name, ..*it });
        }
    });
}

fn for_each_replica<'a>(
    endpoints: &Endpoints,
    selected: impl Iterator<Item = Endpoint<'a>>,
    mut visit: impl FnMut(&Replica<'_>),
) {
    for Endpoint { replica, node, network, address } in selected {
        let status = endpoints.ports(replica, node);
        visit(&Replica {
            network,
            group: &replica.group,
            name: &replica.name,
            replica: &replica.generated_name(),
            addresses: &[address],
            ports: &status.map(|(mappings, _)| ports(mappings)).unwrap_or_default(),
            revision: &status.map(|(_, it)| it.to_string()).unwrap_or_default(),
        });
    }
}

fn ports(mappings: &[PortMapping]) -> Vec<Port> {
    let port = |mapping: &PortMapping| {
        let (number, protocol) = match mapping.container.split_once('/') {
            Some((number, "udp")) => (number, Protocol::Udp),
            Some((number, "sctp")) => (number, Protocol::Sctp),
            Some((number, _)) => (number, Protocol::Tcp),
            None => (mapping.container.as_str(), Protocol::Tcp),
        };
        Some(Port { name: None, number: number.parse().ok()?, protocol })
    };
    mappings.iter().filter_map(port).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use jiff::Timestamp;
    use proptest::{prelude::*, sample::subsequence};
    use serde_json::{Value, json};
    use smr_keyspace::{HEALTH, MEMBERS, SERVICE_ADDRESSES, STATUSES, SUBNETS};
    use smr_mesh::Lease;
    use smr_model::{Health, Kind, NodeHealth, ObjectKey, ReplicaKey};
    use smr_state::{Cache as _, Event, EventKind, KeyValue};

    use super::*;

    const OBJECTS: [(&str, &str); 3] = [("a", "b-c"), ("a-b", "c"), ("a", "d")];

    /// One change; the numbers select what it applies to.
    #[derive(Debug, Clone)]
    enum Step {
        /// A node's status for a replica, with its address if it is serving.
        Status {
            object: usize,
            index: u32,
            node: u64,
            address: Option<u8>,
        },
        StatusGone {
            object: usize,
            index: u32,
            node: u64,
        },
        /// An object with its networks (besides `bridge`) and aliases.
        Object {
            object: usize,
            networks: Vec<&'static str>,
            aliases: Vec<&'static str>,
        },
        ObjectGone {
            object: usize,
        },
        Node {
            node: u64,
            down: bool,
        },
        /// A member, which is registered under a host name if it has no address.
        Member {
            node: u64,
            address: Option<u8>,
        },
        Lease {
            node: u64,
            address: Option<u8>,
        },
        /// This node starts or stops serving a replica.
        Own {
            object: usize,
            index: u32,
            address: Option<u8>,
        },
        /// The virtual address of an object on `cluster`.
        Service {
            object: usize,
            address: Option<u8>,
        },
        /// This node routes these virtual addresses.
        Led(BTreeSet<u8>),
        Here(u8),
        Suffix(bool),
        /// The range in which containers on other nodes are reachable.
        Range(u8),
        /// The full state is reloaded.
        Anew,
    }

    fn step() -> impl Strategy<Value = Step> {
        let (object, index, node) = (0..3_usize, 1..3_u32, 1..4_u64);
        let place = (object.clone(), index.clone(), node.clone());
        let address = proptest::option::weighted(0.7, 1..5_u8);
        prop_oneof![
            6 => (place.clone(), address.clone()).prop_map(|((object, index, node), address)| {
                Step::Status { object, index, node, address }
            }),
            2 => place.prop_map(|(object, index, node)| Step::StatusGone { object, index, node }),
            2 => (object.clone(), subsequence(vec!["cluster", "back"], 0..=2), subsequence(vec!["x", "d"], 0..=2))
                .prop_map(|(object, networks, aliases)| Step::Object { object, networks, aliases }),
            2 => (object.clone(), address.clone())
                .prop_map(|(object, address)| Step::Service { object, address }),
            2 => proptest::collection::btree_set(1..5_u8, 0..4).prop_map(Step::Led),
            1 => object.clone().prop_map(|object| Step::ObjectGone { object }),
            1 => (node.clone(), any::<bool>()).prop_map(|(node, down)| Step::Node { node, down }),
            1 => (node.clone(), address.clone())
                .prop_map(|(node, address)| Step::Member { node, address }),
            1 => (node, address.clone()).prop_map(|(node, address)| Step::Lease { node, address }),
            4 => (object, index, address)
                .prop_map(|(object, index, address)| Step::Own { object, index, address }),
            1 => (1..4_u8).prop_map(Step::Here),
            1 => any::<bool>().prop_map(Step::Suffix),
            1 => (1..4_u8).prop_map(Step::Range),
            1 => Just(Step::Anew),
        ]
    }

    fn replica(object: usize, index: u32) -> ReplicaKey {
        ReplicaKey::new(OBJECTS[object].0, OBJECTS[object].1, index)
    }

    fn serving(address: u8) -> BTreeMap<String, String> {
        [("cluster", 1), ("bridge", 2), ("back", 3)]
            .map(|(network, net)| (network.to_owned(), format!("10.10.{net}.{address}")))
            .into()
    }

    fn object_key(object: usize) -> String {
        let (group, name) = OBJECTS[object];
        smr_keyspace::OBJECTS.path(ObjectKey::new(Kind::Containers, group, name))
    }

    /// Returns the key that a step writes and its value, or no value for a deletion.
    fn stored(step: &Step) -> Option<(String, Option<Value>)> {
        Some(match *step {
            Step::Status { object, index, node, address } => {
                let serving = address.map(serving).unwrap_or_default();
                let ports = json!([{"container": (u64::from(index) + node).to_string()}]);
                let status = json!({"serving": serving, "generation": node, "ports": ports,
                    "addresses": serving, "engineState": "running"});
                (STATUSES.path((replica(object, index), node)), Some(status))
            }
            Step::StatusGone { object, index, node } => {
                (STATUSES.path((replica(object, index), node)), None)
            }
            Step::Object { object, ref networks, ref aliases } => {
                let networks: Vec<Value> =
                    networks.iter().map(|it| json!({"name": it, "aliases": ["n"]})).collect();
                let spec =
                    json!({"networks": networks, "aliases": aliases, "keepContainer": object == 0});
                (object_key(object), Some(json!({"definition": {"spec": spec}})))
            }
            Step::Service { object, address } => {
                let (group, name) = OBJECTS[object];
                let record = |it: u8| json!({"addresses": {"cluster": service_address(it)}});
                (SERVICE_ADDRESSES.path((group, name)), address.map(record))
            }
            Step::ObjectGone { object } => (object_key(object), None),
            Step::Node { node, down } => {
                let state = if down { Health::Down } else { Health::Ready };
                let health = NodeHealth {
                    state,
                    since: Timestamp::UNIX_EPOCH,
                    cause: None,
                    message: String::new(),
                };
                (HEALTH.path(node), Some(serde_json::to_value(health).unwrap()))
            }
            Step::Member { node, address } => {
                let host = address.map_or("n.example.com".to_owned(), |it| format!("192.0.2.{it}"));
                let peer = format!("{host}:9212");
                let member = json!({"id": node, "name": format!("n{node}"), "peer": peer,
                    "joined": Timestamp::UNIX_EPOCH});
                (MEMBERS.path(node), Some(member))
            }
            Step::Lease { node, address } => {
                let lease =
                    address.map(|it| Lease::host_gw(node, [198, 51, 100, it].into()).to_json());
                let key = SUBNETS.path(format!("10.10.{node}.0-24"));
                (key, lease.map(|lease| lease.parse().unwrap()))
            }
            Step::Own { .. }
            | Step::Led(_)
            | Step::Here(_)
            | Step::Suffix(_)
            | Step::Range(_)
            | Step::Anew => {
                return None;
            }
        })
    }

    fn service_address(address: u8) -> Ipv4Addr {
        [10, 10, 9, address].into()
    }

    /// Returns the answers to all possible queries.
    fn answers(zone: &Zone) -> BTreeMap<String, Option<Vec<u8>>> {
        const KINDS: [u16; 4] = [1, 12, 16, 33];
        let mut names = vec!["private".to_owned(), "node.private".to_owned()];
        names.extend((1..4).map(|node| format!("n{node}.node.private")));
        for net in [1, 2, 3, 9] {
            names.extend((1..5).map(|address| format!("{address}.{net}.10.10.in-addr.arpa")));
        }
        for (group, name) in OBJECTS {
            for network in ["cluster", "bridge", "back"] {
                for index in 1..3 {
                    let own = format!("{network}.{group}-{name}-{index}.private");
                    names.extend((1..6).map(|port| format!("_{port}._tcp.{own}")));
                    names.push(own);
                }
                names.push(format!("_3._tcp.{network}.{group}.{name}.private"));
                names.push(format!("{network}.{group}.{name}.private"));
                names.push(format!("any.{network}.{group}.{name}.private.example.com"));
                names.push(format!("{name}.{group}.{network}.svc.private"));
            }
        }
        let asked = names.iter().flat_map(|name| KINDS.map(|kind| (name, kind)));
        let mut answers: BTreeMap<_, _> = asked
            .map(|(name, kind)| (format!("{name} {kind}"), zone.answer(name, kind).unwrap()))
            .collect();
        for group in ["a", "a-b", "z"] {
            let asker = smr_dns::ClientContainer::new(group, ["cluster", "bridge"]).unwrap();
            for name in ["b-c", "c", "d", "x", "n", "c.a-b", "x.a", "tasks.c", "tasks.d"] {
                let answer = zone.answer_short(name, 1, &asker).unwrap();
                answers.insert(format!("{name} for {group}"), answer);
            }
        }
        answers
    }

    fn record(key: String, value: Option<Value>, revision: u64) -> KeyValue {
        let value = value.map(|it| it.to_string().into_bytes()).unwrap_or_default();
        KeyValue { key, value, mod_revision: revision, ..KeyValue::default() }
    }

    /// Returns the keyspace contents after these steps.
    fn kept(happened: &[(u64, Step)]) -> Vec<KeyValue> {
        let mut kept = BTreeMap::new();
        for (revision, step) in happened {
            match stored(step) {
                Some((key, Some(value))) => {
                    kept.insert(key.clone(), record(key, Some(value), *revision));
                }
                Some((key, None)) => drop(kept.remove(&key)),
                None => {}
            }
        }
        kept.into_values().collect()
    }

    fn take(endpoints: &mut Endpoints, revision: u64, step: &Step) {
        let Some((key, value)) = stored(step) else { return };
        let kind = if value.is_some() { EventKind::Put } else { EventKind::Delete };
        let kv = record(key, value, revision);
        endpoints.apply(revision, &[Event { kind, kv, prev: None }]);
    }

    #[test]
    fn a_node_with_a_host_name_resolves_to_its_lease_address() {
        let mut endpoints = Endpoints::default();
        let steps = [
            Step::Member { node: 1, address: Some(1) },
            Step::Member { node: 2, address: None },
            Step::Member { node: 3, address: None },
            Step::Lease { node: 1, address: Some(1) },
            Step::Lease { node: 2, address: Some(2) },
        ];
        for (revision, step) in (1..).zip(&steps) {
            take(&mut endpoints, revision, step);
        }
        let around = ZoneSettings { domain: "private".to_owned(), ..ZoneSettings::default() };
        let zone = build_zone(&endpoints, &LocalEndpoints::default(), &around).unwrap();
        for (node, address) in
            [(1, Some([192, 0, 2, 1])), (2, Some([198, 51, 100, 2])), (3, None::<[u8; 4]>)]
        {
            let answer = zone.answer(&format!("n{node}.node.private"), 1).unwrap().unwrap();
            assert_eq!(answer[7], u8::from(address.is_some()), "answers about node {node}");
            if let Some(address) = address {
                assert!(answer.windows(4).any(|it| it == address), "node {node}");
            }
        }
    }

    #[test]
    fn a_replica_change_affects_only_it_and_its_object() {
        let (mut endpoints, own) = (Endpoints::default(), Arc::new(LocalEndpoints::default()));
        let around = ZoneSettings { domain: "private".to_owned(), ..ZoneSettings::default() };
        let mut diff = ZoneDiff::default();
        for (revision, (object, index)) in (1..).zip([(0, 1), (0, 2), (2, 1)]) {
            take(
                &mut endpoints,
                revision,
                &Step::Status { object, index, node: 2, address: Some(1) },
            );
        }
        let next = diff.next(&mut endpoints, &own, &around).unwrap();
        assert!(matches!(next, Diff::Full(_)));
        take(&mut endpoints, 4, &Step::Status { object: 0, index: 2, node: 2, address: None });
        let Ok(Diff::Parts(parts, 4)) = diff.next(&mut endpoints, &own, &around) else { panic!() };
        let keys: Vec<&str> = parts.iter().map(|(key, _)| key.as_str()).collect();
        assert_eq!(keys, ["a/b-c/2", "a/b-c"]);
        let Ok(Diff::Parts(parts, 4)) = diff.next(&mut endpoints, &own, &around) else { panic!() };
        assert!(parts.is_empty());
    }

    proptest! {
        // Each case rebuilds the zone after every step. `PROPTEST_CASES` raises the number.
        #![proptest_config(ProptestConfig::with_cases(48))]

        /// For any changes and any batching, incremental updates yield the same zone as a full
        /// rebuild.
        #[test]
        fn incremental_updates_equal_a_full_rebuild(steps in proptest::collection::vec((step(), any::<bool>()), 1..40)) {
            let (mut endpoints, mut own) = (Endpoints::new(1), LocalEndpoints::default());
            let (mut happened, mut ranges) = (Vec::new(), BTreeSet::new());
            let mut around = ZoneSettings { domain: "private".to_owned(), ..ZoneSettings::default() };
            let mut diff = ZoneDiff::default();
            let mut zone = Zone::unready("private").unwrap();
            for (revision, (step, is_told)) in (1..).zip(steps) {
                take(&mut endpoints, revision, &step);
                happened.push((revision, step.clone()));
                match step {
                    Step::Range(net) => {
                        let range = format!("10.10.{net}.0/24").parse().unwrap();
                        endpoints.add_range(range);
                        ranges.insert(range);
                    }
                    Step::Anew => {
                        endpoints.replace(revision, &kept(&happened));
                        for range in &ranges {
                            endpoints.add_range(*range);
                        }
                    }
                    Step::Own { object, index, address } => {
                        own.version += 1;
                        // Another replica's container runs without being ready.
                        let running = address.map(serving).into_iter().collect();
                        own.containers.insert(replica((object + 1) % 3, index), running);
                        match address {
                            Some(it) => own.replicas.insert(replica(object, index), serving(it)),
                            None => own.replicas.remove(&replica(object, index)),
                        };
                    }
                    Step::Led(led) => around.routed = Arc::new(led.into_iter().map(service_address).collect()),
                    Step::Here(address) => around.listen_addresses = vec![[192, 0, 2, address].into()],
                    Step::Suffix(is) => {
                        around.suffixes = is.then(|| "example.com".to_owned()).into_iter().collect();
                    }
                    _ => {}
                }
                if !is_told {
                    continue;
                }
                match diff.next(&mut endpoints, &Arc::new(own.clone()), &around).unwrap() {
                    Diff::Full(whole) => zone = *whole,
                    Diff::Parts(parts, revision) => {
                        for (key, part) in parts {
                            zone.replace_part(&key, part);
                        }
                        zone.set_revision(revision);
                    }
                }
                let all = build_zone(&endpoints, &own, &around).unwrap();
                prop_assert_eq!(answers(&zone), answers(&all));
                prop_assert_eq!(zone.len(), all.len());
            }
        }
    }
}
