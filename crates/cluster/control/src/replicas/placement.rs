//! Assignments of replicas to nodes. Agents and frontends read them; only the leader writes them, and only
//! within its term.

use std::collections::BTreeMap;

use smr_keyspace::ASSIGNMENTS;
use smr_model::{Assignment, ReplicaKey, ServiceKey};
use smr_placement::{AssignmentBatch, ObjectTxn};
use smr_state::Revision;

use crate::{Error, ReplicasHandle};

/// All assignments with their modification revisions.
pub type Assignments = BTreeMap<ReplicaKey, (Assignment, Revision)>;

/// The result of writing an [`AssignmentBatch`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Written {
    /// Revision of the last transaction that was written; 0 when none was.
    pub revision: Revision,
    /// Group and name of objects whose writes were skipped, fully or in part, because their inputs
    /// changed. The caller must decide on them again.
    pub conflicts: Vec<ServiceKey>,
}

impl ReplicasHandle<'_> {
    /// Returns all assignments and the read revision, from the local copy. Unreadable ones are
    /// logged and skipped.
    pub async fn assignments(self) -> Result<(Revision, Assignments), Error> {
        let found = self.control.scan(ASSIGNMENTS.query())?;
        let rows = ASSIGNMENTS.readable(&found.kvs).map(|(key, it, seen)| (key, (it, seen)));
        Ok((found.revision, rows.collect()))
    }

    /// Writes the leader's decisions. Succeeds only on the leader of `term` (see
    /// `Store::leadership`). Writes whose compares fail are skipped and reported as conflicts.
    pub async fn write_assignments(
        self,
        term: u64,
        batch: AssignmentBatch,
    ) -> Result<Written, Error> {
        let mut written = Written::default();
        for bin in batch.into_txn_groups() {
            if bin.len() > 1 {
                let together = bin.iter().cloned().reduce(ObjectTxn::merge).unwrap_or_default();
                if let Some(revision) = self.write_object_txn(term, together).await? {
                    written.revision = revision;
                    continue;
                }
            }
            // Write each object separately, so that one conflict does not block the others.
            for pack in bin {
                let object = pack.object.clone();
                match self.write_object_txn(term, pack).await? {
                    Some(revision) => written.revision = revision,
                    None => written.conflicts.push(object),
                }
            }
        }
        written.conflicts.sort();
        written.conflicts.dedup();
        Ok(written)
    }

    /// Commits one transaction. Returns `None` if a compare fails.
    async fn write_object_txn(self, term: u64, pack: ObjectTxn) -> Result<Option<Revision>, Error> {
        let mut txn = pack.txn;
        if !pack.events.is_empty() {
            txn.then.push(self.control.event_op(&pack.events).await?);
        }
        if txn.then.is_empty() {
            return Ok(Some(self.control.revision()));
        }
        let outcome = self.control.inner.store.txn_local(term, txn).await?;
        Ok(outcome.succeeded.then_some(outcome.revision))
    }
}
