//! The position of this node in its ring of event slots.

use std::sync::atomic::AtomicU64;

use tokio::sync::OnceCell;

/// Tracks the next slot of this node's ring. Initialized from the keyspace on first use.
pub(crate) struct EventRing {
    pub(crate) node: u64,
    pub(crate) next: OnceCell<AtomicU64>,
}

impl EventRing {
    pub(crate) fn new(node: u64) -> Self {
        Self { node, next: OnceCell::new() }
    }
}
