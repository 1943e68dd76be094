//! The store of a restricted worker: a part of the keyspace in memory, with the cluster's revisions.
//!
//! Reads and watches work as on a Raft member, so controllers need not know which of the two they
//! have. Writes and read barriers go to a manager.

use std::{
    collections::VecDeque,
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError, RwLock},
};

use futures_util::future::BoxFuture;
use smr_state::{Command, KeyValue, Machine, MemoryView, Meta, Revision, Txn, TxnOutcome};
use tokio::sync::watch;

use crate::{Error, Leadership, NodeId, StoreStatus, hub::Hub};

/// The number of changes between compactions. The history has at most twice as many.
const KEPT_CHANGES: usize = 128;

/// The manager of a [`Mirror`]. Both methods return once the mirror has reached their revision.
pub trait Upstream: Send + Sync + 'static {
    /// See [`Store::txn`](crate::Store::txn).
    fn txn(&self, txn: Txn) -> BoxFuture<'_, Result<TxnOutcome, Error>>;

    /// See [`Store::barrier`](crate::Store::barrier).
    fn barrier(&self) -> BoxFuture<'_, Result<Revision, Error>>;
}

/// The rows that a worker has received.
pub struct Mirror {
    node_id: NodeId,
    state: RwLock<State>,
    pub(crate) hub: Arc<Hub>,
    pub(crate) leadership: watch::Sender<Leadership>,
    voters: Mutex<Vec<NodeId>>,
    revision: watch::Sender<Revision>,
}

#[derive(Default)]
struct State {
    view: MemoryView,
    meta: Meta,
    /// The revisions in the history.
    changes: VecDeque<Revision>,
    is_closed: bool,
}

impl Mirror {
    /// Creates the empty mirror of a node.
    pub fn new(node_id: NodeId) -> Self {
        Self {
            node_id,
            state: RwLock::default(),
            hub: Arc::new(Hub::new(0)),
            leadership: watch::Sender::default(),
            voters: Mutex::default(),
            revision: watch::Sender::new(0),
        }
    }

    /// Applies the changes up to `revision` at once, unless the mirror has reached it already.
    pub fn apply(&self, revision: Revision, puts: Vec<KeyValue>, deletes: &[String]) {
        let mut guard = self.state.write().unwrap_or_else(PoisonError::into_inner);
        let state = &mut *guard;
        if revision <= state.meta.revision {
            return;
        }
        if !(puts.is_empty() && deletes.is_empty()) {
            state.changes.push_back(revision);
        }
        let compacted = (state.changes.len() >= 2 * KEPT_CHANGES)
            .then(|| state.changes.drain(..KEPT_CHANGES).next_back())
            .flatten();
        let applied = Machine::new(&state.view).and_then(|mut machine| {
            machine.mirror(revision, puts, deletes)?;
            if let Some(revision) = compacted {
                machine.apply(&Command::Compact { revision })?.ok();
            }
            Ok(machine.finish())
        });
        let applied = applied.expect("the machine reads only what it has written to memory");
        for (key, value) in applied.changes {
            match value {
                Some(value) => state.view.insert(key, value),
                None => state.view.remove(&key),
            };
        }
        state.meta = applied.meta;
        self.hub.publish(applied.commits, revision);
        drop(guard);
        self.revision.send_replace(revision);
    }

    /// Subscribes to the revision.
    pub fn revisions(&self) -> watch::Receiver<Revision> {
        self.revision.subscribe()
    }

    /// Returns all rows and their revision.
    pub fn rows(&self) -> smr_state::RangeOutcome {
        let all = smr_state::RangeQuery::new(smr_state::KeyRange::All);
        self.read(|view| smr_state::range(view, &all)).unwrap_or_default()
    }

    /// Records the leader as the manager knows it; `None` without a manager.
    pub fn set_leader(&self, leader: Option<NodeId>) {
        self.leadership.send_if_modified(|it| std::mem::replace(&mut it.leader, leader) != leader);
    }

    /// Records the voters as the manager knows them.
    pub fn set_voters(&self, voters: Vec<NodeId>) {
        *self.voters.lock().unwrap_or_else(PoisonError::into_inner) = voters;
    }

    pub(crate) fn read<T>(
        &self,
        read: impl FnOnce(&MemoryView) -> Result<T, smr_state::Error<Infallible>>,
    ) -> Result<T, Error> {
        let state = self.state.read().unwrap_or_else(PoisonError::into_inner);
        match read(&state.view) {
            _ if state.is_closed => Err(Error::Stopped),
            Ok(value) => Ok(value),
            Err(smr_state::Error::Refused(refusal)) => Err(refusal.into()),
            Err(_) => Err(Error::BadMessage),
        }
    }

    pub(crate) fn meta(&self) -> Meta {
        self.state.read().unwrap_or_else(PoisonError::into_inner).meta
    }

    pub(crate) fn status(&self) -> StoreStatus {
        let Meta { revision, compacted, .. } = self.meta();
        StoreStatus {
            node_id: self.node_id,
            leader: self.leadership.borrow().leader,
            revision,
            compacted,
            voters: self.voters.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            watches: self.hub.len(),
            ..StoreStatus::default()
        }
    }

    pub(crate) fn close(&self) {
        self.state.write().unwrap_or_else(PoisonError::into_inner).is_closed = true;
        self.hub.close();
    }
}
