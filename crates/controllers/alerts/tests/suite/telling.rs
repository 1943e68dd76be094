//! Tests that a leader sends notifications for fired and resolved alerts, and that its successor
//! continues.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use jiff::Timestamp;
use smr_alerts::Alerting;
use smr_control::Report;
use smr_model::{Reason, ReasonCode, ReplicaKey, ReplicaState, ReplicaStatus};
use smr_wire::{NotificationState, ReceiverSpec, Secret};
use tokio::task::JoinHandle;

use crate::servers::{Node, answer, web};

/// Reports a replica each of `shop/web`, `shop/web2` and so on, in a state.
async fn report(node: &Node, replicas: u32, state: ReplicaState) {
    let status = |index| {
        let name = if index == 1 { "web".to_owned() } else { format!("web{index}") };
        let key = ReplicaKey::new("shop", name, 1);
        let reason = Reason::new(ReasonCode::CrashLoop, "exit code 137, six times in a row");
        let reason = state.needs_attention().then_some(reason);
        ReplicaStatus { state, reason, ..ReplicaStatus::new(key, "node-1", 1, Timestamp::now()) }
    };
    let put = (1..=replicas).map(status).collect();
    node.control.replicas().report(Report { put, ..Report::default() }).await.unwrap();
}

fn lead(node: &Node, alerting: &Alerting) -> JoinHandle<()> {
    let (alerting, term) = (alerting.clone(), node.control.store().status().term);
    tokio::spawn(async move { alerting.run(term).await })
}

async fn wait_for_notification(node: &Node, receiver: &str, state: NotificationState) {
    let range = smr_keyspace::ALERTS.range();
    let mut changes = smr_control::Reflector::new(node.control.store(), [range]);
    loop {
        changes.changed().await;
        let items = node.control.events().stored_alerts().unwrap().items;
        let is_told = |it: &smr_wire::Alert| {
            it.last_notifications.get(receiver).is_some_and(|it| it.state == state)
        };
        if !items.is_empty() && items.iter().all(is_told) {
            return;
        }
    }
}

#[tokio::test]
async fn a_new_leader_does_not_refire_an_alert_and_still_resolves_it() {
    let (address, mut received) = web(|_| answer("200 OK", "ok")).await;
    let node = Node::start().await;
    let alerting = node.alerting(&format!(
        "[alerts]\nafter = \"1s\"\nquiet = \"1s\"\n\
         [alerts.receivers]\nops = {{ type = \"webhook\", url = \"http://{address}/hunter2\" }}\n"
    ));
    report(&node, 30, ReplicaState::Backoff).await;
    let first = lead(&node, &alerting);
    let begun = received.next().await;
    assert!(begun.contains("\"title\":\"30 alerts\""), "all at once: {begun}");
    assert!(begun.contains("exit code 137, six times in a row"));
    wait_for_notification(&node, "ops", NotificationState::FiringSent).await;
    assert_eq!(node.control.events().alerts().await.unwrap().items.len(), 30);
    first.abort();

    let second = lead(&node, &alerting);
    report(&node, 30, ReplicaState::Running).await;
    let ended = received.next().await;
    assert!(ended.contains("\"title\":\"30 alerts resolved\""), "{ended}");
    wait_for_notification(&node, "ops", NotificationState::ResolvedSent).await;
    let list = node.control.events().alerts().await.unwrap();
    assert!(list.items.is_empty() && received.is_empty());
    assert!(!format!("{list:?}").contains("hunter2"));
    second.abort();
}

#[tokio::test]
async fn a_failing_receiver_is_named_and_retried_without_blocking_others() {
    let works = Arc::new(AtomicBool::new(false));
    let is_up = Arc::clone(&works);
    let (address, mut received) = web(move |request| {
        let is_refused = request.starts_with("POST /bad") && !is_up.load(Ordering::SeqCst);
        answer(if is_refused { "503 Busy" } else { "200 OK" }, "")
    })
    .await;
    let node = Node::start().await;
    let alerting = node.alerting(&format!(
        "[alerts]\nafter = \"1s\"\nquiet = \"1s\"\n[alerts.receivers]\n\
         bad = {{ type = \"webhook\", url = \"http://{address}/bad\" }}\n\
         good = {{ type = \"webhook\", url = \"http://{address}/good\" }}\n"
    ));
    report(&node, 1, ReplicaState::Backoff).await;
    let leader = lead(&node, &alerting);
    let mut first = [received.next().await, received.next().await];
    first.sort();
    assert!(first[0].starts_with("POST /bad") && first[1].starts_with("POST /good"));
    wait_for_notification(&node, "good", NotificationState::FiringSent).await;
    works.store(true, Ordering::SeqCst);
    assert!(received.next().await.starts_with("POST /bad"), "again, and only there");
    wait_for_notification(&node, "bad", NotificationState::FiringSent).await;
    leader.abort();
}

