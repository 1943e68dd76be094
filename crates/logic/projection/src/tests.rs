//! What a worker may write, and how it resumes. The simulator checks whole views.

use std::collections::BTreeSet;

use serde_json::{Value, json};
use smr_keyspace::{COPIES, LINK_REPORTS, MEMBERS, NODE_SETTINGS, NODES, VARIABLES};
use smr_model::{Availability, BeforeShutdown, NodeSettings, ReplicaKey, ShutdownStep};
use smr_state::{CmpOp, Compare, KeyRange, KeyValue, Op, Txn};

use crate::{Catalog, Digests, Error, Frame, Row, Source, View, Worker, Write, admit, row::bucket};

const WORKER: u64 = 7;

/// Answers every query with these rows.
struct Rows(Vec<KeyValue>);

impl Source for Rows {
    fn rows(&self, _: KeyRange) -> Result<Vec<KeyValue>, Error> {
        Ok(self.0.clone())
    }

    fn references(&self, _: &ReplicaKey, _: u64, _: u64) -> Result<BTreeSet<String>, Error> {
        Ok(BTreeSet::new())
    }
}

fn admitted(txn: Txn) -> Result<Txn, Error> {
    admitted_on(&Rows(Vec::new()), txn)
}

fn admitted_on(source: &Rows, txn: Txn) -> Result<Txn, Error> {
    let pools = || Err(Error::Unavailable("no pools".to_owned()));
    let networks = &BTreeSet::new();
    let worker = Worker { id: WORKER, name: "w", networks, pools: &pools, source };
    admit(Write::try_from(txn)?, worker)
}

#[test]
fn a_worker_changes_its_own_row_only_while_it_is_a_member() {
    let txn = Txn::new().then(Op::delete(LINK_REPORTS.path(WORKER)));
    assert_eq!(admitted(txn.clone()), Ok(txn.when(MEMBERS.key(WORKER).exists())));
}

#[test]
fn foreign_rows_leases_reads_and_comparisons_of_values_are_refused() {
    for txn in [
        Txn::new().then(Op::delete(LINK_REPORTS.path(WORKER + 1))),
        Txn::new().then(Op::delete(NODES.path(WORKER))),
        Txn::new().then(Op::put(MEMBERS.path(WORKER), "{}")),
        Txn::new().then(Op::put("/unknown", "{}")),
        Txn::new().then(Op::put_leased(LINK_REPORTS.path(WORKER), "{}", 1)),
        Txn::new().then(Op::get(NODES.path(WORKER))),
        Txn::new().or_else(Op::delete(LINK_REPORTS.path(WORKER))),
        Txn::new().when(Compare::value(NODES.path(WORKER), CmpOp::Equal, "guess")),
    ] {
        assert!(matches!(admitted(txn.clone()), Err(Error::Refused(_))), "{txn:?}");
    }
}

/// Rows without values.
struct Keys(Vec<String>);

impl Source for Keys {
    fn rows(&self, range: KeyRange) -> Result<Vec<KeyValue>, Error> {
        let keys = self.0.iter().filter(|key| range.contains(key));
        Ok(keys.map(|key| KeyValue { key: key.clone(), ..KeyValue::default() }).collect())
    }

    fn references(&self, _: &ReplicaKey, _: u64, _: u64) -> Result<BTreeSet<String>, Error> {
        Ok(BTreeSet::new())
    }
}

#[test]
fn the_stored_variables_of_a_project_are_in_no_view() {
    let source = Keys(vec![VARIABLES.path("shop"), LINK_REPORTS.path(WORKER + 1)]);
    let catalog = Catalog::load(&source).unwrap();
    let rows = View::new(WORKER, &catalog, &source).unwrap().rows(&catalog);

    let keys: Vec<&String> = rows.iter().map(|row| &row.kv.key).collect();
    assert_eq!(keys, [&source.0[1]]);
}

