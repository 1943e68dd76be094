//! What caches are made from: a listing of their tables, and one form for its rows and the events of
//! a watch.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use smr_state::{Event, EventKind, KeyValue, RangeOutcome, RangeQuery, Revision};

use crate::{Key, Row, Table};

/// The write or deletion of a row of any table.
#[derive(Debug, Clone, Copy)]
pub struct Change<'a> {
    /// The key, as text.
    pub path: &'a str,
    /// What was written; `None` for a deletion.
    pub written: Option<&'a KeyValue>,
}

impl Change<'_> {
    /// Returns the parts of the key, if it belongs to `table`.
    pub fn key<K: Key, V>(self, table: &Table<K, V>) -> Option<K::Parsed> {
        table.parse(self.path)
    }

    /// Returns the parts of the key and the decoded row, if it belongs to `table`.
    pub fn row<K: Key, V: DeserializeOwned>(
        self,
        table: &Table<K, V>,
    ) -> Option<(K::Parsed, Row<V>)> {
        table.row(self.path, self.written)
    }
}

impl<'a> From<&'a KeyValue> for Change<'a> {
    fn from(kv: &'a KeyValue) -> Self {
        Self { path: &kv.key, written: Some(kv) }
    }
}

impl<'a> From<&'a Event> for Change<'a> {
    fn from(event: &'a Event) -> Self {
        Self { path: &event.kv.key, written: (event.kind == EventKind::Put).then_some(&event.kv) }
    }
}

impl<V> Row<V> {
    /// Updates the entry of a cache. An unreadable row leaves the last known value there.
    pub fn update<K: Ord>(self, cache: &mut BTreeMap<K, V>, key: K) {
        match self {
            Self::Present(value) => drop(cache.insert(key, value)),
            Self::Deleted => drop(cache.remove(&key)),
            Self::Unreadable(_) => {}
        }
    }
}

/// Lists the rows under all `prefixes` at one revision, and returns it with them. Otherwise the
/// watch that follows would replay older changes on top of newer rows.
pub fn list_together<E>(
    prefixes: &[impl AsRef<str>],
    read: impl Fn(&RangeQuery) -> Result<RangeOutcome, E>,
) -> Result<(Revision, Vec<KeyValue>), E> {
    let mut queries = prefixes.iter().map(|prefix| RangeQuery::prefix(prefix.as_ref()));
    let Some(first) = queries.next() else { return Ok((0, Vec::new())) };
    let RangeOutcome { revision, mut kvs, .. } = read(&first)?;
    for query in queries {
        kvs.extend(read(&query.at(revision))?.kvs);
    }
    Ok((revision, kvs))
}
