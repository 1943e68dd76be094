//! Failures of a single replica and recovery from them.

use std::time::Duration;

use smr_agent::PastLogs;
use smr_engine::{Channel, ErrorClass, LogRequest, Operation, Program, PullFailure};
use smr_model::{ImageState, Kind, ReasonCode, ReplicaKey, ReplicaState};

use crate::support::{CHANGING, Node, calls_of, containers};

#[tokio::test]
async fn a_crash_loop_backs_off_and_a_restart_revives_it() {
    let node = Node::start().await;
    node.engine.set_program("web:1", Program::exits_after(Duration::ZERO, 7));
    node.apply(&containers("web", "1", 1, "")).await;
    let statuses = node.until_all(&["shop-web-1"], ReplicaState::Backoff).await;
    let status = &statuses["shop-web-1"];
    assert!(status.quick_deaths >= 6 && status.retry_at.is_some());
    assert_eq!(status.exit_code, Some(7));
    let reason = status.reason.as_ref().unwrap();
    assert_eq!(reason.code, ReasonCode::CrashLoop);
    node.engine.set_program("web:1", Program::forever());
    node.restart("shop", "shop-web-1").await;
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert_eq!(statuses["shop-web-1"].quick_deaths, 0);
}

#[tokio::test]
async fn a_container_that_dies_or_vanishes_comes_back() {
    let node = Node::start().await;
    node.apply(&containers("web", "1", 2, "")).await;
    node.until_running(&["shop-web-1", "shop-web-2"]).await;
    for (name, vanishes) in [("shop-web-1", false), ("shop-web-2", true)] {
        let old = node.id(name);
        if vanishes {
            node.engine.remove_externally(name);
        } else {
            node.engine.kill_for_memory(name);
        }
        node.until("it is back", |all| {
            all[name].state == ReplicaState::Running
                && !all[name].container_id.is_empty()
                && all[name].container_id != old
        })
        .await;
    }
    assert_eq!(node.engine.names(), ["shop-web-1", "shop-web-2"]);
}

#[tokio::test]
async fn a_failed_pull_is_reported_and_retried() {
    let node = Node::start().await;
    node.engine.set_pull("web:3", Err(PullFailure::Network));
    node.apply(&containers("web", "3", 1, "")).await;
    let statuses = node.until_all(&["shop-web-1"], ReplicaState::DaemonFailure).await;
    let status = &statuses["shop-web-1"];
    assert_eq!(status.image_state, ImageState::Failed);
    assert!(status.retry_at.is_some());
    let reason = status.reason.as_ref().unwrap();
    assert_eq!(reason.code, ReasonCode::ImagePullFailed);
    assert!(reason.message.contains("web:3"), "{}", reason.message);
    node.engine.set_pull("web:3", Ok(()));
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert_eq!(statuses["shop-web-1"].image_state, ImageState::Pulled);
}

#[tokio::test]
async fn a_corrected_image_does_not_wait_for_the_next_attempt() {
    let node = Node::start().await;
    node.apply(&containers("web", "3", 1, "")).await;
    node.until("several attempts failed", |all| {
        let calls = |s: &smr_model::ReplicaStatus| s.retry_at.is_some_and(|at| at > s.since);
        all.values().any(|s| s.state == ReplicaState::DaemonFailure && calls(s))
    })
    .await;
    node.apply(&containers("web", "1", 1, "")).await;
    node.until_running(&["shop-web-1"]).await;
}

#[tokio::test]
async fn pull_policy_always_pulls_a_present_image_once_for_a_release() {
    let node = Node::start().await;
    node.engine.set_pull("web:1", Ok(()));
    node.apply(&containers("web", "1", 1, "pullPolicy: Always")).await;
    node.until_running(&["shop-web-1"]).await;
    node.restart("shop", "shop-web-1").await;
    let again = |all: &crate::support::Statuses| {
        all["shop-web-1"].state == ReplicaState::Running
            && !all["shop-web-1"].restart_token.is_empty()
    };
    node.until("it runs again", again).await;
    let calls = calls_of(&node.engine.take_calls(), &[Operation::Pull, Operation::Create]);
    let kinds: Vec<_> = calls.iter().map(|call| call.operation).collect();
    let (pull, create) = (Operation::Pull, Operation::Create);
    assert_eq!(kinds, [pull, create, create]);
}

#[tokio::test]
async fn pull_policy_never_does_not_pull() {
    let node = Node::start().await;
    node.engine.set_pull("web:3", Ok(()));
    node.apply(&containers("web", "3", 1, "pullPolicy: Never")).await;
    let statuses = node.until_all(&["shop-web-1"], ReplicaState::DaemonFailure).await;
    assert_eq!(statuses["shop-web-1"].reason.as_ref().unwrap().code, ReasonCode::ImageMissing);
    node.engine.add_image("web:3");
    node.until_running(&["shop-web-1"]).await;
    assert!(calls_of(&node.engine.take_calls(), &[Operation::Pull]).is_empty());
}

#[tokio::test]
async fn refused_calls_are_retried() {
    let node = Node::start().await;
    node.engine.fail(Operation::Create, 1, ErrorClass::Refused);
    node.engine.fail(Operation::Start, 1, ErrorClass::Other);
    node.apply(&containers("web", "1", 1, "")).await;
    node.until_running(&["shop-web-1"]).await;
    node.engine.fail(Operation::Stop, 1, ErrorClass::Other);
    node.engine.fail(Operation::Remove, 1, ErrorClass::Other);
    node.apply(&containers("web", "2", 1, "")).await;
    node.until("the new one runs", |all| {
        all["shop-web-1"].state == ReplicaState::Running && all["shop-web-1"].image == "web:2"
    })
    .await;
    assert_eq!(node.engine.container("shop-web-1").unwrap().image, "web:2");
}

