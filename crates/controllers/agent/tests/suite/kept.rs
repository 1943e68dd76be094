//! Replicas with `keepContainer`, `manualStart`, `engineName` and `removeWhenDone`.

use std::time::Duration;

use smr_engine::{MemoryEngine, Operation, Program};
use smr_model::{Bytes, EngineState, ReplicaKey, ReplicaState, StartRequest, StopOptions};

use crate::support::{Node, calls_of, containers, kim};

const NAME: &str = "shop-web-1";
const MANUAL: &str = "keepContainer: true\nmanualStart: true\nrestart: never";

fn web() -> ReplicaKey {
    ReplicaKey::new("shop", "web", 1)
}

async fn request(node: &Node, request: StartRequest) {
    node.control.replicas().request_start(&web(), &request, &kim()).await.unwrap();
}

async fn until_exits(node: &Node, exits: u64, state: ReplicaState) {
    let has_exits = |run: &smr_model::StartStatus| run.exits == exits;
    node.until("that many runs have ended", |all| {
        all.get(NAME).is_some_and(|it| it.state == state && it.run.as_ref().is_some_and(has_exits))
    })
    .await;
}

#[tokio::test]
async fn smrctl_commands_crashes_and_changes_in_place_keep_the_container() {
    let node = Node::start().await;
    node.apply(&containers("web", "1", 1, "keepContainer: true\nengineName: Web.previous")).await;
    until_exits(&node, 0, ReplicaState::Running).await;
    let id = node.id("Web.previous");
    node.control.replicas().set_stopped("shop", "web", true, &kim()).await.unwrap();
    until_exits(&node, 1, ReplicaState::Stopped).await;
    node.control.replicas().set_stopped("shop", "web", false, &kim()).await.unwrap();
    until_exits(&node, 1, ReplicaState::Running).await;
    node.restart("shop", "web").await;
    until_exits(&node, 2, ReplicaState::Running).await;
    node.engine.kill(&id, 1);
    until_exits(&node, 3, ReplicaState::Running).await;
    node.apply(&containers("web", "1", 1, "keepContainer: true\nengineName: Db\nmemory: 1GiB"))
        .await;
    let is_changed = |engine: &MemoryEngine| {
        engine.spec("Db").is_some_and(|it| it.memory == Some(Bytes(1 << 30)))
    };
    node.until_engine("it has the new name and limit", is_changed).await;
    until_exits(&node, 3, ReplicaState::Running).await;
    assert_eq!(node.id("Db"), id);
}

#[tokio::test]
async fn a_short_command_runs_once_per_start_although_the_agent_crashes() {
    let mut node = Node::start().await;
    node.engine.set_program("web:1", Program::exits_after(Duration::ZERO, 0));
    node.apply(&containers("web", "1", 1, MANUAL)).await;
    until_exits(&node, 0, ReplicaState::Stopped).await;
    for starts in 1..=5 {
        let before = node.engine.container(NAME).unwrap().started_at;
        // The start takes effect, but the agent dies before it learns that.
        node.engine.set_latency(Operation::Inspect, Duration::from_millis(20));
        request(&node, StartRequest::Start).await;
        node.until_engine("it has run", |it| it.container(NAME).unwrap().started_at != before)
            .await;
        node.kill_agent().await;
        node.start_agent().await;
        until_exits(&node, starts, ReplicaState::Completed).await;
    }
    assert_eq!(calls_of(&node.engine.take_calls(), &[Operation::Start]).len(), 5);
}

#[tokio::test]
async fn a_foreign_container_with_the_name_is_not_touched() {
    let node = Node::start().await;
    let foreign = node.engine.add_foreign("db", "postgres:17");
    node.apply(&containers("web", "1", 1, "keepContainer: true\nengineName: db")).await;
    node.until_all(&[NAME], ReplicaState::DaemonFailure).await;
    assert!(
        node.engine
            .container(&foreign)
            .is_some_and(|it| it.name == "db" && it.state == EngineState::Running)
    );
}

#[tokio::test]
async fn an_object_is_done_only_after_its_last_run_and_takes_its_anonymous_volumes() {
    let node = Node::start().await;
    node.engine.declare_volumes("web:1", &["/data"]);
    node.apply(&containers("web", "1", 1, &format!("{MANUAL}\nremoveWhenDone: true"))).await;
    let is_removed = async || {
        assert!(node.control.replicas().remove_if_done(&web().object(), &kim()).await.unwrap());
        node.control.object(&web().object()).await.unwrap().is_none()
    };
    until_exits(&node, 0, ReplicaState::Stopped).await;
    assert!(!is_removed().await, "it was never started");
    for exits in 0..2 {
        request(&node, StartRequest::Restart(StopOptions::default())).await;
        assert!(!is_removed().await);
        until_exits(&node, exits, ReplicaState::Running).await;
    }
    request(&node, StartRequest::Stop(StopOptions::default())).await;
    until_exits(&node, 2, ReplicaState::Stopped).await;
    assert!(is_removed().await);
    node.until("its status is gone", |all| all.is_empty()).await;
    let exists = smr_engine::ContainerEngine::volume_exists(&node.engine, "shop-web-1.data").await;
    assert!(!exists.unwrap() && node.engine.names().is_empty());
}
