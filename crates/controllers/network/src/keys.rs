//! This node's WireGuard key files: the primary key and, during rotation, its successor
//! ([`smr_mesh::rotation`]).

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use anyhow::Context as _;
use jiff::Timestamp;
use smr_mesh::{
    PublicKey,
    rotation::{AnnouncedKeys, OwnKeys},
};
use smr_overlay::device::PrivateKey;
use smr_pki::{PkiError, write_private};

/// The file of the primary key.
const KEY_FILE: &str = "overlay.key";
/// The file of the next key.
const NEXT_KEY_FILE: &str = "overlay.key.next";

/// The keys and the directory that stores them.
pub(crate) struct Keys {
    dir: PathBuf,
    inner: Mutex<Inner>,
}

struct Inner {
    first: PrivateKey,
    second: Option<PrivateKey>,
    created_at: Timestamp,
}

impl Keys {
    /// Loads the keys, generating the primary key on first start.
    pub(crate) fn load(dir: &Path) -> anyhow::Result<Self> {
        let (first, second) = (dir.join(KEY_FILE), dir.join(NEXT_KEY_FILE));
        let first = match read(&first)? {
            Some(key) => key,
            None => {
                // A next key without a primary key is left over from a manual deletion.
                remove_if_exists(&second)?;
                let key = PrivateKey::generate();
                write(&first, &key)?;
                key
            }
        };
        let second = match read(&second) {
            Ok(Some(key)) if key.public() == first.public() => {
                remove_if_exists(&second)?;
                None
            }
            Ok(key) => key,
            // Keep an unreadable key: it may be in use, and the next attempt may succeed.
            Err(error) if error.is::<PkiError>() => return Err(error),
            Err(error) => {
                tracing::warn!("{error:#}; restarting the key rotation");
                remove_if_exists(&second)?;
                None
            }
        };
        let made = modified_at(&dir.join(KEY_FILE));
        let inner = Mutex::new(Inner { first, second, created_at: made });
        Ok(Self { dir: dir.to_owned(), inner })
    }

    fn inner(&self) -> MutexGuard<'_, Inner> {
        self.inner.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the public keys.
    pub(crate) fn own(&self) -> OwnKeys {
        let inner = self.inner();
        let second = inner.second.as_ref().map(|key| PublicKey::from(key.public()));
        OwnKeys { first: inner.first.public().into(), second }
    }

    /// Returns when the primary key was created, according to its file.
    pub(crate) fn created_at(&self) -> Timestamp {
        self.inner().created_at
    }

    /// Returns the key that the device must send with and the other key it must accept, according
    /// to the lease.
    pub(crate) fn device_keys(
        &self,
        lease: Option<&AnnouncedKeys>,
    ) -> (PrivateKey, Option<PrivateKey>) {
        let own = self.own();
        let kept = lease.copied().unwrap_or_else(|| own.announcement_to_keep(None));
        let (current, other) = own.device_keys(&kept);
        let inner = self.inner();
        let all = [Some(&inner.first), inner.second.as_ref()];
        let secret = |public: PublicKey| {
            all.into_iter().flatten().find(|key| PublicKey::from(key.public()) == public).cloned()
        };
        (secret(current).unwrap_or_else(|| inner.first.clone()), other.and_then(secret))
    }

    /// Generates the next key and persists it before returning.
    pub(crate) fn generate_next(&self) -> anyhow::Result<()> {
        let key = PrivateKey::generate();
        write(&self.dir.join(NEXT_KEY_FILE), &key)?;
        self.inner().second = Some(key);
        Ok(())
    }

    /// Replaces the primary key with the next key, destroying the old one.
    pub(crate) fn finish(&self) -> anyhow::Result<()> {
        let (first, second) = (self.dir.join(KEY_FILE), self.dir.join(NEXT_KEY_FILE));
        let failed = || format!("cannot replace `{}`", first.display());
        fs::rename(&second, &first).with_context(failed)?;
        {
            let mut inner = self.inner();
            if let Some(key) = inner.second.take() {
                inner.first = key;
                inner.created_at = modified_at(&first);
            }
        }
        File::open(&self.dir).and_then(|dir| dir.sync_all()).with_context(failed)
    }
}

