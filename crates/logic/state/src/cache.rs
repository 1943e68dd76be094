//! In-memory caches of the keyspace.

use crate::{Event, KeyValue, Revision};

/// A part of the keyspace in the form that its reader needs, kept up to date from a watch.
pub trait Cache {
    /// The key prefixes that the cache covers, in sorted order.
    const PREFIXES: &'static [&'static str];

    /// Replaces the contents with the full listing `kvs`, read at `revision`.
    fn replace(&mut self, revision: Revision, kvs: &[KeyValue]);

    /// Applies the events of one revision, which may be older than the cached state.
    fn apply(&mut self, revision: Revision, events: &[Event]);
}
