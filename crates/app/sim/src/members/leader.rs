//! The leader's placement loop.

use std::{collections::BTreeMap, time::Duration};

use smr_keyspace::own_range;
use smr_model::Definition;
use smr_operations::Records as _;
use smr_placement::{AppliedObject, Controller, GenerationCause, GenerationImages};
use smr_state::{KeyValue, RangeQuery};

use super::{Model, users::Users};
use crate::plain_keyspace::{Reader, rows};

const READY_WITHIN: Duration = Duration::from_secs(60);

pub(super) struct Leader {
    controller: Controller,
    /// The revision of each row that the controller has seen.
    seen: BTreeMap<String, u64>,
    /// It decides again once its last writes have been committed.
    busy_until: u64,
    /// The objects of those writes, which may have met a conflict.
    written: Vec<smr_model::ServiceKey>,
}

fn applied(definition: Definition, generation: u64, revision: u64) -> AppliedObject {
    AppliedObject {
        definition,
        uid: "u".to_owned(),
        generation,
        revision,
        home: 1,
        inputs_generation: 0,
        images: GenerationImages::default(),
        is_rollback: false,
        cause: GenerationCause::Change,
    }
}

impl Leader {
    pub(super) fn new(model: &Model) -> Self {
        let decode = |kv: &KeyValue| {
            Some(applied(smr_keyspace::decode(kv).ok()?, kv.version, kv.mod_revision))
        };
        let mut controller = Controller::new("n1", READY_WITHIN, Box::new(decode));

        let view = &model.keyspace.view;
        let all = rows(view, &RangeQuery::new(own_range()));
        controller.load(Reader(view, 1).revision(), all.iter(), model.keyspace.now());

        let seen = all.into_iter().map(|kv| (kv.key, kv.mod_revision)).collect();
        Self { controller, seen, busy_until: 0, written: Vec::new() }
    }

    /// Stands for a new term, in which the writes of the previous one have been committed or never will be.
    pub(super) fn lose_memory(&mut self, model: &Model) {
        if model.keyspace.second > self.busy_until {
            *self = Self::new(model);
        }
    }

    pub(super) fn decide(&mut self, model: &mut Model, users: &Users) {
        if model.keyspace.second <= self.busy_until {
            return;
        }
        self.catch_up(model);
        self.written.drain(..).for_each(|object| self.controller.mark_dirty(object));
        for (key, generation) in self.controller.missing_generations() {
            let definition = users.definition(model, &key.name, generation);
            let previous = Some(applied(definition, generation, 0));
            self.controller.set_previous_generation(&key, generation, previous);
        }

        // As in the product, it is asked only when it says that it has work.
        let now = model.keyspace.now();
        let is_due =
            self.controller.is_dirty() || self.controller.wake_at().is_some_and(|at| at <= now);
        let batch = if is_due { self.controller.decide(now) } else { self.controller.balance(now) };

        for pack in batch.into_txn_groups().into_iter().flatten() {
            self.written.push(pack.object);
            self.busy_until = self.busy_until.max(model.propose(pack.txn));
        }
    }

    fn catch_up(&mut self, model: &Model) {
        let (view, now) = (&model.keyspace.view, model.keyspace.now());
        let mut before = std::mem::take(&mut self.seen);

        for kv in rows(view, &RangeQuery::new(own_range())) {
            if before.remove(&kv.key) != Some(kv.mod_revision) {
                self.controller.apply(&kv.key, Some(&kv), now);
            }
            self.seen.insert(kv.key, kv.mod_revision);
        }
        for key in before.keys() {
            self.controller.apply(key, None, now);
        }
        self.controller.advance_to(Reader(view, 1).revision());
    }
}
