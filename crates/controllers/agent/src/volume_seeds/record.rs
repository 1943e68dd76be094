//! Reads and writes the encrypted records of files.

use std::{collections::BTreeSet, time::Duration};

use serde::{Serialize, de::DeserializeOwned};
use smr_control::Control;
use smr_keyspace::RowKey;
use smr_model::{FileRecord, ReplicaKey};
use smr_operations::Plan;
use smr_pki::ExposeSecret as _;

use super::Error;

/// Containers start without a quorum, so a write must not wait for one.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// A row as it was last read or written, with its decrypted part.
pub(super) struct Record<T> {
    key: RowKey<FileRecord>,
    pub(super) row: FileRecord,
    pub(super) content: Option<T>,
}

impl<T: Clone + PartialEq + Serialize + DeserializeOwned> Record<T> {
    pub(super) fn read(control: &Control, key: RowKey<FileRecord>) -> Result<Self, Error> {
        let row = control.row(&key)?.unwrap_or_default();
        let mut content = None;
        if !row.sealed.is_empty() {
            let plain = control.data_key().decrypt(FileRecord::BINDING, &row.sealed)?;
            content = Some(serde_json::from_slice(plain.expose_secret())?);
        }
        Ok(Self { key, row, content })
    }

    /// Stores `content`, unless nothing has changed. With `differences`, a sync has ended, and has
    /// carried out the requests in the row.
    pub(super) async fn store(
        &mut self,
        control: &Control,
        replica: &ReplicaKey,
        content: &T,
        differences: Option<BTreeSet<String>>,
    ) -> Result<(), Error> {
        let done = if differences.is_some() { self.row.clone() } else { FileRecord::default() };
        let mut new = self.row.clone();
        new.services.insert(format!("{}/{}", replica.group, replica.name));
        if let Some(differences) = differences {
            new = FileRecord {
                differences,
                services: new.services,
                sealed: new.sealed,
                has_writes: new.has_writes,
                outgrown_on: new.outgrown_on,
                ..Default::default()
            };
        }
        if new == self.row && self.content.as_ref() == Some(content) {
            return Ok(());
        }

        new.sealed =
            control.data_key().encrypt(FileRecord::BINDING, &serde_json::to_vec(content)?)?;
        commit(control, &self.key, &done, Some(&new)).await?;
        (self.row, self.content) = (new, Some(content.clone()));
        Ok(())
    }

    pub(super) async fn delete(self, control: &Control) -> Result<(), Error> {
        commit(control, &self.key, &self.row, None).await
    }
}

async fn commit(
    control: &Control,
    key: &RowKey<FileRecord>,
    done: &FileRecord,
    new: Option<&FileRecord>,
) -> Result<(), Error> {
    let decide = |plan: &mut Plan<'_>| plan.store_file_record(key, done, new);
    let stored = control.data().store_decision("files", decide);
    tokio::time::timeout(COMMIT_TIMEOUT, stored).await??;
    Ok(())
}
