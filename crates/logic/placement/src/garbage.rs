//! Finds garbage in the keyspace: leftovers of removed nodes and deleted objects, and expired
//! tokens.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use smr_model::{
    Kind, ObjectKey, ReplicaKey, ReplicaVolumes, VolumeOrigin, docker_names, keyspace,
};
use smr_reconcile::Hold;
use smr_state::{CmpOp, Compare, KeyRange, KeyValue, Op, RangeOutcome, RangeQuery, Revision, Txn};

use crate::Nodes;

/// How long an expired join token remains listed.
const EXPIRED_TOKEN_RETENTION: SignedDuration = SignedDuration::from_hours(24);
/// Maximum operations per transaction.
const MAX_OPS: usize = 500;

/// A deletion, guarded by a compare on the state that justified it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Removal {
    compare: Compare,
    op: Op,
}

/// The field of a stored join token that is needed here.
#[derive(Deserialize)]
struct Token {
    expires: Timestamp,
}

impl Removal {
    /// Deletes a key left behind by a removed node.
    pub fn of_node(id: u64, key: String) -> Self {
        Self { compare: Compare::exists(keyspace::removed(id)), op: Op::delete(key) }
    }

    /// Deletes a key if it is unchanged since revision `revision`.
    fn unchanged(key: String, revision: Revision) -> Self {
        let compare = Compare::mod_revision(key.clone(), CmpOp::Equal, revision);
        Self { compare, op: Op::delete(key) }
    }

    /// Groups removals into transactions. A concurrent change fails its transaction, which the next
    /// collection retries.
    pub fn transactions(removals: Vec<Self>) -> Vec<Txn> {
        let txn = |removals: &[Self]| {
            removals
                .iter()
                .cloned()
                .fold(Txn::new(), |txn, removal| txn.when(removal.compare).then(removal.op))
        };
        removals.chunks(MAX_OPS).map(txn).collect()
    }
}

