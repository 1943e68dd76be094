//! The atomic parts of a plan, and the limits of a transaction.

use std::collections::BTreeSet;

use smr_keyspace::{Raw, RowKey};
use smr_model::{Event, ObjectKey};
use smr_state::{Compare, MAX_TXN_BYTES, Op, Revision};

/// Maximum operations per transaction; larger requests use several.
pub const OPS_PER_TXN: usize = 1000;

/// Maximum bytes per transaction, leaving space for its events.
pub const MAX_PART_BYTES: usize = MAX_TXN_BYTES - 256 * 1024;

/// A group of writes that must be committed atomically.
#[derive(Default)]
pub struct TxnPart {
    /// Indexes of its definitions in the request.
    pub indexes: Vec<usize>,
    /// Compares that guard the writes.
    pub compares: Vec<Compare>,
    /// The writes.
    pub ops: Vec<Op>,
    /// Their size.
    pub bytes: usize,
    /// The events that are stored with them.
    pub events: Vec<Event>,
    /// Looked-up objects that the part changes or uses. Parts that share one are merged.
    pub(crate) links: BTreeSet<ObjectKey>,
    /// If the part claims a route: the revision of [`smr_keyspace::ROUTE_CLAIM`] that it was checked at.
    pub route_claim: Option<Revision>,
    /// The groups whose row in [`smr_keyspace::PROJECT_NAMES`] it writes. Later transactions of the
    /// request fail once another apply has written such a row.
    pub claimed_groups: Vec<String>,
}

impl TxnPart {
    /// Creates a part for the object at `path`, last modified at revision `seen`; 0 if it did not
    /// exist.
    pub(crate) fn new(
        path: &RowKey<Raw>,
        seen: Revision,
        ops: Vec<Op>,
        event: Option<Event>,
    ) -> Self {
        Self {
            compares: vec![path.unchanged(seen)],
            bytes: path.len() + ops.iter().map(op_bytes).sum::<usize>(),
            ops,
            events: event.into_iter().collect(),
            ..Self::default()
        }
    }

    /// Creates a part with one operation and no compares.
    pub fn unconditional(op: Op) -> Self {
        let mut part = Self::default();
        part.add([op]);
        part
    }

    /// Adds writes.
    pub fn add(&mut self, ops: impl IntoIterator<Item = Op>) {
        for op in ops {
            self.bytes += op_bytes(&op);
            self.ops.push(op);
        }
    }

    /// Returns the object of its first event.
    pub fn object(&self) -> Option<ObjectKey> {
        self.events.first().map(|event| event.object.clone())
    }

    /// Returns whether the part changes this object.
    pub(crate) fn changes(&self, key: &ObjectKey) -> bool {
        self.events.iter().any(|event| event.object == *key)
    }

    fn merge(mut self, other: Self) -> Self {
        self.indexes.extend(other.indexes);
        self.compares.extend(other.compares);
        self.ops.extend(other.ops);
        self.bytes += other.bytes;
        self.events.extend(other.events);
        self.links.extend(other.links);
        self.route_claim = self.route_claim.or(other.route_claim);
        self
    }

    pub(crate) fn fits(&self) -> bool {
        self.ops.len().max(self.compares.len()) <= OPS_PER_TXN && self.bytes <= MAX_PART_BYTES
    }
}

/// Merges linked parts. Returns `None` if a merged part would exceed the transaction limits.
pub(crate) fn merge_linked(parts: Vec<TxnPart>) -> Option<Vec<TxnPart>> {
    let mut joined: Vec<TxnPart> = Vec::with_capacity(parts.len());
    for part in parts {
        if part.links.is_empty() {
            joined.push(part);
            continue;
        }
        let linked = |it: &TxnPart| !it.links.is_disjoint(&part.links);
        let (linked, others): (Vec<TxnPart>, Vec<TxnPart>) = joined.into_iter().partition(linked);
        joined = others;
        let part = linked.into_iter().fold(part, TxnPart::merge);
        if !part.fits() {
            return None;
        }
        joined.push(part);
    }
    Some(joined)
}

pub(crate) fn op_bytes(op: &Op) -> usize {
    match op {
        Op::Put(put) => put.key.len() + put.value.len(),
        Op::DeleteRange { .. } | Op::Range(_) | Op::Txn(_) => 256,
    }
}

#[cfg(test)]
mod tests {
    use smr_model::Kind;

    use super::*;

    fn part(index: usize, links: &[&str], ops: usize) -> TxnPart {
        let key = ObjectKey::new(Kind::Secret, "g", "n");
        let path = smr_keyspace::OBJECTS.key(&key);
        let event = Event {
            revision: 0,
            kind: String::new(),
            object: key,
            time: jiff::Timestamp::UNIX_EPOCH,
            node: String::new(),
            message: String::new(),
        };
        let ops = vec![path.delete(); ops];
        let links = links.iter().map(|name| ObjectKey::new(Kind::Secret, "g", *name)).collect();
        TxnPart { indexes: vec![index], links, ..TxnPart::new(&path, 1, ops, Some(event)) }
    }

    #[test]
    fn a_secret_and_its_consumers_are_merged_into_one_part() {
        let parts = vec![
            part(0, &["a"], 2),
            part(1, &[], 1),
            part(2, &["b"], 2),
            part(3, &["a", "b"], 3),
            part(4, &["c"], 1),
        ];
        let joined = merge_linked(parts).unwrap();
        let indexes: Vec<_> = joined.iter().map(|part| part.indexes.clone()).collect();
        assert_eq!(indexes, [vec![1], vec![3, 0, 2], vec![4]]);
        assert_eq!(joined[1].ops.len(), 7);
    }

    #[test]
    fn a_part_larger_than_a_transaction_is_rejected() {
        let many = (0..400).map(|index| part(index, &["a"], 3)).collect();
        assert!(merge_linked(many).is_none());
        assert!(merge_linked((0..400).map(|index| part(index, &[], 3)).collect()).is_some());
    }
}
