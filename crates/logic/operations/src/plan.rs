//! One decision: what it reads from the local keyspace, and the transaction that it results in.

use std::{cell::OnceCell, collections::BTreeMap, error::Error, rc::Rc};

use jiff::Timestamp;
use serde::{Serialize, de::DeserializeOwned};
use smr_keyspace::{DecodeError, LOCATIONS, OBJECTS, RowKey, decode};
use smr_model::{Definition, Event, ObjectKey, ReplicaKey, ReplicaVolumes};
use smr_scheduler::Cluster;
use smr_state::{Compare, KeyValue, RangeQuery, Revision, Txn};

pub(crate) type Result<T = ()> = std::result::Result<T, PlanError>;

/// A node's copy of the keyspace.
pub trait Records {
    /// Returns the id of this node.
    fn node_id(&self) -> u64;
    /// Returns the name of this node.
    fn node_name(&self) -> &str;
    /// Returns the revision of the copy.
    fn revision(&self) -> Revision;
    /// Reads rows.
    fn range(&self, query: RangeQuery) -> Result<Vec<KeyValue>>;
    /// Decrypts the row of an object, or of one of its generations.
    fn decode_object(&self, row: &KeyValue) -> Result<StoredObject>;
    /// Signs a text with a key that no restricted worker has.
    fn sign(&self, text: &str) -> String;
    /// Returns whether a manager of this cluster has made this signature.
    fn verifies(&self, text: &str, signature: &str) -> bool {
        self.sign(text) == signature
    }
}

/// The current version of an object.
#[derive(Debug, Clone)]
pub struct StoredObject {
    /// Distinguishes it from an earlier object with the same name.
    pub uid: String,
    /// Counts its changes.
    pub generation: u64,
    /// Its definition.
    pub definition: Definition,
}

/// Why a [`Plan`] has no result.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    /// The request would lose data, or cannot work now.
    #[error("{message}; {hint}")]
    Refused {
        /// Why not.
        message: String,
        /// What to do instead.
        hint: String,
    },
    /// An argument is invalid.
    #[error("`{name}` cannot be `{value}`")]
    Parameter {
        /// Its name.
        name: &'static str,
        /// Its value.
        value: String,
        /// What it may be.
        allowed: String,
    },
    /// A row has changed between two reads. Plan again.
    #[error("a record has changed meanwhile")]
    Conflict,
    /// A node must be chosen. Plan again with [`Plan::with_cluster`], which is costly to provide.
    #[error("the scheduler's view is missing")]
    NeedsCluster,
    /// A row is damaged.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The error of [`Records`].
    #[error(transparent)]
    Read(Box<dyn Error + Send + Sync>),
}

pub(crate) fn refused<T>(message: impl Into<String>, hint: impl Into<String>) -> Result<T> {
    Err(PlanError::Refused { message: message.into(), hint: hint.into() })
}

/// Turns a refusal into `None`, for a caller that has another way.
pub(crate) fn unless_refused<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(PlanError::Refused { .. }) => Ok(None),
        other => other.map(Some),
    }
}

/// What a [`Plan`] wants stored together.
#[derive(Debug, Default)]
pub struct Changes {
    /// The writes, and the compares that they depend on.
    pub txn: Txn,
    /// The events about them.
    pub events: Vec<Event>,
}

/// A decision in the making. It does not read its own writes. After an error, drop it.
pub struct Plan<'a> {
    pub(crate) records: &'a dyn Records,
    pub(crate) now: Timestamp,
    /// The revision before anything was read.
    pub(crate) start: Revision,
    pub(crate) cluster: Option<&'a Cluster>,
    pub(crate) actor: &'a str,
    locations: OnceCell<Rc<BTreeMap<ReplicaKey, ReplicaVolumes>>>,
    changes: Changes,
}

impl<'a> Plan<'a> {
    /// Begins a decision of the node itself.
    pub fn new(records: &'a dyn Records, now: Timestamp) -> Self {
        Self {
            records,
            now,
            start: records.revision(),
            cluster: None,
            actor: records.node_name(),
            locations: OnceCell::new(),
            changes: Changes::default(),
        }
    }

