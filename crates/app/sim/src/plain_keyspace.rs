//! A keyspace without Raft, for the models of single features. An object's row is its definition.

use jiff::Timestamp;
use serde_json::{Value, json};
use smr_keyspace::{HEALTH, JOB_RUNS, RowKey};
use smr_operations::{Plan, PlanError, Records, RunKey, StoredObject};
use smr_state::{Command, KeyValue, MemoryView, Op, RangeQuery, Txn};

/// The keyspace as one node reads it.
pub(crate) struct Reader<'a>(pub(crate) &'a MemoryView, pub(crate) u64);

impl Records for Reader<'_> {
    fn node_id(&self) -> u64 {
        self.1
    }

    fn node_name(&self) -> &'static str {
        "node"
    }

    fn revision(&self) -> u64 {
        smr_state::meta(self.0).expect("reading an in-memory map cannot fail").revision
    }

    fn range(&self, query: RangeQuery) -> Result<Vec<KeyValue>, PlanError> {
        Ok(rows(self.0, &query))
    }

    fn decode_object(&self, row: &KeyValue) -> Result<StoredObject, PlanError> {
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

pub(crate) fn rows(view: &MemoryView, query: &RangeQuery) -> Vec<KeyValue> {
    smr_state::range(view, query).expect("reading an in-memory map cannot fail").kvs
}

#[derive(Default)]
pub(crate) struct Keyspace {
    pub(crate) view: MemoryView,
    pub(crate) second: u64,
}

impl Keyspace {
    pub(crate) fn now(&self) -> Timestamp {
        Timestamp::from_second(self.second as i64).expect("a run lasts only minutes")
    }

    pub(crate) fn commit(&mut self, txn: Txn) {
        let mut machine = smr_state::Machine::new(&self.view).expect("the map is not damaged");
        let applied = machine.apply(&Command::Txn(txn)).expect("the map is not damaged");
        applied.expect("a plan writes no key twice");
        for (key, value) in machine.finish().changes {
            match value {
                Some(value) => self.view.insert(key, value),
                None => self.view.remove(&key),
            };
        }
    }

    pub(crate) fn put<V>(&mut self, row: &RowKey<V>, value: &Value) {
        self.commit(Txn::new().then(Op::put(row.as_str(), value.to_string())));
    }

    /// Makes a decision of a node, and commits it at once.
    pub(crate) fn plan<T>(&mut self, node: u64, decide: impl FnOnce(&mut Plan<'_>) -> T) -> T {
        let reader = Reader(&self.view, node);
        let mut plan = Plan::new(&reader, self.now());
        let result = decide(&mut plan);
        let txn = plan.into_changes().txn;
        if !txn.then.is_empty() {
            self.commit(txn);
        }
        result
    }

    pub(crate) fn run_keys(&self) -> Vec<RunKey> {
        rows(&self.view, &JOB_RUNS.query()).iter().filter_map(RunKey::from_row).collect()
    }

    pub(crate) fn set_health(&mut self, node: u64, state: &str) {
        self.put(&HEALTH.key(node), &json!({"state": state, "since": self.now()}));
    }
}
