//! Decisions about files that both a project and its service have changed.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Map, Value};
use smr_keyspace::{REPLICA_FILES, RowKey, SEEDED_FILES};
use smr_model::{FileRecord, FileSide, Kind, LocalFiles, ObjectKey};
use smr_operations::Plan;
use smr_pki::ExposeSecret as _;
use smr_planning::Actor;
use smr_wire::{FileResolve, FileResolved, Warning};
use tokio::time::{Instant, timeout_at};

use crate::{DataHandle, Error};

/// How long a request waits for the nodes with the files.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

/// An error of the store, or of a record's content.
type RecordError = Box<dyn std::error::Error + Send + Sync>;

impl DataHandle<'_> {
    /// Records what this node's directories had at an apply. That is stored, so a failure only warns.
    pub(crate) async fn record_local_files(self, all: Vec<LocalFiles>) -> Vec<Warning> {
        let mut warnings = Vec::new();
        for files in &all {
            if let Err(error) = self.record_digests(files).await {
                let message = format!(
                    "the files in `{}` were not recorded: {error}; apply here again before you apply from another machine",
                    files.source
                );
                warnings.push(Warning { message });
            }
        }
        warnings
    }

    async fn record_digests(self, files: &LocalFiles) -> Result<(), RecordError> {
        let key = SEEDED_FILES.key((self.control.node_id(), files.source.as_str()));
        let mut record: FileRecord = self.control.row(&key)?.unwrap_or_default();

        let mut before = BTreeMap::<String, Map<String, Value>>::new();
        if !record.sealed.is_empty() {
            let plain = self.control.data_key().decrypt(FileRecord::BINDING, &record.sealed)?;
            before = serde_json::from_slice(plain.expose_secret())?;
        }
        let mut content = before.clone();
        files.add_to(&mut content);
        if content == before && !record.sealed.is_empty() {
            return Ok(());
        }

        let plain = serde_json::to_vec(&content)?;
        record.sealed = self.control.data_key().encrypt(FileRecord::BINDING, &plain)?;
        if record.sealed.len() > FileRecord::MAX_BYTES {
            return Err("their record would exceed 3 MiB".into());
        }

        let done = FileRecord::default();
        let decide = |plan: &mut Plan<'_>| plan.store_file_record(&key, &done, Some(&record));
        self.store_decision("files", decide).await?;
        Ok(())
    }

    /// Stores which version of some files a service gets, and waits a little for its nodes.
    ///
    /// # Errors
    ///
    /// Fails if the service does not exist, or has no such conflict.
    pub async fn resolve_files(
        self,
        group: &str,
        name: &str,
        request: &FileResolve,
        actor: &Actor,
    ) -> Result<FileResolved, Error> {
        self.control.barrier().await?;
        let key = ObjectKey::new(Kind::Containers, group, name);
        if self.control.object(&key).await?.is_none() {
            return Err(Error::NoObject { key });
        }

        let service = format!("{group}/{name}");
        let decide =
            |plan: &mut Plan<'_>| plan.resolve_files(&service, &request.path, request.side);
        let decided = self.store_decision(&service, decide).await?;

        let mut event = self.control.event("files_resolved", key, "resolved", actor);
        let side = if request.side == FileSide::Project { "project" } else { "service" };
        event.message =
            format!("`{:.200}` gets the {side}'s version; {}", request.path, event.message);
        let report = crate::Report { events: vec![event], ..crate::Report::default() };
        self.control.replicas().report(report).await?;

        let deadline = Instant::now() + NODE_TIMEOUT;
        let mut changes = self.control.reflector([SEEDED_FILES.range(), REPLICA_FILES.range()]);
        loop {
            let is_late = timeout_at(deadline, changes.changed()).await.is_err();
            let outcome = self.outcome_of(&decided)?;
            if is_late || outcome.pending.is_empty() {
                return Ok(outcome);
            }
        }
    }

    fn outcome_of(
        self,
        decided: &[(RowKey<FileRecord>, Vec<String>)],
    ) -> Result<FileResolved, Error> {
        let (mut resolved, mut pending, mut refused) = (Vec::new(), Vec::new(), Vec::new());
        for (row, paths) in decided {
            let record = self.control.row(row)?.unwrap_or_default();
            for path in paths.iter().cloned() {
                if record.decisions.contains_key(&path) {
                    pending.push(path);
                } else if record.differences.contains(&path) {
                    refused.push(path);
                } else {
                    resolved.push(path);
                }
            }
        }
        Ok(FileResolved { resolved, pending, refused })
    }

    /// Deletes what the replicas of removed services have written to single mounted files.
    pub(crate) async fn discard_written_files(self, removed: &[ObjectKey]) -> Result<(), Error> {
        let all = self.control.keys(&REPLICA_FILES)?.into_iter();
        let discarded = all.filter(|replica| removed.contains(&replica.object()));
        let deletes: Vec<_> =
            discarded.map(|replica| REPLICA_FILES.key(replica).delete()).collect();

        if !deletes.is_empty() {
            self.control.write(deletes).await?;
        }
        Ok(())
    }
}
