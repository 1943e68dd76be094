//! One-time migration that encrypts the variables and files stored in plain text by older versions.

use smr_keyspace::{GITOPS, HISTORY, OBJECTS, RowKey};
use smr_model::{Feature, Kind};
use smr_planning::StoredRecord;
use smr_state::{KeyRange, KeyValue, MAX_TXN_BYTES, RangeQuery, Txn};

use crate::{Error, ObjectsHandle};

/// Prefixes that hold definitions or parts of them. Objects must come first: an update copies the
/// replaced record into the history, so migrating the history first could miss a plain-text record
/// copied there later.
const MIGRATED_PREFIXES: [&str; 3] = [OBJECTS.prefix(), HISTORY.prefix(), GITOPS.prefix()];

/// Number of records per read and per transaction.
const BATCH_SIZE: usize = 100;

/// The size from which a transaction gets no more records.
const BATCH_BYTES: usize = 256 << 10;

impl ObjectsHandle<'_> {
    /// Encrypts all plain-text variables and files, as the leader of `term`. Returns the number of
    /// records rewritten.
    ///
    /// Objects keep their generation, so no rollout starts and no container is replaced.
    pub async fn encrypt_variables(self, term: u64) -> Result<usize, Error> {
        let mut count = 0;
        for prefix in MIGRATED_PREFIXES {
            let end = format!("{}0", prefix.trim_end_matches('/'));
            let mut start = prefix.to_owned();
            loop {
                let range = KeyRange::Range { start, end: end.clone() };
                let query = RangeQuery { limit: BATCH_SIZE, ..RangeQuery::new(range) };
                let mut found = self.control.scan(query)?.kvs;
                found.truncate(batch_len(&found));
                let Some(last) = found.last() else { break };
                start = format!("{}\0", last.key);
                count += self.encrypt_records(term, &found).await?;
                // Most batches write nothing, and a new leader has more urgent work.
                tokio::task::yield_now().await;
            }
        }

        if count > 0 {
            self.forget_earlier_revisions().await?;
        }
        Ok(count)
    }

    /// The store's earlier revisions still have what a migration has hidden, and each backup contains them.
    pub(super) async fn forget_earlier_revisions(self) -> Result<(), Error> {
        match self.control.store().compact(self.control.revision()).await.map_err(Error::from) {
            Ok(()) | Err(Error::Compacted { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    async fn encrypt_records(self, term: u64, found: &[KeyValue]) -> Result<usize, Error> {
        let (mut txn, mut keys) = (Txn::new(), Vec::new());
        for kv in found {
            // Skip unreadable records. Their readers report the error.
            let Some(value) = self.encrypt_record(kv).ok().flatten() else { continue };
            let key = RowKey::listed(kv);
            txn = txn.when(key.unchanged(kv.mod_revision)).then(key.put_raw(value));
            keys.push(key);
        }
        if keys.is_empty() || self.control.inner.store.txn_local(term, txn).await?.succeeded {
            return Ok(keys.len());
        }
        // A record changed concurrently. Fall back to rereading and writing each one separately.
        let mut count = 0;
        for key in keys {
            while let Some(kv) = self.control.raw_row(&key)?
                && let Some(value) = self.encrypt_record(&kv).ok().flatten()
            {
                let txn = Txn::new().when(key.unchanged(kv.mod_revision)).then(key.put_raw(value));
                if self.control.inner.store.txn_local(term, txn).await?.succeeded {
                    count += 1;
                    break;
                }
            }
        }
        Ok(count)
    }

    /// Returns the record with its variables encrypted, or `None` if there is nothing to encrypt.
    fn encrypt_record(self, kv: &KeyValue) -> Result<Option<Vec<u8>>, Error> {
        if GITOPS.key_of(kv).is_some() {
            return self.control.projects().encrypted_gitops_status(kv);
        }
        let key = OBJECTS.key_of(kv).or_else(|| HISTORY.key_of(kv).map(|(key, _)| key));
        let Some(key) = key else { return Ok(None) };

        // An older member would store them in plain text again, and cannot read large ones.
        if matches!(key.kind, Kind::Configuration | Kind::Resource)
            && self.control.nodes().older_node(Feature::SafeDefaults)?.is_some()
        {
            return Ok(None);
        }

        // A record that no transaction can hold must not keep the others from being encrypted.
        let encrypted = StoredRecord::encrypt_legacy(kv, &key, self.control.cipher())?;
        Ok(encrypted.filter(|value| value.len() + 2 * kv.key.len() < MAX_TXN_BYTES))
    }
}

/// Returns how many of these records fit into a transaction. That is at least one.
fn batch_len(records: &[KeyValue]) -> usize {
    let mut bytes = 0;
    let fits = |kv: &&KeyValue| {
        bytes += kv.value.len();
        bytes <= BATCH_BYTES
    };
    records.iter().take_while(fits).count().max(1)
}
