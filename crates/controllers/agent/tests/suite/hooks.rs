//! `postStart` and `preStop`.

use smr_engine::Operation;
use smr_model::{Kind, ReplicaKey, ReplicaState};

use crate::support::{Node, Statuses, calls_of, containers};

fn steps(node: &Node) -> Vec<Operation> {
    let wanted = [Operation::Start, Operation::Exec, Operation::Stop];
    calls_of(&node.engine.take_calls(), &wanted).iter().map(|call| call.operation).collect()
}

#[tokio::test]
async fn hooks_run_after_the_start_and_before_the_stop_even_without_a_definition() {
    let mut node = Node::start().await;
    let hooks = "postStart: [{command: ['true']}]\npreStop: [{command: ['true']}]";
    node.apply(&containers("web", "1", 1, hooks)).await;
    node.until_running(&["shop-web-1"]).await;
    assert_eq!(steps(&node), [Operation::Start, Operation::Exec]);

    node.kill_agent().await;
    node.remove(Kind::Containers, "shop", "web").await;
    node.start_agent().await;
    node.engine.until(|engine| engine.names().is_empty()).await;
    assert_eq!(steps(&node), [Operation::Exec, Operation::Stop]);
}

#[tokio::test]
async fn a_replica_whose_hook_fails_is_stopped_and_says_why() {
    let node = Node::start().await;
    let hooks = "restart: never\npostStart: [{command: ['false']}, {command: ['true']}]";
    node.apply(&containers("web", "1", 1, hooks)).await;

    let has_failed =
        |all: &Statuses| all.get("shop-web-1").is_some_and(|it| it.state == ReplicaState::Failed);
    let statuses = node.until("it has failed", has_failed).await;

    let message = &statuses["shop-web-1"].reason.as_ref().unwrap().message;
    assert!(message.contains("`postStart[0]` exited with code 1"), "{message}");
    assert_eq!(steps(&node), [Operation::Start, Operation::Exec, Operation::Stop]);
}

#[tokio::test]
async fn a_hook_that_hangs_is_reported_and_does_not_keep_its_container() {
    let node = Node::start().await;
    let hooks = "stopTimeout: 100ms\npreStop: [{command: [sleep, '3600']}]";
    node.apply(&containers("web", "1", 1, hooks)).await;
    node.until_running(&["shop-web-1"]).await;

    node.remove(Kind::Containers, "shop", "web").await;
    node.until("no replica is left", |all| all.is_empty()).await;

    let events = node.events(&ReplicaKey::new("shop", "web", 1)).await;
    assert!(events.contains(&"warning".to_owned()), "{events:?}");
}
