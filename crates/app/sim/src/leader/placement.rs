//! Drives the real placement controller from the simulated keyspace.

use std::time::Duration;

use jiff::Timestamp;
use smr_keyspace::{Change, list_together};
use smr_model::ServiceKey;
use smr_placement::{AppliedObject, Controller, NODE_PREFIXES};
use smr_state::{Command, Commit, KeyValue, MemoryView};

use super::Leader;
use crate::mirror::{Mirror, Object};

/// How long a changed replica may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Creates a controller loaded with everything in `view`.
pub(super) fn controller(me: u64, view: &MemoryView, clock: Timestamp) -> Controller {
    let decode = Box::new(|kv: &KeyValue| Object::decode(kv).as_ref().map(applied));
    let mut controller = Controller::new(format!("n{me}"), READY_TIMEOUT, decode);
    let found = list_together(&Controller::prefixes(), |query| smr_state::range(view, query));
    let (revision, kvs) = found.expect("reading an in-memory map cannot fail");
    controller.load(revision, kvs.iter(), clock);
    controller
}

fn applied(object: &Object) -> AppliedObject {
    if let Some(record) = &object.record {
        return (**record).clone().into();
    }
    AppliedObject {
        definition: (*object.definition).clone(),
        uid: object.uid.clone(),
        generation: object.generation,
        revision: object.revision,
        home: object.home,
        inputs_generation: object.restart,
        is_rollback: false,
        cause: if object.restart == object.generation {
            smr_placement::GenerationCause::Restart
        } else {
            smr_placement::GenerationCause::Change
        },
        images: smr_placement::GenerationImages::default(),
    }
}

impl Leader {
    /// Applies keyspace changes.
    pub(crate) fn apply(&mut self, commit: &Commit, clock: Timestamp) {
        for Change { path, written } in commit.events.iter().map(Change::from) {
            // Injected bug: keep the node state from the start of the term.
            if self.is_stale && NODE_PREFIXES.iter().any(|prefix| path.starts_with(prefix)) {
                continue;
            }
            self.placement.apply(path, written, clock);
        }
        self.placement.advance_to(commit.revision);
    }

    /// Returns the assignment writes for all affected objects.
    pub(crate) fn decide(
        &mut self,
        mirror: &Mirror,
        clock: Timestamp,
    ) -> Vec<(ServiceKey, Command)> {
        let is_due =
            self.placement.is_dirty() || self.placement.wake_at().is_some_and(|at| at <= clock);
        if self.pending_writes > 0 || !is_due {
            return Vec::new();
        }
        for (key, generation) in self.placement.missing_generations() {
            let uid = mirror.objects.get(&key).map(|it| it.uid.as_str()).unwrap_or_default();
            let previous = mirror.object_at(&key, uid, generation).map(applied);
            self.placement.set_previous_generation(&key, generation, previous);
        }
        let packs = self.placement.decide(clock).into_txn_groups().into_iter().flatten();
        let full = packs.filter(|pack| !pack.txn.then.is_empty());
        full.map(|pack| (pack.object, Command::Txn(pack.txn))).collect()
    }
}
