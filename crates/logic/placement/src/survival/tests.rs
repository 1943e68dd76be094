//! Tests of each cause, on clusters whose replicas are placed by hand.

use jiff::Timestamp;
use serde_json::{Value, from_value, json};
use smr_model::{DataSet, GoDuration};
use smr_scheduler::{Replica, Workload};

use super::*;

/// A cluster with the Compose project `shop`.
struct Shop {
    cluster: Cluster,
    definitions: Vec<Definition>,
    resting: BTreeSet<(ReplicaKey, u64)>,
    copies: Vec<(u64, VolumeCopy)>,
    voters: Vec<u64>,
}

/// Returns the fields of a service that writes to this volume, with `more`.
fn with_volume(name: &str, mut more: Value) -> Value {
    more["volumes"] = json!([{"type": "volume", "name": name, "mountPoint": "/data"}]);
    more
}

fn routed() -> Value {
    json!({"routes": [{"host": "shop.test"}]})
}

impl Shop {
    fn on(count: u64) -> Self {
        let node = |id| Node {
            id,
            name: format!("node-{id}"),
            memory: 4 << 30,
            engine_ready: true,
            ..Node::default()
        };
        let nodes = (1..=count).map(node).collect();
        Self {
            cluster: Cluster { now: Timestamp::UNIX_EPOCH, nodes, workloads: Vec::new() },
            definitions: Vec::new(),
            resting: BTreeSet::new(),
            copies: Vec::new(),
            voters: if count < 3 { vec![1] } else { vec![1, 2, 3] },
        }
    }

    /// Adds a service with a replica on each of `nodes`. A volume pins those.
    fn with(mut self, name: &str, nodes: &[u64], fields: Value) -> Self {
        let mut spec = json!({"image": "app", "replicas": nodes.len(), "placement": {}});
        spec.as_object_mut().unwrap().extend(from_value::<BTreeMap<_, _>>(fields).unwrap());
        let meta = json!({"group": "shop", "name": name});
        let definition: Definition =
            from_value(json!({"kind": "containers", "meta": meta, "spec": spec})).unwrap();
        let Spec::Containers(spec, _) = &definition.spec else { unreachable!() };

        let replicas = (1..).zip(nodes).map(|(index, node)| Replica {
            index,
            node: Some(*node),
            data_on: (!spec.volumes.is_empty()).then_some(*node),
            ..Replica::default()
        });
        let workload = Workload::new("shop", name, &BTreeMap::new(), 1, spec);
        self.cluster.workloads.push(workload.in_project(spec).with_replicas(replicas.collect()));
        self.definitions.push(definition);
        self
    }

    fn with_copy_of_db(mut self, node: u64, state: CopyState) -> Self {
        let key = ReplicaKey::new("shop", "db", 1);
        let member = smr_model::SetMember { key, uid: String::new(), generation: 1 };
        let set = DataSet { members: vec![member], ..DataSet::default() };
        let copy = VolumeCopy::begun(state, set, None, Timestamp::UNIX_EPOCH);
        let failover_after = Some(GoDuration::from_secs(60));
        self.copies.push((node, VolumeCopy { failover_after, ..copy }));
        self
    }

    fn judge(&self) -> Option<ProjectSurvival> {
        let facts = SurvivalFacts {
            cluster: &self.cluster,
            definitions: self.definitions.iter().map(|it| (it.key().service(), it)).collect(),
            compose_groups: ["shop".to_owned()].into(),
            resting: self.resting.clone(),
            copies: self.copies.clone(),
            voters: self.voters.clone(),
        };
        survival(&facts).pop()
    }

    fn line(&self) -> String {
        self.judge().map(|it| it.summary).unwrap_or_default()
    }

    fn risks(&self) -> Vec<String> {
        let risks = self.judge().into_iter().flat_map(|it| it.risks);
        risks.map(|it| format!("{} {} {:?}", it.service.name, it.node, it.cause)).collect()
    }
}

#[test]
fn data_waits_for_its_node_and_a_single_server_is_not_told_so() {
    let shop = |nodes| Shop::on(nodes).with("db", &[1], with_volume("db", json!({})));

    assert_eq!(
        shop(3).line(),
        "without node-1, shop/db waits for its node; add `x-standby` or `x-members`"
    );
    assert_eq!(shop(1).judge(), None);
}

#[test]
fn replicas_on_one_node_are_named_with_or_without_a_volume() {
    let shop = Shop::on(3)
        .with("uploads", &[2, 2], with_volume("files", json!({})))
        .with("api", &[3, 3], json!({}))
        .with("web", &[1, 1, 2], routed());

    assert_eq!(shop.risks(), ["api node-3 ReplicasTogether", "uploads node-2 SharedData"]);
    assert!(shop.judge().unwrap().risks.iter().all(SurvivalRisk::has_replicas_together));
}

