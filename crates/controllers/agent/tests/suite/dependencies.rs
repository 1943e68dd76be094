//! Replicas that wait for others.

use std::time::Duration;

use smr_engine::Program;
use smr_model::{Kind, ObjectKey, ReasonCode, ReplicaState};

use crate::support::{CHANGING, Node, Statuses, calls_of, containers, containers_in, kim};

const SECRET: &str = "kind: secret\nmeta: {group: data, name: s}\nspec: {data: {key: v}}\n";

/// Returns two replicas that cannot start until their secret exists.
fn database() -> String {
    containers_in("data", "db", "1", 2, "envs: ['V=(( lookup \"secret/data/s:key\" ))']")
}

#[tokio::test]
async fn dependents_start_after_their_dependencies() {
    for name in ["*", "db", "data-db-2"] {
        let node = Node::start().await;
        let spec = format!("dependencies: [{{group: data, name: '{name}'}}]");
        node.apply(&(containers("web", "1", 1, &spec) + &database())).await;
        let statuses = node
            .until("it waits for a replica by name", |all| {
                all.get("shop-web-1").is_some_and(|s| {
                    s.reason.as_ref().is_some_and(|r| r.message.contains("data-db-2"))
                })
            })
            .await;
        let waiting = &statuses["shop-web-1"];
        assert_eq!(waiting.state, ReplicaState::DependsChecking);
        assert_eq!(waiting.dependencies, [format!("data.{name}")]);
        assert!(node.engine.container("shop-web-1").is_none());
        node.apply(SECRET).await;
        node.until_running(&["data-db-1", "data-db-2", "shop-web-1"]).await;
        let started = |name: &str| node.engine.container(name).unwrap().started_at;
        assert!(started("shop-web-1") >= started("data-db-2"));
    }
}

#[tokio::test]
async fn a_late_dependency_fails_first_and_then_resolves() {
    let node = Node::start().await;
    let spec = "dependencies: [{group: data, name: db, timeout: 300ms}]";
    node.apply(&containers("web", "1", 1, spec)).await;
    let statuses = node.until_all(&["shop-web-1"], ReplicaState::DependsFailed).await;
    let reason = statuses["shop-web-1"].reason.clone().unwrap();
    assert_eq!(reason.code, ReasonCode::DependencyTimeout);
    assert!(reason.message.contains("`data/db`"), "{}", reason.message);
    node.apply(&database()).await;
    node.apply(SECRET).await;
    node.until_running(&["data-db-1", "data-db-2", "shop-web-1"]).await;
}

/// Each replica depends on the previous one, so one change starts the whole chain.
#[tokio::test]
async fn a_chain_starts_from_its_first_link() {
    let node = Node::start().await;
    let mut text = database();
    let mut before = "data/db".to_owned();
    for link in ["a", "b", "c", "d"] {
        let (group, name) = before.split_once('/').unwrap();
        let spec = format!("dependencies: [{{group: {group}, name: {name}}}]");
        text += &containers_in(link, link, "1", 1, &spec);
        before = format!("{link}/{link}");
    }
    node.apply(&text).await;
    node.apply(SECRET).await;
    node.until_running(&["a-a-1", "b-b-1", "c-c-1", "d-d-1", "data-db-1", "data-db-2"]).await;
}

#[tokio::test]
async fn a_running_dependent_stays_when_its_dependency_dies() {
    let node = Node::start().await;
    let spec = "dependencies: [{group: data, name: db}]";
    node.apply(&(database() + SECRET)).await;
    node.apply(&containers("web", "1", 1, spec)).await;
    let names = ["data-db-1", "data-db-2", "shop-web-1"];
    node.until_running(&names).await;
    let (id, old) = (node.id("shop-web-1"), node.id("data-db-1"));
    node.engine.kill("data-db-1", 1);
    node.until("the dependency is back", |all| {
        all["data-db-1"].state == ReplicaState::Running && all["data-db-1"].container_id != old
    })
    .await;
    node.until_running(&names).await;
    assert_eq!(node.id("shop-web-1"), id);
}

#[tokio::test]
async fn dependents_wait_for_a_job_to_complete_and_name_a_failed_one() {
    let node = Node::start().await;
    let soon = Duration::from_millis(300);
    node.engine.set_program("data-job-1", Program::exits_after(soon, 1));
    let job = |variable| {
        let spec = format!("restart: never\nenvs: [V={variable}]");
        containers_in("data", "job", "1", 1, &spec)
    };
    let web = containers("web", "1", 1, "dependencies: [{group: data, name: job}]");
    node.apply(&(job(1) + &web)).await;
    let names_job = |all: &Statuses, code: ReasonCode| {
        let reason = all.get("shop-web-1").and_then(|status| status.reason.as_ref());
        reason.is_some_and(|r| r.code == code && r.message.contains("data-job-1"))
    };
    node.until("it waits for the job", |all| names_job(all, ReasonCode::DependencyNotReady)).await;
    let all =
        node.until("the job has failed", |all| names_job(all, ReasonCode::DependencyFailed)).await;
    assert_eq!(all["shop-web-1"].state, ReplicaState::DependsFailed);
    assert!(node.engine.container("shop-web-1").is_none());
    node.engine.set_program("data-job-1", Program::exits_after(soon, 0));
    node.apply(&job(2)).await;
    let is_up = |all: &Statuses| all["shop-web-1"].state == ReplicaState::Running;
    node.until("it starts after the job", is_up).await;
    let ended = node.engine.container("data-job-1").unwrap().finished_at;
    assert!(node.engine.container("shop-web-1").unwrap().started_at >= ended);
}

#[tokio::test]
async fn services_that_are_removed_together_stop_before_their_dependencies() {
    let node = Node::start().await;
    let spec = "stopTimeout: 1s\ndependencies: [{group: shop, name: db}]";
    node.engine.set_program("shop-web-1", Program::forever().ignoring_stop_signal());
    node.apply(&(containers("db", "1", 1, "") + &containers("web", "1", 1, spec))).await;
    node.until_running(&["shop-db-1", "shop-web-1"]).await;

    let expected = [node.id("shop-web-1"), node.id("shop-db-1")];
    node.engine.take_calls();

    let keys = ["db", "web"].map(|name| ObjectKey::new(Kind::Containers, "shop", name));
    node.control.objects().delete_all(keys.into(), None, &kim()).await.unwrap();
    node.assign().await;
    node.until("both are gone", Statuses::is_empty).await;

    let calls = calls_of(&node.engine.take_calls(), &CHANGING);
    let mut order: Vec<String> = calls.into_iter().map(|call| call.target).collect();
    order.dedup();
    assert_eq!(order, expected);
}

#[tokio::test]
async fn surplus_members_stop_one_at_a_time() {
    let node = Node::start().await;
    let members = |count| containers("db", "1", count, "stopTimeout: 1s\nmembers: {}");
    node.engine.set_program("shop-db-3", Program::forever().ignoring_stop_signal());
    node.apply(&members(3)).await;
    node.until_running(&["shop-db-1", "shop-db-2", "shop-db-3"]).await;

    let expected = [node.id("shop-db-3"), node.id("shop-db-2")];
    node.engine.take_calls();
    node.apply(&members(1)).await;
    node.until_running(&["shop-db-1"]).await;

    let calls = calls_of(&node.engine.take_calls(), &CHANGING);
    let mut order: Vec<String> = calls.into_iter().map(|call| call.target).collect();
    order.dedup();
    assert_eq!(order, expected);
}