/// Returns all garbage visible through `read`. `has_ended` tells whether a replica has finished on
/// a node and is still assigned to it. Such a status is kept, because it is the only record that
/// prevents a rerun.
///
/// # Errors
///
/// Fails if `read` fails.
pub fn garbage<E>(
    nodes: &Nodes,
    now: Timestamp,
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
    has_ended: impl Fn(&ReplicaKey, u64) -> bool,
) -> Result<Vec<Removal>, E> {
    let keys = |prefix: &str| {
        let found = read(&RangeQuery::prefix(prefix).keys_only())?;
        Ok::<_, E>(found.kvs.into_iter().map(|kv| (kv.key, kv.mod_revision)))
    };
    let exists = |key: String| Ok::<_, E>(!read(&RangeQuery::key(key).keys_only())?.kvs.is_empty());
    let mut removals = Vec::new();
    if !nodes.removed.is_empty() {
        let of_node = [
            keyspace::HEALTH,
            keyspace::NODE_SETTINGS,
            keyspace::NODES,
            keyspace::INSTANCES,
            keyspace::VOLUMES,
        ];
        for prefix in of_node {
            let ids = keys(prefix)?.filter_map(|(key, _)| {
                let id = keyspace::parse_id(prefix, &key)?;
                nodes.removed.contains(&id).then(|| Removal::of_node(id, key))
            });
            removals.extend(ids);
        }
        let statuses = keys(keyspace::STATUSES)?.filter_map(|(key, _)| {
            let (replica, id) = keyspace::parse_status(&key)?;
            let is_orphaned = nodes.removed.contains(&id) && !has_ended(&replica, id);
            is_orphaned.then(|| Removal::of_node(id, key))
        });
        removals.extend(statuses);
    }
    let (mut deleted, mut last) = (BTreeSet::new(), None::<ObjectKey>);
    for (key, _) in keys(keyspace::HISTORY)? {
        let Some((object, _)) = keyspace::parse_history(&key) else { continue };
        // The last version of a deleted secret, configuration or resource is kept for the replicas
        // that still use it. Deleting those removes it.
        if object.kind == Kind::Containers && last.as_ref() != Some(&object) {
            if !exists(keyspace::object(&object))? {
                deleted.insert(object.clone());
            }
            last = Some(object);
        }
    }
    removals.extend(deleted.into_iter().map(|object| Removal {
        compare: Compare::absent(keyspace::object(&object)),
        op: Op::delete_range(KeyRange::prefix(keyspace::history_of(&object))),
    }));
    // Restart tokens of replicas that no longer exist.
    for (key, revision) in keys(keyspace::RESTARTS)? {
        let Some(replica) = keyspace::parse_restart(&key) else { continue };
        if !exists(keyspace::object(&replica.object()))? && !exists(keyspace::assignment(&replica))?
        {
            removals.push(Removal::unchanged(key, revision));
        }
    }
    // Holds that wait only for deleted objects. The held object may not be stored yet.
    for kv in read(&RangeQuery::prefix(keyspace::HOLDS))?.kvs {
        let Some(held) = keyspace::parse_hold(&kv.key) else { continue };
        let mut is_needed = false;
        for name in crate::parse::<Hold>(&kv).unwrap_or_default().into_keys() {
            is_needed |= exists(keyspace::object(&ObjectKey { name, ..held.clone() }))?;
        }
        if !is_needed {
            removals.push(Removal::unchanged(kv.key, kv.mod_revision));
        }
    }
    let locations = format!("{}{}/", keyspace::LOCATIONS, docker_names::GROUP);
    let mut of_deleted = Vec::new();
    for kv in read(&RangeQuery::prefix(locations))?.kvs {
        let Some(replica) = keyspace::parse_location(&kv.key) else { continue };
        // Other objects may come back under their names.
        let is_named_by_id = smr_model::docker_names::is_container_key(&replica.object());
        if is_named_by_id && !exists(keyspace::object(&replica.object()))? {
            of_deleted.push(kv);
        }
    }
    removals.extend(redundant_locations(of_deleted));
    for kv in read(&RangeQuery::prefix(keyspace::TOKENS))?.kvs {
        let token = serde_json::from_slice::<Token>(&kv.value);
        if token.is_ok_and(|token| now.duration_since(token.expires) > EXPIRED_TOKEN_RETENTION) {
            removals.push(Removal::unchanged(kv.key, kv.mod_revision));
        }
    }
    Ok(removals)
}

