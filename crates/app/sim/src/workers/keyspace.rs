//! The cluster's keyspace, and the changes that users and the leader make to it.
//!
//! Every confidential value is a unique word that starts with [`MARK`], so that it is found in any row.

use std::{collections::BTreeSet, ops::RangeInclusive};

use serde_json::{Value, json};
use smr_keyspace::{
    ASSIGNMENTS, HISTORY, LOCATIONS, MEMBERS, NETWORK_CONFIG, NODE_SETTINGS, OBJECTS, STATUSES,
    SUBNETS,
};
use smr_mesh::{Lease, NetworkConfig, PublicKey};
use smr_model::{Kind, ObjectKey, ReplicaKey};
use smr_projection::{Error, Source};
use smr_state::{Command, Commit, KeyRange, KeyValue, Op, RangeQuery, Revision, Txn};

use crate::{Bug, random::Random, replica::State};

/// The ids of the workers. The managers have the lower ones.
pub(super) const WORKERS: RangeInclusive<u64> = 4..=6;
const MARK: &str = "confidential";
const SECRETS: u64 = 4;
pub(super) const TIME: &str = "2026-01-01T00:00:00Z";

pub(super) struct Keyspace {
    state: State,
    pub(super) commits: Vec<Commit>,
    pub(super) bug: Option<Bug>,
}

/// The keyspace at one revision.
pub(super) struct Snapshot<'a>(&'a Keyspace, Revision);

pub(super) fn random_replica(random: &mut Random) -> ReplicaKey {
    let (group, name) = (format!("g{}", random.below(3)), format!("s{}", random.below(2)));
    ReplicaKey::new(&group, &name, random.between(1, 2) as u32)
}

fn secret(number: u64) -> ObjectKey {
    ObjectKey::new(Kind::Secret, "vault", format!("k{number}"))
}

/// Returns the key of the subnet `10.10.NUMBER.0/24`.
pub(super) fn subnet(number: u64) -> String {
    SUBNETS.path(format!("10.10.{number}.0-24"))
}

pub(super) fn lease(node: u64, key: u64) -> String {
    Lease::wireguard(node, [10, 77, 0, node as u8].into(), 51820, PublicKey([key as u8; 32]))
        .to_json()
}

/// Returns a replica's status with an address in the subnet with this number.
pub(super) fn status(replica: &ReplicaKey, node: u64, subnet: u64) -> Value {
    let addresses = json!({"cluster": format!("10.10.{subnet}.2")});
    json!({"key": replica, "node": format!("n{node}"), "nodeId": node, "state": "running", "since": TIME,
           "ready": true, "generation": 1, "addresses": addresses, "serving": addresses})
}

pub(super) fn location(node: u64) -> Value {
    json!({"volumes": [{"type": "volume", "source": "v", "mountPoint": "/v", "node": node, "since": TIME}]})
}

/// Returns the confidential values that occur in these rows.
pub(super) fn confidential_values(rows: &[KeyValue]) -> BTreeSet<String> {
    let words = rows.iter().flat_map(|kv| kv.value.split(|it| !it.is_ascii_alphanumeric()));
    words
        .filter(|it| it.starts_with(MARK.as_bytes()))
        .map(|it| String::from_utf8_lossy(it).into())
        .collect()
}

fn put(key: &str, value: &Value) -> Op {
    Op::put(key, value.to_string())
}

impl Keyspace {
    pub(super) fn new(bug: Option<Bug>) -> Self {
        let mut keyspace = Self { state: State::default(), commits: Vec::new(), bug };
        let overlay =
            NetworkConfig::new("10.10.0.0/16".parse().expect("it is a range"), 24, "wireguard");
        let mut txn = Txn::new().then(NETWORK_CONFIG.put_raw(overlay.to_json()));
        for id in 1..=*WORKERS.end() {
            let member = json!({"id": id, "name": format!("n{id}"), "peer": "", "joined": TIME,
                                "restricted": WORKERS.contains(&id)});
            txn =
                txn.then(put(&MEMBERS.path(id), &member)).then(Op::put(subnet(id), lease(id, id)));
        }
        keyspace.commit(txn);
        keyspace
    }