#[test]
fn a_worker_may_report_an_unapplied_update_but_not_start_a_failover() {
    let key = COPIES.key((ReplicaKey::new("g", "db", 1), WORKER)).as_str().to_owned();
    let since = "2026-01-01T00:00:00Z";
    let mut copy = json!({"state": "standby", "since": since, "set": {}});
    let value = copy.to_string().into_bytes();
    let rows = Rows(vec![KeyValue { key: key.clone(), value, ..KeyValue::default() }]);
    let failed = json!({"failed": "no space"});
    for (state, expected) in [
        (json!("requested"), Value::Null),
        (json!("passed"), Value::Null),
        (failed.clone(), failed),
    ] {
        copy["check"] = json!({"since": since, "by": "", "state": state});
        let txn = admitted_on(&rows, Txn::new().then(Op::put(key.as_str(), copy.to_string())));
        let txn = txn.unwrap();
        let [Op::Put(put)] = &txn.then[..] else { panic!("{txn:?}") };
        let stored: Value = serde_json::from_slice(&put.value).unwrap();
        assert_eq!(stored["check"]["state"], expected);
    }
}

#[test]
fn a_worker_answers_a_request_to_set_a_copy_aside_and_drops_no_finished_one() {
    let key = smr_keyspace::ASIDE_COPIES.key((WORKER, "data.aside")).as_str().to_owned();
    let record = |state: &str| {
        let time = "2026-01-01T00:00:00Z";
        let first = ReplicaKey::new("g", "db", 1);
        json!({"state": state, "first": first, "since": time, "asOf": time, "volumes": []})
            .to_string()
    };
    for (stored, answer, is_admitted) in [
        ("requested", Some("copied"), true),
        ("requested", Some("kept"), false),
        ("kept", Some("copied"), false),
        ("kept", None, false),
        ("discarded", None, true),
    ] {
        let value = record(stored).into_bytes();
        let rows = Rows(vec![KeyValue { key: key.clone(), value, ..KeyValue::default() }]);
        let op = answer.map_or(Op::delete(key.as_str()), |it| Op::put(key.as_str(), record(it)));
        assert_eq!(
            admitted_on(&rows, Txn::new().then(op)).is_ok(),
            is_admitted,
            "{stored} {answer:?}"
        );
    }
}

#[test]
fn a_resumed_mirror_gets_only_the_buckets_that_differ_and_drops_deleted_rows() {
    let row = |number| KeyValue { key: format!("/{number}"), ..KeyValue::default() };
    let mirror: Vec<_> = (0..1000).map(row).collect();
    let mut view = mirror[1..].to_vec();
    view[0].mod_revision += 1;
    let rows: Vec<_> = view.iter().cloned().map(Row::whole).collect();
    let buckets = Digests::of_mirror(&mirror).differing(&rows);
    assert_eq!(buckets, Vec::from_iter(BTreeSet::from(["/0", "/1"].map(bucket))));

    view.retain(|kv| buckets.contains(&bucket(&kv.key)));
    let mut frame = Frame { buckets, puts: view, ..Frame::default() };
    frame.complete(|| mirror);
    assert_eq!(frame.deletes, ["/0"]);
}

#[test]
fn a_worker_drains_itself_for_a_shutdown_but_cannot_end_an_administrators_drain_that_way() {
    let key = NODE_SETTINGS.key(WORKER);
    let write = |stored: &NodeSettings, wanted: &NodeSettings| {
        let value = serde_json::to_vec(stored).unwrap();
        let row = KeyValue { key: key.as_str().to_owned(), value, ..KeyValue::default() };
        admitted_on(&Rows(vec![row]), Txn::new().then(key.put(wanted))).map(|txn| txn.then)
    };
    let drained = NodeSettings { availability: Availability::Drain, ..NodeSettings::default() };
    for mut stored in [NodeSettings::default(), drained.clone()] {
        for step in ShutdownStep::ALL {
            let wanted = stored.after(step);
            assert_eq!(write(&stored, &wanted), Ok(vec![key.put(&wanted)]), "{step:?}");
            stored = wanted;
        }
    }

    let off = drained.after(ShutdownStep::Announce);
    assert!(write(&off, &NodeSettings::default()).is_err());
    let forged = NodeSettings { shutdown: Some(BeforeShutdown::default()), ..drained.clone() };
    assert_eq!(write(&drained, &forged), Ok(vec![key.put(&drained)]));
}
