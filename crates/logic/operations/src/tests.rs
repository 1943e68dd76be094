//! Single decisions on a small keyspace. `smr-sim` runs them together, with faults.

mod asides;
mod identity;
mod power_off;
mod project_standbys;
mod projects;
mod recovery;
mod removals;
mod restored;
mod sets;

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_keyspace::{
    ASSIGNMENTS, COPIES, HEALTH, JOB_RUNS, LOCATIONS, MEMBERS, NODE_SETTINGS, OBJECTS, RowKey,
    STATUSES,
};
use smr_model::{
    Copied, CopyState, Mask, ReplicaKey, ReplicaState, ReplicaStatus, SourceName, Task,
};
use smr_reconcile::Sources;
use smr_scheduler::{Cluster, Node};
use smr_state::{Command, KeyValue, Machine, MemoryView, Op, RangeQuery, Txn};

use crate::{
    Duty, Fences, Plan, Records, RunKey, RunResult, StoredObject, plan::Result, rows::StoredRun,
};

/// The keyspace of node 1, which has the data of all replicas of `g/db`. Node 2 is empty.
#[derive(Default)]
struct Keyspace {
    view: MemoryView,
    second: i64,
    /// Whether it decides as node 2.
    is_second_node: bool,
}

impl Records for Keyspace {
    fn node_id(&self) -> u64 {
        1 + u64::from(self.is_second_node)
    }

    fn node_name(&self) -> &'static str {
        "n1"
    }

    fn revision(&self) -> u64 {
        smr_state::meta(&self.view).unwrap().revision
    }

    fn range(&self, query: RangeQuery) -> Result<Vec<KeyValue>> {
        Ok(smr_state::range(&self.view, &query).unwrap().kvs)
    }

    fn decode_object(&self, row: &KeyValue) -> Result<StoredObject> {
        Ok(StoredObject {
            uid: "u".to_owned(),
            generation: 1,
            definition: smr_keyspace::decode(row)?,
        })
    }

    fn sign(&self, text: &str) -> String {
        format!("signed {text}")
    }
}

fn db(index: u32) -> ReplicaKey {
    ReplicaKey::new("g", "db", index)
}

impl Keyspace {
    fn new(replicas: u32, fields: &str) -> Self {
        let mut keyspace = Self::default();
        for id in [1, 2] {
            let member = json!({"id": id, "name": format!("n{id}"), "peer": "a:1", "epoch": 1, "joined": keyspace.now()});
            keyspace.put(&MEMBERS.key(id), &member);
        }
        keyspace.define("db", fields);
        for index in 1..=replicas {
            let assignment =
                json!({"node": 1, "uid": "u", "generation": 1, "since": keyspace.now()});
            keyspace.put(&ASSIGNMENTS.key(db(index)), &assignment);
            let volume = json!({"type": "image", "source": format!("data-{index}"), "mountPoint": "/data", "node": 1,
                "since": keyspace.now()});
            keyspace.put(&LOCATIONS.key(db(index)), &json!({"volumes": [volume]}));
            keyspace.report_ready(index, 1);
        }
        keyspace
    }

    fn define(&mut self, name: &str, fields: &str) {
        let text = format!(
            "kind: containers\nmeta: {{group: g, name: {name}}}\nspec: {{image: i, tag: t, {fields}}}"
        );
        let definition =
            smr_model::parse(&text, &SourceName::new("test")).documents.remove(0).definition;
        self.put(&OBJECTS.key(definition.key()), &json!(definition));
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_second(self.second).unwrap()
    }

    fn commit(&mut self, txn: Txn) {
        let mut machine = Machine::new(&self.view).unwrap();
        machine.apply(&Command::Txn(txn)).unwrap().unwrap();
        for (key, value) in machine.finish().changes {
            match value {
                Some(value) => self.view.insert(key, value),
                None => self.view.remove(&key),
            };
        }
    }

    fn put<V>(&mut self, row: &RowKey<V>, value: &Value) {
        self.commit(Txn::new().then(Op::put(row.as_str(), value.to_string())));
    }