    pub(super) fn at(&self, revision: Revision) -> Snapshot<'_> {
        Snapshot(self, revision)
    }

    pub(super) fn now(&self) -> Snapshot<'_> {
        self.at(self.state.revision())
    }

    /// Returns the number of commits: one, or none if nothing has changed.
    pub(super) fn commit(&mut self, txn: Txn) -> usize {
        let (_, commits) = self.state.run(&Command::Txn(txn));
        let count = commits.len();
        self.commits.extend(commits);
        count
    }

    /// Makes one change of a user, the leader or an honest node.
    pub(super) fn change(&mut self, random: &mut Random) {
        let (replica, node) = (random_replica(random), random.between(3, *WORKERS.end()));
        let (object, next) = (replica.object(), self.state.revision() + 1);
        let record = self.now().value(&OBJECTS.path(&object));
        let volume = OBJECTS.path(ObjectKey::new(Kind::Volume, "data", format!("v{node}")));
        let sealed = json!({"uid": "u", "definition": {}, "sealed": format!("{MARK}{next}")});
        let (key, value) = match random.below(12) {
            0..=2 => {
                let generation = record["generation"].as_u64().unwrap_or(0) + 1;
                let uid = record["uid"].as_str().map_or_else(|| format!("u{next}"), str::to_owned);
                let mut spec =
                    json!({"uses": random.below(SECRETS), "envs": [format!("A={MARK}v{next}")]});
                for (field, value) in [
                    ("networks", json!([{"name": format!("net{}", random.below(2))}])),
                    ("ports", json!([{"container": "80", "host": "80", "mode": "ingress"}])),
                    ("dependencies", json!([{"group": "g0", "name": "s0"}])),
                ] {
                    if random.chance(250) {
                        spec[field] = value;
                    }
                }
                let definition = json!({"kind": "containers", "spec": spec});
                let record = json!({"uid": uid, "generation": generation, "definition": definition,
                                    "sealed": format!("{MARK}{next}")});
                let history = put(&HISTORY.path((&object, generation)), &record);
                self.commit(Txn::new().then(put(&OBJECTS.path(&object), &record)).then(history));
                return;
            }
            3 if random.chance(300) => {
                let history =
                    Op::DeleteRange { range: HISTORY.under(&object).range(), prev_kv: false };
                self.commit(Txn::new().then(OBJECTS.key(&object).delete()).then(history));
                return;
            }
            3..=6 => {
                let generation = random.between(1, record["generation"].as_u64().unwrap_or(1));
                let uid = record["uid"].as_str().unwrap_or_default();
                (
                    ASSIGNMENTS.path(&replica),
                    json!({"node": node, "uid": uid, "generation": generation, "since": TIME}),
                )
            }
            7 => (STATUSES.path((&replica, node)), status(&replica, node, node)),
            8 => (LOCATIONS.path(&replica), location(node)),
            9 => (OBJECTS.path(secret(random.below(SECRETS))), sealed),
            10 => (volume, json!({"uid": "u", "definition": {"kind": "volume", "spec": {}}})),
            _ => (
                NODE_SETTINGS.path(node),
                json!({"labels": {"io.smr.edge": random.chance(500).to_string()}}),
            ),
        };
        self.commit(Txn::new().then(if random.chance(250) {
            Op::delete(key)
        } else {
            put(&key, &value)
        }));
    }
}

impl Snapshot<'_> {
    pub(super) fn value(&self, key: &str) -> Value {
        let rows = self.rows(KeyRange::key(key)).unwrap_or_default();
        rows.first().and_then(|kv| serde_json::from_slice(&kv.value).ok()).unwrap_or_default()
    }

    fn secret_of(&self, replica: &ReplicaKey, generation: u64) -> Option<String> {
        let record = self.value(&HISTORY.path((&replica.object(), generation)));
        Some(OBJECTS.path(secret(record["definition"]["spec"]["uses"].as_u64()?)))
    }

    /// Returns the confidential values of a node's replicas: those of the object, of their
    /// generations, and of the secrets that these use.
    pub(super) fn needed_by(&self, node: u64) -> BTreeSet<String> {
        let (assignments, mut rows) =
            (self.rows(ASSIGNMENTS.range()).unwrap_or_default(), Vec::new());
        for (replica, it, _) in ASSIGNMENTS.readable(&assignments) {
            let object = OBJECTS.path(replica.object());
            if it.node == Some(node) && self.value(&object)["uid"] == *it.uid {
                let keys = [object, HISTORY.path((&replica.object(), it.generation))];
                for key in keys.into_iter().chain(self.secret_of(&replica, it.generation)) {
                    rows.extend(self.rows(KeyRange::key(&key)).unwrap_or_default());
                }
            }
        }
        confidential_values(&rows)
    }
}

impl Source for Snapshot<'_> {
    fn rows(&self, range: KeyRange) -> Result<Vec<KeyValue>, Error> {
        if self.1 == 0 {
            return Ok(Vec::new());
        }
        let query = RangeQuery { revision: Some(self.1), ..RangeQuery::new(range) };
        let found = smr_state::range(&self.0.state.view, &query);
        found.map(|it| it.kvs).map_err(|error| Error::Unavailable(error.to_string()))
    }

    fn references(
        &self,
        replica: &ReplicaKey,
        generation: u64,
        _: u64,
    ) -> Result<BTreeSet<String>, Error> {
        Ok(match self.0.bug {
            Some(Bug::SendAllSecrets) => (0..SECRETS).map(|it| OBJECTS.path(secret(it))).collect(),
            _ => self.secret_of(replica, generation).into_iter().collect(),
        })
    }
}
