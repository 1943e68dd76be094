//! The state that the controllers share during one leadership term.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

use smr_control::{Control, Report};
use smr_model::{Event, Kind, ObjectKey};
use smr_placement::Nodes;
use smr_store::{Error, Store, Txn, TxnOutcome};
use tokio::sync::{Notify, watch};

use crate::options::Options;

/// State shared by the controllers during one leadership term.
#[derive(Clone)]
pub(crate) struct Term {
    pub(crate) options: Options,
    /// The Raft term. Writes fail once it has ended.
    pub(crate) number: u64,
    /// The current view of the nodes.
    pub(crate) nodes: watch::Sender<Arc<Nodes>>,
    /// Triggers garbage collection.
    pub(crate) gc_trigger: Arc<Notify>,
    /// Nodes whose last ping response reported a full or stalled disk.
    unwritable: Arc<Mutex<BTreeSet<u64>>>,
}

impl Term {
    pub(crate) fn new(options: Options, number: u64) -> Self {
        let nodes = watch::Sender::new(Arc::new(Nodes::default()));
        Self {
            options,
            number,
            nodes,
            gc_trigger: Arc::new(Notify::new()),
            unwritable: Arc::default(),
        }
    }

    /// Records whether a node's disk would allow it to act as leader.
    pub(crate) fn set_can_write(&self, node: u64, can_write: bool) {
        let mut unwritable = self.unwritable.lock().unwrap_or_else(PoisonError::into_inner);
        if can_write {
            unwritable.remove(&node);
        } else {
            unwritable.insert(node);
        }
    }

    /// Returns whether a node could write at its last ping.
    pub(crate) fn can_write(&self, node: u64) -> bool {
        !self.unwritable.lock().unwrap_or_else(PoisonError::into_inner).contains(&node)
    }

    pub(crate) fn control(&self) -> &Control {
        &self.options.control
    }

    pub(crate) fn store(&self) -> &Store {
        self.options.control.store()
    }

    /// Writes as the leader of this term; never forwarded.
    pub(crate) async fn write(&self, txn: Txn) -> Result<TxnOutcome, Error> {
        self.store().txn_local(self.number, txn).await
    }

    /// Emits an event about a node.
    pub(crate) async fn record_event(&self, kind: &str, node: &str, message: String) {
        let mut object = ObjectKey::new(Kind::Custom, "node", node);
        "cluster/v1".clone_into(&mut object.prefix);
        self.record_event_of(kind, object, message).await;
    }

    async fn record_event_of(&self, kind: &str, object: ObjectKey, message: String) {
        let report =
            Report { events: vec![self.event(kind, object, message)], ..Report::default() };
        if let Err(error) = self.control().replicas().report(report).await {
            tracing::warn!(%error, event = kind, "failed to record an event");
        }
    }

    /// Creates an event from this node.
    pub(crate) fn event(&self, kind: &str, object: ObjectKey, message: String) -> Event {
        Event {
            revision: 0,
            kind: kind.to_owned(),
            object,
            time: jiff::Timestamp::now(),
            node: self.control().node_name().to_owned(),
            message,
        }
    }

    /// Returns a node's name for messages, or its id if it is not a member.
    pub(crate) fn name_of(&self, id: u64) -> String {
        let nodes = self.nodes.borrow();
        nodes.members.get(&id).map_or_else(|| format!("node {id}"), |member| member.name.clone())
    }

    /// Waits until the nodes have been loaded. Returns `None` if the term ends first.
    pub(crate) async fn wait_for_nodes(&self) -> Option<watch::Receiver<Arc<Nodes>>> {
        let mut nodes = self.nodes.subscribe();
        nodes.wait_for(|nodes| nodes.is_loaded).await.ok()?;
        nodes.mark_unchanged();
        Some(nodes)
    }
}
