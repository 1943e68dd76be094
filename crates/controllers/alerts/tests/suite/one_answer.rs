//! Tests that a wait, the list of replicas, the watch, GitOps and the problems agree on whether a replica works.
//!
//! `status` counts the answers in the list, and the dashboard those in the watch. Both print the problems, of which
//! alerts are made.

use futures_util::StreamExt as _;
use jiff::{SignedDuration, Timestamp};
use smr_control::{Actor, Control};
use smr_keyspace::{ASSIGNMENTS, STATUSES, VERDICTS};
use smr_model::{
    Assignment, EngineState, GenerationStatus, Kind, ObjectKey, PastContainer, Reason, ReasonCode,
    ReleaseState, ReplicaKey, ReplicaState, ReplicaStatus, Serving,
};
use smr_pki::Role;
use smr_wire::{
    AwaitedService, GitopsObject, GitopsObjectState, GitopsStatus, ReplicaQuery, StreamItem,
    VerdictRequest, WatchQuery,
};

use crate::servers::Node;

const DEFINITIONS: &str = "kind: containers
meta: {group: shop, name: web}
spec: {image: web, tag: '1'}
---
kind: gitops
meta: {group: shop, name: repo}
spec: {repoURL: 'https://git.test/shop.git', revision: main, directoryPath: deploy}
";

/// What a wait does once the release has become ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wait {
    Passes,
    GoesOn,
    Fails,
}

/// What happens to a working replica, its answer, what a wait does, and the state of its problem.
type Case = (fn(&mut ReplicaStatus), &'static str, Wait, Option<&'static str>);

const CASES: &[Case] = &[
    (|_| (), "yes", Wait::Passes, None),
    (|it| enter(it, ReplicaState::Stopped), "stopped", Wait::Passes, None),
    (complete, "finished", Wait::Passes, None),
    (pause_for_backup, "yes", Wait::Passes, None),
    (|it| explain(it, ReasonCode::HealthStarting), "starting", Wait::GoesOn, None),
    (|it| explain(it, ReasonCode::NotListening), "starting", Wait::GoesOn, Some("not listening")),
    (
        |it| enter(it, ReplicaState::ReadinessFailed),
        "retrying",
        Wait::GoesOn,
        Some("readiness_failed"),
    ),
    (|it| crash(it, 2), "retrying", Wait::GoesOn, Some("crashing")),
    (|it| crash(it, 4), "impaired", Wait::Fails, Some("crashing")),
    (fail_health_check, "impaired", Wait::Fails, Some("unhealthy")),
    (|it| explain(it, ReasonCode::Paused), "impaired", Wait::Fails, Some("paused")),
    (|it| explain(it, ReasonCode::PortClosed), "impaired", Wait::Fails, Some("not listening")),
    (|it| explain(it, ReasonCode::Misplaced), "impaired", Wait::Fails, Some("misplaced")),
    (complete_as_server, "impaired", Wait::Fails, Some("ended")),
    (|it| enter(it, ReplicaState::Backoff), "failed", Wait::Fails, Some("backoff")),
    (|it| enter(it, ReplicaState::Failed), "failed", Wait::Fails, Some("failed")),
];

fn enter(status: &mut ReplicaStatus, state: ReplicaState) {
    (status.state, status.ready) = (state, false);
}

fn explain(status: &mut ReplicaStatus, code: ReasonCode) {
    status.reason = Some(Reason::new(code, "why"));
}

fn fail_health_check(status: &mut ReplicaStatus) {
    "unhealthy".clone_into(&mut status.container.health);
}

fn pause_for_backup(status: &mut ReplicaStatus) {
    status.engine_state = Some(EngineState::Paused);
    fail_health_check(status);
}

fn complete(status: &mut ReplicaStatus) {
    enter(status, ReplicaState::Completed);
    status.exit_code = Some(0);
}

fn complete_as_server(status: &mut ReplicaStatus) {
    complete(status);
    status.route_ports.insert("shop.test".to_owned(), 80);
}

/// The crashes are minutes apart, so the replica does not recover during the test.
fn crash(status: &mut ReplicaStatus, times: u32) {
    let past = |number: u32| PastContainer {
        generation: 1,
        ended_at: status.since - SignedDuration::from_mins(i64::from(5 * (times - number))),
        ..PastContainer::default()
    };
    status.past = (1..=times).map(past).collect();
    status.quick_deaths = times;
}

fn web() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "shop", "web")
}

