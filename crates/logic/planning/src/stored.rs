//! What the rows say: objects and their generations, replicas, nodes and the overlay.
//!
//! Here belongs what reads rows for a plan, and the formats in which they are stored.

pub(crate) mod history;
pub(crate) mod host_reservations;
pub(crate) mod inputs;
pub(crate) mod network;
pub(crate) mod node_states;
pub(crate) mod nodes;
pub(crate) mod outcomes;
pub(crate) mod record;
pub(crate) mod replicas;
pub(crate) mod volumes;

use std::sync::Arc;

use smr_model::ObjectKey;
use smr_state::Revision;

use crate::DecryptedObject;

/// A snapshot of all objects at one revision, for agents.
#[derive(Debug, Clone, PartialEq)]
pub struct ObjectSnapshot {
    /// Revision of the keyspace this was read at.
    pub revision: Revision,
    /// The objects, in key order.
    pub objects: Vec<Arc<DecryptedObject>>,
    /// Objects that exist but cannot be read: damaged, from a newer version, or encrypted with
    /// another key. Their desired state is unknown, so their containers and other resources must be
    /// left alone.
    pub unreadable: Vec<ObjectKey>,
}
