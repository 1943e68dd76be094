//! Transactions: compares, then-operations, else-operations.

use std::{collections::BTreeSet, fmt};

use serde::{Deserialize, Serialize};

use crate::{KeyRange, KeyValue, LeaseId, RangeOutcome, RangeQuery, Refusal, Revision};

/// Maximum key length in bytes.
pub const MAX_KEY_BYTES: usize = 4096;
/// Maximum total size of the keys and values in a transaction, in bytes.
pub const MAX_TXN_BYTES: usize = 2 * 1024 * 1024;
/// Maximum number of compares, then-operations or else-operations in a transaction. If it has
/// nested transactions, this also limits the total across all levels.
pub const MAX_TXN_OPS: usize = 1024;
/// Maximum nesting depth of transactions.
pub const MAX_TXN_DEPTH: usize = 64;

/// A transaction: runs `then` if every compare holds, else `otherwise`, atomically at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Txn {
    /// Conditions; an empty list always holds.
    pub compares: Vec<Compare>,
    /// Operations run when every compare holds.
    pub then: Vec<Op>,
    /// Operations run when a compare does not hold.
    pub otherwise: Vec<Op>,
}

impl Txn {
    /// Creates an empty transaction.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compares.push(compare);
        self
    }

    /// Adds an operation to run if all conditions hold.
    #[must_use]
    pub fn then(mut self, op: Op) -> Self {
        self.then.push(op);
        self
    }

    /// Adds an operation to run if any condition fails.
    #[must_use]
    pub fn or_else(mut self, op: Op) -> Self {
        self.otherwise.push(op);
        self
    }

    /// Checks limits and duplicate keys: everything that does not depend on the keyspace.
    pub fn validate(&self) -> Result<(), Refusal> {
        for count in [self.compares.len(), self.then.len(), self.otherwise.len()] {
            check_count(count)?;
        }
        if self.then.iter().chain(&self.otherwise).any(|op| matches!(op, Op::Txn(_))) {
            check_count(self.count(MAX_TXN_DEPTH))?;
        }
        let bytes = self.size_bytes();
        if bytes > MAX_TXN_BYTES {
            return Err(Refusal::TooLarge { bytes, limit: MAX_TXN_BYTES });
        }
        for branch in [&self.then, &self.otherwise] {
            Writes::collect(branch)?;
        }
        Ok(())
    }

    /// Returns the total size of all keys and values in bytes.
    pub fn size_bytes(&self) -> usize {
        let compares = self.compares.iter().map(Compare::size_bytes);
        let ops = self.then.iter().chain(&self.otherwise).map(Op::size_bytes);
        compares.chain(ops).sum()
    }

    /// Counts compares and operations, including nested ones. Returns a number above the limit if
    /// the nesting is deeper than `depth`.
    fn count(&self, depth: usize) -> usize {
        let Some(depth) = depth.checked_sub(1) else { return MAX_TXN_OPS + 1 };
        let ops = self.then.iter().chain(&self.otherwise).map(|op| match op {
            Op::Txn(txn) => 1 + txn.count(depth),
            Op::Put(_) | Op::DeleteRange { .. } | Op::Range(_) => 1,
        });
        self.compares.len() + ops.sum::<usize>()
    }
}

fn check_count(count: usize) -> Result<(), Refusal> {
    if count > MAX_TXN_OPS {
        return Err(Refusal::TooManyOps { count, limit: MAX_TXN_OPS });
    }
    Ok(())
}

/// The keys that a branch may change. Both branches of a nested transaction count, because either
/// may run.
struct Writes<'a> {
    puts: BTreeSet<&'a str>,
    deletes: Vec<&'a KeyRange>,
}

impl<'a> Writes<'a> {
    /// Collects the writes of a branch and rejects it if it changes a key twice. As in etcd, a
    /// nested transaction may delete a key that an earlier sibling wrote.
    fn collect(ops: &'a [Op]) -> Result<Self, Refusal> {
        let mut all = Self { puts: BTreeSet::new(), deletes: Vec::new() };
        all.deletes.extend(ops.iter().filter_map(|op| match op {
            Op::DeleteRange { range, .. } => Some(range),
            _ => None,
        }));
        for op in ops {
            let Op::Txn(txn) = op else { continue };
            let then = Self::collect(&txn.then)?;
            let otherwise = Self::collect(&txn.otherwise)?;
            let before = all.puts.clone();
            for key in then.puts.iter().chain(&otherwise.puts) {
                if before.contains(key) || all.deleted(key) {
                    return Err(Refusal::DuplicateKey { key: (*key).to_owned() });
                }
                all.puts.insert(key);
            }
            all.deletes.extend(then.deletes);
            all.deletes.extend(otherwise.deletes);
        }
        for op in ops {
            let Op::Put(put) = op else { continue };
            if put.key.is_empty() {
                return Err(Refusal::EmptyKey);
            }
            if put.key.len() > MAX_KEY_BYTES {
                return Err(Refusal::KeyTooLong { bytes: put.key.len(), limit: MAX_KEY_BYTES });
            }
            if all.deleted(&put.key) || !all.puts.insert(put.key.as_str()) {
                return Err(Refusal::DuplicateKey { key: put.key.clone() });
            }
        }
        Ok(all)
    }

