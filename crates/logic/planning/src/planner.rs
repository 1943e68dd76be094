//! What a plan may know: rows, a key, its node and the time.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use secrecy::SecretSlice;
use serde::de::DeserializeOwned;
use smr_keyspace::{Key, MEMBERS, NODES, OBJECTS, Raw, RowKey, Table, decode};
use smr_model::{Event, ObjectKey};
use smr_state::{KeyValue, RangeOutcome, RangeQuery, Revision};

use crate::{Actor, DecryptedObject, Error, KnownNodes, ObjectSnapshot};

/// A copy of the keyspace. The provided methods exist so that a node can answer them faster.
pub trait Rows: Sync {
    /// Returns the rows that a query selects.
    fn range(&self, query: RangeQuery) -> Result<RangeOutcome, Error>;

    /// Returns the revision of the copy.
    fn revision(&self) -> Revision;

    /// Returns one row.
    fn get(&self, key: &RowKey<Raw>) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(key.query())?.kvs.pop())
    }

    /// Returns all objects.
    fn objects(&self, cipher: &dyn Cipher) -> Result<ObjectSnapshot, Error> {
        let RangeOutcome { kvs, revision, .. } = self.range(OBJECTS.query())?;
        let mut all = ObjectSnapshot { revision, objects: Vec::new(), unreadable: Vec::new() };

        for kv in &kvs {
            match DecryptedObject::decode(kv, cipher) {
                Ok(object) => all.objects.push(Arc::new(object)),
                Err(_) => all.unreadable.extend(OBJECTS.key_of(kv)),
            }
        }
        Ok(all)
    }

    /// Returns the names and features of all nodes.
    fn nodes(&self) -> Result<Arc<KnownNodes>, Error> {
        let mut nodes = KnownNodes::default();
        for query in [NODES.query(), MEMBERS.query()] {
            self.range(query)?.kvs.iter().for_each(|kv| nodes.set(kv, true));
        }
        Ok(Arc::new(nodes))
    }
}

/// The cryptography of a plan: the cluster's data key, and the certificates of routes.
pub trait Cipher: Sync {
    /// Encrypts a value, and binds it to the row `key`.
    fn encrypt(&self, key: &str, plain: &[u8]) -> Result<String, Error>;

    /// Decrypts a value of the row `key`.
    fn decrypt(&self, key: &str, encrypted: &str) -> Result<SecretSlice<u8>, Error>;

    /// Returns a keyed digest as at least 32 hex digits. It stays the same when the key is rotated.
    fn fingerprint(&self, label: &str, bytes: &[u8]) -> String;

    /// Reads a PEM chain with the key of its leaf, or says why they cannot serve a route.
    fn read_certificate(&self, chain: &[u8], key: &[u8]) -> Result<CertificateFacts, String>;
}

/// What a certificate is valid for.
#[derive(Debug)]
pub struct CertificateFacts {
    /// Its subject alternative names.
    pub names: Vec<String>,
    /// When it expires.
    pub not_after: Timestamp,
}

/// Plans changes on a node's copy of the keyspace. It writes nothing, and waits for nothing.
#[derive(Clone, Copy)]
pub struct Planner<'a> {
    /// The rows that it reads.
    pub rows: &'a dyn Rows,
    /// The key of confidential values.
    pub cipher: &'a dyn Cipher,
    /// The id of the node that has received the request.
    pub node_id: u64,
    /// The name of that node.
    pub node_name: &'a str,
    /// The time to record.
    pub now: Timestamp,
}

impl Planner<'_> {
    /// Creates an event for a change that `actor` made to an object.
    pub fn event(&self, kind: &str, object: ObjectKey, verb: &str, actor: &Actor) -> Event {
        Event {
            revision: 0,
            kind: kind.to_owned(),
            object,
            time: self.now,
            node: self.node_name.to_owned(),
            message: format!("{verb} by {}", actor.name),
        }
    }

    pub(crate) fn scan(&self, query: RangeQuery) -> Result<RangeOutcome, Error> {
        self.rows.range(query)
    }

    pub(crate) fn raw_row<V>(&self, key: &RowKey<V>) -> Result<Option<KeyValue>, Error> {
        self.rows.get(&key.raw())
    }

    pub(crate) fn has_row<V>(&self, key: &RowKey<V>) -> Result<bool, Error> {
        Ok(self.raw_row(key)?.is_some())
    }

    /// Returns the revision of a row's last change; 0 if it does not exist.
    pub(crate) fn revision_of<V>(&self, key: &RowKey<V>) -> Result<Revision, Error> {
        Ok(self.raw_row(key)?.map_or(0, |kv| kv.mod_revision))
    }

    pub(crate) fn row<V: DeserializeOwned>(&self, key: &RowKey<V>) -> Result<Option<V>, Error> {
        Ok(self.row_with_revision(key)?.map(|(value, _)| value))
    }

    pub(crate) fn row_with_revision<V: DeserializeOwned>(
        &self,
        key: &RowKey<V>,
    ) -> Result<Option<(V, Revision)>, Error> {
        self.raw_row(key)?.map(|kv| Ok((decode(&kv)?, kv.mod_revision))).transpose()
    }

    /// Returns all rows of a table. An unreadable one is an error.
    pub fn table<K: Key<Parsed: Ord>, V: DeserializeOwned>(
        &self,
        table: &Table<K, V>,
    ) -> Result<BTreeMap<K::Parsed, V>, Error> {
        let mut rows = BTreeMap::new();
        for kv in &self.scan(table.query())?.kvs {
            if let Some(key) = table.key_of(kv) {
                rows.insert(key, decode(kv)?);
            }
        }
        Ok(rows)
    }

    /// Returns the keys of all rows of a table, readable or not.
    pub(crate) fn keys<K: Key, V>(&self, table: &Table<K, V>) -> Result<Vec<K::Parsed>, Error> {
        Ok(table.keys(&self.scan(table.query().keys_only())?.kvs))
    }

    pub(crate) fn decode(&self, kv: &KeyValue) -> Result<DecryptedObject, Error> {
        DecryptedObject::decode(kv, self.cipher)
    }

    pub(crate) fn stored_object(&self, key: &ObjectKey) -> Result<Option<DecryptedObject>, Error> {
        self.raw_row(&OBJECTS.key(key))?.map(|kv| self.decode(&kv)).transpose()
    }

    pub(crate) fn stored_objects(&self) -> Result<ObjectSnapshot, Error> {
        self.rows.objects(self.cipher)
    }
}
