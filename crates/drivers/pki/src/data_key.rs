//! Encryption of secrets at rest, with a key stored outside the keyspace, and keyed fingerprints of
//! secrets that can be shown without enabling offline guessing.

use std::{fmt, path::Path};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf, hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use secrecy::SecretSlice;
use zeroize::Zeroizing;

use crate::{PkiError, files};

const KEY_LEN: usize = 32;
/// Format version: the first byte of the output of [`DataKey::encrypt`].
const VERSION: u8 = 1;

/// Bytes that are wiped on drop and not printed.
pub type SecretBytes = SecretSlice<u8>;

/// The cluster's key for secrets at rest, stored in a separate file on every node. Two keys are
/// derived from it: one for encryption and one for fingerprints.
pub struct DataKey {
    bytes: Zeroizing<[u8; KEY_LEN]>,
    cipher: LessSafeKey,
    fingerprint: hmac::Key,
}

/// An encryption or decryption error.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum EncryptionError {
    /// The value is not in the format of [`DataKey::encrypt`].
    #[error("encrypted value is not base64 or is too short")]
    Malformed,
    /// The value was encrypted by a newer version.
    #[error("encrypted value has format {found}, this version reads {VERSION}")]
    Version {
        /// The value's format version.
        found: u8,
    },
    /// Decryption failed: a wrong data key, a different `aad` and corruption are indistinguishable.
    #[error(
        "cannot decrypt the value: it is corrupt, was moved, or was encrypted with a different data key"
    )]
    Refused,
    /// The system's random number generator failed.
    #[error("cannot get random bytes")]
    Random,
}

impl DataKey {
    /// Loads the key from `path`, or creates it there (32 bytes, mode 0600). Concurrent callers get
    /// the same key.
    ///
    /// # Errors
    /// Fails on an unreadable file, or with [`PkiError::Damaged`] if it is not 32 bytes long. Never
    /// overwrites.
    pub fn load_or_create(path: &Path) -> Result<Self, PkiError> {
        if let Some(key) = Self::load(path)? {
            return Ok(key);
        }
        let mut bytes = Zeroizing::new([0; KEY_LEN]);
        SystemRandom::new().fill(&mut *bytes).map_err(|err| PkiError::Crypto {
            action: "get random bytes",
            source: err.to_string().into(),
        })?;
        if files::create_private(path, &*bytes)? {
            return Ok(Self::from_bytes(&bytes));
        }
        Self::load(path)?.ok_or_else(|| PkiError::Read {
            path: path.to_owned(),
            source: std::io::ErrorKind::NotFound.into(),
        })
    }

    /// Loads the key from `path`; `None` when there is no file.
    ///
    /// # Errors
    /// See [`DataKey::load_or_create`].
    pub fn load(path: &Path) -> Result<Option<Self>, PkiError> {
        let Some(bytes) = files::read_private(path)? else { return Ok(None) };
        let bytes = <&[u8; KEY_LEN]>::try_from(bytes.as_slice()).map_err(|_| {
            PkiError::Damaged { origin: crate::files::quoted(path), what: "data key (32 bytes)" }
        })?;
        Ok(Some(Self::from_bytes(bytes)))
    }

    /// Creates the key from 32 random bytes.
    pub fn from_bytes(bytes: &[u8; KEY_LEN]) -> Self {
        let encryption = derive(bytes, b"smr seal v1");
        let fingerprint = derive(bytes, b"smr fingerprint v1");
        let encryption = UnboundKey::new(&AES_256_GCM, &*encryption).expect("the key has 32 bytes");
        Self {
            bytes: Zeroizing::new(*bytes),
            cipher: LessSafeKey::new(encryption),
            fingerprint: hmac::Key::new(hmac::HMAC_SHA256, &*fingerprint),
        }
    }

    /// Writes the key to `path` (mode 0600), unless the file already exists.
    ///
    /// # Errors
    /// [`PkiError::OtherDataKey`] if the file contains a different key, which is kept.
    pub fn save(&self, path: &Path) -> Result<(), PkiError> {
        if files::create_private(path, &*self.bytes)? {
            return Ok(());
        }
        match Self::load(path)? {
            Some(existing) if *existing.bytes == *self.bytes => Ok(()),
            _ => Err(PkiError::OtherDataKey { path: path.to_owned() }),
        }
    }