    fn deleted(&self, key: &str) -> bool {
        self.deletes.iter().any(|range| range.contains(key))
    }
}

/// A comparison operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum CmpOp {
    /// The stored value equals the operand.
    Equal,
    /// The stored value differs from the operand.
    NotEqual,
    /// The stored value is less than the operand.
    Less,
    /// The stored value is greater than the operand.
    Greater,
}

impl CmpOp {
    fn holds<T: Ord + ?Sized>(self, stored: &T, wanted: &T) -> bool {
        match self {
            Self::Equal => stored == wanted,
            Self::NotEqual => stored != wanted,
            Self::Less => stored < wanted,
            Self::Greater => stored > wanted,
        }
    }
}

/// The field to compare, with the operand.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Target {
    /// [`KeyValue::version`]; 0 for a key that does not exist.
    Version(u64),
    /// [`KeyValue::create_revision`]; 0 for a key that does not exist.
    CreateRevision(Revision),
    /// [`KeyValue::mod_revision`]; 0 for a key that does not exist.
    ModRevision(Revision),
    /// [`KeyValue::value`]; never holds for a key that does not exist.
    Value(#[serde(with = "serde_bytes")] Vec<u8>),
    /// [`KeyValue::lease`]; 0 for a key that does not exist.
    Lease(LeaseId),
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(n) => write!(f, "Version({n})"),
            Self::CreateRevision(n) => write!(f, "CreateRevision({n})"),
            Self::ModRevision(n) => write!(f, "ModRevision({n})"),
            Self::Value(value) => write!(f, "Value({} bytes)", value.len()),
            Self::Lease(n) => write!(f, "Lease({n})"),
        }
    }
}

/// A condition on one key or on every key of a range.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compare {
    /// The key or range to compare. For a range, the condition must hold for every existing key; a
    /// range without keys is compared like a missing key.
    pub range: KeyRange,
    /// The comparison operator.
    pub op: CmpOp,
    /// The field and the operand.
    pub target: Target,
}

impl Compare {
    /// Compares the number of writes since creation.
    pub fn version(key: impl Into<String>, op: CmpOp, version: u64) -> Self {
        Self { range: KeyRange::key(key), op, target: Target::Version(version) }
    }

    /// Compares the revision of creation.
    pub fn create_revision(key: impl Into<String>, op: CmpOp, revision: Revision) -> Self {
        Self { range: KeyRange::key(key), op, target: Target::CreateRevision(revision) }
    }

    /// Compares the revision of the last change.
    pub fn mod_revision(key: impl Into<String>, op: CmpOp, revision: Revision) -> Self {
        Self { range: KeyRange::key(key), op, target: Target::ModRevision(revision) }
    }

    /// Compares the value.
    pub fn value(key: impl Into<String>, op: CmpOp, value: impl Into<Vec<u8>>) -> Self {
        Self { range: KeyRange::key(key), op, target: Target::Value(value.into()) }
    }

    /// Compares the lease.
    pub fn lease(key: impl Into<String>, op: CmpOp, lease: LeaseId) -> Self {
        Self { range: KeyRange::key(key), op, target: Target::Lease(lease) }
    }

    /// Creates a condition that the key does not exist.
    pub fn absent(key: impl Into<String>) -> Self {
        Self::create_revision(key, CmpOp::Equal, 0)
    }

    /// Creates a condition that the key exists.
    pub fn exists(key: impl Into<String>) -> Self {
        Self::create_revision(key, CmpOp::Greater, 0)
    }

    /// Applies the same condition to every key of `range`.
    #[must_use]
    pub fn over(mut self, range: KeyRange) -> Self {
        self.range = range;
        self
    }

