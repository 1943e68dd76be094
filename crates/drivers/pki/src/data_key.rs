//! Encryption of secrets at rest, with a key stored outside the keyspace, and keyed fingerprints of
//! secrets that can be shown without enabling offline guessing.

mod ring_file;

use std::{
    fmt,
    path::PathBuf,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard},
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hkdf, hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use secrecy::SecretSlice;
use zeroize::Zeroizing;

use crate::PkiError;

const KEY_LEN: usize = 32;
/// Format version: the first byte of the output of [`DataKey::encrypt`].
const VERSION: u8 = 1;

/// Bytes that are wiped on drop and not printed.
pub type SecretBytes = SecretSlice<u8>;

/// The cluster's key for secrets at rest, stored in a separate file on every manager, together with
/// the keys that it has replaced or that will replace it. Any of them decrypts.
pub struct DataKey {
    ring: RwLock<Ring>,
    /// The file of the key in use, if it was loaded from one.
    path: Option<PathBuf>,
}

#[derive(Clone)]
struct Ring {
    /// Oldest first, and never empty.
    keys: Vec<Arc<Key>>,
    /// The key in use.
    active: Arc<Key>,
}

/// One key, from which one is derived for encryption and one for fingerprints.
struct Key {
    bytes: Zeroizing<[u8; KEY_LEN]>,
    cipher: LessSafeKey,
    fingerprint: DigestKey,
}

/// A key for keyed hashes, which cannot decrypt.
#[derive(Clone)]
pub struct DigestKey(Zeroizing<[u8; KEY_LEN]>, hmac::Key);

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
    /// Creates the key from 32 random bytes.
    pub fn from_bytes(bytes: &[u8; KEY_LEN]) -> Self {
        let active = Arc::new(Key::new(bytes));
        Self { ring: RwLock::new(Ring { keys: vec![Arc::clone(&active)], active }), path: None }
    }

    /// Returns all keys as base64, with the one in use last. Send them only to a host that has been
    /// admitted as a manager, over a mutually authenticated connection.
    pub fn expose_for_join(&self) -> Zeroizing<String> {
        let ring = self.ring();
        let mut bytes = ring.bytes();
        if ring.keys.len() > 1 {
            bytes.extend_from_slice(&*ring.active.bytes);
        }
        Zeroizing::new(STANDARD.encode(&*bytes))
    }

    /// Parses the output of [`DataKey::expose_for_join`].
    ///
    /// # Errors
    /// [`PkiError::Damaged`].
    pub fn from_join(text: &str) -> Result<Self, PkiError> {
        let bytes = STANDARD.decode(text).map(Zeroizing::new).unwrap_or_default();
        let ring = Ring::parse(&bytes).ok_or_else(|| PkiError::Damaged {
            origin: "the response to the join request".to_owned(),
            what: "data key (32 bytes, base64)",
        })?;
        Ok(Self { ring: RwLock::new(ring), path: None })
    }

    /// Returns the id of the key in use. It reveals nothing about the key.
    pub fn id(&self) -> String {
        self.ring().active.id()
    }

    /// Returns whether the key with this id is one of these.
    pub fn has(&self, id: &str) -> bool {
        self.ring().keys.iter().any(|key| key.id() == id)
    }

    /// Encrypts `plain`, bound to the associated data `aad`, such as an object's key.
    pub fn encrypt(&self, aad: &str, plain: &[u8]) -> Result<String, EncryptionError> {
        self.ring().active.encrypt(aad, plain)
    }

    /// Decrypts the output of [`DataKey::encrypt`], given the same `aad`.
    pub fn decrypt(&self, aad: &str, encrypted: &str) -> Result<SecretBytes, EncryptionError> {
        let ring = self.ring();
        ring.active.decrypt(aad, encrypted).or_else(|error| {
            let mut others = ring.keys.iter().rev().filter(|key| !Arc::ptr_eq(key, &ring.active));
            others.find_map(|key| key.decrypt(aad, encrypted).ok()).ok_or(error)
        })
    }

    /// Returns whether a value was encrypted with the key in use.
    pub fn is_current(&self, aad: &str, encrypted: &str) -> bool {
        self.ring().active.decrypt(aad, encrypted).is_ok()
    }

    /// Returns the key of [`fingerprint`](Self::fingerprint). It comes from the oldest key, because a
    /// changed digest would replace every container.
    pub fn digest_key(&self) -> DigestKey {
        self.ring().keys[0].fingerprint.clone()
    }

    /// Returns a keyed hash that stays the same when the key is rotated. It must not serve as a
    /// proof: former managers can compute it.
    pub fn fingerprint(&self, label: &str, bytes: &[u8]) -> String {
        self.ring().keys[0].fingerprint.digest(label, bytes)
    }

    /// Returns a keyed hash under the key in use.
    pub fn sign(&self, label: &str, bytes: &[u8]) -> String {
        self.ring().active.fingerprint.digest(label, bytes)
    }

    /// Returns whether `proof` is the result of [`sign`](Self::sign) under any of these keys.
    pub fn verifies(&self, label: &str, bytes: &[u8], proof: &[u8]) -> bool {
        self.ring().keys.iter().any(|key| key.fingerprint.digest(label, bytes).as_bytes() == proof)
    }

    fn ring(&self) -> RwLockReadGuard<'_, Ring> {
        self.ring.read().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Ring {
    /// Parses concatenated keys, of which the last is the one in use.
    fn parse(bytes: &[u8]) -> Option<Self> {
        let (all, []) = bytes.as_chunks::<KEY_LEN>() else { return None };
        let mut ring = Self { keys: Vec::new(), active: Arc::new(Key::new(all.first()?)) };
        for bytes in all {
            ring.active = ring.insert(&Arc::new(Key::new(bytes)));
        }
        Some(ring)
    }

    /// Appends a key unless it is known, and returns the ring's copy.
    fn insert(&mut self, key: &Arc<Key>) -> Arc<Key> {
        let known = self.keys.iter().find(|it| it.bytes == key.bytes).cloned();
        known.unwrap_or_else(|| {
            self.keys.push(Arc::clone(key));
            Arc::clone(key)
        })
    }

    fn bytes(&self) -> Zeroizing<Vec<u8>> {
        // With spare room, so that appending one key leaves no copy behind.
        let mut bytes = Zeroizing::new(Vec::with_capacity((self.keys.len() + 1) * KEY_LEN));
        self.keys.iter().for_each(|key| bytes.extend_from_slice(&*key.bytes));
        bytes
    }
}