#[tokio::test]
async fn an_alert_resolves_as_soon_as_its_replica_is_removed() {
    let (address, mut received) = web(|_| answer("200 OK", "ok")).await;
    let node = Node::start().await;
    let alerting = node.alerting(&format!(
        "[alerts]\nafter = \"1s\"\nquiet = \"1h\"\n\
         [alerts.receivers]\nops = {{ type = \"webhook\", url = \"http://{address}/\" }}\n"
    ));
    report(&node, 1, ReplicaState::Backoff).await;
    let first = lead(&node, &alerting);
    received.next().await;
    wait_for_notification(&node, "ops", NotificationState::FiringSent).await;
    // A new leader does not wait for `quiet` before its first message.
    first.abort();
    let second = lead(&node, &alerting);
    report(&node, 1, ReplicaState::Delete).await;
    let ended = received.next().await;
    assert!(ended.contains("\"title\":\"shop/web-1: removed\""), "{ended}");
    assert!(ended.contains("\"removed\":true") && !ended.contains("resolved"), "{ended}");
    assert!(node.control.events().alerts().await.unwrap().items.is_empty());
    second.abort();
}

#[tokio::test]
async fn a_single_server_that_cannot_write_lists_that_and_notifies_its_receivers() {
    let (address, mut received) = web(|_| answer("200 OK", "ok")).await;
    let node = Node::start_with(|options| options.min_free_bytes = u64::MAX / 2).await;
    let alerting = node.alerting(&format!(
        "[alerts]\nafter = \"1s\"\n\
         [alerts.receivers]\nops = {{ type = \"webhook\", url = \"http://{address}/\" }}\n"
    ));
    let notifying = alerting.clone();
    let task = tokio::spawn(async move { notifying.notify_while_unwritable().await });

    let begun = received.next().await;
    assert!(begun.contains("\"title\":\"store/node-1: disk full\""), "{begun}");
    let problems = alerting.problems(None).await.unwrap();
    assert!(problems.iter().map(|it| it.object.to_string()).eq(["store/node-1"]), "{problems:?}");
    task.abort();
}

fn spec(kind: &str, url: String) -> ReceiverSpec {
    ReceiverSpec { kind: kind.to_owned(), url: Secret::new(url), ..ReceiverSpec::default() }
}

/// Waits until the names of the problems are these.
async fn wait_for_problems(node: &Node, alerting: &Alerting, expected: &[&str]) {
    let mut changes =
        smr_control::Reflector::new(node.control.store(), [smr_keyspace::own_range()]);
    while !alerting
        .problems(None)
        .await
        .unwrap()
        .iter()
        .map(|it| it.object.to_string())
        .eq(expected.iter().copied())
    {
        changes.changed().await;
    }
}

#[tokio::test]
async fn a_receiver_is_stored_encrypted_once_it_has_passed_its_test_and_is_used_at_once() {
    let (address, mut received) = web(|request| {
        answer(if request.contains("/hunter2") { "200 OK" } else { "404 Not Found" }, "")
    })
    .await;
    let node = Node::start().await;
    let alerting = node.alerting("[alerts]\nafter = \"1s\"\n");
    let leader = lead(&node, &alerting);

    for (kind, url, reason) in [
        ("webhook", format!("http://{address}/typo"), "responded with 404"),
        ("webhook", "/etc/smr/hunter2".to_owned(), "is not a valid URL"),
        ("gotify", format!("http://{address}/hunter2"), "needs a token"),
        ("pigeon", format!("http://{address}/hunter2"), "must be one of"),
    ] {
        let error = alerting.add_receiver("ops", spec(kind, url), true).await.unwrap_err();
        assert!(error.message.contains(reason) && !error.message.contains("hunter2"), "{error}");
    }
    assert!(smr_alerts::receiver_specs(&node.control).unwrap().is_empty());
    assert!(received.next().await.starts_with("POST /typo"));

    alerting
        .add_receiver("ops", spec("webhook", format!("http://{address}/hunter2")), true)
        .await
        .unwrap();
    assert!(received.next().await.contains("\"test\":true"));
    report(&node, 1, ReplicaState::Backoff).await;
    assert!(received.next().await.contains("shop/web-1: crashing"));

    let stored = node.control.store().list("/").unwrap().kvs;
    assert!(stored.iter().all(|kv| !String::from_utf8_lossy(&kv.value).contains("hunter2")));
    leader.abort();
}

