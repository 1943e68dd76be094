//! Encryption of the private keys in this crate's records.

use serde::{Deserialize, Serialize};
use smr_control::{Control, Error};
use smr_pki::ExposeSecret as _;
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
