//! Tests that what fails visitors is a problem, and that one cause is one problem.

use smr_model::{ContainerEnd, PastContainer, Trouble, TroubleSubject};

use super::*;

fn replica(name: &str, index: u32, node: u64, state: ReplicaState) -> ReplicaStatus {
    let key = ReplicaKey::new("shop", name, index);
    ReplicaStatus { key, ready: state == ReplicaState::Running, ..status(index, node, state) }
}

fn depending(name: &str, state: ReplicaState, dependency: &str) -> ReplicaStatus {
    ReplicaStatus { dependencies: vec![format!("shop.{dependency}")], ..replica(name, 1, 1, state) }
}

/// Returns three nodes with these replicas, and the troubles that each node reports.
fn cluster(replicas: Vec<ReplicaStatus>, reports: &[(u64, TroubleSubject)]) -> ClusterView {
    let nodes = (1..=3).map(|id| node(id, |_| ())).collect();
    let mut view = ClusterView { replicas, nodes, ..ClusterView::default() };

    for (node, subject) in reports {
        let trouble =
            Trouble { subject: subject.clone(), since: now(), message: "what it saw".to_owned() };
        view.troubles.entry(*node).or_default().items.push(trouble);
    }
    view
}

fn failing_route() -> TroubleSubject {
    TroubleSubject::Route {
        service: "shop/web".to_owned(),
        route: "shop.test".to_owned(),
        is_external: false,
    }
}

/// Returns the only problem, two minutes after everything began.
fn only_problem(view: &ClusterView) -> Alert {
    let problems = view.problems(Vec::new(), at(120));
    let [problem] = &problems[..] else { panic!("not one problem: {problems:#?}") };
    problem.clone()
}

#[test]
fn a_route_that_fails_on_several_nodes_is_one_problem_of_its_service() {
    let reports = [(1, failing_route()), (3, failing_route())];
    let problem =
        only_problem(&cluster(vec![replica("web", 1, 2, ReplicaState::Running)], &reports));

    assert_eq!(json!([problem.object, problem.services]), json!(["site/shop/web", ["shop/web"]]));
    assert_eq!(
        problem.reason,
        "nearly all requests to shop.test fail on node-1, node-3: what it saw"
    );
}

#[test]
fn the_route_of_a_stopped_service_is_no_problem_and_that_of_a_starting_one_only_after_a_minute() {
    let count = |state, second| {
        cluster(vec![replica("web", 1, 1, state)], &[(1, failing_route())])
            .problems(Vec::new(), at(second))
            .len()
    };

    assert_eq!(count(ReplicaState::Stopped, 900), 0);
    assert_eq!([59, 60].map(|second| count(ReplicaState::ReadinessCheck, second)), [0, 1]);
}

#[test]
fn what_visitors_saw_before_a_start_is_no_problem_unless_it_continues() {
    let started = ReplicaStatus { since: at(100), ..replica("web", 1, 1, ReplicaState::Running) };
    let view = cluster(vec![started], &[(1, failing_route())]);

    assert_eq!([129, 130].map(|second| view.problems(Vec::new(), at(second)).len()), [0, 1]);
}

#[test]
fn a_failing_route_names_its_stopped_dependency() {
    let replicas = vec![
        replica("api", 1, 1, ReplicaState::Stopped),
        depending("web", ReplicaState::Running, "api"),
    ];

    let reason = only_problem(&cluster(replicas, &[(1, failing_route())])).reason;
    assert!(reason.ends_with("its dependency `shop/api` is stopped"), "{reason}");
}

#[test]
fn a_failing_route_is_part_of_the_problem_of_all_its_replicas_or_of_its_database() {
    use ReplicaState::{Backoff, Running};
    let with = |replicas| cluster(replicas, &[(1, failing_route())]);

    let problem =
        only_problem(&with(vec![replica("web", 1, 1, Backoff), replica("web", 2, 2, Backoff)]));
    assert_eq!(problem.reason, "; 1 other replica too; visitors of shop.test get errors");
    assert_eq!(problem.replicas.len(), 2);

    let problem =
        only_problem(&with(vec![replica("db", 1, 2, Backoff), depending("web", Running, "db")]));
    assert_eq!(json!(problem.services), json!(["shop/db", "shop/web"]));

    let view = with(vec![replica("web", 1, 1, Backoff), replica("web", 2, 2, Running)]);
    assert_eq!(objects(&view), ["containers/shop/shop-web-1 backoff", "site/shop/web failing"]);
}

