//! The check that a node passes before it records a volume as its own.
//!
//! The leader sends all replicas that share a new volume to one node. When that node fails, it sends them to another one, while
//! the first node's claim may still be in flight: both would start with an empty volume of the same name. The leader cannot
//! see such a claim, so the claim itself is conditional. It commits only while the replica is assigned to the node, and
//! only if no other node has claimed the volume first.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use smr_keyspace::{ASSIGNMENTS, LOCATIONS, MEMBERS, Row, RowKey, VOLUMES, volume_claim};
use smr_model::{LocatedVolume, ReplicaKey, VolumeClaim, VolumeOrigin};
use smr_state::{KeyValue, RangeOutcome, RangeQuery, Revision, Txn};

/// The result of [`check_claims`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClaimCheck {
    /// The record may be written as a part of this transaction.
    Allowed(Txn),
    /// The replica is no longer assigned to the node.
    Reassigned,
    /// Another node has claimed this volume first.
    Elsewhere(LocatedVolume),
}

/// Checks the claims of a replica on `node` against the keyspace. `read` may be stale: the transaction fails then.
///
/// # Errors
///
/// When `read` fails.
pub fn check_claims<E>(
    replica: &ReplicaKey,
    node: u64,
    claims: &[VolumeClaim],
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
) -> Result<ClaimCheck, E> {
    let key = ASSIGNMENTS.key(replica);
    let (assignment, revision) = get(&key, &read)?;
    let Some(assignment) = assignment.filter(|it| it.node == Some(node)) else {
        return Ok(ClaimCheck::Reassigned);
    };
    let mut txn = Txn::new().when(key.unchanged(revision));
    let mut locks = BTreeMap::new();
    for VolumeClaim { volume, .. } in claims {
        let is_first_use = volume.kind == VolumeOrigin::Volume
            && assignment.unused_volumes.contains(&volume.source);
        if !is_first_use {
            continue;
        }
        // Read before the records: a claim that commits between the two reads then fails the comparison.
        let lock = volume_claim(&volume.source);
        let seen = read(&lock.query())?.kvs.first().map_or(0, |kv| kv.mod_revision);
        match recorded_locations(&volume.source, &read)?.as_slice() {
            [] => drop(locks.entry(lock.to_string()).or_insert((lock, seen))),
            [only] if only.node != node => return Ok(ClaimCheck::Elsewhere(only.clone())),
            // It is on this node, or a `global` or spread object has one on each of several nodes.
            _ => {}
        }
    }
    for (lock, seen) in locks.into_values() {
        txn = txn.when(lock.unchanged(seen)).then(lock.put_raw("{}"));
    }
    Ok(ClaimCheck::Allowed(txn))
}

/// Returns one record of the volume for each member that has it, skipping forgotten ones.
fn recorded_locations<E>(
    source: &str,
    read: &impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
) -> Result<Vec<LocatedVolume>, E> {
    let records = read(&LOCATIONS.query())?.kvs;
    // Volume names need no JSON escaping, so a substring search can skip most records without
    // parsing.
    let mentions = |kv: &&KeyValue| str::from_utf8(&kv.value).is_ok_and(|it| it.contains(source));
    let records = records.iter().filter(mentions).filter_map(|kv| LOCATIONS.decode(kv).ok());
    let by_node: BTreeMap<u64, LocatedVolume> = records
        .flat_map(|record| record.volumes)
        .filter(|volume| volume.kind == VolumeOrigin::Volume && volume.source == source)
        .map(|volume| (volume.node, volume))
        .collect();
    let mut locations = Vec::new();
    for (node, volume) in by_node {
        let (list, _) = get(&VOLUMES.key(node), read)?;
        let listed = list.as_ref().and_then(|list| list.volumes.get(source));
        if listed.is_none_or(|it| !it.is_forgotten)
            && !read(&MEMBERS.key(node).query())?.kvs.is_empty()
        {
            locations.push(volume);
        }
    }
    Ok(locations)
}

/// Returns the value of a row, if it is readable, and its revision.
fn get<V: DeserializeOwned, E>(
    key: &RowKey<V>,
    read: &impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
) -> Result<(Option<V>, Revision), E> {
    let stored = read(&key.query())?.kvs.pop();
    Ok((Row::new(stored.as_ref()).readable(), stored.map_or(0, |kv| kv.mod_revision)))
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_state::{MemoryView, Op};

    use super::*;
    use crate::garbage::tests::write;

    /// Replica `index` belongs on the node with the same number.
    fn replica(index: u32) -> ReplicaKey {
        ReplicaKey::new("shop", "db", index)
    }

    fn volume(node: u32) -> LocatedVolume {
        let volume = json!({"type": "volume", "source": "data", "mountPoint": "/d", "node": node,
            "since": "2026-01-01T00:00:00Z"});
        serde_json::from_value(volume).unwrap()
    }

    fn assign(view: &mut MemoryView, index: u32, node: u64, unused: &[&str]) {
        let assignment = json!({"node": node, "uid": "u", "generation": 1, "unusedVolumes": unused,
            "since": "2026-01-01T00:00:00Z"});
        let put = Op::put(ASSIGNMENTS.path(replica(index)), assignment.to_string());
        write(view, Txn::new().then(put).then(Op::put(MEMBERS.path(node), "{}")));
    }

    fn check(view: &MemoryView, index: u32) -> ClaimCheck {
        let claims = [VolumeClaim { volume: volume(index), movable: false }];
        let read = |query: &RangeQuery| smr_state::range(view, query);
        check_claims(&replica(index), index.into(), &claims, read).unwrap()
    }

    /// Commits a claim that was checked earlier, and returns whether it is recorded.
    fn commit(view: &mut MemoryView, index: u32, check: ClaimCheck) -> bool {
        let ClaimCheck::Allowed(txn) = check else { panic!("{check:?}") };
        let key = LOCATIONS.key(replica(index));
        let record = json!({"volumes": [volume(index)]}).to_string();
        write(view, txn.then(Op::put(key.as_str(), record)));
        !smr_state::range(&*view, &key.query()).unwrap().kvs.is_empty()
    }

    #[test]
    fn one_of_two_nodes_that_claim_a_new_volume_at_once_gets_it() {
        let mut view = MemoryView::new();
        assign(&mut view, 1, 1, &["data"]);
        assign(&mut view, 2, 2, &["data"]);
        let (first, second) = (check(&view, 1), check(&view, 2));
        assert!(commit(&mut view, 1, first));
        assert!(!commit(&mut view, 2, second));
        assert_eq!(check(&view, 2), ClaimCheck::Elsewhere(volume(1)));

        write(&mut view, Txn::new().then(MEMBERS.key(1).delete()));
        let again = check(&view, 2);
        assert!(commit(&mut view, 2, again), "a removed node holds no volume");
    }

    #[test]
    fn a_claim_fails_when_the_replica_has_moved_meanwhile() {
        let mut view = MemoryView::new();
        assign(&mut view, 1, 1, &["data"]);
        let late = check(&view, 1);
        assign(&mut view, 1, 2, &["data"]);
        assert!(!commit(&mut view, 1, late));
        assert_eq!(check(&view, 1), ClaimCheck::Reassigned);
    }

    #[test]
    fn replicas_that_an_older_version_started_keep_a_volume_each() {
        let mut view = MemoryView::new();
        for index in 1..=2 {
            assign(&mut view, index, index.into(), &[]);
            let checked = check(&view, index);
            assert!(commit(&mut view, index, checked));
        }
    }
}
