//! Finds garbage in the keyspace: leftovers of removed nodes and deleted objects, and expired
//! tokens.

use std::{cmp::Reverse, collections::BTreeSet};

use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;
use smr_keyspace::{
    ASSIGNMENTS, EVENT_SLOTS, EVENTS, HEALTH, HISTORY, HOLDS, INSTANCES, LOCATIONS, NODE_SETTINGS,
    NODES, OBJECTS, PAST_RELEASES, RELEASES, REMOVED, RESTARTS, RowKey, STATUSES, TOKENS,
    VOLUME_DATA, VOLUMES,
};
use smr_model::{
    Kind, ObjectKey, ReplicaKey, ReplicaVolumes, ServiceKey, VolumeOrigin, docker_names,
};
use smr_state::{Compare, Op, RangeOutcome, RangeQuery, Revision, Txn};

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
    pub fn of_node<V>(id: u64, key: &RowKey<V>) -> Self {
        Self { compare: REMOVED.key(id).exists(), op: key.delete() }
    }

    /// Deletes a key if it is unchanged since revision `revision`.
    fn unchanged<V>(key: &RowKey<V>, revision: Revision) -> Self {
        Self { compare: key.unchanged(revision), op: key.delete() }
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
    let keys = |query: RangeQuery| Ok::<_, E>(read(&query.keys_only())?.kvs);
    let exists = |query: RangeQuery| Ok::<_, E>(!keys(query)?.is_empty());
    let is_stored = |object: &ObjectKey| exists(OBJECTS.key(object).query());

    let mut removals = Vec::new();
    if !nodes.removed.is_empty() {
        removals.extend(rows_of_removed_nodes(nodes, &read, has_ended)?);
    }

    let (mut deleted, mut last) = (BTreeSet::new(), None::<ObjectKey>);
    for (object, _) in HISTORY.keys(&keys(HISTORY.query())?) {
        // The last version of a deleted secret, configuration or resource is kept for the replicas
        // that still use it. Deleting those removes it.
        if object.kind == Kind::Containers && last.as_ref() != Some(&object) {
            if !is_stored(&object)? {
                deleted.insert(object.clone());
            }
            last = Some(object);
        }
    }
    removals.extend(deleted.into_iter().map(|object| Removal {
        compare: OBJECTS.key(&object).absent(),
        op: HISTORY.under(&object).delete(),
    }));

    // Restart tokens of replicas that no longer exist.
    for kv in &keys(RESTARTS.query())? {
        let Some(replica) = RESTARTS.key_of(kv) else { continue };
        if !is_stored(&replica.object())? && !exists(ASSIGNMENTS.key(&replica).query())? {
            removals.push(Removal::unchanged(&RESTARTS.key(replica), kv.mod_revision));
        }
    }

    // Holds that wait only for deleted objects. The held object may not be stored yet.
    for (held, hold, revision) in HOLDS.readable(&read(&HOLDS.query())?.kvs) {
        let mut is_needed = false;
        for name in hold.into_keys() {
            let (group, name) = name.split_once('/').unwrap_or((&held.group, &name));
            is_needed |= is_stored(&ServiceKey::new(group, name).object())?;
        }
        if !is_needed {
            removals.push(Removal::unchanged(&HOLDS.key(held), revision));
        }
    }

    let locations = read(&LOCATIONS.matching(Some(docker_names::GROUP), None).query())?.kvs;
    let mut of_deleted = Vec::new();
    for (replica, record, revision) in LOCATIONS.readable(&locations) {
        // Other objects may come back under their names.
        let is_named_by_id = docker_names::is_container_key(&replica.object());
        if is_named_by_id && !is_stored(&replica.object())? {
            of_deleted.push((replica, record, revision));
        }
    }
    removals.extend(redundant_locations(of_deleted));

    removals.extend(unlocated_data(&read)?);
    removals.extend(releases_of_removed_projects(&read, now)?);

    for (id, token, revision) in TOKENS.view::<Token>().readable(&read(&TOKENS.query())?.kvs) {
        if now.duration_since(token.expires) > EXPIRED_TOKEN_RETENTION {
            removals.push(Removal::unchanged(&TOKENS.key(id), revision));
        }
    }
    Ok(removals)
}

