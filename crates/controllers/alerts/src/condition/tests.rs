//! Tests of which states cause alerts.

mod causes;

use serde_json::json;
use smr_model::{
    Availability, DiskState, Health, NodeHealth, Reason, ReasonCode, ReplicaState, Rollout,
    RolloutState,
};
use smr_wire::GitopsState;

use super::*;
use crate::state::{AlertState, Delivery, Timing};

fn now() -> Timestamp {
    "2026-12-21T21:04:00Z".parse().unwrap()
}

fn status(index: u32, node: u64, state: ReplicaState) -> ReplicaStatus {
    let key = ReplicaKey::new("shop", "web", index);
    ReplicaStatus { state, ..ReplicaStatus::new(key, format!("node-{node}"), node, now()) }
}

fn node(id: u64, change: impl FnOnce(&mut NodeView)) -> NodeView {
    let status = json!({
        "id": id, "name": format!("node-{id}"), "addresses": [], "version": "0.1.0", "engine": "docker",
        "engineReady": true, "startedAt": now(),
    });
    let mut view = NodeView::new(serde_json::from_value(status).unwrap());
    change(&mut view);
    view
}

fn down(view: &mut NodeView) {
    let message = "no response for 5 s".to_owned();
    view.health = Some(NodeHealth { state: Health::Down, since: now(), cause: None, message });
}

fn rollout(state: RolloutState, failed: Vec<u32>) -> Rollout {
    Rollout {
        uid: String::new(),
        from: 1,
        to: 2,
        state,
        message: "replica 1 failed".to_owned(),
        promoted: false,
        forced: false,
        restored: None,
        changed: BTreeMap::new(),
        failed,
        started: now(),
        since: now(),
    }
}

/// Returns a cluster with these rollouts, and the verdicts that the leader stores with them.
fn judged(rollouts: Rollouts) -> ClusterView {
    let stopped = rollouts.iter().filter_map(|(service, (rollout, _))| {
        Some((service.object(), rollout.stopped_as()?.into()))
    });
    ClusterView { stopped: stopped.collect(), rollouts, ..ClusterView::default() }
}

fn repository(name: &str, state: GitopsState) -> GitopsView {
    GitopsView {
        key: ObjectKey::new(smr_model::Kind::Gitops, "shop", name),
        repository: String::new(),
        revision: String::new(),
        directory: String::new(),
        automatic_sync: true,
        ready: 0,
        replicas: 0,
        requested: Vec::new(),
        status: smr_wire::GitopsStatus { state, ..smr_wire::GitopsStatus::default() },
    }
}

fn objects(view: &ClusterView) -> Vec<String> {
    let found = view.evaluate(&BTreeSet::new(), now()).conditions;
    found.iter().map(|(object, it)| format!("{object} {}", it.state)).collect()
}

#[test]
fn failing_and_waiting_replicas_are_detected() {
    use ReplicaState as S;
    let states = [S::Running, S::Backoff, S::Pending, S::Start, S::Completed, S::Failed];
    let mut replicas: Vec<ReplicaStatus> =
        (1..).zip(states).map(|(index, state)| status(index, 1, state)).collect();
    replicas[1].reason =
        Some(Reason::new(ReasonCode::CrashLoop, "exit code 137, six times in a row"));
    let view = ClusterView { replicas, nodes: vec![node(1, |_| ())], ..ClusterView::default() };
    let found = view.evaluate(&BTreeSet::new(), now()).conditions;
    let shown = ["backoff", "pending", "failed"];
    assert_eq!(found.values().map(|it| it.state.as_str()).collect::<Vec<_>>(), shown);
    let crashed = &found[&ProblemSubject::from("containers/shop/shop-web-2")];
    assert_eq!(crashed.help, "smrctl logs shop/web-2");
    assert_eq!(crashed.reason, "exit code 137, six times in a row");
    assert_eq!(
        [found[&ProblemSubject::from("containers/shop/shop-web-3")].urgency, crashed.urgency],
        [Urgency::Waiting, Urgency::Failed]
    );
}

