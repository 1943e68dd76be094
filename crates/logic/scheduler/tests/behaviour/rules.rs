//! Tests of filters, strategies and when replicas stay on their node.

use std::collections::BTreeMap;

use crate::support::*;
use jiff::SignedDuration;
use smr_model::{
    Availability, GoDuration, Health, ReasonCode, ReplicaKey,
    spec::{ContainersSpec, Reschedule, Spread, SpreadKind, Strategy, Volume, VolumeType},
};
use smr_scheduler::{Decision, Node, Replica, Request, Scheduler, Workload, explain, schedule};

#[test]
fn reasons_are_counted_with_numbers() {
    let big = sized(placed(1, |_| {}), 0, 10 << 30);
    let big = published(big, "80", "80");
    let taken = published(placed(2, |it| it.max_per_node = Some(1)), "80", "80");
    let taken = object("a", &taken).with_replicas(vec![on(1, 1), on(2, 2)]);
    let nodes = vec![node(1), node(2), Node { memory: 2 << 30, ..node(3) }];
    let why = "3 nodes: 2 have port 80 in use, 1 lacks memory (need 10 GiB, free 2 GiB)";
    let actual = shown(&cluster(nodes, vec![taken, object("b", &big)]));
    assert_eq!(actual, format!("a-1 1, a-2 2, b-1 ({why})"));
    assert_eq!(
        shown(&cluster(Vec::new(), vec![object("b", &placed(1, |_| {}))])),
        "b-1 (the cluster has no nodes)"
    );
    let cpu = object("c", &sized(placed(1, |_| {}), 5000, 0));
    let nodes = vec![node(1), Node { reserved_cpu_millis: 500, ..node(2) }];
    assert_eq!(
        shown(&cluster(nodes, vec![cpu])),
        "c-1 (2 nodes: 2 lack CPU (need 5, at most free 4))"
    );
}

#[test]
fn reasons_stay_short() {
    let constraints: Vec<String> =
        (0..30).map(|i| format!("node.labels.k{i}==v{}", "x".repeat(70))).collect();
    let web = object("web", &placed(1, |it| it.constraints = constraints));
    let nodes = (0..30_u64).map(|i| {
        let labels = (0..30)
            .filter(|it| *it < i)
            .map(|it| (format!("k{it}"), format!("v{}", "x".repeat(70))));
        Node { labels: labels.collect(), ..node(i + 1) }
    });
    let cluster = cluster(nodes.collect(), vec![web]);
    let text = shown(&cluster);
    assert!(text.len() < 450 && text.contains("more reasons"), "{text}");
}

#[test]
fn strategies_rank_nodes() {
    let by = |strategy: Strategy| placed(3, |it| it.strategy = Some(strategy));
    let nodes = || vec![node(1), node(2), node(3)];
    let one = |spec| shown(&cluster(nodes(), vec![object("web", &sized(spec, 1000, 1 << 30))]));
    assert_eq!(one(by(Strategy::Binpack)), "web-1 1, web-2 1, web-3 1");
    assert_eq!(one(by(Strategy::Spread)), "web-1 1, web-2 2, web-3 3");
    assert_eq!(one(by(Strategy::Global)), "web-1 1, web-2 2, web-3 3");
    assert_eq!(one(by(Strategy::Random)), one(by(Strategy::Random)));
    // Full nodes are skipped.
    let big = sized(placed(3, |_| {}), 3000, 0);
    assert_eq!(one(placed(3, |_| {})), "web-1 1, web-2 1, web-3 1");
    assert_eq!(shown(&cluster(nodes(), vec![object("web", &big)])), "web-1 1, web-2 2, web-3 3");
}

#[test]
fn random_uses_many_nodes_and_is_stable() {
    let web = object("web", &placed(40, |it| it.strategy = Some(Strategy::Random)));
    let few = cluster((1..=4).map(node).collect(), vec![web.clone()]);
    let counts = |placement: &smr_scheduler::Placement| {
        let mut counts = BTreeMap::new();
        for decision in placement.decisions.values() {
            *counts.entry(decision.node()).or_insert(0) += 1;
        }
        counts
    };
    let placement = schedule(&few);
    assert!(counts(&placement).values().all(|count| *count >= 4), "{:?}", counts(&placement));
    // Adding a node moves replicas only onto that node.
    let more = schedule(&cluster((1..=5).map(node).collect(), vec![web]));
    for (key, decision) in &more.decisions {
        assert!(decision.node() == Some(5) || Some(decision) == placement.decisions.get(key));
    }
}