impl Key {
    fn new(bytes: &[u8; KEY_LEN]) -> Self {
        let encryption = derive(bytes, b"smr seal v1");
        let encryption = UnboundKey::new(&AES_256_GCM, &*encryption).expect("the key has 32 bytes");
        Self {
            bytes: Zeroizing::new(*bytes),
            cipher: LessSafeKey::new(encryption),
            fingerprint: DigestKey::new(&derive(bytes, b"smr fingerprint v1")),
        }
    }

    fn id(&self) -> String {
        hex::encode(&derive(&self.bytes, b"smr key id v1")[..8])
    }

    fn encrypt(&self, aad: &str, plain: &[u8]) -> Result<String, EncryptionError> {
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

    fn decrypt(&self, aad: &str, encrypted: &str) -> Result<SecretBytes, EncryptionError> {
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
}

impl DigestKey {
    fn new(bytes: &[u8; KEY_LEN]) -> Self {
        Self(Zeroizing::new(*bytes), hmac::Key::new(hmac::HMAC_SHA256, bytes))
    }

    /// Returns a keyed hash (HMAC-SHA256, hex) of `bytes`. The same key, `label` and bytes give the
    /// same hash, and a guess cannot be tested without the key.
    pub fn digest(&self, label: &str, bytes: &[u8]) -> String {
        let mut context = hmac::Context::with_key(&self.1);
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
    fn a_rotated_key_opens_old_values_and_keeps_the_fingerprints() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("data.key");
        let key = DataKey::load_or_create(&path).unwrap();
        let former = DataKey::load(&path).unwrap().unwrap();
        let old = key.encrypt("a", b"old").unwrap();
        let next = key.generate().unwrap();
        assert_eq!(key.id(), former.id(), "it is not in use yet");
        assert!(DataKey::load(&path).unwrap().unwrap().has(&next));
        assert!(key.activate(&next).unwrap() && !key.activate("unknown").unwrap());
        let new = key.encrypt("a", b"new").unwrap();
        let joined = DataKey::from_join(&key.expose_for_join()).unwrap();
        for key in [&key, &DataKey::load(&path).unwrap().unwrap(), &joined] {
            assert_eq!(key.id(), next);
            assert_eq!(key.decrypt("a", &old).unwrap().expose_secret(), b"old");
            assert!(key.is_current("a", &new) && !key.is_current("a", &old));
            assert_eq!(key.fingerprint("a", b"b"), former.fingerprint("a", b"b"));
            assert!(key.verifies("a", b"b", former.sign("a", b"b").as_bytes()));
        }
        assert!(former.decrypt("a", &new).is_err());
        assert!(!former.verifies("a", b"b", key.sign("a", b"b").as_bytes()));

        // An administrator has copied only `data.key`.
        std::fs::remove_file(dir.path().join("data.keys")).unwrap();
        let copied = DataKey::load(&path).unwrap().unwrap();
        copied.merge(&joined).unwrap();
        assert_eq!(copied.id(), next);
        assert_eq!(copied.fingerprint("a", b"b"), former.fingerprint("a", b"b"));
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
