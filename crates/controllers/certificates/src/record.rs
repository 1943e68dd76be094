//! Encoding of this crate's records, and encryption of the keys in them.

use serde::{Deserialize, Serialize, de::DeserializeOwned};
use smr_control::{Control, Error};
use smr_pki::ExposeSecret as _;
use smr_state::{CmpOp, Compare, KeyValue, Op, Revision, Txn};
use smr_wire::Secret;

/// A string that is encrypted with the data key and bound to the key of its record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Encrypted(pub(crate) String);

impl Encrypted {
    pub(crate) fn new(control: &Control, key: &str, text: &str) -> Result<Self, Error> {
        let encrypted = control.data_key().encrypt(key, text.as_bytes());
        encrypted.map(Self).map_err(|source| Error::Encryption { key: key.to_owned(), source })
    }

    pub(crate) fn decrypt(&self, control: &Control, key: &str) -> Result<Secret, Error> {
        let plain = control.data_key().decrypt(key, &self.0);
        let plain = plain.map_err(|source| Error::Encryption { key: key.to_owned(), source })?;
        Ok(Secret::new(String::from_utf8_lossy(plain.expose_secret())))
    }
}

pub(crate) fn decode<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value)
        .map_err(|source| Error::Damaged { key: kv.key.clone(), source })
}

/// Reads a record and its revision from the local copy. An absent record has revision 0.
pub(crate) fn read<T: DeserializeOwned>(
    control: &Control,
    key: &str,
) -> Result<(Option<T>, Revision), Error> {
    match control.store().get(key)? {
        Some(kv) => Ok((Some(decode(&kv)?), kv.mod_revision)),
        None => Ok((None, 0)),
    }
}

/// Returns a transaction that applies only while `key` has `revision`.
pub(crate) fn if_unchanged(key: &str, revision: Revision) -> Txn {
    Txn::new().when(Compare::mod_revision(key, CmpOp::Equal, revision))
}

pub(crate) fn put(key: &str, record: &impl Serialize) -> Op {
    Op::put(key, serde_json::to_vec(record).expect("a record is plain data with string keys"))
}

/// Commits a transaction from [`if_unchanged`] as the leader of `term`, and returns its revision.
pub(crate) async fn commit(
    control: &Control,
    term: u64,
    key: &str,
    txn: Txn,
) -> Result<Revision, Error> {
    let outcome = control.store().txn_local(term, txn).await?;
    if outcome.succeeded {
        Ok(outcome.revision)
    } else {
        Err(Error::Contended { key: key.to_owned() })
    }
}