#[test]
fn global_has_one_replica_per_node_that_suits() {
    let spec = placed(1, |it| {
        it.strategy = Some(Strategy::Global);
        it.constraints = vec!["node.labels.disk==ssd".to_owned()];
    });
    let spec = sized(spec, 0, 4 << 30);
    let nodes = vec![
        labelled(3, "disk", "ssd"),
        labelled(7, "disk", "hdd"),
        Node { memory: 1 << 30, ..labelled(9, "disk", "ssd") },
        Node { availability: Availability::Pause, ..labelled(11, "disk", "ssd") },
        Node { availability: Availability::Drain, ..labelled(12, "disk", "ssd") },
        Node { health: Health::Down, ..labelled(13, "disk", "ssd") },
    ];
    let there = [11, 12, 13].map(|id| on(id as u32, id)).to_vec();
    let web = object("web", &spec).with_replicas(there);
    assert_eq!(
        shown(&cluster(nodes, vec![web])),
        "web-3 3, \
         web-9 (6 nodes: 1 lacks memory (need 4 GiB, free 1 GiB), 5 are not its assigned node), \
         web-11 11, web-13 13 (node `n13` is down)"
    );
}

#[test]
fn preferences_come_first_and_are_dropped() {
    let web = |constraint: &str| {
        object("web", &placed(1, |it| it.constraints = vec![constraint.to_owned()]))
    };
    let nodes = || vec![labelled(1, "disk", "hdd"), labelled(2, "disk", "ssd")];
    let one = |text: &str| shown(&cluster(nodes(), vec![web(text)]));
    assert_eq!(one("node.labels.disk==~ssd"), "web-1 2");
    assert_eq!(one("node.labels.disk==~nvme"), "web-1 1");
    assert_eq!(
        one("node.labels.disk==nvme"),
        "web-1 (2 nodes: 2 do not match `node.labels.disk==nvme`)"
    );
    let arm = object("web", &placed(1, |it| it.platforms = vec!["linux/arm64".to_owned()]));
    assert_eq!(shown(&cluster(nodes(), vec![arm])), "web-1 (2 nodes: 2 are not linux/arm64)");
}

#[test]
fn replicas_are_spread_over_labels() {
    let nodes = vec![
        labelled(1, "zone", "a"),
        labelled(2, "zone", "a"),
        labelled(3, "zone", "b"),
        labelled(4, "zone", "c"),
    ];
    let web = object("web", &placed(6, |it| it.spread_over = vec!["node.labels.zone".to_owned()]));
    assert_eq!(
        shown(&cluster(nodes, vec![web])),
        "web-1 1, web-2 3, web-3 4, web-4 1, web-5 3, web-6 4"
    );
}

fn beside(name: &str, replicas: u32, affinity: &str) -> Workload {
    object(name, &placed(replicas, |it| it.affinity = vec![affinity.to_owned()]))
}

#[test]
fn affinities_hold_both_ways() {
    let nodes = || vec![node(1), node(2)];
    // `z` is placed after `a`, and `a` waits for it.
    let follows = beside("a", 1, "containers/shop/z");
    let z = object("z", &placed(1, |it| it.constraints = vec!["node.id==2".to_owned()]));
    assert_eq!(shown(&cluster(nodes(), vec![follows.clone(), z])), "a-1 2, z-1 2");
    let why = "2 nodes: 2 do not run `containers/shop/z`";
    assert_eq!(shown(&cluster(nodes(), vec![follows])), format!("a-1 ({why})"));
    // Anti-affinity applies regardless of which object declares it.
    let apart = beside("a", 1, "!containers/shop/z");
    let z = object("z", &placed(1, |_| {}));
    assert_eq!(shown(&cluster(nodes(), vec![apart, z.clone()])), "a-1 1, z-1 2");
    let apart = beside("zz", 1, "!label.tier==db");
    let labels = [("tier".to_owned(), "db".to_owned())].into();
    let db = Workload::new("shop", "db", &labels, 1, &placed(1, |_| {}));
    assert_eq!(shown(&cluster(nodes(), vec![apart, db])), "db-1 1, zz-1 2");
    // Anti-affinity to itself.
    let own = beside("web", 3, "!containers/shop/web");
    let why = "2 nodes: 2 run `containers/shop/web`";
    assert_eq!(shown(&cluster(nodes(), vec![own])), format!("web-1 1, web-2 2, web-3 ({why})"));
    let together = object(
        "web",
        &placed(2, |it| {
            it.strategy = Some(Strategy::Spread);
            it.affinity = vec!["containers/shop/web".to_owned()];
        }),
    );
    assert_eq!(shown(&cluster(nodes(), vec![together])), "web-1 1, web-2 1");
    let soft = beside("web", 3, "~!containers/shop/web");
    assert_eq!(shown(&cluster(nodes(), vec![soft])), "web-1 1, web-2 2, web-3 1");
}

#[test]
fn replicas_with_an_affinity_follow_their_data_together_whatever_their_names() {
    let moved = || vec![smr_scheduler::Replica { data_on: Some(2), ..on(1, 1) }];
    let follower = beside("a", 1, "containers/shop/z").with_replicas(moved());
    let followed = object("z", &placed(1, |_| {})).with_replicas(moved());
    assert_eq!(shown(&cluster(vec![node(1), node(2)], vec![follower, followed])), "a-1 2, z-1 2");
}