#[test]
fn a_node_behind_a_firewall_is_one_problem_whoever_reports_it() {
    let overlay = |peer| TroubleSubject::Overlay { peer };
    let reports = [(1, overlay(2)), (2, overlay(1)), (2, overlay(3)), (1, failing_route())];
    let mut view = cluster(vec![replica("web", 1, 2, ReplicaState::Running)], &reports);

    let problem = only_problem(&view);
    assert_eq!(problem.object.to_string(), "link/node-2");
    assert!(
        problem.reason.contains("on node-2 with those on node-1, node-3"),
        "{}",
        problem.reason
    );
    assert!(problem.reason.ends_with("visitors of shop.test get errors"), "{}", problem.reason);

    down(&mut view.nodes[1]);
    assert_eq!(only_problem(&view).object.to_string(), "node/node-2");
}

#[test]
fn what_a_node_saw_while_it_was_away_does_not_count_when_it_returns() {
    let mut view = cluster(Vec::new(), &[(2, TroubleSubject::Overlay { peer: 1 })]);
    view.nodes[1].health = Some(NodeHealth {
        state: Health::Ready,
        since: now(),
        cause: None,
        message: String::new(),
    });

    let evaluation = view.evaluate(&BTreeSet::new(), now());
    assert_eq!((evaluation.conditions.len(), evaluation.expires_at), (0, Some(at(30))));
    assert_eq!(only_problem(&view).object.to_string(), "link/node-2", "it has lasted");
}

#[test]
fn members_that_lag_or_cannot_connect_and_ports_that_are_taken_are_problems() {
    let port = TroubleSubject::Port { port: "80/tcp".to_owned(), services: Vec::new() };
    let connection = |from| TroubleSubject::Connection { from, to: 2 };
    let reports =
        [(1, TroubleSubject::Lag { node: 3 }), (1, connection(1)), (1, connection(3)), (3, port)];

    let found = objects(&cluster(Vec::new(), &reports));
    assert_eq!(
        found,
        ["connection/node-2 unreachable", "lag/node-3 lagging", "port/node-3 not served"]
    );
}

#[test]
fn a_replica_that_waits_for_a_starting_or_failing_one_has_no_problem_of_its_own() {
    use ReplicaState::{Backoff, DependsFailed, ReadinessCheck, Stopped};
    let behind = |state| {
        let chain = [depending("api", DependsFailed, "db"), depending("web", DependsFailed, "api")];
        cluster([replica("db", 1, 2, state)].into_iter().chain(chain).collect(), &[])
    };

    assert_eq!(objects(&behind(ReadinessCheck)), [""; 0]);
    assert_eq!(
        json!(only_problem(&behind(Backoff)).services),
        json!(["shop/api", "shop/db", "shop/web"])
    );
    assert!(
        objects(&behind(Stopped)).contains(&"containers/shop/shop-api-1 depends_failed".to_owned())
    );

    let cycle = vec![depending("a", DependsFailed, "b"), depending("b", DependsFailed, "a")];
    assert_eq!(objects(&cluster(cycle, &[])).len(), 2);
}

#[test]
fn a_slow_crash_loop_is_one_alert_and_two_crashes_at_a_start_are_none() {
    let crashing = |life: i64, last: i64| {
        messages(|second| {
            let crashes = (second / life).min(last);
            let past = ((crashes - 3).max(1)..=crashes).map(|number| PastContainer {
                end: ContainerEnd::Failed,
                ended_at: at(number * life),
                ..PastContainer::default()
            });
            let status = ReplicaStatus {
                quick_deaths: crashes as u32,
                since: at(crashes * life),
                past: past.collect(),
                ..replica("web", 1, 1, ReplicaState::Running)
            };
            cluster(vec![status], &[])
        })
    };

    assert_eq!(
        crashing(25, 4),
        ["100 begun containers/shop/shop-web-1", "210 ended containers/shop/shop-web-1"]
    );
    assert_eq!(crashing(3, 2), [""; 0]);
}

