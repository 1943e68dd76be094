//! Tests of `wait`.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde_json::json;
use smr_model::{Reason, ReasonCode, ReplicaKey};
use smr_wire::Object;

use super::*;

fn web() -> ObjectKey {
    ObjectKey::new(Kind::Containers, "shop", "web")
}

fn event(kind: WatchKind) -> WatchEvent {
    WatchEvent::new(kind, 1)
}

fn object(generation: u64, spec: serde_json::Value) -> WatchEvent {
    let time = Timestamp::UNIX_EPOCH;
    let definition = json!({ "spec": spec });
    let object = Object {
        key: web(),
        definition,
        generation,
        revision: 1,
        created: time,
        updated: time,
        service_addresses: BTreeMap::new(),
    };
    WatchEvent { key: Some(web()), object: Some(object), ..event(WatchKind::Put) }
}

fn status(index: u32, generation: u64, state: ReplicaState) -> ReplicaStatus {
    ReplicaStatus {
        state,
        generation,
        ready: state == ReplicaState::Running,
        ..ReplicaStatus::new(ReplicaKey::new("shop", "web", index), "n", 1, Timestamp::UNIX_EPOCH)
    }
}

fn replica(status: ReplicaStatus) -> WatchEvent {
    let key = ObjectKey::new(Kind::Containers, "shop", status.key.generated_name());
    WatchEvent { key: Some(key), replica: Some(status), ..event(WatchKind::Put) }
}

/// Returns a `ReadinessWait` that has seen these events.
fn after(events: impl IntoIterator<Item = WatchEvent>) -> ReadinessWait {
    let mut ready = ReadinessWait::new([(web(), 2)]);
    for event in events {
        ready.observe(event);
    }
    ready
}

#[test]
fn all_replicas_of_the_new_definition_have_to_be_ready() {
    let two = json!({"replicas": 2});
    let one = replica(status(1, 2, ReplicaState::Running));
    let old = replica(status(2, 1, ReplicaState::Running));
    let new = replica(status(2, 2, ReplicaState::Running));
    let synced = event(WatchKind::Synced);
    let waits = after([object(2, two.clone()), one.clone(), old.clone(), synced.clone()]);
    assert_eq!(waits.counts(), (1, 2));
    assert_eq!(waits.missing(), ["containers/shop/shop-web-2: still has the previous definition"]);
    let done = after([object(2, two), one, old, synced, new]);
    assert_eq!(done.counts(), (2, 2));
    assert!(done.missing().is_empty());
}

#[test]
fn a_replica_whose_node_is_down_is_waited_for() {
    let mut lost = status(1, 2, ReplicaState::Running);
    (lost.ready, lost.node_down) = (false, true);
    lost.reason = Some(Reason::new(ReasonCode::NodeUnavailable, "node `n` is down"));
    let waits = after([object(2, json!({})), replica(lost), event(WatchKind::Synced)]);
    assert_eq!(waits.counts(), (0, 1));
    assert_eq!(waits.missing(), ["containers/shop/shop-web-1: node_down: node `n` is down"]);
}

#[test]
fn a_global_workload_expects_one_replica_per_node() {
    let everywhere = json!({"placement": {"strategy": "global"}});
    let synced = event(WatchKind::Synced);
    let on = |index, state| replica(status(index, 2, state));
    let running = ReplicaState::Running;
    let none = after([object(2, everywhere.clone()), synced.clone()]);
    assert_eq!(none.counts(), (0, 1));
    let first = on(1, running);
    let second = on(2, ReplicaState::Pending);
    let waits = after([object(2, everywhere.clone()), first.clone(), second, synced.clone()]);
    assert_eq!(waits.counts(), (1, 2));
    let done = after([object(2, everywhere), first, on(2, running), synced]);
    assert_eq!(done.counts(), (2, 2));
}

#[test]
fn completed_replicas_are_done_and_permanent_failures_are_reported() {
    let synced = event(WatchKind::Synced);
    let completed = replica(status(1, 2, ReplicaState::Completed));
    let ready = after([object(2, json!({})), synced.clone(), completed]);
    assert_eq!(ready.counts(), (1, 1));
    let mut failed = status(1, 2, ReplicaState::Failed);
    failed.exit_code = Some(3);
    failed.reason = Some(Reason::new(ReasonCode::Exited, "terminated with exit code 3"));
    let ready = after([object(2, json!({})), synced, replica(failed)]);
    assert_eq!(ready.failed(), ["containers/shop/shop-web-1: failed: terminated with exit code 3"]);
}

#[test]
fn a_crash_loop_and_a_refused_definition_are_reported_but_a_failed_pull_is_not() {
    let trouble = |state, code: ReasonCode| {
        let mut status = status(1, 2, state);
        status.reason = Some(Reason::new(code, "why"));
        after([object(2, json!({})), event(WatchKind::Synced), replica(status)]).failed().len()
    };
    assert_eq!(trouble(ReplicaState::Backoff, ReasonCode::CrashLoop), 1);
    assert_eq!(trouble(ReplicaState::DaemonFailure, ReasonCode::EngineRefused), 1);
    assert_eq!(trouble(ReplicaState::DaemonFailure, ReasonCode::ImagePullFailed), 0);
}

#[test]
fn only_changes_of_awaited_objects_are_reported() {
    let mut ready = after([]);
    assert!(ready.observe(replica(status(1, 2, ReplicaState::Start))).is_some());
    assert!(ready.observe(replica(status(1, 2, ReplicaState::Start))).is_none());
    let mut other = status(1, 2, ReplicaState::Start);
    other.key = ReplicaKey::new("shop", "db", 1);
    assert!(ready.observe(replica(other)).is_none());
    let secrets = ReadinessWait::new([(ObjectKey::new(Kind::Secret, "shop", "web"), 1)]);
    assert!(secrets.is_empty());
}

#[test]
fn a_retried_failure_is_reported_once() {
    let mut ready = after([]);
    let mut reported = 0;
    for attempt in 1..=3 {
        for (state, code) in [
            (ReplicaState::Start, None),
            (ReplicaState::DaemonFailure, Some(ReasonCode::ImagePullFailed)),
            (ReplicaState::Dead, Some(ReasonCode::Exited)),
        ] {
            let mut status = status(1, 2, state);
            status.restarts = attempt;
            status.reason = code
                .map(|code| Reason::new(code, format!("attempt {attempt} at 10:00:0{attempt}")));
            reported += usize::from(ready.observe(replica(status)).is_some());
        }
    }
    assert_eq!(reported, 3);
    ready.restart();
    assert!(ready.observe(replica(status(1, 2, ReplicaState::Start))).is_none());
    let mut other = status(1, 2, ReplicaState::DaemonFailure);
    other.reason = Some(Reason::new(ReasonCode::EngineRefused, "why"));
    assert!(ready.observe(replica(other)).is_some(), "another reason is news");
    assert!(
        ready.observe(replica(status(1, 3, ReplicaState::Start))).is_some(),
        "so is a new definition"
    );
}

#[test]
fn a_job_that_a_service_depends_on_must_complete() {
    let dependency = json!({"group": "shop", "name": "shop-web-1", "condition": "completed"});
    let spec = json!({"dependencies": [dependency]});
    let mut wait = after([
        object(2, spec),
        replica(status(1, 2, ReplicaState::Running)),
        event(WatchKind::Synced),
    ]);
    assert_eq!(wait.counts(), (0, 1));
    wait.observe(replica(status(1, 2, ReplicaState::Completed)));
    assert_eq!(wait.counts(), (1, 1));
}
