//! Decisions about files that both a project and its service have changed.

use std::time::Duration;

use smr_keyspace::{REPLICA_FILES, RowKey, SEEDED_FILES};
use smr_model::{FileRecord, FileSide, Kind, ObjectKey};
use smr_operations::Plan;
use smr_planning::Actor;
use smr_wire::{FileResolve, FileResolved};
use tokio::time::{Instant, timeout_at};

use crate::{DataHandle, Error};

/// How long a request waits for the nodes with the files.
const NODE_TIMEOUT: Duration = Duration::from_secs(8);

impl DataHandle<'_> {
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