#[test]
fn one_replica_that_moves_is_named_only_if_it_has_visitors_and_runs() {
    let mut shop = Shop::on(3).with("web", &[1], routed()).with("worker", &[1], json!({}));
    assert_eq!(shop.risks(), ["web node-1 OneReplica"]);

    shop.resting.insert((ReplicaKey::new("shop", "web", 1), 1));
    assert_eq!(shop.judge(), None);
}

#[test]
fn the_scheduler_decides_whether_another_node_fits() {
    let large = || json!({"memoryReservation": "3GiB"});
    let shop = Shop::on(3).with("a", &[1], large()).with("b", &[2], large());
    assert_eq!(shop.judge(), None, "each rehearsal finds the third node empty again");

    let shop = shop.with("c", &[3], json!({"memoryReservation": "2GiB", "reschedule": "never"}));
    assert_eq!(
        shop.risks(),
        ["a node-1 NoOtherNode", "b node-2 NoOtherNode", "c node-3 NoOtherNode"]
    );
}

#[test]
fn a_standby_counts_once_it_is_complete_and_takes_over_by_itself() {
    let shop = |standby: &Value, state| {
        let sidecar = json!({"placement": {"affinity": ["containers/shop/db"]}});
        let shop = Shop::on(3).with("db", &[1], with_volume("db", json!({"standby": standby})));
        shop.with("sidecar", &[1], sidecar).with_copy_of_db(2, state).risks()
    };
    let automatic = json!({"failoverAfter": "1m"});

    assert_eq!(shop(&automatic, CopyState::Standby), [""; 0]);
    assert_eq!(shop(&json!({}), CopyState::Standby), ["db node-1 ManualFailover"]);
    assert_eq!(
        shop(&automatic, CopyState::Seeding),
        ["db node-1 StandbyMissing", "sidecar node-1 NoOtherNode"]
    );
}

#[test]
fn nothing_is_replaced_without_a_quorum() {
    let shop = |nodes| Shop::on(nodes).with("a", &[1], json!({})).with("b", &[2], json!({}));
    assert_eq!(shop(2).with("web", &[1, 2], routed()).risks(), ["a node-1 NoQuorum"]);

    let mut degraded = shop(3);
    degraded.cluster.nodes[2].health = Health::Down;
    assert_eq!(degraded.risks(), ["a node-1 NoQuorum", "b node-2 NoQuorum"]);
}

#[test]
fn three_services_that_look_like_members_are_asked_to_say_so() {
    let member = |shop: Shop, id: u64| {
        let name = format!("m{id}");
        shop.with(&name, &[id], with_volume(&name, json!({})))
    };
    let two = (1..=2).fold(Shop::on(3), member);
    assert_eq!(two.risks(), ["m1 node-1 Data", "m2 node-2 Data"]);

    assert_eq!(
        member(two, 3).line(),
        "without node-1, node-2 or node-3, shop/m1, shop/m2 and shop/m3 wait for their node; add \
         `x-members` if they form one cluster, or else `x-standby`"
    );
}

#[test]
fn members_survive_unless_they_share_a_node_that_leaves_no_majority() {
    let replicas =
        |nodes| Shop::on(3).with("db", nodes, with_volume("db", json!({"members": {}}))).risks();
    for nodes in [&[1, 2, 3][..], &[1, 2], &[1, 1, 2, 2, 3]] {
        assert_eq!(replicas(nodes), [""; 0], "{nodes:?}");
    }
    assert_eq!(replicas(&[1, 2, 2]), ["db node-2 MembersTogether"]);
    assert_eq!(replicas(&[1, 1, 2, 3]), ["db node-1 MembersTogether"]);
    assert_eq!(replicas(&[1]), ["db node-1 OneMember"]);

    let services = |nodes: [u64; 3]| {
        let members = ["a", "b", "c"].into_iter().zip(nodes);
        let fields = |name| with_volume(name, json!({"members": {"set": "etcd"}}));
        members
            .fold(Shop::on(3), |shop, (name, node)| shop.with(name, &[node], fields(name)))
            .risks()
    };
    assert_eq!(services([1, 2, 3]), [""; 0]);
    assert_eq!(services([1, 3, 3]), ["b node-3 MembersTogether", "c node-3 MembersTogether"]);
}

#[test]
fn a_large_project_still_has_a_short_line() {
    let service = |shop: Shop, number: u64| {
        let (name, node) = (format!("s{number}"), number % 300 + 1);
        match number % 3 {
            0 => shop.with(&name, &[node], with_volume(&name, json!({"image": name}))),
            1 => shop.with(&name, &[node], routed()),
            _ => shop.with(&name, &[node, node % 300 + 1], routed()),
        }
    };
    let found = (0..3000).fold(Shop::on(300), service).judge().unwrap();

    assert_eq!(found.risks.len(), 2000);
    assert!(found.summary.len() < 400 && found.summary.contains("997 more"), "{}", found.summary);
}
