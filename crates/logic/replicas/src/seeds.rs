//! Keeps seeded files in volumes in sync with their `resource` objects.
//!
//! Seeds are not part of a container's digest, so the planner does not notice when they change.
//! Instead, a running replica's volumes are synced once after each new rendering.

use std::{collections::BTreeMap, sync::Arc};

use jiff::Timestamp;
use smr_keyspace::{Change, REPLICA_FILES, Row, SEEDED_FILES};
use smr_model::{EngineSpec, EngineState, FileRecord, FileSync, Kind, ReplicaKey, SyncReport};
use smr_reconcile::RenderedTarget;

use crate::{Command, Controller, Records, controller::event, node_state::NodeState};

fn has_synced_files(spec: &EngineSpec) -> bool {
    spec.seeds.iter().any(|seed| seed.is_synced) || !spec.lasting_paths.is_empty()
}

impl<R: Records> NodeState<R> {
    /// Notes whether a replica has written to its single files. Returns whether that is news.
    pub(crate) fn note_written_files(
        &mut self,
        replica: ReplicaKey,
        row: &Row<FileRecord>,
    ) -> bool {
        match row {
            Row::Present(record) if record.has_writes => self.with_written_files.insert(replica),
            Row::Present(_) | Row::Deleted => self.with_written_files.remove(&replica),
            Row::Unreadable(_) => false,
        }
    }
}

impl<R: Records> Controller<R> {
    /// Returns what to sync before this main container starts, unless it is outdated or has no such files.
    pub fn seeded_spec_of(&self, key: &ReplicaKey, container: &str) -> Option<Arc<RenderedTarget>> {
        let replica = &self.state.entries.get(key)?.replica;
        let target = replica.wanted.as_ref()?.target.as_ref().ok()?;
        let main = replica.main.as_ref()?;

        let is_current = main.id == container && main.spec_hash == target.main_hash;
        (is_current && has_synced_files(&target.rendered.main)).then(|| Arc::clone(target))
    }

    /// Syncs again after a user's decision about a file, a restore or a failover. Returns whether the
    /// change is that of a record of files.
    pub(crate) fn file_record_changed(&mut self, change: Change<'_>) -> bool {
        let row = match (change.row(&SEEDED_FILES), change.row(&REPLICA_FILES)) {
            (Some((_, row)), _) => row,
            (_, Some((replica, row))) => {
                if self.state.note_written_files(replica.clone(), &row) {
                    self.dirty.insert(replica);
                }
                row
            }
            (None, None) => return false,
        };

        // Requests are rare, and a sync without one reads no file.
        if matches!(row, Row::Present(record) if record.has_requests()) {
            for (key, entry) in &mut self.state.entries {
                if entry.seed_sync.last.take().is_some() {
                    self.dirty.insert(key.clone());
                }
            }
        }
        true
    }

    /// Returns the generations of a replica's service, and of the objects that its files come from.
    fn file_inputs(&self, key: &ReplicaKey) -> Option<BTreeMap<String, u64>> {
        let rendering = self.state.entries.get(key)?.rendering.as_ref()?;
        if !has_synced_files(&rendering.target.as_ref().ok()?.rendered.main) {
            return None;
        }

        let used =
            rendering.used.iter().filter(|it| matches!(it.kind, Kind::Resource | Kind::Secret));
        let used = used.filter_map(|it| Some((it.short(), self.state.object(it)?.generation)));
        Some(used.chain([(key.object().short(), rendering.generation)]).collect())
    }

    /// Queues a sync of the replica's seeds, unless they were already synced for the current
    /// rendering.
    pub(crate) fn sync_seeds(&mut self, key: &ReplicaKey) {
        let inputs = self.file_inputs(key);
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let Some(target) = entry.replica.wanted.as_ref().and_then(|it| it.target.as_ref().ok())
        else {
            return;
        };
        let Some(inputs) = inputs else {
            if entry.replica.status.files.take().is_some() {
                self.report(key, Vec::new());
            }
            return;
        };
        let is_running = entry.replica.main.as_ref().is_some_and(|main| {
            main.state == EngineState::Running && main.spec_hash == target.main_hash
        });
        // A step that a rollback skips has already copied the files of the failed release into its volumes.
        let is_running = is_running || target.rendered.is_skipped;

        let sync = &mut entry.seed_sync;
        let is_new = entry.replica.status.files.as_ref().is_none_or(|it| it.inputs != inputs);
        let is_done = !is_new && sync.last.as_ref().is_some_and(|last| Arc::ptr_eq(last, target));
        if !is_running || is_done || entry.replica.is_changing() {
            return;
        }
        if sync.is_running {
            sync.is_outdated = true;
            return;
        }
        (sync.last, sync.is_running) = (Some(Arc::clone(target)), true);
        let spec = Box::new(target.rendered.main.clone());
        self.commands.push(Command::SyncSeeds { key: key.clone(), spec });

        // A retry leaves the status as it is, or each report would cause the next retry.
        if is_new {
            let files = entry.replica.status.files.get_or_insert_default();
            (files.inputs, files.is_pending) = (inputs, true);
            self.report(key, Vec::new());
        }
    }

    /// Records the result of a seed sync. `None` means that the sync failed; it is retried when the
    /// replica is next reconciled.
    pub fn seeds_synced(&mut self, now: Timestamp, key: &ReplicaKey, report: Option<SyncReport>) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        entry.seed_sync.is_running = false;
        if std::mem::take(&mut entry.seed_sync.is_outdated) {
            self.dirty.insert(key.clone());
        }

        let has_failed = report.is_none();
        let SyncReport { warnings, conflicts } = report.unwrap_or_else(|| {
            entry.seed_sync.last = None;
            let warning = format!(
                "{key}: changed files were not copied to its volumes; its node's log has the cause"
            );
            SyncReport { warnings: vec![warning], conflicts: Vec::new() }
        });

        let status = &mut entry.replica.status;
        let known = status.files.iter().flat_map(|it| &it.conflicts).chain(&status.warnings);
        let known: Vec<&String> = known.collect();
        let new = warnings.iter().chain(&conflicts).filter(|text| !known.contains(text));
        let events: Vec<_> = new.map(|text| event(key, now, "warning", text)).collect();

        let before = std::mem::replace(&mut entry.seed_sync.warnings, warnings.clone());
        status.warnings.retain(|it| !before.contains(it) && !warnings.contains(it));
        status.warnings.extend(warnings);
        if let Some(files) = status.files.take() {
            status.files = Some(FileSync { is_pending: false, has_failed, conflicts, ..files });
        }

        if entry.reported.as_ref() != Some(&entry.replica.status) {
            self.report(key, events);
        }
    }
}