#[test]
fn a_sidecar_follows_the_replica_whose_data_has_moved() {
    let moved = smr_scheduler::Replica { data_on: Some(2), ..on(1, 1) };
    let sidecar = beside("a", 1, "containers/shop/z").with_replicas(vec![on(1, 1)]);
    let unrelated = object("b", &placed(1, |_| {})).with_replicas(vec![on(1, 1)]);
    let database = object("z", &placed(1, |_| {})).with_replicas(vec![moved]);
    let all = cluster(vec![node(1), node(2)], vec![sidecar, unrelated, database]);
    assert_eq!(shown(&all), "a-1 2, b-1 1, z-1 2");
}

#[test]
fn ports_collide_by_address_and_protocol() {
    let check = |one: (&str, &str), other: (&str, &str), expected: bool| {
        let web = |name: &str, (container, host)| {
            object(name, &published(placed(1, |_| {}), container, host))
        };
        let text = shown(&cluster(vec![node(1)], vec![web("a", one), web("b", other)]));
        assert_eq!(text.contains("in use"), expected, "{one:?} {other:?}: {text}");
    };
    check(("80", "80"), ("81", "80"), true);
    check(("80", "80"), ("80/udp", "80"), false);
    check(("80", "10.0.0.1:80"), ("80", "10.0.0.2:80"), false);
    check(("80", "10.0.0.1:80"), ("80", "80"), true);
    check(("80", "0.0.0.0:80"), ("80", "10.0.0.2:80"), true);
    check(("80", "0"), ("80", "0"), false);
    check(("80", ""), ("80", ""), false);
    check(("8000-8010", "8000-8010"), ("80", "8005"), true);
}

#[test]
fn an_ingress_port_is_shared_by_the_replicas_of_one_object_only() {
    let host = |replicas| published(placed(replicas, |_| {}), "80", "8080");
    let ingress = |replicas| {
        let mut spec = host(replicas);
        spec.ports[0].mode = Some(smr_model::spec::PortMode::Ingress);
        spec
    };
    let place = |nodes: u64, objects| shown(&cluster((1..=nodes).map(node).collect(), objects));
    assert_eq!(place(1, vec![object("a", &ingress(3))]), "a-1 1, a-2 1, a-3 1");
    for (first, second) in [(ingress(1), ingress(2)), (host(1), ingress(2))] {
        let objects = vec![object("a", &first).with_replicas(vec![on(1, 1)]), object("b", &second)];
        assert_eq!(place(2, objects), "a-1 1, b-1 2, b-2 2");
    }
    let objects =
        vec![object("a", &ingress(1)).with_replicas(vec![on(1, 1)]), object("b", &host(1))];
    assert!(place(1, objects).contains("has port 8080 in use"));
    // While the mode changes, new replicas may join one that still binds the port.
    let old_request = Some(Box::new(smr_scheduler::Request::from_spec(&host(1))));
    let changing =
        object("a", &ingress(2)).with_replicas(vec![Replica { old_request, ..on(1, 1) }]);
    assert_eq!(place(1, vec![changing]), "a-1 1, a-2 1");
}

#[test]
fn replicas_that_fit_stay_and_policies_are_kept() {
    let moved = Node { labels: BTreeMap::new(), ..node(1) };
    let nodes = vec![moved, labelled(2, "disk", "ssd")];
    let web = |reschedule: Reschedule, changed: bool| {
        let mut spec = placed(1, |it| it.constraints = vec!["node.labels.disk==ssd".to_owned()]);
        spec.reschedule = reschedule;
        let replicas = vec![Replica { changed, ..on(1, 1) }];
        shown(&cluster(nodes.clone(), vec![object("web", &spec).with_replicas(replicas)]))
    };
    assert_eq!(web(Reschedule::OnNodeFailure, false), "web-1 1");
    assert_eq!(web(Reschedule::OnNodeFailure, true), "web-1 2");
    assert_eq!(web(Reschedule::Always, false), "web-1 2");
    assert_eq!(web(Reschedule::Never, false), "web-1 1");
    assert_eq!(web(Reschedule::Never, true), "web-1 2");
    let mut spec = placed(1, |it| it.constraints = vec!["node.labels.disk==nvme".to_owned()]);
    spec.reschedule = Reschedule::Always;
    let stuck = object("web", &spec).with_replicas(vec![on(1, 1)]);
    assert_eq!(
        shown(&cluster(nodes, vec![stuck])),
        "web-1 1 (node `n1` no longer fits: it does not match `node.labels.disk==nvme`; \
         no other node fits)"
    );
}

