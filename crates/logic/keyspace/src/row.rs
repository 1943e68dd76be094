//! Encoding and decoding of stored values, and the one report of those that are unreadable.

use std::{
    hash::{DefaultHasher, Hash as _, Hasher as _},
    sync::atomic::{AtomicU64, Ordering},
};

use serde::{Serialize, de::DeserializeOwned};
use smr_state::KeyValue;

static UNREADABLE_ROWS: AtomicU64 = AtomicU64::new(0);

/// Hashes of recently reported writes. Readers that poll would otherwise flood the log.
static REPORTED: [AtomicU64; 256] = [const { AtomicU64::new(0) }; 256];

/// A stored value that is damaged, or in the format of a newer version.
#[derive(Debug, thiserror::Error)]
#[error("stored record `{key}` cannot be read")]
pub struct DecodeError {
    /// Key in the keyspace.
    pub key: String,
    /// The parse error.
    pub source: serde_json::Error,
}

/// The state of a row after a change.
#[derive(Debug)]
pub enum Row<V> {
    /// It has this value.
    Present(V),
    /// It no longer exists.
    Deleted,
    /// It exists, but its value is unknown. This has been logged; each reader decides what it means.
    Unreadable(DecodeError),
}

impl<V: DeserializeOwned> Row<V> {
    /// Decodes what was written; `None` stands for a deletion.
    pub fn new(kv: Option<&KeyValue>) -> Self {
        match kv.map(decode) {
            None => Self::Deleted,
            Some(Ok(value)) => Self::Present(value),
            Some(Err(error)) => Self::Unreadable(error),
        }
    }

    /// Returns the value, for readers that can do nothing with a row that they cannot read.
    pub fn readable(self) -> Option<V> {
        match self {
            Self::Present(value) => Some(value),
            Self::Deleted | Self::Unreadable(_) => None,
        }
    }
}

/// Decodes a stored JSON value. A failure is logged and counted here, so callers need not.
pub fn decode<V: DeserializeOwned>(kv: &KeyValue) -> Result<V, DecodeError> {
    serde_json::from_slice(&kv.value).map_err(|source| report(kv, source))
}

/// Encodes a value for storage.
pub fn encode(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("a stored value is plain data with string keys")
}

/// Returns how many unreadable rows this process has logged.
pub fn unreadable_rows() -> u64 {
    UNREADABLE_ROWS.load(Ordering::Relaxed)
}

#[cold]
fn report(kv: &KeyValue, source: serde_json::Error) -> DecodeError {
    if is_first_report(kv) {
        let count = UNREADABLE_ROWS.fetch_add(1, Ordering::Relaxed) + 1;
        // The parser's message may quote the value, which can be confidential.
        let (problem, column) = (source.classify(), source.column());
        tracing::error!(key = %kv.key, ?problem, column, count, "stored record cannot be read");
    }
    DecodeError { key: kv.key.clone(), source }
}

fn is_first_report(kv: &KeyValue) -> bool {
    let mut hasher = DefaultHasher::new();
    (&kv.key, kv.mod_revision).hash(&mut hasher);
    let hash = hasher.finish();
    REPORTED[hash as usize % REPORTED.len()].swap(hash, Ordering::Relaxed) != hash
}