    /// Returns whether the condition holds for the stored key (`None` if it does not exist).
    pub fn holds(&self, stored: Option<&KeyValue>) -> bool {
        let number = |field: fn(&KeyValue) -> u64| stored.map_or(0, field);
        match &self.target {
            Target::Version(wanted) => self.op.holds(&number(|kv| kv.version), wanted),
            Target::CreateRevision(wanted) => {
                self.op.holds(&number(|kv| kv.create_revision), wanted)
            }
            Target::ModRevision(wanted) => self.op.holds(&number(|kv| kv.mod_revision), wanted),
            Target::Lease(wanted) => self.op.holds(&number(|kv| kv.lease), wanted),
            Target::Value(wanted) => {
                stored.is_some_and(|kv| self.op.holds(kv.value.as_slice(), wanted.as_slice()))
            }
        }
    }

    fn size_bytes(&self) -> usize {
        let value = if let Target::Value(value) = &self.target { value.len() } else { 0 };
        range_bytes(&self.range) + value
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Op {
    /// Writes a key.
    Put(Put),
    /// Removes every key of a range.
    DeleteRange {
        /// Keys to remove.
        range: KeyRange,
        /// Whether the removed keys are returned.
        prev_kv: bool,
    },
    /// Reads a range. Sees earlier operations of the same transaction.
    Range(RangeQuery),
    /// A nested transaction. Its compares see the keyspace as it was before the outermost
    /// transaction.
    Txn(Box<Txn>),
}

/// A write of one key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// Key to write, not empty.
    pub key: String,
    /// New value.
    #[serde(with = "serde_bytes")]
    pub value: Vec<u8>,
    /// Lease to attach the key to, or 0 for none.
    pub lease: LeaseId,
    /// Whether to return the previous key-value pair.
    pub prev_kv: bool,
    /// Keeps the stored value and ignores `value`; the key must exist.
    pub keep_value: bool,
    /// Keeps the stored lease and ignores `lease`; the key must exist.
    pub keep_lease: bool,
}

impl fmt::Debug for Put {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Put")
            .field("key", &self.key)
            .field("value_bytes", &self.value.len())
            .field("lease", &self.lease)
            .finish_non_exhaustive()
    }
}

impl Op {
    /// Writes `value` to `key` without a lease.
    pub fn put(key: impl Into<String>, value: impl Into<Vec<u8>>) -> Self {
        Self::put_leased(key, value, 0)
    }

    /// Writes `value` to `key` and attaches it to `lease`.
    pub fn put_leased(key: impl Into<String>, value: impl Into<Vec<u8>>, lease: LeaseId) -> Self {
        Self::Put(Put {
            key: key.into(),
            value: value.into(),
            lease,
            prev_kv: false,
            keep_value: false,
            keep_lease: false,
        })
    }

    /// Removes `key`.
    pub fn delete(key: impl Into<String>) -> Self {
        Self::delete_range(KeyRange::key(key))
    }

    /// Removes every key of `range`.
    pub fn delete_range(range: KeyRange) -> Self {
        Self::DeleteRange { range, prev_kv: false }
    }

    /// Reads `key`.
    pub fn get(key: impl Into<String>) -> Self {
        Self::Range(RangeQuery::key(key))
    }

    /// Reads `query`.
    pub fn range(query: RangeQuery) -> Self {
        Self::Range(query)
    }

    /// Runs `txn` as a nested transaction.
    pub fn txn(txn: Txn) -> Self {
        Self::Txn(Box::new(txn))
    }

    fn size_bytes(&self) -> usize {
        match self {
            Self::Put(put) => put.key.len() + put.value.len(),
            Self::DeleteRange { range, .. } => range_bytes(range),
            Self::Range(query) => range_bytes(&query.range),
            Self::Txn(txn) => txn.size_bytes(),
        }
    }
}

fn range_bytes(range: &KeyRange) -> usize {
    match range {
        KeyRange::Key(key) | KeyRange::Prefix(key) | KeyRange::From(key) => key.len(),
        KeyRange::Range { start, end } => start.len() + end.len(),
        KeyRange::All => 0,
    }
}

/// The response to one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpResponse {
    /// Response to [`Op::Put`].
    Put {
        /// The previous key-value pair, if it was requested and existed.
        prev: Option<KeyValue>,
    },
    /// Response to [`Op::DeleteRange`].
    DeleteRange {
        /// Number of removed keys.
        deleted: u64,
        /// The deleted key-value pairs, if requested.
        prev: Vec<KeyValue>,
    },
    /// Response to [`Op::Range`].
    Range(RangeOutcome),
    /// Response to [`Op::Txn`].
    Txn(TxnOutcome),
}

/// The result of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnOutcome {
    /// Revision of the keyspace after the transaction; its own revision if it changed anything.
    pub revision: Revision,
    /// Whether every compare held.
    pub succeeded: bool,
    /// Responses to the operations of the executed branch, in order.
    pub responses: Vec<OpResponse>,
}
