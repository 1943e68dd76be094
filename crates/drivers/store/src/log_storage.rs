//! Implements openraft's log storage traits on the write-ahead log.

use std::{fmt::Debug, io, ops::RangeBounds, sync::Arc};

use openraft::{
    EntryPayload, LogState, OptionalSend, RaftLogReader, StorageIOError,
    storage::{LogFlushed, RaftLogStorage},
};
use tokio::sync::oneshot;

use crate::{
    NodeId,
    batch::{Entry, LogId, StorageError, TypeConfig, Vote},
    dir::DataDir,
    wal::Wal,
};

/// Maximum size of the entries in one replication message, unless a single entry is larger. A
/// message must be answered within one heartbeat interval, so a larger one would be resent
/// indefinitely over a slow link.
const MESSAGE_BYTES: usize = 512 * 1024;

/// A cheap handle to the log. openraft uses one for writing and clones for its readers.
#[derive(Debug, Clone)]
pub(crate) struct LogStorage {
    pub(crate) node_id: NodeId,
    pub(crate) wal: Arc<Wal>,
    /// Keeps the directory locked for as long as anything may be written to it.
    pub(crate) _dir: Arc<DataDir>,
}

impl LogStorage {
    /// Runs a log operation and waits until it is durable.
    async fn durable(
        &self,
        start: impl FnOnce(&Wal, Box<dyn FnOnce(io::Result<()>) + Send>),
    ) -> io::Result<()> {
        let (answer, durable) = oneshot::channel();
        start(
            &self.wal,
            Box::new(move |result| {
                let _ = answer.send(result);
            }),
        );
        durable.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed")))
    }
}

impl RaftLogReader<TypeConfig> for LogStorage {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, StorageError> {
        self.wal.entries(range).map_err(|error| StorageIOError::read_logs(&error).into())
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, StorageError> {
        let entries = self.wal.entries_within(start..end, MESSAGE_BYTES);
        entries.map_err(|error| StorageIOError::read_logs(&error).into())
    }
}

impl RaftLogStorage<TypeConfig> for LogStorage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError> {
        let (last_purged_log_id, last_log_id) = self.wal.bounds();
        Ok(LogState { last_purged_log_id, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError> {
        let result = self.durable(|wal, done| wal.save_vote(*vote, done)).await;
        result.map_err(|error| StorageIOError::write_vote(&error).into())
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError> {
        Ok(self.wal.vote())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), StorageError> {
        self.wal.set_committed(committed);
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, StorageError> {
        Ok(self.wal.committed())
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        // The leader's own entries are reported as written at once, so that they are synced while
        // they are being replicated. This is safe because nothing is applied or announced as
        // committed until it is durable locally (`wal`, `transport`, `state_machine`).
        //
        // Membership changes are the exception. If the others adopted a configuration that this
        // node, as the sole voter, then lost in a power failure, no leader could ever be elected
        // again.
        let leader = self.wal.vote().filter(Vote::is_committed).map(|vote| *vote.leader_id());
        let mut proposed = leader.is_some();
        let entries = entries.into_iter().inspect(|entry| {
            proposed &= leader == Some(entry.log_id.leader_id);
            match &entry.payload {
                EntryPayload::Normal(batch) => batch.appending(),
                EntryPayload::Membership(_) => proposed = false,
                EntryPayload::Blank => {}
            }
        });
        let (answer, durable) = oneshot::channel();
        self.wal.append(
            entries,
            Box::new(move |result| {
                let _ = answer.send(result);
            }),
        );
        let proposed = proposed && leader.is_some_and(|leader| leader.node_id == self.node_id);
        let result = match self.wal.failure() {
            Some(failure) => Err(failure),
            None if proposed => Ok(()),
            None => durable.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed"))),
        };
        callback.log_io_completed(result);
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let result = self.durable(|wal, done| wal.truncate(log_id.index, done)).await;
        result.map_err(|error| StorageIOError::write_logs(&error).into())
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError> {
        let result = self.durable(|wal, done| wal.purge(log_id, done)).await;
        result.map_err(|error| StorageIOError::write_logs(&error).into())
    }
}
