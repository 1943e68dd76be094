//! Keeps seeded files in volumes in sync with their `resource` objects.
//!
//! Seeds are not part of a container's digest, so the planner does not notice when they change.
//! Instead, a running replica's volumes are synced once after each new rendering.

use std::sync::Arc;

use jiff::Timestamp;
use smr_model::{EngineState, ReplicaKey};

use crate::{Command, Controller, Records, controller::event};

impl<R: Records> Controller<R> {
    /// Queues a sync of the replica's seeds, unless they were already synced for the current
    /// rendering.
    pub(crate) fn sync_seeds(&mut self, key: &ReplicaKey) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        let Some(target) = entry.replica.wanted.as_ref().and_then(|it| it.target.as_ref().ok())
        else {
            return;
        };
        let is_running = entry.replica.main.as_ref().is_some_and(|main| {
            main.state == EngineState::Running && main.spec_hash == target.main_hash
        });
        // A step that a rollback skips has already copied the files of the failed release into volumes
        // that it shares with its service. Only its own record says which files those are.
        let is_running = is_running || target.rendered.is_skipped;

        let sync = &mut entry.seed_sync;
        let is_done = sync.last.as_ref().is_some_and(|seeded| Arc::ptr_eq(seeded, target));
        if target.rendered.main.seeds.is_empty()
            || !is_running
            || is_done
            || entry.replica.is_changing()
        {
            return;
        }
        if sync.is_running {
            sync.is_outdated = true;
            return;
        }
        (sync.last, sync.is_running) = (Some(Arc::clone(target)), true);
        let spec = Box::new(target.rendered.main.clone());
        self.commands.push(Command::SyncSeeds { key: key.clone(), spec });
    }

    /// Records the result of a seed sync. `warnings` holds warnings about files that were left
    /// unchanged. `None` means that the sync failed; it is retried when the replica is next
    /// reconciled.
    pub fn seeds_synced(
        &mut self,
        now: Timestamp,
        key: &ReplicaKey,
        warnings: Option<Vec<String>>,
    ) {
        let Some(entry) = self.state.entries.get_mut(key) else { return };
        entry.seed_sync.is_running = false;
        if std::mem::take(&mut entry.seed_sync.is_outdated) {
            self.dirty.insert(key.clone());
        }
        let warnings = warnings.unwrap_or_else(|| {
            entry.seed_sync.last = None;
            vec![format!(
                "{key}: changed files were not copied to its volumes; its node's log has the cause"
            )]
        });
        let before = std::mem::replace(&mut entry.seed_sync.warnings, warnings.clone());
        if before != warnings {
            let events = warnings.iter().map(|text| event(key, now, "warning", text)).collect();
            entry.replica.status.warnings.retain(|it| !before.contains(it));
            entry.replica.status.warnings.extend(warnings);
            self.report(key, events);
        }
    }
}