    /// Returns the raw key as base64. Send it only to a host that has been admitted to the cluster,
    /// over a mutually authenticated connection.
    pub fn expose_for_join(&self) -> Zeroizing<String> {
        Zeroizing::new(STANDARD.encode(*self.bytes))
    }

    /// Parses the output of [`DataKey::expose_for_join`].
    ///
    /// # Errors
    /// [`PkiError::Damaged`].
    pub fn from_join(text: &str) -> Result<Self, PkiError> {
        let mut bytes = Zeroizing::new([0; KEY_LEN]);
        match STANDARD.decode(text).map(Zeroizing::new) {
            Ok(decoded) if decoded.len() == KEY_LEN => bytes.copy_from_slice(&decoded),
            _ => {
                return Err(PkiError::Damaged {
                    origin: "the response to the join request".to_owned(),
                    what: "data key (32 bytes, base64)",
                });
            }
        }
        Ok(Self::from_bytes(&bytes))
    }

    /// Encrypts `plain`, bound to the associated data `aad`, such as an object's key.
    pub fn encrypt(&self, aad: &str, plain: &[u8]) -> Result<String, EncryptionError> {
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce).map_err(|_| EncryptionError::Random)?;
        let mut text = Zeroizing::new(plain.to_vec());
        let tag = self
            .cipher
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(versioned_aad(VERSION, aad)),
                &mut text,
            )
            .map_err(|_| EncryptionError::Malformed)?;
        let mut encrypted = Vec::with_capacity(1 + NONCE_LEN + text.len() + tag.as_ref().len());
        encrypted.push(VERSION);
        encrypted.extend_from_slice(&nonce);
        encrypted.extend_from_slice(&text);
        encrypted.extend_from_slice(tag.as_ref());
        Ok(STANDARD.encode(encrypted))
    }

    /// Decrypts the output of [`DataKey::encrypt`], given the same `aad`.
    pub fn decrypt(&self, aad: &str, encrypted: &str) -> Result<SecretBytes, EncryptionError> {
        let bytes = STANDARD.decode(encrypted).map_err(|_| EncryptionError::Malformed)?;
        let (&version, rest) = bytes.split_first().ok_or(EncryptionError::Malformed)?;
        if version != VERSION {
            return Err(EncryptionError::Version { found: version });
        }
        let (nonce, text) = rest.split_at_checked(NONCE_LEN).ok_or(EncryptionError::Malformed)?;
        let nonce =
            Nonce::try_assume_unique_for_key(nonce).map_err(|_| EncryptionError::Malformed)?;
        let mut text = Zeroizing::new(text.to_vec());
        let plain = self
            .cipher
            .open_in_place(nonce, Aad::from(versioned_aad(version, aad)), &mut text)
            .map_err(|_| EncryptionError::Refused)?;
        Ok(SecretBytes::from(plain.to_vec()))
    }

    /// Returns a keyed hash (HMAC-SHA256, hex) of `bytes`. The same key, `label` and bytes give the
    /// same hash, and a guess cannot be tested without the key.
    pub fn fingerprint(&self, label: &str, bytes: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.fingerprint);
        context.update(&(label.len() as u64).to_be_bytes());
        context.update(label.as_bytes());
        context.update(bytes);
        hex::encode(context.sign())
    }
}

impl fmt::Debug for DataKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("DataKey([REDACTED])")
    }
}

fn versioned_aad(version: u8, aad: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(1 + aad.len());
    bytes.push(version);
    bytes.extend_from_slice(aad.as_bytes());
    bytes
}