#[tokio::test]
async fn a_heartbeat_is_called_without_a_message_and_is_a_problem_while_it_fails() {
    let works = Arc::new(AtomicBool::new(false));
    let is_up = Arc::clone(&works);
    let (address, mut received) =
        web(move |_| answer(if is_up.load(Ordering::SeqCst) { "200 OK" } else { "503 Busy" }, ""))
            .await;
    let node = Node::start().await;
    let alerting = node.alerting(&format!(
        "[alerts.receivers]\nalive = {{ type = \"heartbeat\", url = \"http://{address}/push?status=up\" }}\n"
    ));
    let leader = lead(&node, &alerting);

    assert!(received.next().await.starts_with("GET /push?status=up "));
    wait_for_problems(&node, &alerting, &["receiver/alive"]).await;
    let receivers = node.control.events().alerts().await.unwrap().receivers;
    assert!(alerting.unnotified(&receivers).unwrap().starts_with("nobody is notified of problems"));

    works.store(true, Ordering::SeqCst);
    wait_for_problems(&node, &alerting, &[]).await;
    leader.abort();
}

fn is_stored(node: &Node, text: &str) -> bool {
    let stored = node.control.store().list("/").unwrap().kvs;
    stored.iter().any(|kv| String::from_utf8_lossy(&kv.value).contains(text))
}

#[tokio::test]
async fn only_the_status_of_a_receiver_that_repeats_its_token_is_stored() {
    let (address, _received) = web(|_| answer("401 Unauthorized", "hunter2 has expired")).await;
    let node = Node::start().await;
    let token = node.file("token", "hunter2");
    let alerting = node.alerting(&format!(
        "[alerts]\nafter = \"1s\"\n[alerts.receivers]\n\
         ops = {{ type = \"webhook\", url = \"http://{address}\", token_file = \"{token}\" }}\n"
    ));
    report(&node, 1, ReplicaState::Backoff).await;
    let leader = lead(&node, &alerting);

    let mut changes =
        smr_control::Reflector::new(node.control.store(), [smr_keyspace::own_range()]);
    while !is_stored(&node, "responded with 401") {
        changes.changed().await;
    }
    assert!(!is_stored(&node, "hunter2"));
    assert_eq!(alerting.test().await.answers[0].text, "hunter2 has expired");
    leader.abort();
}

#[tokio::test]
async fn a_new_leader_removes_the_text_of_a_receiver_that_an_older_one_has_stored() {
    let node = Node::start().await;
    let (error, now) = ("responded with 401 Unauthorized: hunter2", Timestamp::now());
    let receivers = serde_json::json!([{"name": "ops", "type": "webhook", "error": error}]);
    let resolved = serde_json::json!({"object": "receiver/ops", "state": "failing", "reason": error,
        "help": "", "since": now, "ended": now, "noted": now, "times": 1});
    let old = smr_state::Txn::new()
        .then(smr_keyspace::ALERT_RECEIVERS.put(&serde_json::from_value(receivers).unwrap()))
        .then(
            smr_keyspace::ALERTS
                .key("receiver/ops")
                .put(&serde_json::from_value(resolved).unwrap()),
        );
    let store = node.control.store();
    store.txn_local(store.status().term, old).await.unwrap();

    let config = "[alerts.receivers]\nops = { type = \"webhook\", url = \"http://127.0.0.1:1\" }\n";
    let leader = lead(&node, &node.alerting(config));
    let mut changes = smr_control::Reflector::new(store, [smr_keyspace::own_range()]);
    let removed = async {
        while is_stored(&node, "hunter2") {
            changes.changed().await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), removed).await.unwrap();
    assert!(is_stored(&node, "responded with 401 Unauthorized"));
    leader.abort();
}
