//! Former definitions of objects: written with the object, read by agents, rollouts and people.

use smr_model::{Kind, ObjectKey, RolloutState};
use smr_state::{KeyRange, KeyValue, Op, RangeQuery};
use smr_wire::HistoryEntry;

use crate::{
    Control, Error, OpenObject, decode_assignment, diff, images, keyspace, mark::Versions,
    record::StoredRecord,
};

/// Generations that are kept of an object, the present one included; more while replicas run older ones.
pub const GENERATIONS: u64 = 10;
/// Changed fields that the summary of a change names.
const FIELDS: usize = 5;

impl Control {
    /// The object as it was at a generation, confidential values open, from the local copy. `None`
    /// when that generation is not kept any more.
    pub async fn object_at(
        &self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<OpenObject>, Error> {
        if let Some(kv) = self.inner.store.get(&keyspace::history(key, generation))? {
            return self.decode_history(&kv).map(Some);
        }
        // Records of single nodes of old have no history.
        Ok(self.object(key).await?.filter(|object| object.generation == generation))
    }

    /// Every definition of an object that is kept, oldest first, the present one last; confidential
    /// values open. From the local copy.
    pub async fn history(&self, key: &ObjectKey) -> Result<Vec<OpenObject>, Error> {
        self.generations(key)
    }

    pub(crate) fn generations(&self, key: &ObjectKey) -> Result<Vec<OpenObject>, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::history_of(key)))?;
        let mut kept: Vec<OpenObject> =
            found.kvs.iter().map(|kv| self.decode_history(kv)).collect::<Result<_, _>>()?;
        let present = self.inner.store.get(&keyspace::object(key))?;
        if let Some(object) = present.map(|kv| self.decode(&kv)).transpose()?
            && kept.last().is_none_or(|last| last.generation != object.generation)
        {
            kept.push(object);
        }
        Ok(kept)
    }

    /// Reads a former definition from the key a watch of [`keyspace::HISTORY`] reported,
    /// confidential values open.
    pub fn decode_history(&self, kv: &KeyValue) -> Result<OpenObject, Error> {
        let Some((object, _)) = keyspace::parse_history(&kv.key) else { return self.decode(kv) };
        // Sealed for the key of the object, as the same record there is.
        let kv = KeyValue { key: keyspace::object(&object), ..kv.clone() };
        self.decode(&kv)
    }

    /// What a change of an object writes beside it: `value`, the record of `generation`, and what
    /// follows from it. `before` is the record that is replaced.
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
        let former = keyspace::history(key, generation.saturating_sub(1));
        if let Some(before) = before
            && StoredRecord::decode(before).is_ok_and(|before| before.generation < generation)
            && self.inner.store.get(&former)?.is_none()
        {
            ops.push(Op::put(former, before.value.clone()));
        }
        if generation > GENERATIONS {
            // What replicas still run, as long as a rollout that was paused leaves them there, is needed
            // to run them again.
            let oldest = generation - GENERATIONS + 1;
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

    /// The oldest generation that a replica of an object is assigned.
    fn oldest_assigned(&self, key: &ObjectKey) -> Result<Option<u64>, Error> {
        let prefix = format!("{}{}/{}/", keyspace::ASSIGNMENTS, key.group, key.name);
        let found = self.scan(RangeQuery::prefix(prefix))?;
        // What cannot be read holds nothing up; whoever reads assignments complains about it.
        let assigned = found.kvs.iter().filter_map(|kv| decode_assignment(kv).ok().flatten());
        Ok(assigned.map(|(_, assignment)| assignment.generation).min())
    }
}

/// What there is to say about kept definitions, newest first. `kept` is oldest first.
pub(crate) fn entries(kept: &[OpenObject]) -> Vec<HistoryEntry> {
    let message = |index: usize| match index.checked_sub(1) {
        Some(before) => summary(&kept[before], &kept[index]),
        None if kept[index].generation == 1 => "created".to_owned(),
        None => String::new(),
    };
    let entry = |(index, object): (usize, &OpenObject)| HistoryEntry {
        generation: object.generation,
        time: object.updated,
        by: object.by.clone(),
        message: message(index),
        current: index + 1 == kept.len(),
    };
    let mut entries: Vec<HistoryEntry> = kept.iter().enumerate().map(entry).collect();
    entries.reverse();
    entries
}

fn summary(before: &OpenObject, after: &OpenObject) -> String {
    let mut fields: Vec<String> = diff::changes(&before.definition, &after.definition)
        .into_iter()
        .map(|change| change.path)
        .collect();
    fields.dedup();
    let objects = |versions: &Versions| {
        versions.keys().filter_map(|path| keyspace::parse_object(path)).collect::<Vec<_>>()
    };
    if after.mark.turn == after.generation {
        fields.extend(objects(&after.mark.until).iter().map(ToString::to_string));
    }
    if after.mark.pins != before.mark.pins {
        let pins = objects(&after.mark.pins);
        fields.extend(pins.iter().map(|key| format!("{key} as it was")));
    }
    fields.extend(
        images::changes(&before.mark.images, &after.mark.images).into_iter().map(|it| it.path),
    );
    if after.mark.restart == after.generation {
        fields.push("restart".to_owned());
    }
    let more = fields.len().saturating_sub(FIELDS);
    fields.truncate(FIELDS);
    let mut text = fields.join(", ");
    if more > 0 {
        text.push_str(&format!(" and {more} more"));
    }
    text
}
