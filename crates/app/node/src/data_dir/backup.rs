//! Backup files: creating one from a store backup, verifying one, and restoring one on a stopped
//! node.

mod file;
mod restore;

use std::{
    io,
    path::{Path, PathBuf},
};

use anyhow::bail;
use smr_config::Config;
use smr_pki::{DataKey, KeyLock, PkiError, SecretString};
use smr_wire::BackupInfo;

use self::file::{BackupOrigin, finish};
pub use self::restore::{RestoreParams, restore_backup};
use crate::data_dir::{DATA_KEY, NodeRecord, record::read_if_intact};

/// Turns the store backup at `path` into a complete backup file by appending its origin, the data
/// key encrypted with `lock` if given, and an HMAC. Blocks.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub(crate) fn complete_backup(
    path: &Path,
    record: &NodeRecord,
    data_key: &DataKey,
    cluster: String,
    lock: Option<&KeyLock>,
) -> anyhow::Result<()> {
    let mut origin = BackupOrigin {
        cluster,
        node: record.id,
        name: record.name.clone(),
        epoch: record.epoch,
        key: None,
    };
    if let Some(lock) = lock {
        origin.encrypt_key(lock, data_key)?;
    }
    finish(path, &origin, data_key)
}

/// Returns whether a backup contains the encrypted data key, so that a passphrase applies. Reads
/// only the end of the file.
///
/// # Errors
/// Fails if the file is unreadable or its trailer is corrupt.
pub fn backup_has_data_key(file: &Path) -> anyhow::Result<bool> {
    Ok(file::peek_origin(file)?.is_some_and(|origin| origin.key.is_some()))
}

/// Reads and verifies a whole backup. Tampering can be detected only with the passphrase, or with
/// the cluster's data key from the data directory `data`; [`BackupInfo::authentic`] reports whether
/// that check was possible.
///
/// # Errors
/// Fails if the file is unreadable, corrupt, modified or of a newer format, or if the passphrase is
/// wrong.
pub fn verify_backup(
    file: &Path,
    data: Option<&Path>,
    passphrase: Option<&SecretString>,
) -> anyhow::Result<BackupInfo> {
    let backup = file::read(file, &mut io::sink())?;
    let key = authenticate(&backup, data, passphrase)?;
    let store = smr_store::verify_backup(file)?;
    Ok(backup_info(&store, &backup, key.is_some()))
}

/// Authenticates the file and returns its data key, or `None` if that key is not available.
fn authenticate(
    backup: &file::CheckedBackup,
    data: Option<&Path>,
    passphrase: Option<&SecretString>,
) -> anyhow::Result<Option<DataKey>> {
    let Some(origin) = &backup.origin else { return Ok(None) };
    if let Some(passphrase) = passphrase {
        match origin.decrypt_key(passphrase)? {
            Some(key) if backup.is_authentic(&key) => return Ok(Some(key)),
            Some(_) => bail!("the backup was modified after it was created; use another copy"),
            None => {}
        }
    }
    let Some(data) = data else { return Ok(None) };
    let path = data.join("pki").join(DATA_KEY);
    let key = match DataKey::load(&path) {
        // Treat another user's key file as unavailable.
        Err(PkiError::Read { source, .. }) if source.kind() == io::ErrorKind::PermissionDenied => {
            None
        }
        loaded => loaded?,
    };
    let Some(key) = key else { return Ok(None) };
    if backup.is_authentic(&key) {
        return Ok(Some(key));
    }
    let own = read_if_intact(data).map(|record| record.cluster);
    if own.is_some_and(|own| own == origin.cluster) {
        bail!(
            "the backup was modified after it was created, or `{}` is no longer the key of cluster `{}`; use another \
             copy",
            path.display(),
            origin.cluster
        );
    }
    Ok(None)
}

fn backup_info(
    store: &smr_store::BackupInfo,
    backup: &file::CheckedBackup,
    authentic: bool,
) -> BackupInfo {
    let origin = backup.origin.as_ref();
    BackupInfo {
        revision: store.revision,
        keys: store.keys,
        bytes: store.file_bytes,
        created: store.created_unix_seconds,
        cluster: origin.map(|origin| origin.cluster.clone()).unwrap_or_default(),
        node: origin.map(|origin| origin.name.clone()).unwrap_or_default(),
        has_key: origin.is_some_and(|origin| origin.key.is_some()),
        authentic,
    }
}

/// Returns the path of a node's data key.
fn data_key_path(config: &Config) -> PathBuf {
    config.data.dir.join("pki").join(DATA_KEY)
}