#[test]
fn a_down_node_is_one_alert_that_lists_its_replicas() {
    let replicas = vec![status(1, 2, ReplicaState::Backoff), status(2, 2, ReplicaState::Pending)];
    let mut view = ClusterView {
        replicas,
        nodes: vec![node(1, |_| ()), node(2, down)],
        ..ClusterView::default()
    };
    let found = view.evaluate(&BTreeSet::new(), now()).conditions;
    assert_eq!(found.len(), 1);
    assert_eq!(
        found[&ProblemSubject::from("node/node-2")].reason,
        "no response for 5 s; 2 replicas are waiting for it: shop-web-1, shop-web-2"
    );
    view.nodes[1].availability = Availability::Drain;
    assert_eq!(objects(&view), [""; 0], "somebody works on it");
    view.shut_down.insert(2);
    assert_eq!(objects(&view), ["node/node-2 down"], "it has drained itself, and has not returned");
}

#[test]
fn a_node_without_its_engine_is_detected() {
    let silent = node(1, |view| {
        view.status.engine_ready = false;
        "connection refused".clone_into(&mut view.status.engine_message);
    });
    let new = node(2, |view| {
        view.status.engine_ready = false;
        view.status.version.clear();
    });
    let view = ClusterView { nodes: vec![silent, new], ..ClusterView::default() };
    assert_eq!(objects(&view), ["node/node-1 no engine"], "the other has not started yet");
}

#[test]
fn rollouts_paused_by_a_failure_alert_and_manually_paused_ones_do_not() {
    let rollouts = [
        ("by-hand", rollout(RolloutState::Paused, Vec::new())),
        ("by-itself", rollout(RolloutState::Paused, vec![1])),
        ("back", rollout(RolloutState::RolledBack, vec![1])),
        ("on", rollout(RolloutState::Updating, vec![1])),
    ];
    let rollouts = rollouts.map(|(name, it)| (smr_model::ServiceKey::new("shop", name), (it, 1)));
    let view = judged(rollouts.into());
    assert_eq!(objects(&view), ["rollout/shop/back rolled_back", "rollout/shop/by-itself paused"]);
}

#[test]
fn failing_or_drifted_repositories_are_detected() {
    let gitops = vec![
        repository("a", GitopsState::InSync),
        repository("b", GitopsState::Drifted),
        repository("c", GitopsState::GitInvalid),
    ];
    let view = ClusterView { gitops, ..ClusterView::default() };
    assert_eq!(objects(&view), ["gitops/shop/b drifted", "gitops/shop/c git_invalid"]);
    assert_eq!(
        view.evaluate(&BTreeSet::new(), now()).conditions[&ProblemSubject::from("gitops/shop/b")]
            .urgency,
        Urgency::Waiting
    );
}

#[test]
fn the_newest_certificate_of_a_member_counts() {
    let certificate = |node: Option<u64>, issued: &str, not_after: &str| CertificateInfo {
        serial: String::new(),
        name: node.map_or("kim".to_owned(), |id| format!("node-{id}")),
        role: String::new(),
        node,
        local: None,
        issued: issued.parse().unwrap(),
        not_after: not_after.parse().unwrap(),
        days_left: 0,
        authority_ended: false,
        revoked: None,
        reason: String::new(),
    };
    let (old, ends) = ("2026-10-01T00:00:00Z", "2026-12-30T00:00:00Z");
    let certificates = vec![
        certificate(Some(1), old, ends),
        certificate(Some(1), "2026-12-01T00:00:00Z", "2027-03-01T00:00:00Z"),
        certificate(Some(2), old, ends),
        certificate(Some(3), old, ends),
        certificate(None, old, ends),
    ];
    let nodes = vec![node(1, |_| ()), node(2, |_| ())];
    let authority = |not_after: &str| AuthorityInfo {
        fingerprint: String::new(),
        signs: true,
        not_after: Some(not_after.parse().unwrap()),
    };
    let authorities = vec![authority("2036-01-01T00:00:00Z")];
    let mut view = ClusterView { nodes, certificates, authorities, ..ClusterView::default() };
    assert_eq!(objects(&view), ["certificate/node-2 ends"], "the third is no member any more");
    view.authorities = vec![authority("2027-01-31T00:00:00Z")];
    assert_eq!(objects(&view).len(), 2);
}

fn at(second: i64) -> Timestamp {
    now() + jiff::SignedDuration::from_secs(second)
}

