//! Previous definitions of objects. They are written together with the object and read by agents,
//! rollouts and users.

use std::collections::BTreeSet;

use smr_keyspace::{HISTORY, OBJECTS};
use smr_model::{Kind, ObjectKey, Rollout};
use smr_placement::release::is_rollback_unstored;
use smr_state::{KeyValue, Op};

use crate::{
    DecryptedObject, Error, Planner, StoredRecord, diff, images, stored::inputs::Versions,
};

/// Number of generations kept per object, including the current one. More are kept while replicas
/// still run them, and so is the last completed release.
pub const KEPT_GENERATIONS: u64 = 10;

/// Maximum number of fields named in a change summary.
const MAX_SUMMARY_FIELDS: usize = 5;

impl Planner<'_> {
    /// Returns an object as it was at a generation, from the local copy.
    pub fn generation(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        if let Some(kv) = self.raw_row(&HISTORY.key((key, generation)))? {
            return self.decode_history(&kv).map(Some);
        }
        // Records written by old single-node versions have no history.
        Ok(self.stored_object(key)?.filter(|object| object.generation == generation))
    }

    /// Returns the kept generations of an object, oldest first.
    pub fn generations(&self, key: &ObjectKey) -> Result<Vec<DecryptedObject>, Error> {
        let found = self.scan(HISTORY.under(key).query())?;
        let mut kept: Vec<DecryptedObject> =
            found.kvs.iter().map(|kv| self.decode_history(kv)).collect::<Result<_, _>>()?;
        if let Some(object) = self.stored_object(key)?
            && kept.last().is_none_or(|last| last.generation != object.generation)
        {
            kept.push(object);
        }
        Ok(kept)
    }

    /// Decodes and decrypts a history entry from a watch of [`smr_keyspace::HISTORY`].
    pub fn decode_history(&self, kv: &KeyValue) -> Result<DecryptedObject, Error> {
        let Some((object, _)) = HISTORY.key_of(kv) else { return self.decode(kv) };
        // A history entry is a copy of the object's record, so it is encrypted for the object's
        // key.
        let kv = KeyValue { key: OBJECTS.path(&object), ..kv.clone() };
        self.decode(&kv)
    }

    /// Returns the operations that add `value`, the record of `object`, to the history and
    /// prune old entries. `before` is the record being replaced.
    pub(crate) fn history_ops(
        &self,
        object: &DecryptedObject,
        value: &[u8],
        before: Option<&KeyValue>,
    ) -> Result<Vec<Op>, Error> {
        let (key, generation) = (&object.key(), object.generation);
        if key.kind != Kind::Containers {
            return Ok(Vec::new());
        }
        let mut ops = vec![HISTORY.key((key, generation)).put_raw(value)];
        let previous_key = HISTORY.key((key, generation.saturating_sub(1)));
        if let Some(before) = before
            && StoredRecord::decode(before).is_ok_and(|before| before.generation < generation)
            && !self.has_row(&previous_key)?
        {
            ops.push(previous_key.put_raw(before.value.clone()));
        }
        if generation > KEPT_GENERATIONS {
            // Keep generations that replicas still run, for example during a paused rollout. They
            // are needed to restart those replicas.
            let oldest = self
                .live_numbers(object)?
                .into_iter()
                .fold(generation - KEPT_GENERATIONS + 1, u64::min);
            // The last completed release stays however often its successor is scaled or restarted,
            // and so do those that its project lists. Each needs the next generation, which records
            // its outcome and versions.
            let listed = self.listed_releases(&key.group).unwrap_or_default();
            let released = listed.iter().filter_map(|it| it.services.get(&key.name).copied());
            let mut kept: BTreeSet<u64> = released.chain(object.lineage.last_completed).collect();
            kept.retain(|it| *it < oldest);

            let starts = std::iter::once(0).chain(kept.iter().map(|it| it + 2));
            let ranges = starts.zip(kept.iter().copied().chain([oldest]));
            for (start, end) in ranges.filter(|(start, end)| start < end) {
                ops.push(Op::delete_range(HISTORY.between(key, start, end)));
            }
        }
        Ok(ops)
    }

    /// Returns the generations of an object that replicas run or may get: the current one, the
    /// assigned ones, and the one that an unfinished rollout would return to.
    pub fn live_generations(
        &self,
        object: &DecryptedObject,
    ) -> Result<Vec<DecryptedObject>, Error> {
        let mut live = vec![object.clone()];
        for number in self.live_numbers(object)?.into_iter().filter(|it| *it != object.generation) {
            live.extend(self.generation(&object.key(), number)?.filter(|it| it.uid == object.uid));
        }
        Ok(live)
    }

    /// Returns the numbers of those generations.
    pub fn live_numbers(&self, object: &DecryptedObject) -> Result<BTreeSet<u64>, Error> {
        let is_needed = |it: &Rollout| !it.state.is_terminal() || is_rollback_unstored(it);
        let from = match self.stored_rollout(&object.key()) {
            Ok(rollout) => rollout.map(|(it, _)| it).filter(is_needed).map(|it| it.from),
            // An unreadable rollout may return to any generation, so none is pruned.
            Err(_) => Some(0),
        };
        let assigned = self.assigned_replicas(object)?.into_iter();
        Ok(assigned.map(|(.., generation)| generation).chain(from).collect())
    }
}

/// Names the fields that differ between two generations.
pub fn summary(before: &DecryptedObject, after: &DecryptedObject) -> String {
    let mut fields: Vec<String> = diff::changes(&before.definition, &after.definition)
        .into_iter()
        .map(|change| change.path)
        .collect();
    fields.dedup();
    let objects = |versions: &Versions| {
        versions.keys().filter_map(|path| OBJECTS.parse(path)).collect::<Vec<_>>()
    };
    if after.inputs.changed_at == after.generation {
        fields.extend(objects(&after.inputs.until).iter().map(ToString::to_string));
    }
    if after.inputs.pins != before.inputs.pins && after.rollback().is_none() {
        let ended = before.inputs.pins.keys().filter(|it| !after.inputs.pins.contains_key(*it));
        let ended = ended.filter(|it| !after.inputs.until.contains_key(*it));
        fields.extend(ended.filter_map(|path| Some(OBJECTS.parse(path)?.to_string())));
    } else if after.inputs.pins != before.inputs.pins {
        let pins = objects(&after.inputs.pins);
        fields.extend(pins.iter().map(|key| format!("previous version of {key}")));
    }
    fields.extend(
        images::changes(&before.inputs.images, &after.inputs.images).into_iter().map(|it| it.path),
    );
    if after.inputs.recorded.differs_from(&before.inputs.recorded) {
        fields.push("image".to_owned());
    }
    if after.inputs.restart == after.generation {
        fields.push("restart".to_owned());
    }
    let more = fields.len().saturating_sub(MAX_SUMMARY_FIELDS);
    fields.truncate(MAX_SUMMARY_FIELDS);
    let mut text = fields.join(", ");
    if more > 0 {
        text.push_str(&format!(" and {more} more"));
    }
    text
}
