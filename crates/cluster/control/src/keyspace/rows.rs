//! Reads rows of the tables in `smr-keyspace` from the local copy. An unreadable row is an error.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use smr_keyspace::{Key, RowKey, Table, decode};
use smr_state::{KeyValue, RangeOutcome, RangeQuery, Revision};

use crate::{Control, Error};

impl Control {
    /// Returns the value of a row.
    pub fn row<V: DeserializeOwned>(&self, key: &RowKey<V>) -> Result<Option<V>, Error> {
        Ok(self.raw_row(key)?.as_ref().map(decode).transpose()?)
    }

    /// Returns the value of a row and the revision of its last change.
    pub fn row_with_revision<V: DeserializeOwned>(
        &self,
        key: &RowKey<V>,
    ) -> Result<Option<(V, Revision)>, Error> {
        self.raw_row(key)?.map(|kv| Ok((decode(&kv)?, kv.mod_revision))).transpose()
    }

    /// Returns the revision of a row's last change; 0 if it does not exist.
    pub fn revision_of<V>(&self, key: &RowKey<V>) -> Result<Revision, Error> {
        Ok(self.raw_row(key)?.map_or(0, |kv| kv.mod_revision))
    }

    /// Returns a row with its revisions, without decoding it.
    pub fn raw_row<V>(&self, key: &RowKey<V>) -> Result<Option<KeyValue>, Error> {
        match self.pinned {
            Some(_) => Ok(self.scan(key.query())?.kvs.pop()),
            None => Ok(self.inner.store.get(key)?),
        }
    }

    /// Returns whether a row exists, readable or not.
    pub fn has_row<V>(&self, key: &RowKey<V>) -> Result<bool, Error> {
        Ok(self.raw_row(key)?.is_some())
    }

    /// Returns all rows of a table. To skip unreadable ones, use [`Table::readable`] on a
    /// [scan](Self::scan).
    pub fn rows<K: Key<Parsed: Ord>, V: DeserializeOwned>(
        &self,
        table: &Table<K, V>,
    ) -> Result<BTreeMap<K::Parsed, V>, Error> {
        Ok(self.planner().table(table)?)
    }

    /// Returns the keys of all rows of a table, readable or not.
    pub fn keys<K: Key, V>(&self, table: &Table<K, V>) -> Result<Vec<K::Parsed>, Error> {
        Ok(table.keys(&self.scan(table.query().keys_only())?.kvs))
    }

    /// Returns the rows that a query selects, without decoding them.
    pub fn scan(&self, query: RangeQuery) -> Result<RangeOutcome, Error> {
        let revision = query.revision.or(self.pinned);
        Ok(self.inner.store.range(&RangeQuery { revision, ..query })?)
    }
}