#[test]
fn a_completed_replica_is_not_rerun_elsewhere() {
    let place = |node: Node, done: bool, reschedule: Reschedule| {
        let mut spec = placed(1, |it| it.constraints = vec!["node.name==n2".to_owned()]);
        spec.reschedule = reschedule;
        let replicas = vec![Replica { done, ..on(1, 1) }];
        let nodes = vec![node, self::node(2)];
        shown(&cluster(nodes, vec![object("job", &spec).with_replicas(replicas)]))
    };
    assert_eq!(place(down(1), false, Reschedule::OnNodeFailure), "job-1 2");
    assert_eq!(place(down(1), true, Reschedule::OnNodeFailure), "job-1 1");
    assert_eq!(place(node(1), false, Reschedule::Always), "job-1 2");
    assert_eq!(place(node(1), true, Reschedule::Always), "job-1 1");
    let drained = Node { availability: Availability::Drain, ..node(1) };
    assert_eq!(place(drained, true, Reschedule::OnNodeFailure), "job-1 1");
    assert_eq!(place(node(3), true, Reschedule::OnNodeFailure), "job-1 1", "its node was removed");
}

#[test]
fn a_replica_moves_when_another_program_holds_its_port() {
    let place = |change: &dyn Fn(&mut ContainersSpec), blocked: &[u64]| {
        let mut spec = ContainersSpec::default();
        change(&mut spec);
        let web = object("web", &spec).with_replicas(vec![on(1, 1)]);
        let web = web.with_blocked(blocked.iter().copied().collect());
        shown(&cluster(vec![node(1), node(2)], vec![web]))
    };
    assert_eq!(place(&|_| {}, &[]), "web-1 1");
    assert_eq!(place(&|_| {}, &[1]), "web-1 2", "not even at home");
    assert_eq!(
        place(&|_| {}, &[1, 2]),
        "web-1 1 (node `n1` no longer fits: it has the host port in use by another program; \
         no other node fits)"
    );
    assert_eq!(place(&|spec| spec.reschedule = Reschedule::Never, &[1]), "web-1 1");
    let agents = |spec: &mut ContainersSpec| {
        spec.spread = Some(Spread { spread: SpreadKind::Specific, agents: vec![1] });
    };
    assert!(place(&agents, &[1]).starts_with("web-1 1 (node `n1` no longer fits"));
}

fn down(id: u64) -> Node {
    Node { health: Health::Down, down_since: Some(now()), ..node(id) }
}

#[test]
fn a_lost_node_is_waited_for_as_long_as_configured() {
    let mut spec = placed(1, |_| {});
    spec.reschedule_grace = Some(GoDuration::from_secs(30));
    let web = object("web", &spec).with_replicas(vec![on(1, 1)]);
    let mut cluster = cluster(vec![down(1), node(2)], vec![web.clone()]);
    let placement = schedule(&cluster);
    let until = now() + SignedDuration::from_secs(30);
    assert_eq!(placement.recheck, Some(until));
    assert!(matches!(placement.decisions[&key("web", 1)], Decision::Waiting { node: 1, .. }));
    cluster.now = until;
    assert_eq!(schedule(&cluster).decisions[&key("web", 1)], Decision::Node(2));
    // The same with incremental updates.
    let mut scheduler = Scheduler::new();
    for node in [down(1), node(2)] {
        scheduler.set_node(node);
    }
    scheduler.set_workload(web);
    scheduler.settle(now());
    assert!(scheduler.settle(now() + SignedDuration::from_secs(29)).is_empty());
    let changes = scheduler.settle(until);
    assert_eq!(changes[0].decision, Some(Decision::Node(2)));
    assert_eq!(scheduler.recheck(), None);
    spec.reschedule = Reschedule::Never;
    let web = object("web", &spec).with_replicas(vec![on(1, 1)]);
    cluster.workloads = vec![web];
    assert_eq!(shown(&cluster), "web-1 1 (node `n1` is down, and `reschedule` is `never`)");
}

#[test]
fn volumes_pin_replicas_to_their_data() {
    let volume = |movable| Volume {
        name: "data".to_owned(),
        kind: VolumeType::Volume,
        mount_point: "/d".to_owned(),
        movable,
        ..Volume::default()
    };
    let mut spec = placed(1, |_| {});
    spec.volumes = vec![volume(false)];
    let with = |node: Option<u64>, spec: &ContainersSpec| {
        let replica = Replica { index: 1, node, data_on: Some(1), ..Replica::default() };
        object("db", spec).with_replicas(vec![replica])
    };
    let lost = shown(&cluster(vec![down(1), node(2)], vec![with(Some(1), &spec)]));
    assert_eq!(lost, "db-1 1 (node `n1` is down and holds the replica's volume data)");
    let drained = Node { availability: Availability::Drain, ..node(1) };
    let gone = shown(&cluster(vec![drained, node(2)], vec![with(Some(1), &spec)]));
    assert_eq!(
        gone,
        "db-1 1 (node `n1` is drained, and no other node fits: 2 nodes: 1 is drained, \
         1 does not have its data (on node 1))"
    );
    let back = shown(&cluster(vec![node(1), node(2)], vec![with(None, &spec)]));
    assert_eq!(back, "db-1 1");
    // It moved under a definition without the volume, and now has the volume again.
    let replica = Replica { index: 1, node: Some(2), data_on: Some(1), ..Replica::default() };
    let held = Replica { old_request: Some(Box::default()), ..replica.clone() };
    for replica in [replica, held] {
        let away = object("db", &spec).with_replicas(vec![replica]);
        assert_eq!(shown(&cluster(vec![node(1), node(2)], vec![away.clone()])), "db-1 1");
        let stays = shown(&cluster(vec![down(1), node(2)], vec![away]));
        assert!(stays.starts_with("db-1 2 ("), "what runs goes on: {stays}");
    }
    // The caller decides through `data_on` whether data pins a replica.
    let free = Replica { index: 1, node: Some(1), ..Replica::default() };
    spec.volumes = vec![volume(true)];
    let free = object("db", &spec).with_replicas(vec![free]);
    assert_eq!(shown(&cluster(vec![down(1), node(2)], vec![free])), "db-1 2");
    // When applied at another node, it stays with its data.
    spec.placement = None;
    spec.volumes = vec![volume(false)];
    let mut applied = with(Some(1), &spec);
    applied.home = 2;
    applied.replicas[0].changed = true;
    assert_eq!(shown(&cluster(vec![node(1), node(2)], vec![applied])), "db-1 1");
}