    fn report_ready(&mut self, index: u32, node: u64) {
        let status = ReplicaStatus::new(db(index), "", node, self.now());
        let status = ReplicaStatus { state: ReplicaState::Running, ready: true, ..status };
        self.put(&STATUSES.key((db(index), node)), &json!(status));
    }

    fn plan<T>(&mut self, decide: impl FnOnce(&mut Plan<'_>) -> T) -> T {
        let members = self.range(MEMBERS.query()).unwrap();
        let status = json!({"id": 0, "name": "", "addresses": [], "version": "", "engine": "", "engineReady": true,
            "startedAt": self.now()});
        let status = serde_json::from_value(status).unwrap();
        let nodes = MEMBERS
            .readable(&members)
            .map(|(_, member, _)| Node::from_records(&member, Some(&status), None, None));
        let cluster = Cluster { now: self.now(), nodes: nodes.collect(), workloads: Vec::new() };
        let mut plan = Plan::new(self, self.now()).with_cluster(&cluster);
        let result = decide(&mut plan);
        let txn = plan.into_changes().txn;
        self.commit(txn);
        result
    }

    fn lead(&mut self) {
        let duties = self.plan(|plan| {
            ["db", "renamed"].map(|name| plan.duties_of_object("g", name).unwrap()).concat()
        });
        for duty in duties.into_iter().chain([Duty::EmptyNode(1), Duty::EmptyNode(1)]) {
            self.plan(|plan| plan.perform(&duty).unwrap());
        }
    }

    fn runs(&mut self) -> Vec<StoredRun> {
        self.plan(|plan| plan.runs(JOB_RUNS.query()).unwrap())
    }

    /// Lets the only active run copy everything to the other node.
    fn complete_run(&mut self) {
        let active: Vec<_> = self.runs().into_iter().filter(StoredRun::is_active).collect();
        let [StoredRun { key, .. }] = &active[..] else {
            panic!("{} runs are active", active.len())
        };
        let copied = Copied { node: 3 - self.node_id(), as_of: self.now() };
        self.plan(|plan| plan.claim_run(key).unwrap());
        assert!(self.plan(|plan| plan.report_copy(key, copied, &"".into()).unwrap()).is_pending());
        self.lead();
    }

    /// Lets node 2 answer the check of a failover, if there is one.
    fn check_standby(&mut self, error: Option<&'static str>) {
        self.is_second_node = true;
        let unchecked = self.plan(|plan| plan.unchecked_standby(&db(1)).unwrap());
        self.is_second_node = false;
        if let Some(stored) = unchecked {
            self.plan(|plan| plan.report_check(&stored, error.map(Into::into)).unwrap());
            self.lead();
        }
    }

    fn data_node(&mut self, index: u32) -> u64 {
        self.plan(|plan| plan.placed_set(&db(index)).unwrap().unwrap().node)
    }
}

/// Returns a keyspace in which a drain has moved the first of two replicas.
fn half_drained() -> Keyspace {
    let mut keyspace = Keyspace::new(2, "replicas: 2");
    keyspace.put(&NODE_SETTINGS.key(1), &json!({"availability": "drain", "movesVolumes": true}));
    keyspace.lead();
    keyspace.complete_run();
    assert_eq!((keyspace.data_node(1), keyspace.runs().len()), (2, 1));
    keyspace
}

#[test]
fn a_drain_moves_a_replica_only_once_the_previous_one_is_ready() {
    let mut keyspace = half_drained();
    keyspace.report_ready(1, 2);
    keyspace.lead();
    keyspace.complete_run();
    assert_eq!(keyspace.data_node(2), 2);
}

#[test]
fn a_drain_ends_rather_than_stop_the_last_ready_replica() {
    let mut keyspace = half_drained();
    keyspace.second += 300;
    keyspace.lead();
    assert!(keyspace.runs()[1].run.progress.message.starts_with("g-db-1 is not ready"));
    assert!(
        !keyspace.plan(|plan| plan.read(&NODE_SETTINGS.key(1)).unwrap().unwrap().moves_volumes)
    );
}

#[test]
fn a_standby_takes_over_only_if_it_is_recent_and_the_writer_has_stopped() {
    for (fields, down_at, is_held, expected) in [
        ("", 900, false, Some(960)),
        ("stopTimeout: 2m", 900, false, Some(1030)),
        ("", 901, false, None),
        ("", 900, true, None),
    ] {
        let mut keyspace = Keyspace::new(1, &format!("standby: {{failoverAfter: 1m}}, {fields}"));
        keyspace.lead();
        keyspace.complete_run();
        keyspace.plan(|plan| {
            let mut record = plan.read(&LOCATIONS.key(db(1))).unwrap().unwrap();
            record.volumes[0].facts.is_held = is_held;
            plan.put(&LOCATIONS.key(db(1)), &record);
        });
        keyspace.second = down_at;
        keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
        let switched = (down_at..1100).find(|second| {
            keyspace.second = *second;
            keyspace.lead();
            keyspace.check_standby(None);
            keyspace.data_node(1) == 2
        });
        assert_eq!(switched, expected, "{fields} {down_at} {is_held}");
    }
}

#[test]
fn a_standby_with_an_unapplied_update_shows_that_and_may_still_be_asked_to_take_over() {
    let mut keyspace = Keyspace::new(1, "standby: {}");
    keyspace.lead();
    keyspace.complete_run();
    let stored = keyspace.plan(|plan| plan.copies_of(&db(1)).unwrap().remove(0));
    keyspace.plan(|plan| plan.report_unapplied(&stored, "no space".into()).unwrap());
    keyspace.lead();
    let copy = keyspace.plan(|plan| plan.copies_of(&db(1)).unwrap().remove(0).copy);
    assert_eq!(copy.failover_error().map(ToString::to_string).as_deref(), Some("no space"));
    assert!(copy.accepts_passes());

    keyspace.put(&HEALTH.key(1), &json!({"state": "down", "since": keyspace.now()}));
    keyspace.plan(|plan| plan.fail_over(&db(1)).unwrap());
    keyspace.check_standby(None);
    assert_eq!(keyspace.data_node(1), 2);
}

#[test]
fn an_unreadable_fence_blocks_all_data_until_the_node_has_caught_up() {
    let mut keyspace = Keyspace::new(1, "");
    let mut fences = Fences::new(vec![None]);
    assert_eq!(
        keyspace.plan(|plan| fences.review(plan).unwrap()).restrictions[0].sources,
        Sources::AllData
    );
    fences.caught_up();
    assert_eq!(keyspace.plan(|plan| fences.review(plan).unwrap()).restrictions, []);
}

#[test]
fn an_unreadable_record_is_an_error_and_not_an_absence() {
    let mut keyspace = Keyspace::new(1, "standby: {}");
    keyspace.lead();
    keyspace.complete_run();
    keyspace.put(&OBJECTS.key(db(1).object()), &json!("damaged"));
    keyspace.plan(|plan| plan.perform(&Duty::KeepStandby(db(1))).unwrap_err());
    assert_eq!(
        keyspace.plan(|plan| plan.read(&COPIES.key((db(1), 2))).unwrap().unwrap().state),
        CopyState::Standby
    );
    keyspace.put(&LOCATIONS.key(db(1)), &json!("damaged"));
    let failure = keyspace.plan(|plan| plan.destination(&db(1), &Task::Standby).unwrap_err());
    assert!(failure.message(&Mask::default()).contains("/smr/location/"));
}

#[test]
fn no_run_starts_beside_one_that_is_lost_and_still_going() {
    let mut keyspace = Keyspace::new(1, "");
    let [lost, next] = [1, 2].map(|number| RunKey { replica: db(1), number, job: "a".to_owned() });
    keyspace.put(&lost.row_key(), &json!({"number": 1, "index": 1, "state": "lost", "nodeId": 1}));
    keyspace.put(&next.row_key(), &json!({"number": 2, "index": 1}));
    assert!(keyspace.plan(|plan| plan.claimable_run(&next).unwrap()).is_none());
    keyspace.plan(|plan| plan.finish_run(&lost, &RunResult::default()).unwrap());
    assert!(keyspace.plan(|plan| plan.claimable_run(&next).unwrap()).is_some());
}
