//! Packs the controller's decisions into transactions within the size limits.

use std::collections::BTreeMap;

use serde::Serialize;
use smr_keyspace::{
    ASSIGNMENTS, OBJECTS, RELEASES, RESTARTS, ROLLOUTS, RowKey, STATUSES, VERDICTS,
};
use smr_model::{
    Assignment, Event, GenerationStatus, ObjectKey, ProjectRelease, ReplicaKey, Rollout, ServiceKey,
};
use smr_state::{Compare, MAX_TXN_BYTES, Op, Revision, Txn};

/// Maximum operations, and compares, per transaction.
const MAX_OPS: usize = 1000;
/// Maximum bytes per transaction, leaving space for its events.
const MAX_BYTES: usize = MAX_TXN_BYTES - 512 * 1024;
/// Maximum events per transaction, so that they fit in that space.
const MAX_EVENTS: usize = 1000;

/// The leader's pending writes, each guarded by compares on its inputs. The writes for one object
/// are committed together as far as they fit in a transaction, and skipped if any of its inputs
/// changed.
#[derive(Debug, Clone, Default)]
pub struct AssignmentBatch {
    objects: BTreeMap<ServiceKey, ObjectWrites>,
}

/// The writes for one object.
#[derive(Debug, Clone, Default)]
struct ObjectWrites {
    /// Compares that guard each of its transactions.
    conditions: Vec<Compare>,
    writes: Vec<Write>,
    events: Vec<Event>,
}

#[derive(Debug, Clone)]
struct Write {
    compare: Option<Compare>,
    op: Op,
    bytes: usize,
}

/// A pending transaction for one object.
#[derive(Debug, Clone, Default)]
pub struct ObjectTxn {
    /// Group and name of the object.
    pub object: ServiceKey,
    /// The writes and their compares.
    pub txn: Txn,
    /// Events to commit with them.
    pub events: Vec<Event>,
    bytes: usize,
}

/// Usage of the transaction limits.
#[derive(Debug, Clone, Copy, Default)]
struct Size {
    ops: usize,
    compares: usize,
    events: usize,
    bytes: usize,
}

impl AssignmentBatch {
    /// Creates an empty batch.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns whether there is nothing to write.
    pub fn is_empty(&self) -> bool {
        self.objects.values().all(|object| object.writes.is_empty() && object.events.is_empty())
    }

    /// Returns whether anything is to be written for an object.
    pub(crate) fn has_writes_for(&self, name: &ServiceKey) -> bool {
        self.objects.get(name).is_some_and(|object| !object.writes.is_empty())
    }

    /// Returns the number of writes.
    pub fn len(&self) -> usize {
        self.objects.values().map(|object| object.writes.len()).sum()
    }

    /// Writes an assignment. `revision` is the revision of the one it replaces, 0 when there was none.
    pub fn put(&mut self, replica: &ReplicaKey, assignment: &Assignment, revision: Revision) {
        self.writes_for(&replica.group, &replica.name).put(
            &ASSIGNMENTS.key(replica),
            assignment,
            revision,
        );
    }

    /// Removes the assignment that was last changed at revision `revision`.
    pub fn delete(&mut self, replica: &ReplicaKey, revision: Revision) {
        let key = ASSIGNMENTS.key(replica);
        self.writes_for(&replica.group, &replica.name).delete(&key, Some(revision));
    }

    /// Writes the rollout of an object. `revision` is the revision of the one it replaces, 0 when there
    /// was none.
    pub fn put_rollout(&mut self, group: &str, name: &str, rollout: &Rollout, revision: Revision) {
        self.writes_for(group, name).put(&ROLLOUTS.key((group, name)), rollout, revision);
    }

    /// Removes the rollout that was last changed at revision `revision`.
    pub fn delete_rollout(&mut self, group: &str, name: &str, revision: Revision) {
        self.writes_for(group, name).delete(&ROLLOUTS.key((group, name)), Some(revision));
    }

    /// Writes a project's release. It has a name that sorts last, so it is committed after the
    /// verdicts that it rests on.
    pub(crate) fn put_release(
        &mut self,
        group: &str,
        release: &ProjectRelease,
        revision: Revision,
    ) {
        self.writes_for(group, "~").put(&RELEASES.key(group), release, revision);
    }

    /// Writes the verdict on a service. Only the leader writes these, so they need no compare.
    pub(crate) fn put_verdict(&mut self, group: &str, name: &str, verdict: &GenerationStatus) {
        let key = VERDICTS.key((group, name));
        let bytes = key.len() + verdict.status.message.len() + size_of::<GenerationStatus>();
        self.writes_for(group, name).writes.push(Write {
            compare: None,
            op: key.put(verdict),
            bytes,
        });
    }

    pub(crate) fn delete_verdict(&mut self, group: &str, name: &str) {
        self.writes_for(group, name).delete(&VERDICTS.key((group, name)), None);
    }

