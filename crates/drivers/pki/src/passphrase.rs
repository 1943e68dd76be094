//! Passphrase encryption of the data key, for files that must be readable after everything else is
//! lost.
//!
//! Argon2id derives a key from the passphrase and a random salt, and ChaCha20-Poly1305 encrypts
//! with it. The derived key (a lock) is created where the passphrase is entered and can be sent to
//! a node; the passphrase itself is never sent.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, Version};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use ring::{
    aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    rand::{SecureRandom as _, SystemRandom},
};
use secrecy::{ExposeSecret as _, SecretString};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::DataKey;

const KEY_LEN: usize = 32;
const SALT_LEN: usize = 16;
const ALGORITHM: &str = "argon2id";
/// Default Argon2 costs: 64 MiB and a fraction of a second. The limits below cap the costs that a
/// file can demand.
const DEFAULT_COSTS: KdfCosts = KdfCosts { memory_kib: 64 << 10, passes: 3 };
const MAX_MEMORY_KIB: u32 = 1 << 20;
const MAX_PASSES: u32 = 32;
const MAX_LANES: u32 = 16;
/// Minimum passphrase length. The passphrase is the only protection against an attacker who has the
/// file.
const MIN_LENGTH: usize = 12;

/// An error encrypting or decrypting with a passphrase. Never contains a passphrase or a key.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockError {
    /// The passphrase is too short.
    #[error("the passphrase has {found} characters, but at least {MIN_LENGTH} are required")]
    TooShort {
        /// Its length in characters.
        found: usize,
    },
    /// The encrypted key or its parameters are invalid, or exceed the cost limits.
    #[error("the encrypted key is corrupt or was created by a newer version: {what}")]
    Malformed {
        /// The invalid part.
        what: &'static str,
    },
    /// Decryption failed: a wrong passphrase, different associated data and corruption are
    /// indistinguishable.
    #[error("wrong passphrase, or the file was modified")]
    Refused,
    /// The system could not provide random bytes or memory.
    #[error("cannot get {what}")]
    System {
        /// The unavailable resource.
        what: &'static str,
    },
}

/// Key derivation parameters.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct KdfParams {
    algorithm: String,
    memory_kib: u32,
    passes: u32,
    lanes: u32,
    /// Base64.
    salt: String,
}

impl KdfParams {
    fn key(&self, passphrase: &SecretString) -> Result<Zeroizing<[u8; KEY_LEN]>, LockError> {
        let malformed = |what| LockError::Malformed { what };
        if self.algorithm != ALGORITHM {
            return Err(malformed("unknown algorithm"));
        }
        if self.memory_kib > MAX_MEMORY_KIB || self.passes > MAX_PASSES || self.lanes > MAX_LANES {
            return Err(malformed("key derivation parameters exceed the limits"));
        }
        let salt = STANDARD.decode(&self.salt).map_err(|_| malformed("invalid salt"))?;
        let params = Params::new(self.memory_kib, self.passes, self.lanes, Some(KEY_LEN))
            .map_err(|_| malformed("invalid key derivation parameters"))?;
        let mut key = Zeroizing::new([0; KEY_LEN]);
        Argon2::new(Algorithm::Argon2id, Version::V0x13, params)
            .hash_password_into(passphrase.expose_secret().as_bytes(), &salt, &mut *key)
            .map_err(|_| malformed("invalid key derivation parameters"))?;
        Ok(key)
    }
}

/// Argon2 costs, which deliberately make each passphrase guess expensive.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KdfCosts {
    /// Memory in KiB, at least 8.
    pub memory_kib: u32,
    /// Number of passes over the memory.
    pub passes: u32,
}

impl Default for KdfCosts {
    fn default() -> Self {
        DEFAULT_COSTS
    }
}

/// An encryption key derived from a passphrase and a fresh random salt.
pub struct KeyLock {
    params: KdfParams,
    key: Zeroizing<[u8; KEY_LEN]>,
}

