//! Replaces the data key while the cluster runs.
//!
//! The new key must not pass through the keyspace, where the old one would open it. So the record
//! only names it, and managers fetch it from each other. Once all have it, they start using it, and
//! the leader encrypts the stored rows again. Every step is stored, and any leader continues.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use smr_control::{Actor, Error, Transaction};
use smr_keyspace::{MEMBERS, RowKey, Table};
use smr_pki::{DataKey, ExposeSecret as _};
use smr_store::Store;
use smr_wire::{DataKeyInfo, DataKeyState};

use crate::{ClusterAdmin, workers::some_of};

static RECORD: RowKey<DataKeyRecord> = smr_keyspace::DATA_KEY.view();
const REPORTS: Table<u64, KeyReport> = smr_keyspace::DATA_KEY_REPORTS.view();

/// The state of the data key. Keys are named by their ids.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct DataKeyRecord {
    /// The key in use.
    active: String,
    /// The key that the managers are fetching.
    next: Option<String>,
    /// Whether some rows may still be encrypted with an earlier key.
    is_reencrypting: bool,
    /// Whether a restricted worker has had the key in use.
    is_exposed: bool,
    /// The earlier keys, encrypted with the one in use, which thus opens every backup on its own.
    retired: Option<String>,
    /// By the hash of a CA, the restricted workers that have had its key.
    pub(crate) former_managers: BTreeMap<String, BTreeSet<String>>,
}

/// The keys of the record that a manager has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct KeyReport {
    active: String,
    next: Option<String>,
}

/// Adds the earlier keys in the local copy to `key`, for a node that was given only `data.key`.
///
/// # Errors
/// Fails if the keyspace cannot be read, or the keys cannot be written.
pub fn open_retired_keys(store: &Store, key: &DataKey) -> Result<(), Error> {
    let record = store.get(&RECORD)?.map(|kv| smr_keyspace::decode::<DataKeyRecord>(&kv));
    let retired = record.transpose()?.and_then(|it| key.decrypt(&RECORD, &it.retired?).ok());
    match retired.as_ref().and_then(|it| str::from_utf8(it.expose_secret()).ok()) {
        Some(text) => Ok(key.merge(&DataKey::from_join(text)?)?),
        None => Ok(()),
    }
}