fn derive(bytes: &[u8; KEY_LEN], purpose: &[u8]) -> Zeroizing<[u8; KEY_LEN]> {
    let mut key = Zeroizing::new([0; KEY_LEN]);
    hkdf::Salt::new(hkdf::HKDF_SHA256, &[])
        .extract(bytes)
        .expand(&[purpose], hkdf::HKDF_SHA256)
        .and_then(|okm| okm.fill(&mut *key))
        .expect("32 bytes is within the output limit of HKDF-SHA256");
    key
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    #[test]
    fn values_decrypt_only_unmodified_in_their_context_and_with_their_key() {
        let key = DataKey::from_bytes(&[7; 32]);
        let sealed = key.encrypt("secret/shop/db#password", b"hunter2").unwrap();
        let opened = key.decrypt("secret/shop/db#password", &sealed).unwrap();
        assert_eq!(opened.expose_secret(), b"hunter2");
        let refused = |key: &DataKey, aad: &str, text: &str| key.decrypt(aad, text).unwrap_err();
        assert_eq!(refused(&key, "secret/shop/other#password", &sealed), EncryptionError::Refused);
        let other = DataKey::from_bytes(&[8; 32]);
        assert_eq!(refused(&other, "secret/shop/db#password", &sealed), EncryptionError::Refused);
        let mut bytes = STANDARD.decode(&sealed).unwrap();
        bytes[20] ^= 1;
        let damaged = STANDARD.encode(&bytes);
        assert_eq!(refused(&key, "secret/shop/db#password", &damaged), EncryptionError::Refused);
        bytes[0] = 9;
        let newer = STANDARD.encode(&bytes);
        assert_eq!(
            refused(&key, "secret/shop/db#password", &newer).to_string(),
            "encrypted value has format 9, this version reads 1"
        );
        for short in ["", "AQ==", "!", "AQAAAAAAAAAAAAAA"] {
            assert_eq!(refused(&key, "x", short), EncryptionError::Malformed, "{short}");
        }
        assert_ne!(sealed, key.encrypt("secret/shop/db#password", b"hunter2").unwrap());
    }

    #[test]
    fn fingerprints_depend_on_key_label_and_bytes() {
        let key = DataKey::from_bytes(&[7; 32]);
        let print = key.fingerprint("spec", b"value");
        assert_eq!(print.len(), 64);
        assert_eq!(print, key.fingerprint("spec", b"value"));
        assert_ne!(print, key.fingerprint("specv", b"alue"));
        assert_ne!(print, DataKey::from_bytes(&[8; 32]).fingerprint("spec", b"value"));
    }

    #[test]
    fn a_joiner_gets_the_same_key_and_keeps_an_existing_one() {
        use std::os::unix::fs::PermissionsExt as _;
        let key = DataKey::from_bytes(&[7; 32]);
        let handed = DataKey::from_join(&key.expose_for_join()).unwrap();
        let sealed = key.encrypt("a", b"hunter2").unwrap();
        assert_eq!(handed.decrypt("a", &sealed).unwrap().expose_secret(), b"hunter2");
        for bad in ["", "!", "AAAA"] {
            assert_eq!(
                DataKey::from_join(bad).unwrap_err().to_string(),
                "the response to the join request does not contain a valid data key (32 bytes, \
                 base64)"
            );
        }

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pki/data.key");
        handed.save(&path).unwrap();
        handed.save(&path).unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        let other = DataKey::from_bytes(&[8; 32]);
        assert_eq!(
            other.save(&path).unwrap_err().to_string(),
            format!(
                "`{}` already contains a different data key; data encrypted with it would be lost",
                path.display()
            )
        );
        assert_eq!(std::fs::read(&path).unwrap(), [7; 32]);
    }

    #[test]
    fn the_key_file_is_created_once_and_a_damaged_one_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pki/data.key");
        let first = DataKey::load_or_create(&path).unwrap();
        let again = DataKey::load_or_create(&path).unwrap();
        assert_eq!(first.fingerprint("a", b"b"), again.fingerprint("a", b"b"));
        std::fs::write(&path, b"short").unwrap();
        assert_eq!(
            DataKey::load_or_create(&path).unwrap_err().to_string(),
            format!("`{}` does not contain a valid data key (32 bytes)", path.display())
        );
        assert_eq!(std::fs::read(&path).unwrap(), b"short");
    }
}