/// Selects among the location records of deleted Docker containers. Each `docker run` has a new
/// name, so they would pile up. One record is enough to find a volume, and a host path needs none.
fn redundant_locations(mut records: Vec<KeyValue>) -> Vec<Removal> {
    records.sort_by_key(|kv| std::cmp::Reverse(kv.mod_revision));
    let mut seen = BTreeSet::new();
    records.retain(|kv| {
        let Some(record) = crate::parse::<ReplicaVolumes>(kv) else { return false };
        let count = seen.len();
        let volumes = record.volumes.into_iter().filter(|it| it.kind != VolumeOrigin::Bind);
        seen.extend(volumes.map(|it| (it.source, it.node)));
        seen.len() == count
    });
    records.into_iter().map(|kv| Removal::unchanged(kv.key, kv.mod_revision)).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use smr_state::{Command, Machine, MemoryView};

    use super::*;

    pub(crate) fn write(view: &mut MemoryView, txn: Txn) {
        let mut machine = Machine::new(&*view).unwrap();
        machine.apply(&Command::Txn(txn)).unwrap().unwrap();
        for (key, value) in machine.finish().changes {
            match value {
                Some(value) => drop(view.insert(key, value)),
                None => drop(view.remove(&key)),
            }
        }
    }

    /// Returns the keys that remain after garbage collection.
    fn left(keys: &[(String, &str)], removed: &[u64]) -> Vec<String> {
        let mut view = MemoryView::new();
        let put = |txn: Txn, (key, value): &(String, &str)| txn.then(Op::put(key, *value));
        write(&mut view, keys.iter().fold(Txn::new(), put));
        let mut nodes = Nodes::default();
        nodes.removed.extend(removed);
        let now = "2026-03-03T00:00:00Z".parse().unwrap();
        let read = |query: &RangeQuery| smr_state::range(&view, query);
        let has_ended = |replica: &ReplicaKey, _| replica.name == "done";
        let found = garbage(&nodes, now, read, has_ended).unwrap();
        for txn in Removal::transactions(found) {
            write(&mut view, txn);
        }
        let all = smr_state::range(&view, &RangeQuery::prefix("/")).unwrap().kvs;
        all.into_iter().map(|kv| kv.key).collect()
    }

    #[track_caller]
    fn check(kept: &[(String, &str)], deleted: &[(String, &str)], removed: &[u64]) {
        let mut expected: Vec<String> = kept.iter().map(|(key, _)| key.clone()).collect();
        expected.sort();
        assert_eq!(left(&[kept, deleted].concat(), removed), expected);
    }

    #[test]
    fn of_removed_nodes_only_statuses_of_completed_replicas_are_kept() {
        let status = |name, node| (keyspace::status(&ReplicaKey::new("g", name, 1), node), "{}");
        let kept = [
            (keyspace::removed(2), ""),
            (keyspace::health(1), "{}"),
            (keyspace::node(1), "{}"),
            status("web", 1),
            status("done", 2),
        ];
        let deleted = [
            (keyspace::health(2), "{}"),
            (keyspace::node(2), "{}"),
            (keyspace::node_settings(2), "{}"),
            status("web", 2),
        ];
        check(&kept, &deleted, &[2]);
    }

    #[test]
    fn history_is_deleted_with_its_object_and_old_tokens_after_a_day() {
        let (live, removed) = (
            ObjectKey::new(Kind::Containers, "g", "a"),
            ObjectKey::new(Kind::Containers, "g", "b"),
        );
        let restart = |name| (keyspace::restart(&ReplicaKey::new("g", name, 1)), "x");
        let kept = [
            (keyspace::object(&live), "{}"),
            (keyspace::history(&live, 1), "{}"),
            (keyspace::history(&ObjectKey::new(Kind::Secret, "g", "deleted"), 1), "{}"),
            restart("a"),
            (keyspace::hold("g", "c"), r#"{"a": "u", "b": "u"}"#),
            (keyspace::token("new"), r#"{"expires": "2026-03-02T01:00:00Z"}"#),
        ];
        let deleted = [
            (keyspace::history(&removed, 1), "{}"),
            (keyspace::history(&removed, 2), "{}"),
            restart("b"),
            (keyspace::hold("g", "a"), r#"{"b": "u"}"#),
            (keyspace::token("old"), r#"{"expires": "2026-03-01T23:00:00Z"}"#),
        ];
        check(&kept, &deleted, &[]);
    }

    #[test]
    fn the_newest_record_of_each_volume_of_deleted_docker_containers_stays() {
        let record = |mod_revision: u64, kind: &str, source: &str| {
            let volume = serde_json::json!({"type": kind, "source": source, "mountPoint": "/a", "node": 1,
                "since": Timestamp::UNIX_EPOCH});
            let value = serde_json::json!({ "volumes": [volume] }).to_string().into_bytes();
            KeyValue { key: mod_revision.to_string(), value, mod_revision, ..KeyValue::default() }
        };
        let records = [
            (1, "volume", "a"),
            (2, "volume", "b"),
            (3, "volume", "a"),
            (4, "bind", "/srv"),
            (5, "image", "c.d"),
        ];
        let removals =
            redundant_locations(records.map(|(at, kind, source)| record(at, kind, source)).into());
        assert_eq!(removals, [4, 1].map(|at| Removal::unchanged(at.to_string(), at)));
    }
}