fn rows_of_removed_nodes<E>(
    nodes: &Nodes,
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
    has_ended: impl Fn(&ReplicaKey, u64) -> bool,
) -> Result<Vec<Removal>, E> {
    let keys = |query: RangeQuery| Ok::<_, E>(read(&query.keys_only())?.kvs);
    let mut removals = Vec::new();
    for table in [HEALTH.view(), NODE_SETTINGS.view(), NODES.view(), INSTANCES, VOLUMES.view()] {
        let ids = table.keys(&keys(table.query())?).into_iter();
        let removed = ids.filter(|id| nodes.removed.contains(id));
        removals.extend(removed.map(|id| Removal::of_node(id, &table.key(id))));
    }
    for (replica, id) in STATUSES.keys(&keys(STATUSES.query())?) {
        if nodes.removed.contains(&id) && !has_ended(&replica, id) {
            removals.push(Removal::of_node(id, &STATUSES.key((replica, id))));
        }
    }

    // Nobody overwrites the events of a removed node, but the last ones may explain its removal.
    // All removed nodes therefore share the size of one ring.
    let mut slots = Vec::new();
    for &id in &nodes.removed {
        slots.extend(keys(EVENTS.under(id).query())?);
    }
    slots.sort_by_key(|kv| Reverse(kv.mod_revision));
    let oldest = EVENTS.keys(slots.get(EVENT_SLOTS as usize..).unwrap_or_default()).into_iter();
    removals.extend(oldest.map(|(id, slot)| Removal::of_node(id, &EVENTS.key((id, slot)))));
    Ok(removals)
}

/// Selects the releases of projects that have no services left.
fn releases_of_removed_projects<E>(
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
    now: Timestamp,
) -> Result<Vec<Removal>, E> {
    /// A large apply stores its release before its services.
    const MIN_AGE: SignedDuration = SignedDuration::from_mins(10);

    let mut removals = Vec::new();
    for (group, release, revision) in RELEASES.readable(&read(&RELEASES.query())?.kvs) {
        let services = OBJECTS.selecting(
            Some(smr_model::DEFAULT_PREFIX),
            Some(Kind::Containers),
            Some(&group),
        );
        let is_empty = read(&services.query().keys_only())?.kvs.is_empty();

        if is_empty && now.duration_since(release.time) > MIN_AGE {
            let current = Removal::unchanged(&RELEASES.key(&group), revision);
            let op = PAST_RELEASES.under(&group).delete();
            removals.extend([Removal { op, ..current.clone() }, current]);
        }
    }
    Ok(removals)
}

/// Selects the records of data that no replica has any more. One with backups stays, so that a
/// container that is created again on the same host path continues them.
fn unlocated_data<E>(
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
) -> Result<Vec<Removal>, E> {
    // A location is older than the record of its data, so it is read second.
    let data = read(&VOLUME_DATA.query())?.kvs;
    let mut located = BTreeSet::new();
    for row in read(&LOCATIONS.query())?.kvs {
        let Ok(record) = LOCATIONS.decode(&row) else { return Ok(Vec::new()) };
        located.extend(record.volumes.into_iter().map(|it| (it.node, it.source)));
    }
    let unused = VOLUME_DATA
        .readable(&data)
        .filter(|(key, data, _)| !data.is_protected() && !located.contains(key));
    Ok(unused
        .map(|(key, _, revision)| Removal::unchanged(&VOLUME_DATA.key(key), revision))
        .collect())
}

