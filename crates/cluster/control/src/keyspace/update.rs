//! Compare-and-swap: reads rows, decides, and writes only if they have not changed since.

use std::mem::take;

use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use smr_keyspace::{RowKey, decode};
use smr_model::Event;
use smr_planning::TxnPart;
use smr_state::{Compare, KeyValue, Op, Revision, Txn};

use crate::{Control, Error};

/// Maximum attempts for a change that conflicts with concurrent writes.
const MAX_ATTEMPTS: usize = 64;

/// The compares, writes and events of one attempt of [`Control::update`].
#[derive(Debug)]
pub struct Transaction {
    control: Control,
    /// The name of what is changed, for [`Error::Contended`].
    subject: String,
    attempts: usize,
    is_fresh: bool,
    has_conflict: bool,
    start: Revision,
    txn: Txn,
    events: Vec<Event>,
}

impl Control {
    /// Runs `attempt` after a read barrier, and commits what it wrote if it returns `Ok`. If a
    /// compare fails, it starts over, and finally fails with [`Error::Contended`] for `subject`.
    ///
    /// `attempt` is cloned each time, so it cannot change what it captures. With `AsyncFnMut`, the
    /// compiler could not prove that the future is `Send`.
    pub async fn update<T, E: From<Error>>(
        &self,
        subject: &str,
        attempt: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        Transaction::new(self, subject, true).run(attempt).await
    }

    /// Like [`update`](Self::update), but the first attempt reads the local copy without a barrier.
    /// That saves a round trip, but an attempt that writes nothing may have seen stale rows.
    pub async fn update_optimistically<T, E: From<Error>>(
        &self,
        subject: &str,
        attempt: impl AsyncFnOnce(&mut Transaction) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        Transaction::new(self, subject, false).run(attempt).await
    }

    /// Commits operations without compares, and returns the revision.
    pub async fn write(&self, ops: Vec<Op>) -> Result<Revision, Error> {
        Ok(self.store().txn(Txn { then: ops, ..Txn::new() }).await?.revision)
    }
}

impl Transaction {
    /// Reads a row, and requires that it is unchanged, or still absent, at the commit. To read
    /// without that, use [`Control::row`].
    pub fn get<V: DeserializeOwned>(&mut self, key: &RowKey<V>) -> Result<Option<V>, Error> {
        Ok(self.get_raw(key)?.as_ref().map(decode).transpose()?)
    }

    /// Like [`get`](Self::get), without decoding the row.
    pub fn get_raw<V>(&mut self, key: &RowKey<V>) -> Result<Option<KeyValue>, Error> {
        let found = self.control.raw_row(key)?;
        self.require(key.unchanged(found.as_ref().map_or(0, |kv| kv.mod_revision)));
        Ok(found)
    }

    /// Requires that a compare holds at the commit.
    pub fn require(&mut self, compare: Compare) {
        self.txn.compares.push(compare);
    }

    /// Writes a row. Reads of this attempt do not see it.
    pub fn put<V: Serialize>(&mut self, key: &RowKey<V>, value: &V) {
        self.push(key.put(value));
    }

    /// Adds an operation.
    pub fn push(&mut self, op: Op) {
        self.txn.then.push(op);
    }

    /// Adds operations.
    pub fn extend(&mut self, ops: impl IntoIterator<Item = Op>) {
        self.txn.then.extend(ops);
    }

    /// Adds an event, which is stored together with the change.
    pub fn event(&mut self, event: Event) {
        self.events.push(event);
    }

    /// Returns whether there are operations to commit.
    pub fn has_writes(&self) -> bool {
        !self.txn.then.is_empty()
    }

    /// Returns the revision of the local copy before this attempt read anything.
    pub fn start_revision(&self) -> Revision {
        self.start
    }

    /// Returns whether this attempt began with a read barrier.
    pub fn is_fresh(&self) -> bool {
        self.is_fresh
    }

    /// Abandons this attempt, so that another follows. Return the error from it.
    pub fn retry(&mut self) -> Error {
        self.has_conflict = true;
        Error::Contended { key: self.subject.clone() }
    }

    /// Commits now, for an attempt that needs the revision or goes on afterwards. Without writes
    /// and events it checks nothing, and returns the revision of the local copy.
    ///
    /// # Errors
    /// That of [`retry`](Self::retry) if a compare failed.
    pub fn commit(&mut self) -> BoxFuture<'_, Result<Revision, Error>> {
        Box::pin(async move {
            let (mut txn, events) = (take(&mut self.txn), take(&mut self.events));
            if self.has_conflict {
                return Err(self.retry());
            }
            if !events.is_empty() {
                txn.then.push(self.control.event_op(&events).await?);
            }
            if txn.then.is_empty() {
                return Ok(self.control.revision());
            }
            let outcome = self.control.store().txn(txn).await?;
            if outcome.succeeded { Ok(outcome.revision) } else { Err(self.retry()) }
        })
    }

    /// Commits parts, which have their own compares. Returns `None` if there are none.
    pub(crate) async fn commit_parts(
        &mut self,
        parts: Vec<TxnPart>,
    ) -> Result<Option<Revision>, Error> {
        let committed = self.control.commit(parts, None).await?;
        let Some(object) = committed.conflict else { return Ok(committed.revision) };
        self.subject = object;
        Err(self.retry())
    }

    fn new(control: &Control, subject: &str, is_fresh: bool) -> Self {
        Self {
            control: control.clone(),
            subject: subject.to_owned(),
            attempts: 0,
            is_fresh,
            has_conflict: false,
            start: 0,
            txn: Txn::new(),
            events: Vec::new(),
        }
    }

    async fn run<T, E: From<Error>>(
        mut self,
        attempt: impl AsyncFnOnce(&mut Self) -> Result<T, E> + Clone,
    ) -> Result<T, E> {
        loop {
            self.begin().await?;
            let (value, error) = match attempt.clone()(&mut self).await {
                Ok(value) => (value, self.commit().await.err()),
                Err(_) if self.has_conflict => continue,
                Err(error) => return Err(error),
            };
            if !self.has_conflict {
                return error.map_or(Ok(value), |error| Err(error.into()));
            }
        }
    }

    fn begin(&mut self) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            if self.attempts == MAX_ATTEMPTS {
                return Err(self.retry());
            }
            self.is_fresh |= self.attempts > 0;
            self.attempts += 1;
            if self.is_fresh {
                self.control.strict_barrier().await?;
            }
            (self.txn, self.events, self.has_conflict) = (Txn::new(), Vec::new(), false);
            self.start = self.control.revision();
            Ok(())
        })
    }
}