impl ClusterAdmin<'_> {
    /// Returns the key's id and the progress of its rotation.
    pub async fn data_key_info(self) -> Result<DataKeyInfo, Error> {
        self.control.barrier().await?;
        let record = self.data_key_record()?;
        let state = if record.next.is_some() || record.is_exposed {
            DataKeyState::Distributing
        } else if record.is_reencrypting {
            DataKeyState::Reencrypting
        } else {
            return Ok(DataKeyInfo { id: record.active, ..DataKeyInfo::default() });
        };
        Ok(DataKeyInfo { waits_for: self.managers_behind(&record)?, id: record.active, state })
    }

    /// Returns a note while a rotation is in progress.
    pub(crate) fn data_key_note(self) -> Result<Option<String>, Error> {
        let record = self.data_key_record()?;
        if record.next.is_none() && !record.is_exposed && !record.is_reencrypting {
            return Ok(None);
        }
        let behind = some_of(&self.managers_behind(&record)?);
        let behind = behind.map(|names| format!("; waiting for {names}")).unwrap_or_default();
        Ok(Some(format!("the data key is being replaced{behind}")))
    }

    /// Starts a rotation with a key that this node generates. It replaces one that is not in use yet.
    pub async fn rotate_data_key(self, actor: &Actor) -> Result<(), Error> {
        self.control.strict_barrier().await?;
        self.control
            .update("data key", async |tx| {
                // A worker that is restricted after this revision may have fetched the new key.
                tx.get_raw(&RECORD)?;
                let next = Some(self.control.data_key().generate()?);
                tx.put(
                    &RECORD,
                    &DataKeyRecord { next, is_exposed: false, ..self.data_key_record()? },
                );
                let kind = "data_key_begun";
                tx.event(self.control.cluster_event(kind, "data-key", "cluster", "begun", actor));
                Ok(())
            })
            .await
    }

    /// Uses the key that the record names, and reports that. Returns `false` if this node must fetch
    /// a key first. Call it whenever [`smr_keyspace::DATA_KEY`] changes.
    pub async fn follow_data_key(self) -> Result<bool, Error> {
        if !self.control.has_row(&RECORD)? {
            return Ok(true);
        }
        // An earlier revision would name an earlier key.
        self.control.strict_barrier().await?;
        let (DataKeyRecord { active, next, .. }, key) =
            (self.data_key_record()?, self.control.data_key());
        if !key.activate(&active)? || next.as_ref().is_some_and(|next| !key.has(next)) {
            return Ok(false);
        }
        let (path, report) = (REPORTS.key(self.control.node_id()), KeyReport { active, next });
        if self.control.row(&path).ok().flatten().as_ref() != Some(&report) {
            self.control.write(vec![path.put(&report)]).await?;
        }
        Ok(true)
    }

    /// Takes the next step of a rotation as the leader, if every manager is ready for it.
    /// `reencrypt` encrypts all rows with the key in use.
    /// Call it whenever the record, a report or a member changes.
    pub async fn advance_data_key(
        self,
        reencrypt: impl Future<Output = Result<(), Error>>,
    ) -> Result<(), Error> {
        let Some((record, seen)) = self.control.row_with_revision(&RECORD)? else { return Ok(()) };
        let (store, actor) = (self.control.store(), Actor::node(self.control.node_name()));
        if record.is_exposed {
            return self.rotate_data_key(&actor).await;
        }
        let revision = self.control.revision();
        if !self.managers_behind(&record)?.is_empty() {
            return Ok(());
        }
        let mut txn = smr_store::Txn::new().when(RECORD.unchanged(seen));
        let (new, verb) = if let Some(next) = &record.next {
            let Some(keys) = self.control.data_key().activated(next) else { return Ok(()) };
            let retired = keys.encrypt(&RECORD, keys.expose_for_join().as_bytes());
            let retired =
                retired.map_err(|source| Error::Encryption { key: RECORD.to_string(), source })?;
            let (active, retired) = (next.clone(), Some(retired));
            txn = txn.when(MEMBERS.unchanged_since(revision));
            (
                DataKeyRecord { active, next: None, is_reencrypting: true, retired, ..record },
                "switched",
            )
        } else if record.is_reencrypting {
            reencrypt.await?;
            // The history has the rows as they were before.
            match store.compact(self.control.revision()).await {
                Ok(()) | Err(smr_store::Error::Compacted { .. }) => store.snapshot().await?,
                Err(error) => return Err(error.into()),
            }
            (DataKeyRecord { is_reencrypting: false, ..record }, "finished")
        } else {
            return Ok(());
        };
        let kind = format!("data_key_{verb}");
        let event = self.control.cluster_event(&kind, "data-key", "cluster", verb, &actor);
        match self.control.commit_with_event(txn.then(RECORD.put(&new)), event).await? {
            Some(_) => Ok(()),
            None => Err(Error::Contended { key: "data key".to_owned() }),
        }
    }

    /// Returns the keys for a backup of the local copy, with the one in use that its record names.
    pub fn data_key_of_backup(self) -> Result<Option<DataKey>, Error> {
        let active = self.control.row(&RECORD)?.map(|it| it.active);
        let key = self.control.data_key();
        Ok(key.activated(&active.unwrap_or_else(|| key.id())))
    }

    /// Notes that a node which had the data key and the keys of the CAs is now a restricted worker.
    pub(crate) fn record_former_manager(
        self,
        name: &str,
        tx: &mut Transaction,
    ) -> Result<(), Error> {
        tx.get_raw(&RECORD)?;
        let mut record = DataKeyRecord { is_exposed: true, ..self.data_key_record()? };
        let held = self.trusted_authorities()?.map(|it| it.hashes()).unwrap_or_default();
        record.former_managers.retain(|hash, _| held.contains(hash));
        for hash in held {
            record.former_managers.entry(hash).or_default().insert(name.to_owned());
        }
        tx.put(&RECORD, &record);
        Ok(())
    }

    /// Returns the record, or else that of a key which was never rotated.
    pub(crate) fn data_key_record(self) -> Result<DataKeyRecord, Error> {
        let first = || DataKeyRecord { active: self.control.data_key().id(), ..Default::default() };
        Ok(self.control.row(&RECORD)?.unwrap_or_else(first))
    }

    /// Returns the names of the managers that have not reported the keys of the record.
    fn managers_behind(self, record: &DataKeyRecord) -> Result<Vec<String>, Error> {
        let wanted = KeyReport { active: record.active.clone(), next: record.next.clone() };
        let (reports, mut members) =
            (self.control.rows(&REPORTS)?, self.control.nodes().members()?);
        members.retain(|it| !it.restricted && reports.get(&it.id) != Some(&wanted));
        Ok(members.into_iter().map(|it| it.name).collect())
    }
}
