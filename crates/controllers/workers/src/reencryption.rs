//! Encrypts the confidential parts of rows with another key: a new data key, or that of a worker.

use serde_json::Value;
use smr_keyspace::{
    AUTHORITIES, HISTORY, OBJECTS, REPLICA_FILES, RowKey, SEEDED_FILES, TABLES, encode, table_of,
};
use smr_model::FileRecord;
use smr_pki::{DataKey, ExposeSecret as _, SealedAuthorities};
use smr_state::{KeyRange, KeyValue, RangeQuery, Txn};

use smr_control::{Control, Error};

/// The number of rows per read and per transaction.
const BATCH_ROWS: usize = 100;
/// The size from which a transaction gets no more rows.
const BATCH_BYTES: usize = 256 << 10;

/// Passes each encrypted part of a row to `replace`, with the text that it is bound to. Returns the
/// new value if that returned a replacement for any.
fn replace_encrypted(
    kv: &KeyValue,
    mut replace: impl FnMut(&str, &str) -> Option<String>,
) -> Option<Vec<u8>> {
    let pointers = table_of(&kv.key).map(|it| it.rules.encrypted).filter(|it| !it.is_empty())?;
    // A history entry is a copy of the object's record.
    let bound_to = match HISTORY.key_of(kv) {
        Some((key, _)) => OBJECTS.path(&key),
        None if is_file_record(&kv.key) => FileRecord::BINDING.to_owned(),
        None => kv.key.clone(),
    };
    let Ok(mut value) = serde_json::from_slice::<Value>(&kv.value) else {
        let whole = str::from_utf8(&kv.value).ok().filter(|_| pointers == [""])?;
        return replace(&bound_to, whole).map(String::into_bytes);
    };
    let mut is_changed = false;
    for pointer in pointers {
        if let Some(Value::String(text)) = value.pointer_mut(pointer)
            && let Some(new) = replace(&bound_to, text)
        {
            (*text, is_changed) = (new, true);
        }
    }
    is_changed.then(|| encode(&value))
}

/// Returns a row with its confidential parts encrypted for a worker. A part that this node cannot
/// decrypt is emptied.
pub(crate) fn encrypted_for(control: &Control, kv: &KeyValue, key: &DataKey) -> KeyValue {
    let value = replace_encrypted(kv, |bound_to, text| {
        let plain = control.data_key().decrypt(bound_to, text).ok();
        let new = plain.and_then(|it| key.encrypt(bound_to, it.expose_secret()).ok());
        Some(new.unwrap_or_default())
    });
    KeyValue { key: kv.key.clone(), value: value.unwrap_or_else(|| kv.value.clone()), ..*kv }
}

pub(crate) fn is_file_record(key: &str) -> bool {
    SEEDED_FILES.contains(key) || REPLICA_FILES.contains(key)
}

/// Returns a record of files that a worker has encrypted with `key`, under the cluster's key.
pub(crate) fn adopted_file_record(
    control: &Control,
    value: &str,
    key: Option<&DataKey>,
) -> Option<String> {
    let mut record: FileRecord = serde_json::from_str(value).ok()?;
    if !record.sealed.is_empty() {
        let plain = key?.decrypt(FileRecord::BINDING, &record.sealed).ok()?;
        record.sealed =
            control.data_key().encrypt(FileRecord::BINDING, plain.expose_secret()).ok()?;
    }
    serde_json::to_string(&record).ok()
}

/// Encrypts all rows with the data key in use, as the leader of `term`. Returns whether it found
/// any that were not; call it again until it finds none.
///
/// Objects keep their generation, so no rollout starts and no container is replaced.
pub async fn reencrypt(control: &Control, term: u64) -> Result<bool, Error> {
    let mut has_found = false;
    for table in TABLES.iter().filter(|it| !it.rules.encrypted.is_empty()) {
        let (mut start, end) = (table.prefix.to_owned(), table.range().bounds().1);
        let end = String::from_utf8(end.unwrap_or_default()).unwrap_or_default();
        loop {
            let range = KeyRange::Range { start: start.clone(), end: end.clone() };
            let rows = control.scan(RangeQuery::new(range).limit(BATCH_ROWS))?.kvs;
            if rows.is_empty() {
                break;
            }
            let mut txn = Txn::new();
            for kv in &rows {
                let value = with_current_key(control, kv);
                let size = txn.size_bytes() + value.as_ref().map_or(0, Vec::len);
                if size > BATCH_BYTES && !txn.then.is_empty() {
                    break;
                }
                start = format!("{}\0", kv.key);
                if let Some(value) = value {
                    let key = RowKey::listed(kv);
                    txn = txn.when(key.unchanged(kv.mod_revision)).then(key.put_raw(value));
                }
            }
            if !txn.then.is_empty() {
                has_found = true;
                control.store().txn_local(term, txn).await?;
            }
        }
    }
    Ok(has_found)
}

/// Returns the new value of a row that has parts under an earlier key. The readers of an
/// unreadable row report it.
fn with_current_key(control: &Control, kv: &KeyValue) -> Option<Vec<u8>> {
    let key = control.data_key();
    if kv.key == AUTHORITIES.as_str() {
        let set: SealedAuthorities = smr_keyspace::decode(kv).ok()?;
        let set = Some(set).filter(|it| !it.is_current(key))?.decrypt(key).ok()?;
        return Some(encode(&set.encrypt(key).ok()?));
    }
    let value = replace_encrypted(kv, |bound_to, text| {
        let old = Some(text).filter(|it| !key.is_current(bound_to, it))?;
        key.encrypt(bound_to, key.decrypt(bound_to, old).ok()?.expose_secret()).ok()
    })?;
    if !OBJECTS.contains(&kv.key) && !HISTORY.contains(&kv.key) {
        return Some(value);
    }
    // The new revision of the row must not count as the start of its generation.
    let mut record: Value = serde_json::from_slice(&value).ok()?;
    record.as_object_mut()?.entry("begun").or_insert(kv.mod_revision.into());
    Some(encode(&record))
}