/// Returns the messages sent during 20 minutes with the default timing, given the cluster state at
/// each second.
fn messages(cluster: impl Fn(i64) -> ClusterView) -> Vec<String> {
    let [after, waiting, quiet] = [10, 60, 60].map(std::time::Duration::from_secs);
    let timing = Timing { after, waiting, quiet };
    let (mut alert_state, mut sent) = (AlertState::default(), Vec::new());
    for second in 0..1200 {
        alert_state.evaluate(
            &cluster(second).evaluate(&alert_state.active(), at(second)),
            &[],
            &timing,
            at(second),
        );
        let news = alert_state.pending_for("ops");
        alert_state.record_delivery("ops", &news, Delivery::Accepted, at(second));
        sent.extend(news.fired.iter().map(|it| format!("{second} begun {}", it.object)));
        sent.extend(news.resolved.iter().map(|it| format!("{second} ended {}", it.object)));
    }
    sent
}

/// Returns a rollout of `shop/web` to generation 2, with crashing replicas of these generations.
fn changing(state: RolloutState, generations: &[u64]) -> ClusterView {
    let crashing = |(index, &generation)| ReplicaStatus {
        generation,
        ..status(index, 1, ReplicaState::Backoff)
    };
    let failed = if state == RolloutState::Updating { Vec::new() } else { vec![1] };
    let rollouts =
        [(smr_model::ServiceKey::new("shop", "web"), (rollout(state, failed), 1))].into();
    ClusterView { replicas: (1..).zip(generations).map(crashing).collect(), ..judged(rollouts) }
}

#[test]
fn one_bad_change_is_one_alert() {
    use RolloutState as S;
    for (noticed, state) in
        [(0, S::Paused), (330, S::Paused), (330, S::RollingBack), (330, S::Completed)]
    {
        let sent = messages(|second| match second {
            600.. => changing(S::Completed, &[]),
            _ => changing(if second < noticed { S::Updating } else { state }, &[2, 2]),
        });
        assert_eq!(sent, ["10 begun rollout/shop/web", "660 ended rollout/shop/web"], "{state:?}");
    }
}

#[test]
fn a_rollout_does_not_hide_failures_that_it_did_not_cause() {
    let sent = messages(|_| changing(RolloutState::Paused, &[2, 1]));
    assert_eq!(sent, ["10 begun containers/shop/shop-web-2", "10 begun rollout/shop/web"]);
    let sent = messages(|_| changing(RolloutState::Completed, &[2]));
    assert_eq!(sent, ["10 begun containers/shop/shop-web-1"]);
}

#[test]
fn the_alert_of_a_removed_rollout_ends_at_once() {
    let sent = messages(|second| match second {
        ..100 => changing(RolloutState::RolledBack, &[]),
        _ => ClusterView::default(),
    });
    assert_eq!(sent, ["10 begun rollout/shop/web", "100 ended rollout/shop/web"]);
}

#[test]
fn a_crash_loop_is_one_alert_until_the_container_outlives_its_last_backoff() {
    let crashing = |quick_deaths, pause: i64, life: i64, rounds: i64| {
        messages(|second| {
            let started = (second / (pause + life)).min(rounds - 1) * (pause + life) + pause;
            let state =
                if second < started { ReplicaState::Backoff } else { ReplicaState::Running };
            let since = at(started.min(second));
            let replica = ReplicaStatus { quick_deaths, since, ..status(1, 1, state) };
            ClusterView { replicas: vec![replica], ..ClusterView::default() }
        })
    };
    assert_eq!(crashing(7, 3, 3, 1000), ["12 begun containers/shop/shop-web-1"]);
    assert_eq!(crashing(13, 200, 90, 1000), ["10 begun containers/shop/shop-web-1"]);
    assert_eq!(crashing(7, 3, 3, 10)[1..], ["127 ended containers/shop/shop-web-1"]);
    assert_eq!(crashing(7, 3, 3, 1), [""; 0], "it recovered in time");
}