#[test]
fn data_locations_are_remembered_while_a_node_is_down() {
    let spec = placed(1, |it| it.strategy = Some(Strategy::Global));
    // Its data dates from before the strategy became `global`.
    let replica = Replica { index: 2, data_on: Some(1), ..Replica::default() };
    let mut scheduler = Scheduler::default();
    scheduler.set_node(node(1));
    scheduler.set_node(down(2));
    scheduler.set_workload(object("db", &spec).with_replicas(vec![replica]));
    scheduler.settle(now());
    assert_eq!(scheduler.decision(&key("db", 2)), None);
    for _ in 0..2 {
        scheduler.set_node(node(2));
        scheduler.settle(now());
        let decision = scheduler.decision(&key("db", 2)).unwrap();
        assert_eq!(decision.node(), None, "{decision:?}");
        scheduler.set_node(down(2));
        scheduler.settle(now());
    }
}

#[test]
fn pause_keeps_and_drain_clears() {
    let web = || object("web", &placed(2, |_| {})).with_replicas(vec![on(1, 1)]);
    let one = |availability| {
        shown(&cluster(vec![Node { availability, ..node(1) }, node(2)], vec![web()]))
    };
    assert_eq!(one(Availability::Active), "web-1 1, web-2 1");
    assert_eq!(one(Availability::Pause), "web-1 1, web-2 2");
    assert_eq!(one(Availability::Drain), "web-1 2, web-2 2");
}

#[test]
fn a_drain_leaves_running_what_no_other_node_can_run() {
    let pinned = || placed(1, |it| it.constraints = vec!["node.labels.disk==ssd".to_owned()]);
    let drained = Node { availability: Availability::Drain, ..labelled(1, "disk", "ssd") };
    let web = || object("web", &published(pinned(), "80", "80")).with_replicas(vec![on(1, 1)]);
    let mut scheduler =
        Scheduler::from_cluster(&cluster(vec![drained.clone(), node(2)], vec![web()]));
    scheduler.settle(now());
    let Some(Decision::Waiting { node: 1, reason }) = scheduler.decision(&key("web", 1)).cloned()
    else {
        panic!("{:?}", scheduler.decision(&key("web", 1)))
    };
    assert_eq!(reason.code, ReasonCode::NodeDrained);
    assert!(scheduler.settle(now()).is_empty(), "nothing is decided twice");
    assert_eq!(scheduler.replicas_on(1), [key("web", 1)]);
    // A replica with an affinity to it may stay too.
    let beside = beside("near", 1, "containers/shop/web").with_replicas(vec![on(1, 1)]);
    let both = shown(&cluster(vec![drained.clone(), node(2)], vec![web(), beside]));
    assert!(both.starts_with("near-1 1 (") && both.contains("web-1 1 ("), "{both}");
    // It moves as soon as a node fits.
    scheduler.set_node(labelled(2, "disk", "ssd"));
    scheduler.settle(now());
    assert_eq!(scheduler.decision(&key("web", 1)), Some(&Decision::Node(2)));
    // Before a power-off it stops, and it starts again afterwards.
    let stopped = Node { stops_all: true, ..drained.clone() };
    let mut scheduler = Scheduler::from_cluster(&cluster(vec![stopped, node(2)], vec![web()]));
    scheduler.settle(now());
    assert_eq!(scheduler.decision(&key("web", 1)).unwrap().node(), None);
    scheduler.set_node(labelled(1, "disk", "ssd"));
    scheduler.settle(now());
    assert_eq!(scheduler.decision(&key("web", 1)), Some(&Decision::Node(1)));
    // The only node of a cluster keeps everything.
    let alone = shown(&cluster(vec![drained], vec![web()]));
    assert_eq!(alone, "web-1 1 (node `n1` is drained, and the cluster has no other node)");
}

