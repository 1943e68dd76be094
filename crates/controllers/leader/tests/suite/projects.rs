//! Releases of whole projects: real applies and a real leader, with agents that only report.

mod lost_steps;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use smr_control::{Actor, Control};
use smr_keyspace::{ASSIGNMENTS, OBJECTS, RELEASES, STATUSES};
use smr_model::{Assignment, ProjectRelease, ReleaseState, ReplicaKey, ReplicaState, Spec};
use smr_pki::Role;
use smr_wire::{ApplyQuery, ApplyResponse, AwaitedService, RollbackRequest, VerdictRequest};
use tokio::task::JoinHandle;

use crate::support::{Fixture, cluster, key, lead, report};

const VOLUME: &str = "volumes: [{type: bind, hostPath: /srv/data, mountPoint: /data}],";

/// A service of the image `app`. It crashes if its tag begins with `crash`.
fn service(name: &str, tag: &str, more: &str) -> String {
    format!(
        "---\nkind: containers\nmeta: {{group: g, name: {name}}}\n\
         spec: {{image: app, tag: '{tag}', {more} update: {{monitor: 0s}}}}\n"
    )
}

/// A service with a step, which fails if the tag begins with `bad`, and hangs with `slow`.
fn with_step(name: &str, tag: &str, more: &str) -> String {
    let dependency =
        format!("dependencies: [{{group: g, name: {name}-pre-1, condition: completed}}],");
    let step = format!(
        "---\nkind: containers\nmeta: {{group: g, name: {name}-pre-1, annotations: {{'{}': {name}}}}}\n\
         spec: {{image: app, tag: '{tag}', restart: never}}\n",
        smr_model::annotations::STEP_OF
    );
    service(name, tag, &format!("{more} {dependency}")) + &step
}

fn shop(tag: &str) -> String {
    with_step("web", tag, "") + &service("worker", tag, "")
}

fn kim() -> Actor {
    Actor { name: "kim".to_owned(), role: Role::Admin }
}

async fn apply(control: &Control, text: &str) -> ApplyResponse {
    let query = ApplyQuery {
        project: true,
        projects: "g".to_owned(),
        remove_orphans: true,
        ..ApplyQuery::default()
    };
    let request = smr_control::decode_apply(text, "compose.yaml", &query).unwrap();
    control.objects().apply_request(request, &kim()).await.unwrap()
}

/// A cluster whose agents record each start and stop, as `+web:1` and `-web`.
struct Project {
    it: Fixture,
    diary: Arc<Mutex<Vec<String>>>,
    agents: JoinHandle<()>,
}

impl Drop for Project {
    fn drop(&mut self) {
        self.agents.abort();
    }
}

impl Project {
    async fn new() -> Self {
        Self::on_nodes(1).await
    }

    async fn on_nodes(count: u64) -> Self {
        let it = cluster(count).await;
        let diary = Arc::<Mutex<Vec<String>>>::default();
        let agents = tokio::spawn(run_agents(it.control.clone(), Arc::clone(&diary)));
        Self { it, diary, agents }
    }

    fn release(&self) -> ProjectRelease {
        self.it.control.row(&RELEASES.key("g")).unwrap().unwrap_or_default()
    }

    /// Applies a file, and waits until its release has this state.
    async fn ship(&self, text: &str, state: ReleaseState) {
        apply(&self.it.control, text).await;
        self.wait_for(state).await;
    }

    async fn wait_for(&self, state: ReleaseState) {
        let is_reached = |release: ProjectRelease| {
            let is_clean = state != ReleaseState::Ready || release.orphans.is_empty();
            release.is_started && release.status.state == state && is_clean
        };
        self.it.until(state.as_str(), || is_reached(self.release())).await;
    }

    async fn wait_for_entry(&self, entry: &str, count: usize) {
        self.it
            .until(entry, || self.diary().iter().filter(|it| *it == entry).count() == count)
            .await;
    }

    fn diary(&self) -> Vec<String> {
        self.diary.lock().unwrap().clone()
    }

    fn exists(&self, name: &str) -> bool {
        self.it.control.has_row(&OBJECTS.key(key(name))).unwrap()
    }