#[tokio::test]
async fn a_container_created_by_a_call_that_seemed_to_fail_is_found() {
    let node = Node::start().await;
    node.apply(&containers("web", "1", 1, "")).await;
    node.until_running(&["shop-web-1"]).await;
    // Simulate lost responses. After a lost removal, the creation succeeds; after a lost creation,
    // the retry conflicts with its own container.
    node.engine.fail(Operation::Create, 1, ErrorClass::Conflict);
    node.restart("shop", "shop-web-1").await;
    node.until("it runs again", |all| {
        all["shop-web-1"].state == ReplicaState::Running
            && !all["shop-web-1"].restart_token.is_empty()
    })
    .await;
    assert_eq!(node.engine.names(), ["shop-web-1"]);
}

#[tokio::test]
async fn a_container_that_never_gets_ready_is_killed_and_retried() {
    let node = Node::start().await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 1));
    let spec = "readiness: [{name: up, command: [check], timeout: 300ms}]";
    node.apply(&containers("web", "1", 1, spec)).await;
    node.until("it was tried more than once", |all| {
        all.get("shop-web-1").is_some_and(|s| s.restarts >= 1 && !s.ready)
    })
    .await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert!(statuses["shop-web-1"].ready);
}

#[tokio::test]
async fn a_container_that_fails_its_liveness_check_is_replaced() {
    let node = Node::start().await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    let spec = "liveness: [{name: alive, command: [check], interval: 50ms, failures: 2}]";
    node.apply(&containers("web", "1", 1, spec)).await;
    node.until_running(&["shop-web-1"]).await;
    let old = node.id("shop-web-1");
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 1));
    node.until("it was killed", |all| all["shop-web-1"].restarts >= 1).await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    // The status may still be that of a container which the failing check is about to replace.
    node.until_engine("it was replaced", |engine| {
        engine.container("shop-web-1").is_some_and(|it| it.id != old)
    })
    .await;
    node.until_running(&["shop-web-1"]).await;
}

/// An engine that was killed during a start keeps partial state, so only a new container can start.
#[tokio::test]
async fn a_container_that_cannot_be_restarted_is_recreated() {
    let node = Node::start().await;
    node.engine.fail_starts_permanently(2);
    node.apply(&containers("web", "1", 1, "")).await;
    node.until_running(&["shop-web-1"]).await;
    let calls = calls_of(&node.engine.take_calls(), &CHANGING);
    let starts = calls.iter().filter(|call| call.operation == Operation::Start).count();
    assert_eq!(starts, 3, "{calls:?}");
    assert_eq!(node.engine.names(), ["shop-web-1"]);
}

#[tokio::test]
async fn logs_of_a_dead_container_are_kept_until_the_object_is_removed() {
    let dir = tempfile::TempDir::new().unwrap();
    let mut node = Node::without_agent().await;
    node.past_logs = PastLogs::open(
        dir.path().join("logs"),
        smr_agent::LogLimits { keep: std::time::Duration::from_hours(1), max_size: 1 << 20 },
    )
    .unwrap();
    node.start_agent().await;
    node.engine.set_program("shop-web-1", Program::forever().with_output("begins"));
    node.apply(&containers("web", "1", 1, "")).await;
    node.until_running(&["shop-web-1"]).await;
    node.engine.write_log("shop-web-1", Channel::Stderr, "cannot go on\n");
    let old = node.id("shop-web-1");
    node.engine.kill("shop-web-1", 1);
    node.until("another one runs", |all| {
        let status = &all["shop-web-1"];
        status.state == ReplicaState::Running && status.container_id != old
    })
    .await;
    let key = ReplicaKey::new("shop", "web", 1);
    let kept = node.past_logs.read(&key, &LogRequest::default()).await.unwrap().unwrap();
    let texts: Vec<_> = kept.iter().map(|it| String::from_utf8_lossy(&it.bytes)).collect();
    assert_eq!(texts, ["begins\n", "cannot go on\n"]);
    node.remove(Kind::Containers, "shop", "web").await;
    node.until("the replica is gone", |all| all.is_empty()).await;
    assert_eq!(node.past_logs.read(&key, &LogRequest::default()).await.unwrap(), None);
}

#[tokio::test]
async fn engine_messages_about_a_container_appear_in_status_and_events() {
    let node = Node::start().await;
    let warning = "Published ports are discarded when using host network mode";
    node.engine.warn_about("shop-web-1", warning);
    node.apply(&containers("web", "1", 1, "")).await;
    let statuses = node.until_running(&["shop-web-1"]).await;
    assert_eq!(statuses["shop-web-1"].warnings, [warning]);
    let events = node.events(&ReplicaKey::new("shop", "web", 1)).await;
    assert!(events.contains(&"warning".to_owned()), "{events:?}");
}

#[tokio::test]
async fn a_paused_container_is_left_alone() {
    let node = Node::start().await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    let check = "liveness: [{name: up, command: [check], interval: 50ms, failures: 1}]";
    node.apply(&containers("web", "1", 1, check)).await;
    node.until_running(&["shop-web-1"]).await;
    let id = node.id("shop-web-1");
    node.engine.pause("shop-web-1", true);
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 1));
    let is = |code: Option<ReasonCode>| {
        move |all: &crate::support::Statuses| {
            let reason = all["shop-web-1"].reason.as_ref();
            reason.map(|reason| &reason.code) == code.as_ref()
        }
    };
    node.until("it says so", is(Some(ReasonCode::Paused))).await;
    node.engine.set_program("check", Program::exits_after(Duration::ZERO, 0));
    node.engine.pause("shop-web-1", false);
    node.until("it resumes", is(None)).await;
    assert_eq!(node.id("shop-web-1"), id);
}