fn read(file: &Path) -> anyhow::Result<Option<PrivateKey>> {
    let text =
        smr_pki::read_private(file).with_context(|| format!("cannot read `{}`", file.display()))?;
    let Some(text) = text else { return Ok(None) };
    let key = std::str::from_utf8(&text).ok().and_then(|text| text.trim().parse().ok());
    key.map(Some).ok_or_else(|| {
        anyhow::anyhow!(
            "`{}` does not contain a WireGuard key; remove it and the node will generate a new one",
            file.display()
        )
    })
}

fn write(file: &Path, key: &PrivateKey) -> anyhow::Result<()> {
    let mut text = key.to_base64();
    text.push('\n');
    write_private(file, text.as_bytes())
        .with_context(|| format!("cannot write `{}`", file.display()))
}

fn remove_if_exists(file: &Path) -> anyhow::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            Err(error).with_context(|| format!("cannot remove `{}`", file.display()))
        }
        _ => Ok(()),
    }
}

/// Returns a file's modification time, capped at the current time.
fn modified_at(file: &Path) -> Timestamp {
    let now = Timestamp::now();
    let modified = fs::metadata(file).and_then(|metadata| metadata.modified());
    modified.ok().and_then(|at| Timestamp::try_from(at).ok()).map_or(now, |at| at.min(now))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_key_is_kept_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let keys = Keys::load(dir.path()).unwrap();
        let first = keys.own().first;
        assert_eq!(Keys::load(dir.path()).unwrap().own(), OwnKeys { first, second: None });
        keys.generate_next().unwrap();
        let second = keys.own().second.unwrap();
        for name in [KEY_FILE, NEXT_KEY_FILE] {
            let mode = fs::metadata(dir.path().join(name)).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, 0o600, "{name}");
        }
        let again = Keys::load(dir.path()).unwrap();
        assert_eq!(again.own(), OwnKeys { first, second: Some(second) });
        let changed = AnnouncedKeys { in_use: second, next: None, previous: Some(first) };
        let (current, other) = again.device_keys(Some(&changed));
        assert_eq!(PublicKey::from(current.public()), second);
        assert_eq!(other.map(|key| key.public().into()), Some(first));
        again.finish().unwrap();
        let alone = OwnKeys { first: second, second: None };
        assert_eq!(again.own(), alone);
        assert_eq!(Keys::load(dir.path()).unwrap().own(), alone);
        assert!(!dir.path().join(NEXT_KEY_FILE).exists(), "nothing of the former key is left");
    }

    #[test]
    fn a_temporarily_unreadable_key_is_not_discarded() {
        let dir = tempfile::tempdir().unwrap();
        drop(Keys::load(dir.path()).unwrap());
        let second = dir.path().join(NEXT_KEY_FILE);
        std::os::unix::fs::symlink(&second, &second).unwrap();
        assert!(Keys::load(dir.path()).is_err());
        assert!(fs::symlink_metadata(second).is_ok());
    }

    #[test]
    fn an_invalid_key_is_reported_and_never_shown() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(KEY_FILE), "hunter2\n").unwrap();
        let reported = Keys::load(dir.path()).err().unwrap().to_string();
        assert!(
            reported.contains("does not contain a WireGuard key") && !reported.contains("hunter2"),
            "{reported}"
        );
        fs::remove_file(dir.path().join(KEY_FILE)).unwrap();
        fs::write(dir.path().join(NEXT_KEY_FILE), "hunter2\n").unwrap();
        let keys = Keys::load(dir.path()).unwrap();
        assert_eq!(keys.own().second, None);
        fs::write(dir.path().join(NEXT_KEY_FILE), "hunter2\n").unwrap();
        assert_eq!(Keys::load(dir.path()).unwrap().own(), keys.own(), "the first one stays");
    }
}
