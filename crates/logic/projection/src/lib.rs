//! What a restricted worker may read and write of the keyspace.
//!
//! A manager keeps one [`Catalog`] of the rows that many workers need, and a [`View`] for each of
//! its workers. [`admit`] checks a worker's [`Write`].
//!
//! Out of scope: encryption, rendering and the network (`smr-workers`).
//!
//! Invariants: a view depends only on the keyspace at its revision, so every manager can resume a
//! worker. What no rule here names is neither visible nor writable. Every volume has a row in every
//! view, so that a missing one means that it was deleted.

mod admit;
mod catalog;
mod frame;
mod outline;
mod part;
mod place;
mod row;
#[cfg(test)]
mod tests;
mod view;

use std::collections::BTreeSet;

pub use admit::{Worker, Write, admit};
pub use catalog::{Catalog, Step};
pub use frame::Frame;
pub use row::{Digests, Row};
use smr_model::ReplicaKey;
use smr_state::{KeyRange, KeyValue};
pub use view::{Changes, View};

/// Why there is no view or no write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The keyspace cannot be read.
    #[error("{0}")]
    Unavailable(String),
    /// A worker may not do this.
    #[error("{0}")]
    Refused(String),
}

/// The keyspace at one revision.
pub trait Source {
    /// Returns the rows in a range.
    fn rows(&self, range: KeyRange) -> Result<Vec<KeyValue>, Error>;

    /// Returns the keys of the rows from which `node` builds a replica at a generation, whether
    /// they exist or not: secrets, configs, volumes, networks, image tags and registry logins.
    fn references(
        &self,
        replica: &ReplicaKey,
        generation: u64,
        node: u64,
    ) -> Result<BTreeSet<String>, Error>;
}