#[test]
fn a_replica_that_its_data_keeps_on_an_excluded_node_names_the_move() {
    let spec = placed(1, |it| it.constraints = vec!["node.labels.disk==ssd".to_owned()]);
    let pinned = Replica { changed: true, data_on: Some(1), ..on(1, 1) };
    let web = object("web", &spec).with_replicas(vec![pinned]);
    let nodes = vec![node(1), node(2), labelled(3, "disk", "ssd")];
    let mut scheduler = Scheduler::from_cluster(&cluster(nodes, vec![web]));
    scheduler.settle(now());

    let replica = key("web", 1);
    let decision = scheduler.decision(&replica).unwrap();
    let reason = decision.reason().unwrap();
    let command = format!("`smrctl volume move {}/{} n3`", replica.group, replica.generated_name());
    assert_eq!((decision.node(), &reason.code), (Some(1), &ReasonCode::Misplaced));
    assert!(reason.message.contains(&command), "{}", reason.message);
}

#[test]
fn a_pending_replica_names_the_command_for_the_node_that_comes_closest() {
    let next = |nodes: Vec<Node>, data_on: Option<u64>| {
        let replica = Replica { node: None, data_on, ..on(1, 1) };
        let web = object("web", &placed(1, |_| {})).with_replicas(vec![replica]);
        let mut scheduler = Scheduler::from_cluster(&cluster(nodes, vec![web]));
        scheduler.settle(now());

        let decision = scheduler.decision(&key("web", 1)).unwrap();
        decision.reason().unwrap().message.split_once("; next: ").unwrap().1.to_owned()
    };
    let cordoned = |id| Node { availability: smr_model::Availability::Pause, ..node(id) };

    assert_eq!(next(vec![cordoned(1), cordoned(2)], None), "`smrctl node uncordon n1`");
    assert_eq!(
        next(vec![cordoned(1), node(2)], Some(1)),
        "`smrctl volume move shop/shop-web-1 n2`"
    );
    assert_eq!(
        next(vec![node(1), node(2)], Some(3)),
        "`smrctl volume forget shop/shop-web-1  # starts it without its data`"
    );
}

#[test]
fn rules_that_no_node_satisfies_stop_nothing() {
    let spec = placed(1, |it| it.constraints = vec!["node.labels.disk==ssd".to_owned()]);
    let changed = Replica { changed: true, ..on(1, 1) };
    let web = object("web", &spec).with_replicas(vec![changed]);
    let mut scheduler = Scheduler::from_cluster(&cluster(vec![node(1), node(2)], vec![web]));
    scheduler.settle(now());
    let decision = scheduler.decision(&key("web", 1)).cloned().unwrap();
    let why = "node `n1` no longer fits: it does not match `node.labels.disk==ssd`; no other node fits; \
        next: `smrctl node inspect n1`";
    assert_eq!((decision.node(), decision.reason().unwrap().message.as_str()), (Some(1), why));
    // A new leader learns this from the assignment.
    let misplaced = Replica { misplaced: true, ..on(1, 1) };
    let web = object("web", &spec).with_replicas(vec![misplaced]);
    let mut other = Scheduler::from_cluster(&cluster(vec![node(1), node(2)], vec![web]));
    other.settle(now());
    for mut scheduler in [scheduler, other] {
        assert_eq!(scheduler.decision(&key("web", 1)), Some(&decision));
        scheduler.set_node(labelled(2, "disk", "ssd"));
        scheduler.settle(now());
        assert_eq!(scheduler.decision(&key("web", 1)), Some(&Decision::Node(2)));
    }
    // A replica cannot stay if its port is taken or its data is elsewhere.
    let taken =
        object("a", &published(placed(1, |_| {}), "80", "80")).with_replicas(vec![on(1, 1)]);
    let wants =
        published(placed(1, |it| it.constraints = vec!["node.id==1".to_owned()]), "80", "80");
    let changed = Replica { changed: true, ..on(1, 1) };
    let wants = object("web", &wants).with_replicas(vec![changed]);
    let text = shown(&cluster(vec![node(1), node(2)], vec![taken, wants]));
    assert!(text.contains("web-1 (2 nodes: "), "{text}");
}

#[test]
fn held_replicas_count_with_their_previous_requests() {
    let held = Request { memory: 6 << 30, ..Request::default() };
    let old = Replica { old_request: Some(Box::new(held)), changed: true, ..on(1, 1) };
    let a = object("a", &sized(placed(1, |_| {}), 0, 1 << 30)).with_replicas(vec![old]);
    let b = object("b", &sized(placed(1, |_| {}), 0, 4 << 30));
    assert_eq!(shown(&cluster(vec![node(1), node(2)], vec![a, b])), "a-1 1, b-1 2");
}

