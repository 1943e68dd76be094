//! Objects that this node treats as deleted although they are stored.
//!
//! Deleting needs a quorum. A node that undoes a take-over without one must still remove its replicas and free
//! their ports. Only the readers that run these are affected; transactions and the leader see every row.

use std::sync::Arc;

use smr_keyspace::{ASSIGNMENTS, OBJECTS};
use smr_model::ObjectKey;
use smr_state::KeyValue;
use tokio::sync::watch;

use crate::ObjectsHandle;

/// The objects that are withheld.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Withheld(Arc<[ObjectKey]>);

impl Withheld {
    /// Returns whether a row is one of these objects, or assigns one of their replicas.
    pub(crate) fn hides(&self, row: &KeyValue) -> bool {
        let object = || OBJECTS.key_of(row).or_else(|| Some(ASSIGNMENTS.key_of(row)?.object()));
        !self.is_empty() && object().is_some_and(|object| self.0.contains(&object))
    }

    /// Removes the rows of these objects from a listing.
    pub fn remove_from(&self, rows: &mut Vec<KeyValue>) {
        rows.retain(|row| !self.hides(row));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl ObjectsHandle<'_> {
    /// Replaces the objects that this node withholds.
    pub fn withhold(self, objects: impl IntoIterator<Item = ObjectKey>) {
        let new = Withheld(objects.into_iter().collect());
        self.control.inner.withheld.send_if_modified(|old| std::mem::replace(old, new) != *old);
    }

    /// Returns the objects that this node withholds, now and later.
    pub fn withheld(self) -> watch::Receiver<Withheld> {
        self.control.inner.withheld.subscribe()
    }
}