/// Selects among the location records of deleted Docker containers. Each `docker run` has a new
/// name, so they would pile up. One record is enough to find a volume, and a host path needs none.
fn redundant_locations(mut records: Vec<(ReplicaKey, ReplicaVolumes, Revision)>) -> Vec<Removal> {
    records.sort_by_key(|(_, _, revision)| Reverse(*revision));
    let mut seen = BTreeSet::new();
    let redundant = records.into_iter().filter_map(|(replica, record, revision)| {
        let count = seen.len();
        let volumes = record.volumes.into_iter().filter(|it| it.kind != VolumeOrigin::Bind);
        seen.extend(volumes.map(|it| (it.source, it.node)));
        (seen.len() == count).then(|| Removal::unchanged(&LOCATIONS.key(replica), revision))
    });
    redundant.collect()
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
        for (key, value) in keys {
            write(&mut view, Txn::new().then(Op::put(key, *value)));
        }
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

    /// Writes `deleted` and then `kept`, and checks that only `kept` remains.
    #[track_caller]
    fn check(kept: &[(String, &str)], deleted: &[(String, &str)], removed: &[u64]) {
        let mut expected: Vec<String> = kept.iter().map(|(key, _)| key.clone()).collect();
        expected.sort();
        assert_eq!(left(&[deleted, kept].concat(), removed), expected);
    }

    #[test]
    fn of_removed_nodes_only_statuses_of_completed_replicas_are_kept() {
        let status = |name, node| (STATUSES.path((ReplicaKey::new("g", name, 1), node)), "{}");
        let kept = [
            (REMOVED.path(2), ""),
            (HEALTH.path(1), "{}"),
            (NODES.path(1), "{}"),
            status("web", 1),
            status("done", 2),
        ];
        let deleted = [
            (HEALTH.path(2), "{}"),
            (NODES.path(2), "{}"),
            (NODE_SETTINGS.path(2), "{}"),
            status("web", 2),
        ];
        check(&kept, &deleted, &[2]);
    }

    #[test]
    fn removed_nodes_together_keep_the_newest_events_of_one_ring() {
        let ring = |node, slots: std::ops::Range<u64>| {
            slots.map(|slot| (EVENTS.path((node, slot)), "[]")).collect::<Vec<_>>()
        };
        let tombstones = [2, 3].map(|id| (REMOVED.path(id), "")).to_vec();
        // The ring of node 3 has wrapped around, and node 20 shares a prefix with node 2.
        let deleted = [ring(3, 100..EVENT_SLOTS), ring(2, 0..10)].concat();
        let newest = [ring(3, 0..100), ring(2, 10..EVENT_SLOTS - 90)].concat();
        check(&[tombstones, newest, ring(20, 0..EVENT_SLOTS)].concat(), &deleted, &[2, 3]);
    }

    #[test]
    fn history_is_deleted_with_its_object_and_old_tokens_after_a_day() {
        let (live, removed) = (
            ObjectKey::new(Kind::Containers, "g", "a"),
            ObjectKey::new(Kind::Containers, "g", "b"),
        );
        let restart = |name| (RESTARTS.path(ReplicaKey::new("g", name, 1)), "x");
        let kept = [
            (OBJECTS.path(&live), "{}"),
            (HISTORY.path((&live, 1)), "{}"),
            (HISTORY.path((ObjectKey::new(Kind::Secret, "g", "deleted"), 1)), "{}"),
            restart("a"),
            (HOLDS.path(("g", "c")), r#"{"a": "u", "b": "u"}"#),
            (HOLDS.path(("g", "unreadable")), "["),
            (TOKENS.path("new"), r#"{"expires": "2026-03-02T01:00:00Z"}"#),
        ];
        let deleted = [
            (HISTORY.path((&removed, 1)), "{}"),
            (HISTORY.path((&removed, 2)), "{}"),
            restart("b"),
            (HOLDS.path(("g", "a")), r#"{"b": "u"}"#),
            (TOKENS.path("old"), r#"{"expires": "2026-03-01T23:00:00Z"}"#),
        ];
        check(&kept, &deleted, &[]);
    }

    #[test]
    fn the_newest_record_of_each_volume_of_deleted_docker_containers_stays() {
        let replica = |at: u64| ReplicaKey::new("docker", at.to_string(), 1);
        let record = |at: u64, kind: &str, source: &str| {
            let volume = serde_json::json!({"type": kind, "source": source, "mountPoint": "/a", "node": 1,
                "since": Timestamp::UNIX_EPOCH});
            let record = serde_json::from_value(serde_json::json!({ "volumes": [volume] }));
            (replica(at), record.unwrap(), at)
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
        assert_eq!(removals, [4, 1].map(|at| Removal::unchanged(&LOCATIONS.key(replica(at)), at)));
    }
}