    async fn verdict(&self, name: &str, generation: u64) -> ReleaseState {
        let services = vec![AwaitedService { key: key(name), generation, is_required: true }];
        let request = VerdictRequest { services, ..VerdictRequest::default() };
        self.it.control.releases().verdicts(&request).await.unwrap().items[0].status.state
    }
}

async fn run_agents(control: Control, diary: Arc<Mutex<Vec<String>>>) {
    let mut watch = control.store().watch(ASSIGNMENTS.range(), Some(1)).unwrap();
    let mut running: BTreeMap<ReplicaKey, (String, u64, u64)> = BTreeMap::new();

    while let Some(Ok(batch)) = watch.next().await {
        for event in batch.events.iter() {
            let replica = ASSIGNMENTS.parse(&event.kv.key).unwrap();
            let assignment = serde_json::from_slice::<Assignment>(&event.kv.value).ok();
            let at_assignment = control.at_revision(batch.revision);

            // A real agent keeps the container of an existing object that merely lacks an assignment.
            if assignment.is_none()
                && at_assignment.has_row(&OBJECTS.key(replica.object())).unwrap()
            {
                continue;
            }
            let Some(assignment) = assignment.filter(|assignment| assignment.node.is_some()) else {
                let Some((_, _, node)) = running.remove(&replica) else { continue };
                diary.lock().unwrap().push(format!("-{}", replica.name));
                control.store().delete(&STATUSES.path((&replica, node))).await.unwrap();
                continue;
            };

            let node = assignment.node.unwrap();
            let wanted = (assignment.uid.clone(), assignment.generation, node);
            let before = running.insert(replica.clone(), wanted.clone());
            if before == Some(wanted) {
                continue;
            }
            if let Some((_, _, left)) = before.filter(|it| it.2 != node) {
                control.store().delete(&STATUSES.path((&replica, left))).await.unwrap();
            }
            let object =
                at_assignment.objects().object_at(&replica.object(), assignment.generation).await;
            let definition = object.unwrap().unwrap().into_runnable().definition;
            let Spec::Containers(spec, _) = &definition.spec else { unreachable!() };

            let is_skipped =
                definition.meta.annotations.contains_key(smr_model::annotations::SKIPPED);
            let state = match (definition.step_of().is_some(), &spec.tag) {
                (true, tag) if tag.starts_with("bad") && !is_skipped => ReplicaState::Failed,
                (true, tag) if tag.starts_with("slow") && !is_skipped => ReplicaState::Running,
                (true, _) => ReplicaState::Completed,
                (false, tag) if tag.starts_with("crash") => ReplicaState::Backoff,
                (false, _) => ReplicaState::Running,
            };
            diary.lock().unwrap().push(format!("+{}:{}", replica.name, spec.tag));
            report(&control, &replica, node, assignment.generation, state).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_service_gets_new_code_before_the_steps_have_succeeded() {
    let project = Project::new().await;
    project.ship(&shop("1"), ReleaseState::Ready).await;

    project.ship(&shop("bad"), ReleaseState::Failed).await;
    project
        .it
        .until("the pause", || project.it.rollout("worker").is_some_and(|it| !it.failed.is_empty()))
        .await;
    assert_eq!(project.it.generations("worker"), [1]);
    assert_eq!(project.verdict("worker", 2).await, ReleaseState::Failed);

    // The same file repeats the step, and the worker is still held although it is unchanged.
    project.ship(&shop("bad"), ReleaseState::Failed).await;
    project.wait_for_entry("+web-pre-1:bad", 2).await;

    project.ship(&shop("2"), ReleaseState::Ready).await;
    assert_eq!(project.it.generations("worker"), [3]);
    assert!(!project.diary().contains(&"+worker:bad".to_owned()), "{:?}", project.diary());
}

/// Returns the steps that have started, in order.
fn started_steps(project: &Project) -> Vec<String> {
    project.diary().into_iter().filter(|it| it.starts_with('+') && it.contains("-pre-")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_run_in_the_order_of_their_dependencies_and_then_of_the_file() {
    let project = Project::new().await;
    let file = |tag| {
        let needs_db = "restart: never, dependencies: [{group: g, name: db}]";
        with_step("web", tag, "").replace("restart: never", needs_db)
            + &with_step("db", tag, "")
            + &with_step("api", tag, "")
    };

    for tag in ["1", "2"] {
        project.ship(&file(tag), ReleaseState::Ready).await;
        project.wait_for_entry(&format!("+api-pre-1:{tag}"), 1).await;
        let expected = ["db", "web", "api"].map(|name| format!("+{name}-pre-1:{tag}"));
        assert!(started_steps(&project).ends_with(&expected), "{:?}", project.diary());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_step_holds_the_next_one_also_if_both_follow_a_service_that_is_not_placed_yet() {
    let project = Project::new().await;
    let file = |first, second| {
        let follows = "restart: never, placement: {strategy: spread, affinity: [containers/g/web]}";
        (with_step("web", first, "") + &with_step("worker", second, ""))
            .replace("restart: never", follows)
    };

    project.ship(&file("bad", "1"), ReleaseState::Failed).await;
    assert_eq!(started_steps(&project), ["+web-pre-1:bad"]);
    assert!(project.release().gates.contains_key("worker-pre-1"));

    project.ship(&file("1", "1"), ReleaseState::Ready).await;
    assert_eq!(started_steps(&project), ["+web-pre-1:bad", "+web-pre-1:1", "+worker-pre-1:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_waits_for_a_later_one_that_an_earlier_release_has_started() {
    let project = Project::new().await;
    let file = |tag| with_step("web", tag, "") + &with_step("worker", "slow", "");
    apply(&project.it.control, &file("1")).await;
    let runs =
        || project.it.generations("worker-pre-1") == [1] && project.it.is_ready("worker-pre-1");
    project.it.until("the second step", runs).await;

    apply(&project.it.control, &file("2")).await;
    let is_held =
        || project.it.rollout("web-pre-1").is_some_and(|it| it.message.contains("g/worker-pre-1"));
    project.it.until("the hold", is_held).await;
    assert_eq!(project.it.generations("web-pre-1"), [1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_waits_for_a_running_one_that_has_left_the_file() {
    let project = Project::new().await;
    apply(&project.it.control, &with_step("web", "slow", "")).await;
    let runs = || project.it.generations("web-pre-1") == [1] && project.it.is_ready("web-pre-1");
    project.it.until("the step", runs).await;

    apply(&project.it.control, &with_step("site", "1", "")).await;
    project.it.until("the release", || project.release().is_started).await;
    assert!(project.release().gates.contains_key("site-pre-1"));

    let step = ReplicaKey::new("g", "web-pre-1", 1);
    report(&project.it.control, &step, 1, 1, ReplicaState::Completed).await;
    project.wait_for_entry("+site-pre-1:1", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn steps_keep_their_order_while_the_service_that_they_follow_moves() {
    let project = Project::on_nodes(2).await;
    let file = |node: u64, worker: String, second| {
        let rules = format!("strategy: spread, constraints: [node.id=={node}]");
        let follows =
            format!("restart: never, placement: {{{rules}, affinity: [containers/g/web]}}");
        (worker + &with_step("web", second, &format!("placement: {{{rules}}},")))
            .replace("restart: never", &follows)
    };
    project.ship(&file(1, service("worker", "1", ""), "1"), ReleaseState::Ready).await;

    // The new, first step gets a node only once `web` has moved, whose own step comes second.
    apply(&project.it.control, &file(2, with_step("worker", "slow", ""), "2")).await;
    project.wait_for_entry("+worker-pre-1:slow", 1).await;
    assert!(project.release().gates.contains_key("web-pre-1"));

    let step = ReplicaKey::new("g", "worker-pre-1", 1);
    report(&project.it.control, &step, 2, 1, ReplicaState::Completed).await;
    project.wait_for_entry("+web-pre-1:2", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_step_that_a_rollback_skips_releases_nobody() {
    let project = Project::new().await;
    project.ship(&shop("1"), ReleaseState::Ready).await;
    project.ship(&shop("bad"), ReleaseState::Failed).await;

    let request = RollbackRequest { objects: vec![key("web")], ..RollbackRequest::default() };
    project.it.control.releases().roll_back(&request, &kim()).await.unwrap();
    project.wait_for_entry("+web-pre-1:1", 2).await;
    project.wait_for(ReleaseState::RolledBack).await;

    let request = RollbackRequest { objects: vec![key("worker")], ..RollbackRequest::default() };
    project.it.control.releases().roll_back(&request, &kim()).await.unwrap();
    project.it.until("the gates to go", || project.release().gates.is_empty()).await;
    assert!(!project.diary().contains(&"+worker:bad".to_owned()), "{:?}", project.diary());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_keeps_its_generation_if_a_changed_dependency_fails() {
    let project = Project::new().await;
    let file = |db, web| {
        service("db", db, "") + &service("web", web, "dependencies: [{group: g, name: db}],")
    };
    project.ship(&file("1", "1"), ReleaseState::Ready).await;

    project.ship(&file("crash", "2"), ReleaseState::Failed).await;
    project
        .it
        .until("the pause", || project.it.rollout("web").is_some_and(|it| !it.failed.is_empty()))
        .await;
    assert_eq!(project.it.generations("web"), [1]);

    project.ship(&file("2", "2"), ReleaseState::Ready).await;
    assert_eq!(project.it.generations("web"), [2]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_apply_waits_for_a_running_step_until_a_restart_cancels_that() {
    let project = Project::new().await;
    apply(&project.it.control, &shop("slow")).await;
    project
        .it
        .until("the step", || {
            project.it.generations("web-pre-1") == [1] && project.it.is_ready("web-pre-1")
        })
        .await;

    apply(&project.it.control, &shop("2")).await;
    project
        .it
        .until("the hold", || {
            project
                .it
                .rollout("web-pre-1")
                .is_some_and(|it| it.message.contains("smrctl restart g/web-pre-1"))
        })
        .await;
    assert_eq!(project.it.generations("web-pre-1"), [1]);
    assert!(
        project.it.assignments("worker").is_empty(),
        "a new service with the step's image waits too"
    );

    project.it.control.replicas().restart("g", "web-pre-1", &kim()).await.unwrap();
    project.wait_for(ReleaseState::Ready).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_serves_until_the_release_is_ready() {
    let project = Project::new().await;
    let route = "routes: [{host: shop.test, port: '80'}],";
    project.ship(&with_step("web", "1", route), ReleaseState::Ready).await;

    project.ship(&with_step("site", "bad", route), ReleaseState::Failed).await;
    assert!(project.exists("web") && project.it.is_ready("web"));

    project.ship(&with_step("site", "2", route), ReleaseState::Ready).await;
    assert!(!project.exists("web") && !project.exists("web-pre-1"));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_makes_way_for_a_successor_with_its_volume_and_returns_if_that_fails() {
    let project = Project::new().await;
    project.ship(&service("db", "1", VOLUME), ReleaseState::Ready).await;

    project.ship(&service("pg", "crash", VOLUME), ReleaseState::Failed).await;
    project.wait_for_entry("+db:1", 2).await;
    assert_eq!(project.verdict("pg", 1).await, ReleaseState::Failed);

    project.ship(&service("pg", "2", VOLUME), ReleaseState::Ready).await;
    assert_eq!(project.diary(), ["+db:1", "-db", "+pg:crash", "-pg", "+db:1", "-db", "+pg:2"]);
    assert!(!project.exists("db"));
}

#[tokio::test(flavor = "multi_thread")]
async fn services_that_share_the_place_of_an_orphan_succeed_or_fail_together() {
    const PORT: &str = "ports: [{container: '80', host: '8080'}],";
    let project = Project::new().await;
    let before = service("old", "1", &format!("{VOLUME} {PORT}")) + &service("web", "1", "");
    project.ship(&before, ReleaseState::Ready).await;

    // `store` starts only after `web` has come up with the port.
    let needs_web = format!("{VOLUME} dependencies: [{{group: g, name: web}}],");
    let split = |tag| service("store", tag, &needs_web) + &service("web", "2", PORT);

    apply(&project.it.control, &split("crash")).await;
    project.wait_for_entry("+old:1", 2).await;
    project.wait_for_entry("+web:2", 1).await;
    assert_eq!(project.diary().iter().rfind(|it| it.starts_with("+web")).unwrap(), "+web:1");

    project.ship(&split("2"), ReleaseState::Ready).await;
    assert!(!project.exists("old"));
}

/// A site whose service and step need the database with this name.
fn site_with_database(tag: &str, database: &str) -> String {
    let needed = format!("dependencies: [{{group: g, name: {database}}}");
    let site = with_step("web", tag, "")
        .replace("dependencies: [", &format!("{needed}, "))
        .replace("restart: never", &format!("restart: never, {needed}]"));

    site + &service(database, "1", VOLUME)
}

async fn refused_rollback(project: &Project) -> String {
    let request = RollbackRequest { projects: vec!["g".to_owned()], ..RollbackRequest::default() };
    project.it.control.releases().roll_back(&request, &kim()).await.unwrap_err().to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_renamed_database_keeps_the_name_that_the_running_code_needs() {
    let project = Project::new().await;
    project.ship(&site_with_database("1", "db"), ReleaseState::Ready).await;

    project.ship(&site_with_database("bad", "pg"), ReleaseState::Failed).await;
    project.wait_for_entry("+db:1", 2).await;
    assert!(project.diary().ends_with(&["-pg".to_owned(), "+db:1".to_owned()]));

    project.ship(&site_with_database("2", "pg"), ReleaseState::Ready).await;
    assert!(!project.exists("db"));

    let error = refused_rollback(&project).await;
    assert!(error.contains("release 3 has removed `g/db`"), "{error}");

    // Nor does its dependent go back alone.
    let objects = vec![smr_model::ServiceKey::new("g", "web").object()];
    let request = RollbackRequest { objects, ..RollbackRequest::default() };
    let error = project.it.control.releases().roll_back(&request, &kim()).await.unwrap_err();
    assert!(error.to_string().contains("depends on `containers/g/db`, which was"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_plan_warns_that_running_code_loses_a_renamed_database_without_a_virtual_address() {
    let project = Project::new().await;
    project.ship(&site_with_database("1", "db"), ReleaseState::Ready).await;

    let response = apply(&project.it.control, &site_with_database("2", "pg")).await;
    let warnings: Vec<_> = response.warnings.iter().map(|it| &it.message).collect();
    assert!(warnings.iter().any(|it| it.starts_with("`g/db` stops for `pg`")), "{warnings:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_makes_way_for_a_successor_that_was_applied_before_its_removal() {
    let project = Project::new().await;
    project.ship(&service("db", "1", VOLUME), ReleaseState::Ready).await;

    let renamed = service("pg", "1", VOLUME) + &service("web", "crash", "");
    let query = ApplyQuery { project: true, projects: "g".to_owned(), ..ApplyQuery::default() };
    let request = smr_control::decode_apply(&renamed, "compose.yaml", &query).unwrap();
    project.it.control.objects().apply_request(request, &kim()).await.unwrap();
    project.wait_for(ReleaseState::Failed).await;

    apply(&project.it.control, &renamed.replace("crash", "crash2")).await;
    project.wait_for_entry("-db", 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_never_returns_to_code_that_has_not_started() {
    let project = Project::new().await;
    project.ship(&service("web", "1", ""), ReleaseState::Ready).await;

    // The new worker is held back while the step hangs.
    apply(&project.it.control, &shop("slow")).await;
    project.wait_for_entry("+web-pre-1:slow", 1).await;
    project
        .ship(&(service("web", "2", "") + &service("worker", "2", "")), ReleaseState::Ready)
        .await;

    let error = refused_rollback(&project).await;
    assert!(error.contains("worker` has no earlier release that worked"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_orphan_goes_with_the_apply_if_that_changes_nothing_else() {
    let project = Project::new().await;
    project.ship(&shop("1"), ReleaseState::Ready).await;

    let applied = apply(&project.it.control, &with_step("web", "1", "")).await;
    assert_eq!(applied.removed, [key("worker")]);
    assert!(!project.exists("worker"));
}

#[tokio::test(flavor = "multi_thread")]
async fn removing_the_file_of_a_failed_release_removes_its_orphans_too() {
    let project = Project::new().await;
    let renamed = with_step("site", "bad", "");
    project.ship(&with_step("web", "1", ""), ReleaseState::Ready).await;
    project.ship(&renamed, ReleaseState::Failed).await;

    project.it.control.objects().remove(&renamed, "compose.yaml", &kim()).await.unwrap();
    assert!(!project.exists("web") && !project.exists("site"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_or_replica_that_a_wait_names_twice_is_answered_once() {
    let project = Project::new().await;
    project.ship(&with_step("web", "1", ""), ReleaseState::Ready).await;
    project.ship(&with_step("site", "bad", ""), ReleaseState::Failed).await;

    let release = smr_wire::AppliedRelease::new("g", &project.release());
    let request = VerdictRequest {
        releases: vec![release.clone(); 2],
        replicas: vec![ReplicaKey::new("g", "web", 1); 2],
        ..VerdictRequest::default()
    };
    let answer = project.it.control.releases().verdicts(&request).await.unwrap();
    assert!(!release.orphans.is_empty());
    assert_eq!((answer.orphans, answer.items.len()), (release.orphans, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wait_learns_of_surplus_replicas_and_of_their_nodes_that_are_down() {
    let project = Project::new().await;
    project.ship(&service("web", "1", ""), ReleaseState::Ready).await;

    let (control, web) = (&project.it.control, |index| ReplicaKey::new("g", "web", index));
    let health = serde_json::json!({"state": smr_model::Health::Down, "since": smr_control::now()});
    crate::support::put(control, smr_keyspace::HEALTH.path(9), &health).await;
    report(control, &web(2), 1, 1, ReplicaState::Running).await;
    report(control, &web(3), 9, 1, ReplicaState::Running).await;

    let services = vec![AwaitedService { key: key("web"), generation: 0, is_required: true }];
    let request = VerdictRequest { services, ..VerdictRequest::default() };
    let answer = control.releases().verdicts(&request).await.unwrap();

    assert_eq!(answer.leftovers.len(), 1);
    assert!(answer.leftovers[0].status.message.contains("web-2"), "{answer:?}");
    assert_eq!(answer.unreachable.into_iter().map(|it| it.key).collect::<Vec<_>>(), [web(3)]);
}

/// Two users apply at once, some steps fail, and the leader is replaced at random moments.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_applies_end_as_one_of_them_and_release_no_code_of_a_failed_step() {
    let mut project = Project::new().await;
    let random = &mut smr_integration::Random::new(smr_testkit::seed());
    project.ship(&shop("0"), ReleaseState::Ready).await;

    for round in 1..=smr_testkit::size(15, 300) {
        let mut file = |user: &str| {
            let tag = format!("{}{round}{user}", if random.chance(30) { "bad" } else { "v" });
            let worker = *random.pick(&["worker", "queue", "mailer"]);
            (with_step("web", &tag, "") + &service(worker, &tag, ""), tag, worker)
        };
        let (one, other) = (file("a"), file("b"));

        let control = &project.it.control;
        let applied = tokio::join!(apply(control, &one.0), apply(control, &other.0));
        if random.chance(50) {
            project.it.leader.shutdown().await;
            project.it.leader = lead(&project.it.control, &project.it.net);
        }

        let (_, tag, worker) = if applied.0.revision > applied.1.revision { one } else { other };
        if tag.starts_with("bad") {
            project.wait_for(ReleaseState::Failed).await;
            continue;
        }
        project.wait_for(ReleaseState::Ready).await;
        let workers = ["worker", "queue", "mailer"].into_iter().filter(|name| project.exists(name));
        assert_eq!(workers.collect::<Vec<_>>(), [worker], "round {round}");
        assert!(project.diary().contains(&format!("+{worker}:{tag}")), "round {round}");
    }

    let diary = project.diary();
    let mut started = diary.iter().filter(|entry| entry.contains(":bad"));
    assert!(started.all(|entry| entry.starts_with("+web-pre-1:")), "{diary:?}");
}