    /// Names this user in its events.
    #[must_use]
    pub fn by(self, actor: &'a str) -> Self {
        Self { actor, ..self }
    }

    /// Adds the scheduler's view, which is needed to choose a target node.
    #[must_use]
    pub fn with_cluster(self, cluster: &'a Cluster) -> Self {
        Self { cluster: Some(cluster), ..self }
    }

    /// Returns the transaction and the events to store.
    pub fn into_changes(self) -> Changes {
        self.changes
    }

    pub(crate) fn read_raw<V>(&self, key: &RowKey<V>) -> Result<Option<KeyValue>> {
        Ok(self.records.range(key.query())?.pop())
    }

    pub(crate) fn row_exists<V>(&self, key: &RowKey<V>) -> Result<bool> {
        Ok(!self.records.range(key.query().keys_only())?.is_empty())
    }

    pub(crate) fn read<V: DeserializeOwned>(&self, key: &RowKey<V>) -> Result<Option<V>> {
        Ok(self.read_raw(key)?.as_ref().map(decode).transpose()?)
    }

    /// Reads a row, and requires that it is unchanged, or still absent, at the commit.
    pub(crate) fn guard_raw<V>(&mut self, key: &RowKey<V>) -> Result<Option<KeyValue>> {
        let row = self.read_raw(key)?;
        self.require(key.unchanged(row.as_ref().map_or(0, |it| it.mod_revision)));
        Ok(row)
    }

    /// Like [`guard_raw`](Self::guard_raw), and decodes the row.
    pub(crate) fn guard<V: DeserializeOwned>(&mut self, key: &RowKey<V>) -> Result<Option<V>> {
        Ok(self.guard_raw(key)?.as_ref().map(decode).transpose()?)
    }

    /// Requires that a row still has the value that the decision was made from.
    pub(crate) fn guard_value<V: DeserializeOwned + PartialEq>(
        &mut self,
        key: &RowKey<V>,
        seen: &V,
    ) -> Result {
        if self.guard(key)?.as_ref() == Some(seen) { Ok(()) } else { Err(PlanError::Conflict) }
    }

    pub(crate) fn object(&self, key: &ObjectKey) -> Result<Option<StoredObject>> {
        self.read_raw(&OBJECTS.key(key))?.map(|row| self.records.decode_object(&row)).transpose()
    }

    /// Returns the volume records of all replicas, which are read once.
    pub(crate) fn locations(&self) -> Result<Rc<BTreeMap<ReplicaKey, ReplicaVolumes>>> {
        if let Some(all) = self.locations.get() {
            return Ok(Rc::clone(all));
        }
        let rows = self.records.range(LOCATIONS.query())?;
        let all = LOCATIONS.readable(&rows).map(|(replica, volumes, _)| (replica, volumes));
        Ok(Rc::clone(self.locations.get_or_init(|| Rc::new(all.collect()))))
    }

    pub(crate) fn require(&mut self, compare: Compare) {
        self.changes.txn.compares.push(compare);
    }

    pub(crate) fn put<V: Serialize>(&mut self, key: &RowKey<V>, value: &V) {
        // A volume that is mounted twice is decided on twice, and the store refuses a second write of a key.
        let write = key.put(value);
        if !self.changes.txn.then.contains(&write) {
            self.changes.txn.then.push(write);
        }
    }

    pub(crate) fn delete<V>(&mut self, key: &RowKey<V>) {
        self.changes.txn.then.push(key.delete());
    }

    pub(crate) fn has_writes(&self) -> bool {
        !self.changes.txn.then.is_empty()
    }

    pub(crate) fn event(&mut self, kind: &str, object: ObjectKey, message: String) {
        let node = self.records.node_name().to_owned();
        self.changes.events.push(Event {
            revision: 0,
            kind: kind.to_owned(),
            object,
            time: self.now,
            node,
            message,
        });
    }

    /// Adds an event that ends with the name of the actor.
    pub(crate) fn actor_event(&mut self, kind: &str, replica: &ReplicaKey, action: &str) {
        self.event(kind, replica.object(), format!("{action} by {}", self.actor));
    }
}