#[test]
fn a_failing_replica_is_not_resolved_because_its_node_goes_down() {
    let sent = messages(|second| ClusterView {
        replicas: vec![status(1, 1, ReplicaState::Backoff)],
        nodes: vec![if second < 100 { node(1, |_| ()) } else { node(1, down) }],
        ..ClusterView::default()
    });
    assert_eq!(sent, ["10 begun containers/shop/shop-web-1", "110 begun node/node-1"]);
}

#[test]
fn a_short_outage_of_a_git_host_sends_no_alert() {
    let outage = |code: ReasonCode, failures, end| {
        messages(|second| {
            let mut it = repository("a", GitopsState::InSync);
            if second < end {
                it.status.state = GitopsState::GitInvalid;
                (it.status.reason, it.status.failures) =
                    (Some(Reason::new(code.clone(), "")), failures);
            }
            ClusterView { gitops: vec![it], ..ClusterView::default() }
        })
    };
    assert_eq!(
        outage(ReasonCode::Unreachable, 1, 900),
        [""; 0],
        "one failure, with a long `Retry-After`"
    );
    assert_eq!(outage(ReasonCode::TimedOut, 3, 30), [""; 0]);
    assert_eq!(outage(ReasonCode::Unreachable, 3, 1200), ["60 begun gitops/shop/a"]);
    assert_eq!(outage(ReasonCode::Unauthorized, 1, 1200), ["10 begun gitops/shop/a"]);
}

#[test]
fn a_low_or_full_disk_has_an_alert_of_its_own() {
    let with = |id, state| {
        let disk = smr_model::DiskSpace {
            size: 900 << 20,
            free: 5 << 20,
            state,
            ..smr_model::DiskSpace::default()
        };
        node(id, |view| view.status.disk = Some(disk))
    };
    let nodes = vec![
        with(1, DiskState::Ok),
        with(2, DiskState::Low),
        with(3, DiskState::Full),
        node(4, |_| ()),
    ];
    let mut view = ClusterView { nodes, ..ClusterView::default() };
    down(&mut view.nodes[1]);
    assert_eq!(objects(&view), ["disk/node-2 low", "disk/node-3 full", "node/node-2 down"]);
    let found = view.evaluate(&[ProblemSubject::from("disk/node-1")].into(), now());
    assert!(found.removed.is_empty(), "it resolves after the quiet time");
    assert_eq!(
        found.conditions[&ProblemSubject::from("disk/node-3")].reason,
        "Docker's disk has 5 MiB of 900 MiB free; the node gets no new replicas"
    );
}

#[test]
fn a_repaired_host_resolves_and_only_a_removed_one_is_removed() {
    let view = ClusterView { nodes: vec![node(1, |_| ())], ..ClusterView::default() };
    let [repaired, gone] = ["host/node-1", "host/node-2"].map(ProblemSubject::from);

    let removed = view.evaluate(&[repaired, gone.clone()].into(), now()).removed;
    assert_eq!(removed, BTreeSet::from([gone]));
}

#[test]
fn a_running_replica_that_turns_unhealthy_is_detected() {
    let replicas = [(1, "healthy"), (2, "unhealthy")].map(|(index, health)| {
        let mut status = ReplicaStatus { ready: true, ..status(index, 1, ReplicaState::Running) };
        health.clone_into(&mut status.container.health);
        status
    });
    let view = ClusterView { replicas: replicas.into(), ..ClusterView::default() };
    assert_eq!(objects(&view), ["containers/shop/shop-web-2 unhealthy"]);
}

#[test]
fn a_run_hangs_beyond_its_timeout_or_else_after_three_skipped_runs() {
    let is_alerted = |timeout: Option<&str>, last_number: u64| {
        let started = now() - SignedDuration::from_mins(10);
        let run = json!({"number": 1, "due": started, "started": started, "state": "running", "timeout": timeout});
        let job = json!({"group": "shop", "name": "db", "job": "report", "lastNumber": last_number, "last": run});
        !objects(&ClusterView {
            jobs: vec![serde_json::from_value(job).unwrap()],
            ..ClusterView::default()
        })
        .is_empty()
    };
    assert!(!is_alerted(None, 3) && is_alerted(None, 4));
    assert!(!is_alerted(Some("1h"), 10) && is_alerted(Some("5m"), 1));
}