    /// Removes the restart token of a replica that is no longer wanted.
    pub fn delete_restart(&mut self, replica: &ReplicaKey) {
        let key = RESTARTS.key(replica);
        self.writes_for(&replica.group, &replica.name).delete(&key, None);
    }

    /// Removes the status a removed node left.
    pub fn delete_status(&mut self, replica: &ReplicaKey, node: u64) {
        let key = STATUSES.key((replica, node));
        self.writes_for(&replica.group, &replica.name).delete(&key, None);
    }

    /// Makes an object's writes conditional on its revision; 0 means that it must not exist.
    pub fn require(&mut self, object: &ObjectKey, revision: Revision) {
        let compare = OBJECTS.key(object).unchanged(revision);
        self.writes_for(&object.group, &object.name).require(compare);
    }

    /// Makes an object's writes conditional on a compare.
    pub(crate) fn guard(&mut self, object: &ServiceKey, compare: Compare) {
        self.writes_for(&object.group, &object.name).require(compare);
    }

    /// Adds an event to commit with an object's writes.
    pub fn event(&mut self, group: &str, name: &str, event: Event) {
        self.writes_for(group, name).events.push(event);
    }

    fn writes_for(&mut self, group: &str, name: &str) -> &mut ObjectWrites {
        self.objects.entry(ServiceKey::new(group, name)).or_default()
    }

    /// Groups the packs, in order, into as few transactions as possible.
    pub fn into_txn_groups(self) -> Vec<Vec<ObjectTxn>> {
        let mut groups: Vec<Vec<ObjectTxn>> = Vec::new();
        let mut size = Size::default();
        for (object, writes) in self.objects {
            for txn in writes.into_txns(&object) {
                let combined = size.plus(txn.size());
                match groups.last_mut() {
                    Some(group) if combined.fits() => {
                        size = combined;
                        group.push(txn);
                    }
                    _ => {
                        size = txn.size();
                        groups.push(vec![txn]);
                    }
                }
            }
        }
        groups
    }
}

impl ObjectWrites {
    fn put<V: Serialize>(&mut self, key: &RowKey<V>, value: &V, revision: Revision) {
        let op = key.put(value);
        let bytes = 2 * key.len() + if let Op::Put(put) = &op { put.value.len() } else { 0 };
        self.writes.push(Write { compare: Some(key.unchanged(revision)), op, bytes });
    }

    fn delete<V>(&mut self, key: &RowKey<V>, revision: Option<Revision>) {
        let compare = revision.map(|revision| key.unchanged(revision));
        self.writes.push(Write { compare, op: key.delete(), bytes: 2 * key.len() });
    }

    fn require(&mut self, compare: Compare) {
        if !self.conditions.contains(&compare) {
            self.conditions.push(compare);
        }
    }

    /// Splits the writes, in order, into as few packs as possible.
    fn into_txns(self, object: &ServiceKey) -> Vec<ObjectTxn> {
        let Self { conditions, writes, events } = self;
        let start = || ObjectTxn {
            object: object.clone(),
            bytes: conditions.len() * 256,
            txn: Txn { compares: conditions.clone(), ..Txn::new() },
            events: Vec::new(),
        };
        let mut txns = vec![start()];
        for write in writes {
            let full = txns.last().is_none_or(|current| {
                current.txn.then.len() + 1 > MAX_OPS
                    || current.txn.compares.len() + 1 > MAX_OPS
                    || current.bytes + write.bytes > MAX_BYTES
            });
            if full {
                txns.push(start());
            }
            let Some(current) = txns.last_mut() else { continue };
            current.bytes += write.bytes;
            current.txn.compares.extend(write.compare);
            current.txn.then.push(write.op);
        }
        if let Some(last) = txns.last_mut() {
            last.events = events;
            last.events.truncate(MAX_EVENTS);
        }
        txns
    }
}

impl Size {
    fn plus(self, other: Self) -> Self {
        Self {
            ops: self.ops + other.ops,
            compares: self.compares + other.compares,
            events: self.events + other.events,
            bytes: self.bytes + other.bytes,
        }
    }

    fn fits(self) -> bool {
        self.ops <= MAX_OPS
            && self.compares <= MAX_OPS
            && self.events <= MAX_EVENTS
            && self.bytes <= MAX_BYTES
    }
}

impl ObjectTxn {
    fn size(&self) -> Size {
        Size {
            ops: self.txn.then.len(),
            compares: self.txn.compares.len(),
            events: self.events.len(),
            bytes: self.bytes,
        }
    }

    /// Merges two packs into one transaction.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.txn.compares.extend(other.txn.compares);
        self.txn.then.extend(other.txn.then);
        self.events.extend(other.events);
        self.bytes += other.bytes;
        self
    }
}
