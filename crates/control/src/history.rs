//! Previous definitions of objects. They are written together with the object and read by agents,
//! rollouts and users.

use smr_model::{Kind, ObjectKey, RolloutState};
use smr_state::{KeyRange, KeyValue, Op, RangeQuery};
use smr_wire::HistoryEntry;

use crate::{
    Control, DecryptedObject, Error, decode_assignment, diff, generation_inputs::Versions, images,
    keyspace, record::StoredRecord,
};

/// Number of generations kept per object, including the current one. More are kept while replicas
/// still run them.
pub const KEPT_GENERATIONS: u64 = 10;
/// Maximum number of fields named in a change summary.
const MAX_SUMMARY_FIELDS: usize = 5;

impl Control {
    /// Returns the decrypted object at a generation from the local copy, or `None` if that
    /// generation is no longer kept.
    pub async fn object_at(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        if let Some(kv) = self.inner.store.get(&keyspace::history(key, generation))? {
            return self.decode_history(&kv).map(Some);
        }
        // Records written by old single-node versions have no history.
        Ok(self.object(key).await?.filter(|object| object.generation == generation))
    }

    /// Returns all kept generations of an object from the local copy, decrypted and oldest first.
    /// The last is the current one.
    pub async fn history(&self, key: &ObjectKey) -> Result<Vec<DecryptedObject>, Error> {
        self.generations(key)
    }

    pub(crate) fn generations(&self, key: &ObjectKey) -> Result<Vec<DecryptedObject>, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::history_of(key)))?;
        let mut kept: Vec<DecryptedObject> =
            found.kvs.iter().map(|kv| self.decode_history(kv)).collect::<Result<_, _>>()?;
        let current = self.inner.store.get(&keyspace::object(key))?;
        if let Some(object) = current.map(|kv| self.decode(&kv)).transpose()?
            && kept.last().is_none_or(|last| last.generation != object.generation)
        {
            kept.push(object);
        }
        Ok(kept)
    }

    /// Decodes and decrypts a history entry from a watch of [`keyspace::HISTORY`].
    pub fn decode_history(&self, kv: &KeyValue) -> Result<DecryptedObject, Error> {
        let Some((object, _)) = keyspace::parse_history(&kv.key) else { return self.decode(kv) };
        // A history entry is a copy of the object's record, so it is encrypted for the object's
        // key.
        let kv = KeyValue { key: keyspace::object(&object), ..kv.clone() };
        self.decode(&kv)
    }

    /// Returns the operations that add `value`, the record of `generation`, to the history and
    /// prune old entries. `before` is the record being replaced.
    pub(crate) fn history_ops(
        &self,
        key: &ObjectKey,
        generation: u64,
        value: &[u8],
        before: Option<&KeyValue>,
    ) -> Result<Vec<Op>, Error> {
        if key.kind != Kind::Containers {
            return Ok(Vec::new());
        }
        let mut ops = vec![Op::put(keyspace::history(key, generation), value)];
        let previous_key = keyspace::history(key, generation.saturating_sub(1));
        if let Some(before) = before
            && StoredRecord::decode(before).is_ok_and(|before| before.generation < generation)
            && self.inner.store.get(&previous_key)?.is_none()
        {
            ops.push(Op::put(previous_key, before.value.clone()));
        }
        if generation > KEPT_GENERATIONS {
            // Keep generations that replicas still run, for example during a paused rollout. They
            // are needed to restart those replicas.
            let oldest = generation - KEPT_GENERATIONS + 1;
            let in_use = [self.oldest_assigned(key)?, self.rollback_target(key)];
            let oldest = in_use.into_iter().flatten().fold(oldest, u64::min);
            ops.push(Op::delete_range(KeyRange::Range {
                start: keyspace::history_of(key),
                end: keyspace::history(key, oldest),
            }));
        }
        Ok(ops)
    }

    /// Returns the generation that an unfinished rollout started from. New replicas get it while the rollout is
    /// paused, even if no replica is assigned it at the moment.
    fn rollback_target(&self, key: &ObjectKey) -> Option<u64> {
        let (rollout, _) = self.stored_rollout(key).ok()??;
        (rollout.state != RolloutState::Completed).then_some(rollout.from)
    }

    /// Returns the oldest generation assigned to any replica of an object.
    fn oldest_assigned(&self, key: &ObjectKey) -> Result<Option<u64>, Error> {
        let prefix = format!("{}{}/{}/", keyspace::ASSIGNMENTS, key.group, key.name);
        let found = self.scan(RangeQuery::prefix(prefix))?;
        // Skip unreadable assignments. Their other readers report the error.
        let assigned = found.kvs.iter().filter_map(|kv| decode_assignment(kv).ok().flatten());
        Ok(assigned.map(|(_, assignment)| assignment.generation).min())
    }
}

/// Builds history entries, newest first. `kept` is oldest first.
pub(crate) fn entries(kept: &[DecryptedObject]) -> Vec<HistoryEntry> {
    let message = |index: usize| match index.checked_sub(1) {
        Some(before) => summary(&kept[before], &kept[index]),
        None if kept[index].generation == 1 => "created".to_owned(),
        None => String::new(),
    };
    let entry = |(index, object): (usize, &DecryptedObject)| HistoryEntry {
        generation: object.generation,
        time: object.updated,
        by: object.updated_by.clone(),
        message: message(index),
        current: index + 1 == kept.len(),
    };
    let mut entries: Vec<HistoryEntry> = kept.iter().enumerate().map(entry).collect();
    entries.reverse();
    entries
}

fn summary(before: &DecryptedObject, after: &DecryptedObject) -> String {
    let mut fields: Vec<String> = diff::changes(&before.definition, &after.definition)
        .into_iter()
        .map(|change| change.path)
        .collect();
    fields.dedup();
    let objects = |versions: &Versions| {
        versions.keys().filter_map(|path| keyspace::parse_object(path)).collect::<Vec<_>>()
    };
    if after.inputs.changed_at == after.generation {
        fields.extend(objects(&after.inputs.until).iter().map(ToString::to_string));
    }
    if after.inputs.pins != before.inputs.pins {
        let pins = objects(&after.inputs.pins);
        fields.extend(pins.iter().map(|key| format!("previous version of {key}")));
    }
    fields.extend(
        images::changes(&before.inputs.images, &after.inputs.images).into_iter().map(|it| it.path),
    );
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
