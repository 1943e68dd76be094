//! The records of a project's files follow their data, and tell its node when that has gone back in time.

use jiff::Timestamp;
use smr_keyspace::{MEMBERS, REPLICA_FILES, RowKey, SEEDED_FILES};
use smr_model::{CopyState, FileRecord, FileSide};

use crate::plan::{Plan, Result, refused};

/// The most differences that a refusal lists.
const MAX_LISTED: usize = 10;
/// The most records that one transaction collects.
const MAX_COLLECTED: usize = 500;

impl Plan<'_> {
    /// Stores what a node has found, or deletes the record with `None`. It has carried out the requests
    /// in `done`; later ones stay.
    pub fn store_file_record(
        &mut self,
        row: &RowKey<FileRecord>,
        done: &FileRecord,
        new: Option<&FileRecord>,
    ) -> Result {
        let FileRecord { mut decisions, mut rewound_to, .. } = self.guard(row)?.unwrap_or_default();
        let Some(new) = new else {
            self.delete(row);
            return Ok(());
        };

        decisions.retain(|path, side| done.decisions.get(path) != Some(&*side));
        rewound_to.take_if(|moment| done.rewound_to == Some(*moment));
        self.put(row, &FileRecord { decisions, rewound_to, ..new.clone() });
        Ok(())
    }

    /// Records that these volumes of this node now have the data of `moment`. Their records may still
    /// be those of another node, and then join these when the data arrives.
    pub fn reopen_files(&mut self, sources: &[&str], moment: Timestamp) -> Result {
        for &source in sources {
            let row = SEEDED_FILES.key((self.records.node_id(), source));
            let mut record = self.guard(&row)?.unwrap_or_default();
            record.rewind(moment);
            self.put(&row, &record);
        }
        Ok(())
    }

    /// Moves a record with its data. A copy that takes over lacks the edits after its last update.
    pub(crate) fn carry_file_record(&mut self, source: &str, from: u64, to: u64) -> Result {
        let (old, new) = (SEEDED_FILES.key((from, source)), SEEDED_FILES.key((to, source)));
        if from == to || !self.row_exists(&old)? {
            return Ok(());
        }
        let Some(mut record) = self.guard(&old)? else { return Ok(()) };

        for stored in self.copies()? {
            let is_used = stored.node == to && stored.copy.set.has_source(source);
            if is_used && stored.copy.state != CopyState::Incoming {
                record.rewind(stored.copy.as_of.unwrap_or(Timestamp::UNIX_EPOCH));
            }
        }
        if let Some(moment) = self.guard(&new)?.and_then(|restored| restored.rewound_to) {
            record.rewind(moment);
        }

        self.delete(&old);
        self.put(&new, &record);
        Ok(())
    }

    /// Deletes the record of a volume that is gone.
    pub(crate) fn release_file_record(&mut self, node: u64, source: &str) -> Result {
        let row = SEEDED_FILES.key((node, source));
        if self.row_exists(&row)? {
            self.delete(&row);
        }
        Ok(())
    }

    /// Deletes the records of removed nodes whose data no replica claims. A restore or a failover still
    /// needs the others, and takes them along.
    pub fn collect_file_records(&mut self) -> Result {
        let rows = self.records.range(SEEDED_FILES.query().keys_only())?;
        let mut unused = Vec::new();
        for (node, source) in SEEDED_FILES.keys(&rows) {
            let is_removed =
                node != self.records.node_id() && !self.row_exists(&MEMBERS.key(node))?;
            if is_removed && self.holders(node, &source)?.is_empty() {
                unused.push(SEEDED_FILES.key((node, &source)));
            }
        }

        for row in unused.iter().take(MAX_COLLECTED) {
            self.delete(row);
        }
        Ok(())
    }

    /// Chooses a side for the differences of `service`, as `GROUP/NAME`, at or below `path`. Returns each
    /// changed row with those paths.
    pub fn resolve_files(
        &mut self,
        service: &str,
        path: &str,
        side: FileSide,
    ) -> Result<Vec<(RowKey<FileRecord>, Vec<String>)>> {
        let seeded = self.records.range(SEEDED_FILES.query())?;
        let single = self.records.range(REPLICA_FILES.query())?;
        let seeded = SEEDED_FILES.readable(&seeded).map(|(key, it, _)| (SEEDED_FILES.key(key), it));
        let single =
            REPLICA_FILES.readable(&single).map(|(key, it, _)| (REPLICA_FILES.key(key), it));

        let (mut resolved, mut others) = (Vec::new(), Vec::<String>::new());
        for (row, before) in seeded.chain(single).filter(|(_, it)| it.services.contains(service)) {
            let mut record = before.clone();
            let paths = record.decide(path, side);
            if paths.is_empty() {
                others.extend(record.differences);
                continue;
            }
            self.guard_value(&row, &before)?;
            self.put(&row, &record);
            resolved.push((row, paths));
        }

        if resolved.is_empty() {
            others.truncate(MAX_LISTED);
            let hint = if others.is_empty() {
                "none of its files is in conflict".to_owned()
            } else {
                format!("these are: `{}`", others.join("`, `"))
            };
            return refused(format!("`{path}` of `{service}` is not in conflict"), hint);
        }
        Ok(resolved)
    }
}
