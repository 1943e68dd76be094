//! Transactions.

use std::ops::ControlFlow;

use super::Machine;
use crate::{
    Compare, Error, Event, EventKind, KeyRange, KeyValue, Op, OpResponse, Put, RangeQuery, Refusal,
    Revision, Txn, TxnOutcome, View,
    layout::{current_bounds, decode_current, read_lease},
    read::{check_revision, get, range, range_before, scan},
};

/// The branch taken by a transaction and by each of its nested transactions.
struct BranchPath {
    succeeded: bool,
    nested: Vec<BranchPath>,
}

impl BranchPath {
    fn ops<'t>(&self, txn: &'t Txn) -> &'t [Op] {
        if self.succeeded { &txn.then } else { &txn.otherwise }
    }
}

/// Sets the final revision in the outcome and all nested responses.
fn set_revision(outcome: &mut TxnOutcome, revision: Revision) {
    outcome.revision = revision;
    for response in &mut outcome.responses {
        match response {
            OpResponse::Range(range) => range.revision = revision,
            OpResponse::Txn(nested) => set_revision(nested, revision),
            OpResponse::Put { .. } | OpResponse::DeleteRange { .. } => {}
        }
    }
}

impl<V: View> Machine<'_, V> {
    pub(super) fn txn(&mut self, txn: &Txn) -> Result<TxnOutcome, Error<V::Error>> {
        txn.validate()?;
        let path = self.choose_branches(txn)?;
        self.check_puts(txn, &path)?;
        self.check_reads(txn, &path)?;
        let mut outcome = self.run(txn, &path)?;
        set_revision(&mut outcome, self.outcome_revision());
        Ok(outcome)
    }

    /// Evaluates all compares, including nested ones, before anything is changed.
    fn choose_branches(&self, txn: &Txn) -> Result<BranchPath, Error<V::Error>> {
        let mut succeeded = true;
        for compare in &txn.compares {
            if !self.holds(compare)? {
                succeeded = false;
                break;
            }
        }
        let mut path = BranchPath { succeeded, nested: Vec::new() };
        for op in path.ops(txn) {
            if let Op::Txn(inner) = op {
                path.nested.push(self.choose_branches(inner)?);
            }
        }
        Ok(path)
    }

    /// Rejects puts that require a missing key or lease.
    fn check_puts(&self, txn: &Txn, path: &BranchPath) -> Result<(), Error<V::Error>> {
        let mut nested_paths = path.nested.iter();
        for op in path.ops(txn) {
            match op {
                Op::Put(put) => {
                    if (put.keep_value || put.keep_lease) && get(&self.overlay, &put.key)?.is_none()
                    {
                        return Err(Refusal::KeyNotFound { key: put.key.clone() }.into());
                    }
                    let lease = put.lease;
                    if lease != 0 && !put.keep_lease && read_lease(&self.overlay, lease)?.is_none()
                    {
                        return Err(Refusal::LeaseNotFound { lease }.into());
                    }
                }
                Op::Txn(txn) => {
                    if let Some(path) = nested_paths.next() {
                        self.check_puts(txn, path)?;
                    }
                }
                Op::DeleteRange { .. } | Op::Range(_) => {}
            }
        }
        Ok(())
    }

    /// Rejects reads at compacted or future revisions.
    fn check_reads(&self, txn: &Txn, path: &BranchPath) -> Result<(), Error<V::Error>> {
        let mut nested_paths = path.nested.iter();
        for op in path.ops(txn) {
            match op {
                Op::Range(query) => check_revision(query.revision, &self.meta)?,
                Op::Txn(txn) => {
                    if let Some(path) = nested_paths.next() {
                        self.check_reads(txn, path)?;
                    }
                }
                Op::Put(_) | Op::DeleteRange { .. } => {}
            }
        }
        Ok(())
    }

    fn run(&mut self, txn: &Txn, path: &BranchPath) -> Result<TxnOutcome, Error<V::Error>> {
        let ops = path.ops(txn);
        let mut nested_paths = path.nested.iter();
        let mut responses = Vec::with_capacity(ops.len());
        for op in ops {
            responses.push(match op {
                Op::Put(put) => self.put(put)?,
                Op::DeleteRange { range, prev_kv } => self.delete_range(range, *prev_kv)?,
                Op::Range(query) => self.read(query)?,
                Op::Txn(txn) => match nested_paths.next() {
                    Some(path) => OpResponse::Txn(self.run(txn, path)?),
                    None => continue,
                },
            });
        }
        Ok(TxnOutcome { revision: 0, succeeded: path.succeeded, responses })
    }

    fn holds(&self, compare: &Compare) -> Result<bool, Error<V::Error>> {
        if let KeyRange::Key(key) = &compare.range {
            return Ok(compare.holds(get(&self.overlay, key)?.as_ref()));
        }
        let (start, end) = current_bounds(&compare.range);
        let mut holds = None;
        scan(&self.overlay, &start, &end, |key, value| {
            let held = compare.holds(Some(&decode_current(key, value, false)?));
            holds = Some(held);
            Ok(if held { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
        Ok(holds.unwrap_or_else(|| compare.holds(None)))
    }

    fn put(&mut self, put: &Put) -> Result<OpResponse, Error<V::Error>> {
        let prev = get(&self.overlay, &put.key)?;
        if (put.keep_value || put.keep_lease) && prev.is_none() {
            return Err(Refusal::KeyNotFound { key: put.key.clone() }.into());
        }
        let lease = match &prev {
            Some(prev) if put.keep_lease => prev.lease,
            _ => put.lease,
        };
        if lease != 0 && read_lease(&self.overlay, lease)?.is_none() {
            return Err(Refusal::LeaseNotFound { lease }.into());
        }
        let value = match &prev {
            Some(prev) if put.keep_value => prev.value.clone(),
            _ => put.value.clone(),
        };
        let revision = self.writing_revision();
        let kv = KeyValue {
            key: put.key.clone(),
            value,
            create_revision: prev.as_ref().map_or(revision, |prev| prev.create_revision),
            mod_revision: revision,
            version: prev.as_ref().map_or(0, |prev| prev.version) + 1,
            lease,
        };
        let response = OpResponse::Put { prev: prev.as_ref().filter(|_| put.prev_kv).cloned() };
        self.record(Event { kind: EventKind::Put, kv, prev });
        Ok(response)
    }

    fn delete_range(
        &mut self,
        keys: &KeyRange,
        prev_kv: bool,
    ) -> Result<OpResponse, Error<V::Error>> {
        let found = match keys {
            KeyRange::Key(key) => get(&self.overlay, key)?.into_iter().collect(),
            _ => range(&self.overlay, &RangeQuery::new(keys.clone()))?.kvs,
        };
        for kv in &found {
            self.remove(kv.clone());
        }
        let deleted = found.len() as u64;
        Ok(OpResponse::DeleteRange { deleted, prev: if prev_kv { found } else { Vec::new() } })
    }

    /// Runs a read. At the current revision it sees the transaction's earlier operations.
    fn read(&self, query: &RangeQuery) -> Result<OpResponse, Error<V::Error>> {
        range_before(&self.overlay, query, !self.events.is_empty()).map(OpResponse::Range)
    }
}