#[test]
fn a_ready_replica_that_refuses_its_route_is_detected() {
    let reason = Some(Reason::new(ReasonCode::NotListening, "port 80"));
    let replica = ReplicaStatus { ready: true, reason, ..status(1, 1, ReplicaState::Running) };
    let view = ClusterView { replicas: vec![replica], ..ClusterView::default() };
    assert_eq!(objects(&view), ["containers/shop/shop-web-1 not listening"]);
}

#[test]
fn a_crash_loop_lasts_until_a_run_is_twice_as_long() {
    let at = |seconds| now() + jiff::SignedDuration::from_secs(seconds);
    let crash = |seconds| smr_model::PastContainer {
        number: 1,
        container_id: String::new(),
        generation: 1,
        end: smr_model::ContainerEnd::Failed,
        exit_code: Some(1),
        message: String::new(),
        ended_at: at(seconds),
    };
    let replica = ReplicaStatus {
        quick_deaths: 2,
        generation: 1,
        since: now(),
        past: vec![crash(-60), crash(0)],
        ..status(1, 1, ReplicaState::Running)
    };
    let view = ClusterView { replicas: vec![replica], ..ClusterView::default() };
    assert_eq!([0, 119, 120].map(|it| view.problems(Vec::new(), at(it)).len()), [1, 1, 0]);
}

#[test]
fn a_paused_container_is_a_problem_unless_a_backup_has_paused_it() {
    let replica = ReplicaStatus {
        engine_state: Some(smr_model::EngineState::Paused),
        ..status(1, 1, ReplicaState::Running)
    };
    let mut view = ClusterView { replicas: vec![replica], ..ClusterView::default() };
    assert!(objects(&view).is_empty());

    view.replicas[0].reason = Some(smr_model::Reason::new(smr_model::ReasonCode::Paused, "paused"));
    assert_eq!(objects(&view), ["containers/shop/shop-web-1 paused"]);
}

#[test]
fn an_address_hook_is_a_problem_while_it_fails_or_a_manager_lacks_it() {
    let state = |hooks: [bool; 2], role: &str, fails: bool| {
        let nodes = [(1, "voter"), (2, role)].map(|(id, role)| {
            node(id, |view| {
                let member =
                    json!({"id": id, "name": "n", "peer": "", "role": role, "joined": now()});
                view.member = Some(serde_json::from_value(member).unwrap());
                view.leader = id == 1;
                view.status.has_address_hook = hooks[id as usize - 1];
            })
        });
        let failure = smr_model::AddressHookFailure { since: now(), message: String::new() };
        let view = ClusterView {
            nodes: nodes.into(),
            address_hook_failure: fails.then_some(failure),
            ..ClusterView::default()
        };
        let mut conditions = view.evaluate(&BTreeSet::new(), now()).conditions;
        conditions.remove(&ProblemSubject::AddressHook).map(|it| it.state).unwrap_or_default()
    };

    assert_eq!(state([true, true], "voter", false), "");
    assert_eq!(state([true, true], "voter", true), "failing");
    assert_eq!(state([true, false], "voter", false), "missing");
    assert_eq!(state([true, false], "worker", false), "");
    assert_eq!(state([false, false], "voter", true), "");
}

#[test]
fn a_set_lacks_its_primary_unless_only_the_engine_of_that_one_is_away() {
    use smr_model::{DownCause, MemberRole};

    let since = now() - jiff::SignedDuration::from_mins(5);
    let member = |index: u32, role| ReplicaStatus {
        since,
        ready: true,
        node_down: index == 1,
        member_set: "web".to_owned(),
        role: Some(role),
        ..status(index, index.into(), ReplicaState::Running)
    };
    let lacks_primary = |cause| {
        let health =
            NodeHealth { state: Health::Down, since, cause: Some(cause), message: String::new() };
        let view = ClusterView {
            nodes: vec![node(1, |it| it.health = Some(health)), node(2, |_| {})],
            replicas: vec![
                member(1, MemberRole::Primary { since, promoted: true }),
                member(2, MemberRole::Follower { since }),
            ],
            ..ClusterView::default()
        };
        objects(&view).contains(&"primary/shop/web no primary".to_owned())
    };

    assert!(lacks_primary(DownCause::Silence));
    assert!(!lacks_primary(DownCause::Engine));
}