#[test]
fn every_node_is_explained() {
    let spec = sized(placed(2, |it| it.constraints = vec!["node.cpus>2".to_owned()]), 0, 6 << 30);
    let nodes = vec![
        node(1),
        Node { cpu_millis: 2000, memory: 1 << 30, ..node(2) },
        Node { availability: Availability::Drain, ..node(3) },
    ];
    let cluster = cluster(nodes, vec![object("web", &spec)]);
    let text = |index| explain(&cluster, &key("web", index)).unwrap().to_string();
    assert_eq!(
        text(1),
        "containers/shop/shop-web-1: strategy binpack\n\
         * n1 (1): fits: 0 of this workload's other replicas, 0 replicas in total, 37 % reserved\n  \
           n2 (2): does not match `node.cpus>2`; lacks memory (need 6 GiB, free 1 GiB)\n  \
           n3 (3): is drained"
    );
    assert_eq!(
        text(2),
        "containers/shop/shop-web-2: strategy binpack; 3 nodes: 1 is drained, \
         1 does not match `node.cpus>2`, 1 lacks memory (need 6 GiB, free 2 GiB); next: `smrctl node inspect n1`\n  \
           n1 (1): lacks memory (need 6 GiB, free 2 GiB)\n  \
           n2 (2): does not match `node.cpus>2`; lacks memory (need 6 GiB, free 1 GiB)\n  \
           n3 (3): is drained"
    );
    assert_eq!(explain(&cluster, &ReplicaKey::new("shop", "web", 3)), None);
}

#[test]
fn rebalancing_is_bounded_and_leaves_the_pinned() {
    let uniform = spread(6, SpreadKind::Uniform, &[]);
    let all_on_one: Vec<Replica> = (1..=6).map(|index| on(index, 1)).collect();
    let mut scheduler = Scheduler::new();
    for id in 1..=2 {
        scheduler.set_node(node(id));
    }
    scheduler.set_workload(object("web", &uniform).with_replicas(all_on_one.clone()));
    assert_eq!(scheduler.settle(now()).len(), 6);
    assert_eq!(scheduler.rebalance(Some(&[3].into()), 9), []);
    let moves = scheduler.rebalance(None, 2);
    let shown: Vec<_> = moves.iter().map(|it| (it.key.index, it.from, it.to)).collect();
    assert_eq!(shown, [(6, 1, 2), (5, 1, 2)]);
    assert_eq!(scheduler.rebalance(None, 9).len(), 1);
    assert_eq!(scheduler.rebalance(None, 9), []);
    assert!(scheduler.settle(now()).is_empty());

    let mut pinned = uniform;
    pinned.volumes = vec![Volume { mount_point: "/d".to_owned(), ..Volume::default() }];
    let there = all_on_one.into_iter().map(|it| Replica { data_on: Some(1), ..it }).collect();
    scheduler.set_workload(object("web", &pinned).with_replicas(there));
    scheduler.settle(now());
    assert_eq!(scheduler.rebalance(None, 9), []);
}

#[test]
fn removals_are_reported() {
    let mut scheduler = Scheduler::new();
    scheduler.set_node(node(1));
    scheduler.set_workload(object("web", &placed(3, |_| {})));
    assert_eq!(scheduler.settle(now()).len(), 3);
    assert_eq!(scheduler.reserved_on(1), (0, 0));
    let now_there = scheduler.replicas_on(1).iter().map(|it| on(it.index, 1)).collect();
    scheduler.set_workload(object("web", &placed(1, |_| {})).with_replicas(now_there));
    let gone: Vec<_> =
        scheduler.settle(now()).into_iter().map(|it| (it.key.index, it.decision)).collect();
    assert_eq!(gone, [(2, None), (3, None)]);
    scheduler.remove_workload("shop", "web");
    assert_eq!(scheduler.settle(now()).len(), 1);
    assert!(scheduler.placement().decisions.is_empty());
    assert!(scheduler.replicas_on(1).is_empty());
}

#[test]
fn a_volume_shared_by_several_replicas_is_created_on_one_node() {
    let makes = |index, node: Option<u64>, volume: &str| Replica {
        index,
        node,
        creates_volumes: vec![volume.to_owned()],
        ..Replica::default()
    };
    let spec = placed(1, |it| it.strategy = Some(Strategy::Spread));
    let with = |name: &str, replicas| object(name, &spec).with_replicas(replicas);
    let nodes = || vec![node(1), node(2), node(3)];
    // Both are placed in one pass, although an emptier node is available.
    let both = vec![with("a", vec![makes(1, None, "v")]), with("b", vec![makes(1, None, "v")])];
    assert_eq!(shown(&cluster(nodes(), both)), "a-1 1, b-1 1");
    let apart = vec![with("a", vec![makes(1, None, "v")]), with("b", vec![makes(1, None, "w")])];
    assert_eq!(shown(&cluster(nodes(), apart)), "a-1 1, b-1 2");
    // One is already placed, and the other sorts first by name.
    let later = vec![with("a", vec![makes(1, None, "v")]), with("b", vec![makes(1, Some(3), "v")])];
    assert_eq!(shown(&cluster(nodes(), later)), "a-1 3, b-1 3");
    // Both wait for a node, and two come back at once.
    let both = vec![with("a", vec![makes(1, None, "v")]), with("b", vec![makes(1, None, "v")])];
    let mut scheduler = Scheduler::from_cluster(&cluster(vec![down(1), down(2)], both));
    scheduler.settle(now());
    assert_eq!(scheduler.decision(&key("b", 1)).unwrap().node(), None);
    scheduler.set_node(node(2));
    scheduler.set_node(node(1));
    scheduler.settle(now());
    let at = |name| scheduler.decision(&key(name, 1)).unwrap().node();
    assert!(at("a").is_some() && at("a") == at("b"), "{:?} {:?}", at("a"), at("b"));
}

