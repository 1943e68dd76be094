//! What a manager sends a worker, and how a worker resumes from the rows that it has.

use std::{collections::BTreeSet, sync::Arc};

use serde::{Deserialize, Serialize};
use smr_state::{KeyValue, Revision};

use crate::{Catalog, Digests, Row, View, row::bucket};

/// The changes up to a revision. Its encoding is part of the protocol and of the mirror's file.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct Frame {
    /// The revision that the mirror then has.
    pub revision: Revision,
    /// The buckets of which `puts` has all rows.
    pub buckets: Vec<u8>,
    /// The new rows.
    pub puts: Vec<KeyValue>,
    /// The keys that have left the view.
    pub deletes: Vec<String>,
}

impl Frame {
    /// Returns whether it only advances the revision.
    pub fn is_empty(&self) -> bool {
        self.buckets.is_empty() && self.puts.is_empty() && self.deletes.is_empty()
    }

    /// Adds the deletions that the buckets imply for a mirror with these rows.
    pub fn complete(&mut self, mirror: impl FnOnce() -> Vec<KeyValue>) {
        if self.buckets.is_empty() {
            return;
        }
        let sent: BTreeSet<&str> = self.puts.iter().map(|kv| kv.key.as_str()).collect();
        let is_gone =
            |key: &String| self.buckets.contains(&bucket(key)) && !sent.contains(key.as_str());
        self.deletes = mirror().into_iter().map(|kv| kv.key).filter(is_gone).collect();
    }
}

impl View {
    /// Returns the buckets in which a mirror differs from this view, and all rows in them.
    pub fn difference(&self, catalog: &Catalog, mirror: &Digests) -> (Vec<u8>, Vec<Arc<Row>>) {
        let mut rows = self.rows(catalog);
        let buckets = mirror.differing(&rows);
        rows.retain(|row| buckets.binary_search(&row.bucket).is_ok());
        (buckets, rows)
    }
}