impl KeyLock {
    /// Derives a lock from a passphrase.
    ///
    /// # Errors
    /// [`LockError::TooShort`], [`LockError::System`].
    pub fn new(passphrase: &SecretString, costs: KdfCosts) -> Result<Self, LockError> {
        let found = passphrase.expose_secret().chars().count();
        if found < MIN_LENGTH {
            return Err(LockError::TooShort { found });
        }
        let mut salt = [0; SALT_LEN];
        random(&mut salt)?;
        let params = KdfParams {
            algorithm: ALGORITHM.to_owned(),
            memory_kib: costs.memory_kib,
            passes: costs.passes,
            lanes: 1,
            salt: STANDARD.encode(salt),
        };
        let key = params.key(passphrase)?;
        Ok(Self { params, key })
    }

    /// Serializes the lock as one word. Send it only over a mutually authenticated connection: its
    /// holder can decrypt anything it encrypts.
    pub fn expose_encoded(&self) -> Zeroizing<String> {
        let params = serde_json::to_vec(&self.params)
            .expect("key derivation parameters always serialize to JSON");
        let key = Zeroizing::new(STANDARD.encode(*self.key));
        Zeroizing::new(format!("{}.{}", STANDARD.encode(params), *key))
    }

    /// Parses the output of [`KeyLock::expose_encoded`].
    ///
    /// # Errors
    /// [`LockError::Malformed`].
    pub fn parse(word: &str) -> Result<Self, LockError> {
        let malformed = || LockError::Malformed { what: "invalid format" };
        let (params, key) = word.split_once('.').ok_or_else(malformed)?;
        let params = STANDARD.decode(params).map_err(|_| malformed())?;
        let params = serde_json::from_slice(&params).map_err(|_| malformed())?;
        let bytes = STANDARD.decode(key).map(Zeroizing::new).map_err(|_| malformed())?;
        let key = <[u8; KEY_LEN]>::try_from(bytes.as_slice()).map_err(|_| malformed())?;
        Ok(Self { params, key: Zeroizing::new(key) })
    }

    /// Encrypts the data key, bound to the associated data `aad`.
    ///
    /// # Errors
    /// [`LockError::System`].
    pub fn encrypt(&self, key: &DataKey, aad: &str) -> Result<LockedKey, LockError> {
        let mut nonce = [0; NONCE_LEN];
        random(&mut nonce)?;
        let mut text = Zeroizing::new(key.expose_for_join().as_bytes().to_vec());
        let aead = cipher(&self.key);
        let tag = aead
            .seal_in_place_separate_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::from(aad.as_bytes()),
                &mut text,
            )
            .map_err(|_| LockError::System { what: "an encrypted key" })?;
        let mut ciphertext = text.to_vec();
        ciphertext.extend_from_slice(tag.as_ref());
        Ok(LockedKey {
            recipe: self.params.clone(),
            nonce: STANDARD.encode(nonce),
            sealed: STANDARD.encode(ciphertext),
        })
    }
}

impl fmt::Debug for KeyLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeyLock([REDACTED])")
    }
}

/// A passphrase-encrypted data key with the parameters needed to decrypt it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedKey {
    recipe: KdfParams,
    /// Base64.
    nonce: String,
    /// Base64.
    sealed: String,
}

impl LockedKey {
    /// Decrypts the data key, given the associated data `aad` it was encrypted with.
    ///
    /// # Errors
    /// [`LockError::Refused`], [`LockError::Malformed`].
    pub fn decrypt(&self, passphrase: &SecretString, aad: &str) -> Result<DataKey, LockError> {
        match self.decrypt_with(passphrase, aad) {
            // A passphrase file may start with an invisible byte order mark, which became part of
            // the passphrase if the file was read verbatim. Retry with it.
            Err(LockError::Refused) => {
                let marked = format!("\u{feff}{}", passphrase.expose_secret());
                self.decrypt_with(&SecretString::from(marked), aad)
            }
            opened => opened,
        }
    }