#[test]
fn a_replica_waits_with_a_reason_while_its_data_is_searched() {
    let hold = Some(smr_model::Reason::new(ReasonCode::VolumeSearch, "looks for `v`"));
    let spec = placed(1, |_| {});
    let with = |node| {
        let replica =
            Replica { index: 1, node, blocked_reason: hold.clone(), ..Replica::default() };
        vec![object("db", &spec).with_replicas(vec![replica])]
    };
    assert_eq!(shown(&cluster(vec![node(1), node(2)], with(None))), "db-1 (looks for `v`)");
    let placed = shown(&cluster(vec![node(1), node(2)], with(Some(2))));
    assert_eq!(placed, "db-1 2", "what has a node stays");
    let lost = shown(&cluster(vec![node(1), down(2)], with(Some(2))));
    assert_eq!(lost, "db-1 (looks for `v`)");
}

#[test]
fn new_replicas_prefer_the_nodes_that_have_their_external_network() {
    let proxy = smr_model::spec::NetworkRef { name: "proxy".to_owned(), ..Default::default() };
    let spec = ContainersSpec {
        networks: vec![proxy],
        ..placed(2, |it| it.strategy = Some(Strategy::Spread))
    };
    let nodes =
        || vec![node(1), Node { external_networks: ["proxy".to_owned()].into(), ..node(2) }];
    assert_eq!(shown(&cluster(nodes(), vec![object("a", &spec)])), "a-1 2, a-2 2");
    let running = object("a", &spec).with_replicas(vec![on(1, 1), on(2, 2)]);
    assert_eq!(shown(&cluster(nodes(), vec![running])), "a-1 1, a-2 2");
    assert_eq!(shown(&cluster(vec![node(1), node(2)], vec![object("a", &spec)])), "a-1 1, a-2 2");
}

#[test]
fn limits_are_reserved_only_on_request() {
    let limited = |reserves| ContainersSpec {
        memory: Some(smr_model::Bytes(5 << 30)),
        ..placed(2, |it| it.reserve_limits = reserves)
    };
    let shown = |spec| shown(&cluster(vec![node(1), node(2)], vec![object("a", &spec)]));
    assert_eq!(shown(limited(false)), "a-1 1, a-2 1");
    assert_eq!(shown(limited(true)), "a-1 1, a-2 2");
}

#[test]
fn a_successor_takes_the_node_and_the_resources_of_the_replica_it_replaces() {
    let large = |replaces: &str| {
        let spec = placed(1, |it| it.replaces = replaces.to_owned());
        published(sized(spec, 3000, 5 << 30), "80", "80")
    };
    let shown = |replaces| {
        let old = object("old", &large("")).with_replicas(vec![on(1, 2)]);
        shown(&cluster(vec![node(1), node(2)], vec![object("new", &large(replaces)), old]))
    };
    assert_eq!(shown("old"), "new-1 2, old-1 2");
    assert_eq!(shown("gone"), "new-1 1, old-1 2");
}

#[test]
fn the_port_of_a_stopped_container_is_avoided_but_not_withheld() {
    let spec = published(sized(placed(1, |_| {}), 0, 5 << 30), "80", "80");
    let idle = Some(Box::new(smr_scheduler::Request::from_spec(&spec).into_idle()));
    let old = object("old", &spec).with_replicas(vec![Replica { old_request: idle, ..on(1, 1) }]);
    let shown = |nodes| shown(&cluster(nodes, vec![object("new", &spec), old.clone()]));
    assert_eq!(shown(vec![node(1), node(2)]), "new-1 2, old-1 1");
    assert_eq!(shown(vec![node(1)]), "new-1 1, old-1 1");
}

#[test]
fn a_label_without_a_prefix_is_the_node_s_or_else_the_engine_s() {
    let spec = placed(2, |it| {
        (it.constraints, it.max_per_node) = (vec!["labels.disk==ssd".to_owned()], Some(1));
    });
    let on_engine = |node| Node { engine_labels: [("disk".into(), "ssd".into())].into(), ..node };
    let nodes =
        vec![on_engine(labelled(1, "disk", "hdd")), on_engine(node(2)), labelled(3, "disk", "ssd")];
    assert_eq!(shown(&cluster(nodes, vec![object("a", &spec)])), "a-1 2, a-2 3");
}