#[test]
fn a_good_backup_ends_the_problem_of_its_target() {
    let problems = |last_success: Timestamp| {
        let probe = json!({"number": 1, "due": now(), "finished": now(), "state": "failed"});
        let jobs = json!([
            {"group": "shop", "name": "db", "job": "volume.snapshots", "problem": probe},
            {"group": "shop", "name": "db", "job": "volume.backup", "lastSuccess": last_success},
        ]);
        objects(&ClusterView {
            jobs: serde_json::from_value(jobs).unwrap(),
            ..ClusterView::default()
        })
    };

    assert_eq!(problems(at(-60)), ["job/shop/db/volume.snapshots failed"]);
    assert_eq!(problems(at(60)), [""; 0]);
}

/// Returns a replica whose route has worked.
fn routed(index: u32, state: ReplicaState, alerts: bool) -> ReplicaStatus {
    let exposure = json!({"routes": [{"host": "shop.test", "alerts": alerts}]});
    ReplicaStatus {
        exposure: Some(serde_json::from_value(exposure).unwrap()),
        open_routes: [("shop.test".to_owned(), 80)].into(),
        ..replica("web", index, 1, state)
    }
}

fn problems_now(replicas: Vec<ReplicaStatus>) -> Vec<String> {
    let problems = cluster(replicas, &[]).problems(Vec::new(), now());
    problems.iter().map(|it| format!("{} {}", it.object, it.state)).collect()
}

#[test]
fn a_route_that_has_lost_its_last_replica_is_a_problem_at_once() {
    use ReplicaState::{Pending, ReadinessCheck, Running, Stopped};
    let starting = routed(1, ReadinessCheck, true);
    assert_eq!(problems_now(vec![starting.clone()]), ["site/shop/web down"]);
    assert_eq!(
        problems_now(vec![routed(1, Pending, true)]),
        ["containers/shop/shop-web-1 pending"]
    );

    let serving = [("cluster".to_owned(), "10.0.0.2".to_owned())].into();
    for (replicas, why) in [
        (vec![starting.clone(), routed(2, Running, true)], "another one serves"),
        (vec![ReplicaStatus { serving, ..starting.clone() }], "its previous container serves"),
        (vec![ReplicaStatus { open_routes: BTreeMap::new(), ..starting }], "a first deploy"),
        (vec![routed(1, Stopped, true)], "it is stopped"),
        (vec![routed(1, ReadinessCheck, false)], "it has opted out"),
    ] {
        assert_eq!(problems_now(replicas), [""; 0], "{why}");
    }
}

#[test]
fn a_lost_route_is_sent_only_if_it_lasts_and_no_other_alert_explains_it() {
    let sent = |state_at: fn(i64) -> ReplicaState| {
        messages(|second| cluster(vec![routed(1, state_at(second), true)], &[]))
    };

    let update = |second| if second < 9 { ReplicaState::Start } else { ReplicaState::Running };
    assert_eq!(sent(update), [""; 0]);
    assert_eq!(sent(|_| ReplicaState::ReadinessCheck), ["60 begun site/shop/web"]);

    let repaired = |second| match second {
        5..300 => ReplicaState::Backoff,
        0..5 | 300..310 => ReplicaState::Start,
        _ => ReplicaState::Running,
    };
    assert_eq!(
        sent(repaired),
        ["15 begun containers/shop/shop-web-1", "360 ended containers/shop/shop-web-1"]
    );
}

#[test]
fn a_closed_control_port_is_a_problem_unless_its_node_is_down_or_has_just_started() {
    let closed = TroubleSubject::ControlPort { node: 3 };
    let mut view = cluster(Vec::new(), &[(1, closed.clone()), (2, closed)]);
    assert_eq!(objects(&view), ["api/node-3 unreachable"]);

    view.nodes[2].status.started_at = at(1);
    assert_eq!([30, 31].map(|second| view.problems(Vec::new(), at(second)).len()), [0, 1]);

    down(&mut view.nodes[2]);
    assert_eq!(only_problem(&view).object, ProblemSubject::Node("node-3".to_owned()));
}
