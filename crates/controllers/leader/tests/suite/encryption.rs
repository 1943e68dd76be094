//! Encryption of variables that an older version stored in plain text.

use serde_json::{Value, json};
use smr_control::{Actor, Control};
use smr_keyspace::{GITOPS, JOB_RUNS, OBJECTS, ROLLOUTS, RUNS_MASKED, SCHEDULES};
use smr_model::ReplicaKey;
use smr_store::{RangeQuery, Store};
use tempfile::TempDir;

use crate::support::{
    FakeNet, UNIFORM, admit, agents, apply, assignments, containers, control, key, lead, put, until,
};

/// Returns whether the stored object contains the password in plain text.
fn is_readable(control: &Control) -> bool {
    let kv = control.store().get(&OBJECTS.path(key("web"))).unwrap().unwrap();
    String::from_utf8_lossy(&kv.value).contains("hunter2")
}

#[tokio::test]
async fn stored_variables_are_encrypted_and_nothing_is_rolled_out() {
    let dir = TempDir::new().unwrap();
    let store = Store::open(smr_store::Options::new(dir.path())).await.unwrap();
    let control = control(store, 1);
    for id in [1, 2] {
        admit(&control, id).await;
    }

    let more = format!("{UNIFORM}  envs: [PASSWORD=hunter2]\n");
    apply(&control, &containers("web", "1", 2, &more)).await;
    let path = OBJECTS.path(key("web"));
    let open = control.object(&key("web")).await.unwrap().unwrap();
    let record = control.store().get(&path).unwrap().unwrap();
    let mut record: Value = serde_json::from_slice(&record.value).unwrap();
    record["definition"] = serde_json::to_value(&open.definition).unwrap();
    record["masked"] = false.into();
    record["sealed"] = Value::Null;
    put(&control, path, &record).await;

    assert!(is_readable(&control));

    let _agents = agents(&control, &[]);
    let _leader = lead(&control, &FakeNet::default());
    until(&control, "it is placed", || assignments(&control, "web").len() == 2).await;
    let placed = assignments(&control, "web");

    until(&control, "it is encrypted", || !is_readable(&control)).await;
    // Place another object to be sure that the leader has processed the change.
    apply(&control, &containers("next", "1", 1, UNIFORM)).await;
    until(&control, "the next one is placed", || assignments(&control, "next").len() == 1).await;
    assert_eq!(assignments(&control, "web"), placed);
    assert!(control.store().get(&ROLLOUTS.path(("g", "web"))).unwrap().is_none());
    assert_eq!(control.object(&key("web")).await.unwrap().unwrap().definition, open.definition);
}

#[tokio::test]
async fn the_errors_of_older_runs_are_removed_once() {
    let dir = TempDir::new().unwrap();
    let control = control(Store::open(smr_store::Options::new(dir.path())).await.unwrap(), 1);
    admit(&control, 1).await;
    let jobs = "  jobs: [{name: a, cron: '@yearly', command: [x]}]\n";
    apply(&control, &containers("web", "1", 1, jobs)).await;
    let run =
        json!({"number": 1, "index": 1, "state": "failed", "settled": true, "message": "hunter2"});
    let row = JOB_RUNS.path((ReplicaKey::new("g", "web", 1), (1, "a")));
    put(&control, row.clone(), &run).await;
    put(&control, SCHEDULES.path((("g", "web"), "a")), &json!({"last": run, "problem": run})).await;
    let event = control.event("job_failed", key("web"), "hunter2", &Actor::node("n"));
    control.write(vec![control.event_op(&[event]).await.unwrap()]).await.unwrap();
    let readable = || {
        let rows = control.scan(RangeQuery::new(smr_keyspace::own_range())).unwrap().kvs;
        rows.iter().filter(|row| String::from_utf8_lossy(&row.value).contains("hunter2")).count()
    };
    assert_eq!(readable(), 3);

    let _leader = lead(&control, &FakeNet::default());
    until(&control, "they are removed", || control.has_row(&RUNS_MASKED).unwrap()).await;
    assert_eq!(readable(), 0);
    put(&control, row, &run).await;
    smr_leader::remove_unmasked_messages(&control).await.unwrap();
    assert!(readable() > 0, "a message of this version was removed");
}

#[tokio::test]
async fn a_login_that_a_stored_error_quotes_is_masked() {
    let dir = TempDir::new().unwrap();
    let control = control(Store::open(smr_store::Options::new(dir.path())).await.unwrap(), 1);
    admit(&control, 1).await;
    let login = "kind: httpauth\nmeta: {group: g, name: git}\nspec: {username: ci, password: glpat-hunter2}\n";
    apply(&control, login).await;

    // `Y2k6Z2xwYXQtaHVudGVyMg==` is `ci:glpat-hunter2`.
    let error = "denied: glpat-hunter2 (Basic Y2k6Z2xwYXQtaHVudGVyMg==)";
    let row = GITOPS.path(("g", "site"));
    put(&control, row.clone(), &json!({"branch": "main", "reason": {"message": error}})).await;
    let event = control.event("daemon_failure", key("web"), error, &Actor::node("n"));
    control.write(vec![control.event_op(&[event]).await.unwrap()]).await.unwrap();
    let readable = || {
        let rows = control.scan(RangeQuery::new(smr_keyspace::own_range())).unwrap().kvs;
        rows.iter().filter(|row| String::from_utf8_lossy(&row.value).contains("hunter2")).count()
    };
    assert_eq!(readable(), 2);

    control.objects().mask_old_errors().await.unwrap();
    assert_eq!(readable(), 0);
    let status: Value =
        serde_json::from_slice(&control.store().get(&row).unwrap().unwrap().value).unwrap();
    assert_eq!(
        status,
        json!({"branch": "main", "reason": {"message": "denied: ****** (Basic ******)"}})
    );
}