/// Stores a service of a repository, with the leader's verdict that it is ready. Returns its working replica.
async fn deploy(control: &Control) -> ReplicaStatus {
    let actor = Actor { name: "kim".to_owned(), role: Role::Admin };
    control.objects().apply(DEFINITIONS, "shop.yaml", false, &actor).await.unwrap();
    let uid = control.object(&web()).await.unwrap().unwrap().uid;

    let object = GitopsObject {
        key: web(),
        file: String::new(),
        state: GitopsObjectState::Synced,
        message: String::new(),
        changes: Vec::new(),
        losses: Vec::new(),
    };
    let synced = GitopsStatus { objects: vec![object], ..GitopsStatus::default() };
    let (term, repository) =
        (control.store().status().term, ObjectKey::new(Kind::Gitops, "shop", "repo"));
    control.projects().report_gitops(term, &repository, Some(&synced), Vec::new()).await.unwrap();

    let (key, since) =
        (ReplicaKey::new("shop", "web", 1), Timestamp::now() - SignedDuration::from_mins(2));
    let assignment = serde_json::json!({"node": 1, "uid": uid, "generation": 1, "since": since});
    let assignment: Assignment = serde_json::from_value(assignment).unwrap();
    let status = ReleaseState::Ready.into();
    let verdict = GenerationStatus { uid, generation: 1, status, ..GenerationStatus::default() };
    let rows =
        vec![ASSIGNMENTS.key(&key).put(&assignment), VERDICTS.key(("shop", "web")).put(&verdict)];
    control.write(rows).await.unwrap();

    let status = ReplicaStatus::new(key, "node-1", 1, since);
    ReplicaStatus { state: ReplicaState::Running, ready: true, generation: 1, ..status }
}

async fn wait(control: &Control, request: VerdictRequest) -> Wait {
    let verdict = control.releases().verdicts(&request).await.unwrap().items.remove(0);
    match verdict.status.state {
        ReleaseState::Progressing => Wait::GoesOn,
        state if state.is_up() && verdict.broken.as_ref().unwrap().is_empty() => Wait::Passes,
        _ => Wait::Fails,
    }
}

async fn watched(control: &Control) -> Option<Serving> {
    let mut stream = control.events().watch(&WatchQuery::default()).await.unwrap();
    loop {
        if let StreamItem::Watch(event) = stream.next().await.unwrap()
            && let Some(replica) = event.replica
        {
            return replica.serving_state;
        }
    }
}

#[tokio::test]
async fn every_view_gives_the_same_answer_for_every_kind_of_broken_replica() {
    let node = Node::start().await;
    let (control, alerting) = (&node.control, node.alerting(""));
    let working = deploy(control).await;

    for (row, &(change, answer, outcome, problem)) in CASES.iter().enumerate() {
        let mut status = working.clone();
        change(&mut status);
        control.write(vec![STATUSES.key((&status.key, 1)).put(&status)]).await.unwrap();

        let listed =
            control.replicas().list(&ReplicaQuery::default()).await.unwrap().items.remove(0);
        assert_eq!(serde_json::json!(listed.serving_state)["state"], answer, "row {row}");
        assert_eq!(watched(control).await, listed.serving_state, "row {row}");

        let services = vec![AwaitedService { key: web(), generation: 1, is_required: true }];
        let of_service = VerdictRequest { services, ..VerdictRequest::default() };
        let of_replica =
            VerdictRequest { replicas: vec![status.key.clone()], ..VerdictRequest::default() };
        assert_eq!(wait(control, of_service).await, outcome, "row {row}");
        assert_eq!(wait(control, of_replica).await, outcome, "row {row}");

        let repository = control.projects().gitops_of("shop", "repo").await.unwrap();
        assert_eq!(repository.ready, u32::from(answer == "yes"), "row {row}");
        assert_eq!(repository.ready == repository.replicas, outcome == Wait::Passes, "row {row}");

        for (group, expected) in [(None, problem), (Some("shop"), problem), (Some("other"), None)] {
            let problems = alerting.problems(group).await.unwrap();
            let own = problems.iter().find(|it| it.replicas.contains(&status.key));
            assert_eq!(own.map(|it| it.state.as_str()), expected, "row {row}, {group:?}");
        }
    }
}

#[tokio::test]
async fn the_problems_of_a_group_include_that_of_a_dependency_in_another_one() {
    let node = Node::start().await;
    let (control, alerting) = (&node.control, node.alerting(""));
    let mut broken = deploy(control).await;

    let actor = Actor { name: "kim".to_owned(), role: Role::Admin };
    let blog = "kind: containers\nmeta: {group: blog, name: web}\nspec: {image: web, tag: '1'}\n";
    control.objects().apply(blog, "blog.yaml", false, &actor).await.unwrap();
    let key = ReplicaKey::new("blog", "web", 1);
    let uid = control.object(&key.object()).await.unwrap().unwrap().uid;
    let assignment = control.row(&ASSIGNMENTS.key(&broken.key)).unwrap().unwrap();

    let dependencies = vec!["shop.web".to_owned()];
    let mut waiting = ReplicaStatus { key: key.clone(), dependencies, ..broken.clone() };
    enter(&mut waiting, ReplicaState::DependsFailed);
    crash(&mut broken, 4);
    let mut rows = vec![ASSIGNMENTS.key(&key).put(&Assignment { uid, ..assignment })];
    rows.extend([&waiting, &broken].map(|it| STATUSES.key((&it.key, 1)).put(it)));
    control.write(rows).await.unwrap();

    let problems = alerting.problems(Some("blog")).await.unwrap();
    let subjects: Vec<_> = problems.into_iter().map(|it| it.object).collect();
    assert_eq!(subjects, [smr_model::ProblemSubject::Replica(broken.key)]);
}
