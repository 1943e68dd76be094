//! The files of a [`DataKey`], and the steps of its rotation.
//!
//! `data.key` has the key in use. After the first rotation, `data.keys` beside it has all keys. A
//! key is always in that file before it encrypts anything.

use std::{
    path::{Path, PathBuf},
    sync::{Arc, PoisonError, RwLock},
};

use ring::rand::{SecureRandom as _, SystemRandom};
use zeroize::Zeroizing;

use super::{DataKey, DigestKey, KEY_LEN, Key, Ring};
use crate::{PkiError, files};

impl DataKey {
    /// Loads the key from `path`, or creates it there (32 bytes, mode 0600). Concurrent callers get
    /// the same key.
    ///
    /// # Errors
    /// Fails on an unreadable file, or with [`PkiError::Damaged`] if it is not 32 bytes long. Never
    /// overwrites.
    pub fn load_or_create(path: &Path) -> Result<Self, PkiError> {
        if !path.exists() {
            files::create_private(path, &*random()?)?;
        }
        Self::load(path)?.ok_or_else(|| PkiError::Read {
            path: path.to_owned(),
            source: std::io::ErrorKind::NotFound.into(),
        })
    }

    /// Creates a key that is in no file.
    ///
    /// # Errors
    /// Fails if the system has no random numbers.
    pub fn random() -> Result<Self, PkiError> {
        Ok(Self::from_bytes(&*random()?))
    }

    /// Loads the key from `path`; `None` when there is no file.
    ///
    /// # Errors
    /// See [`DataKey::load_or_create`].
    pub fn load(path: &Path) -> Result<Option<Self>, PkiError> {
        let Some(active) = read_key(path)? else { return Ok(None) };
        let all = files::read_private(&Self::ring_path(path))?.unwrap_or_default();
        let ring = Ring::parse(&Zeroizing::new([&all[..], &active[..]].concat()));
        let ring = ring.ok_or_else(|| damaged(&Self::ring_path(path)))?;
        Ok(Some(Self { ring: RwLock::new(ring), path: Some(path.to_owned()) }))
    }

    /// Returns the file with all keys, given that of the key in use.
    pub fn ring_path(path: &Path) -> PathBuf {
        path.with_extension("keys")
    }

    /// Writes the keys to `path` (mode 0600), unless the file already exists.
    ///
    /// # Errors
    /// [`PkiError::OtherDataKey`] if the file contains a different key, which is kept.
    pub fn save(&self, path: &Path) -> Result<(), PkiError> {
        let ring = self.ring().clone();
        files::create_private(path, &*ring.active.bytes)?;
        match Self::load(path)? {
            Some(existing) if self.has(&existing.id()) || existing.has(&self.id()) => {
                existing.merge(self)
            }
            _ => Err(PkiError::OtherDataKey { path: path.to_owned() }),
        }
    }

    /// Adds a new key, which is not in use yet, and returns its id.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub fn generate(&self) -> Result<String, PkiError> {
        let key = Arc::new(Key::new(&*random()?));
        self.change(|ring| drop(ring.insert(&key)))?;
        Ok(key.id())
    }

    /// Adds the keys of `other`, whose order counts: it knows the oldest. The key in use stays.
    ///
    /// # Errors
    /// Fails if they cannot be written.
    pub fn merge(&self, other: &Self) -> Result<(), PkiError> {
        let first = other.ring().keys.clone();
        self.change(|ring| {
            for key in std::mem::replace(&mut ring.keys, first) {
                ring.insert(&key);
            }
            ring.active = ring.insert(&Arc::clone(&ring.active));
        })
    }

    /// Starts encrypting with the key of this id. Returns `false` if it is not one of these.
    ///
    /// # Errors
    /// Fails if the change cannot be written.
    pub fn activate(&self, id: &str) -> Result<bool, PkiError> {
        let Some(key) = self.ring().keys.iter().find(|key| key.id() == id).cloned() else {
            return Ok(false);
        };
        self.change(|ring| ring.active = ring.insert(&key)).map(|()| true)
    }

    /// Returns these keys with the one of this id in use, in no file.
    pub fn activated(&self, id: &str) -> Option<Self> {
        let copy = Self { ring: RwLock::new(self.ring().clone()), path: None };
        copy.activate(id).ok()?.then_some(copy)
    }

    /// Changes the keys, first in their files.
    fn change(&self, change: impl FnOnce(&mut Ring)) -> Result<(), PkiError> {
        let mut ring = self.ring.write().unwrap_or_else(PoisonError::into_inner);
        let mut new = ring.clone();
        change(&mut new);
        if let Some(path) = &self.path {
            if new.bytes() != ring.bytes() {
                files::write_private(&Self::ring_path(path), &new.bytes())?;
            }
            if new.active.bytes != ring.active.bytes {
                files::write_private(path, &*new.active.bytes)?;
            }
        }
        *ring = new;
        Ok(())
    }
}

impl DigestKey {
    /// Loads the key from `path`; `None` when there is no file.
    ///
    /// # Errors
    /// Fails on an unreadable file, or with [`PkiError::Damaged`] if it is not 32 bytes long.
    pub fn load(path: &Path) -> Result<Option<Self>, PkiError> {
        Ok(read_key(path)?.map(|bytes| Self::new(&bytes)))
    }

    /// Writes the key to `path` (mode 0600), unless that has a key already.
    ///
    /// # Errors
    /// Fails if it cannot be written.
    pub fn save(&self, path: &Path) -> Result<(), PkiError> {
        files::create_private(path, &*self.0).map(drop)
    }
}

fn read_key(path: &Path) -> Result<Option<Zeroizing<[u8; KEY_LEN]>>, PkiError> {
    let Some(bytes) = files::read_private(path)? else { return Ok(None) };
    let key = <[u8; KEY_LEN]>::try_from(bytes.as_slice()).map_err(|_| damaged(path))?;
    Ok(Some(Zeroizing::new(key)))
}

fn damaged(path: &Path) -> PkiError {
    PkiError::Damaged { origin: files::quoted(path), what: "data key (32 bytes)" }
}

fn random() -> Result<Zeroizing<[u8; KEY_LEN]>, PkiError> {
    let mut bytes = Zeroizing::new([0; KEY_LEN]);
    SystemRandom::new().fill(&mut *bytes).map_err(|err| PkiError::Crypto {
        action: "get random bytes",
        source: err.to_string().into(),
    })?;
    Ok(bytes)
}