    fn decrypt_with(&self, passphrase: &SecretString, aad: &str) -> Result<DataKey, LockError> {
        let malformed = |what| LockError::Malformed { what };
        let nonce = STANDARD.decode(&self.nonce).map_err(|_| malformed("invalid nonce"))?;
        let nonce =
            Nonce::try_assume_unique_for_key(&nonce).map_err(|_| malformed("invalid nonce"))?;
        let mut text = Zeroizing::new(
            STANDARD.decode(&self.sealed).map_err(|_| malformed("invalid ciphertext"))?,
        );
        let key = self.recipe.key(passphrase)?;
        let plain = cipher(&key)
            .open_in_place(nonce, Aad::from(aad.as_bytes()), &mut text)
            .map_err(|_| LockError::Refused)?;
        let plain = std::str::from_utf8(plain).map_err(|_| malformed("invalid contents"))?;
        DataKey::from_join(plain).map_err(|_| malformed("invalid contents"))
    }
}

fn cipher(key: &[u8; KEY_LEN]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&CHACHA20_POLY1305, key).expect("the key has 32 bytes"))
}

fn random(bytes: &mut [u8]) -> Result<(), LockError> {
    SystemRandom::new().fill(bytes).map_err(|_| LockError::System { what: "random bytes" })
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHEAP: KdfCosts = KdfCosts { memory_kib: 8, passes: 1 };

    fn phrase(text: &str) -> SecretString {
        SecretString::from(text.to_owned())
    }

    #[test]
    fn a_byte_order_mark_is_not_part_of_a_passphrase() {
        let key = DataKey::from_bytes(&[7; 32]);
        let lock = KeyLock::new(&phrase("\u{feff}correct horse battery"), CHEAP).unwrap();
        let locked = lock.encrypt(&key, "here").unwrap();
        assert!(locked.decrypt(&phrase("correct horse battery"), "here").is_ok());
        assert!(locked.decrypt(&phrase("\u{feff}correct horse battery"), "here").is_ok());
        assert_eq!(
            locked.decrypt(&phrase("correct horse"), "here").unwrap_err(),
            LockError::Refused
        );
    }

    #[test]
    fn a_key_decrypts_only_with_its_passphrase_and_context() {
        let key = DataKey::from_bytes(&[7; 32]);
        let good = phrase("correct horse battery");
        let lock = KeyLock::new(&good, CHEAP).unwrap();
        let sent = KeyLock::parse(&lock.expose_encoded()).unwrap();
        let locked = sent.encrypt(&key, "backup of c").unwrap();
        let text = serde_json::to_string(&locked).unwrap();
        let locked: LockedKey = serde_json::from_str(&text).unwrap();
        let opened = locked.decrypt(&good, "backup of c").unwrap();
        assert_eq!(opened.fingerprint("a", b"b"), key.fingerprint("a", b"b"));
        let refused = |phrase: &SecretString, aad| locked.decrypt(phrase, aad).unwrap_err();
        assert_eq!(refused(&good, "backup of d"), LockError::Refused);
        assert_eq!(refused(&phrase("correct horse batterx"), "backup of c"), LockError::Refused);
        assert!(!format!("{sent:?} {locked:?}").contains("correct"));
    }

    #[test]
    fn invalid_passphrases_and_parameters_are_rejected_early() {
        assert_eq!(
            KeyLock::new(&phrase("short"), CHEAP).unwrap_err(),
            LockError::TooShort { found: 5 }
        );
        assert!(KeyLock::parse("?").is_err());
        assert!(KeyLock::parse("e30=.AA==").is_err());
        let lock = KeyLock::new(&phrase("correct horse battery"), CHEAP).unwrap();
        let locked = lock.encrypt(&DataKey::from_bytes(&[7; 32]), "p").unwrap();
        let changed = |change: fn(&mut LockedKey)| {
            let mut locked = locked.clone();
            change(&mut locked);
            locked.decrypt(&phrase("correct horse battery"), "p").unwrap_err().to_string()
        };
        assert!(
            changed(|it| it.recipe.memory_kib = u32::MAX).contains("parameters exceed the limits")
        );
        assert!(changed(|it| it.recipe.passes = 0).contains("invalid key derivation parameters"));
        assert!(changed(|it| it.recipe.algorithm = "x".into()).contains("algorithm"));
        assert!(changed(|it| it.nonce = "AA==".into()).contains("nonce"));
        assert!(changed(|it| it.recipe.passes = 2).contains("wrong passphrase"));
    }
}
