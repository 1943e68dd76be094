//! Lists the previous definitions of objects, for agents, rollouts and users.

use smr_model::ObjectKey;
use smr_planning::{DecryptedObject, KEPT_GENERATIONS, summary};
use smr_state::KeyValue;
use smr_wire::{HistoryEntry, ReleaseOutcome};

use crate::{Error, ObjectsHandle};

impl ObjectsHandle<'_> {
    /// Returns an object as it was at a generation, from the local copy.
    pub fn generation(
        self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        Ok(self.control.planner().generation(key, generation)?)
    }

    /// Decodes and decrypts a history entry from a watch of [`smr_keyspace::HISTORY`].
    pub fn decode_history(self, kv: &KeyValue) -> Result<DecryptedObject, Error> {
        Ok(self.control.planner().decode_history(kv)?)
    }

    /// Returns the decrypted object at a generation from the local copy, or `None` if that
    /// generation is no longer kept.
    pub async fn object_at(
        self,
        key: &ObjectKey,
        generation: u64,
    ) -> Result<Option<DecryptedObject>, Error> {
        self.generation(key, generation)
    }

    /// Returns all kept generations of an object from the local copy, decrypted and oldest first.
    /// The last is the current one.
    pub async fn history(self, key: &ObjectKey) -> Result<Vec<DecryptedObject>, Error> {
        Ok(self.control.planner().generations(key)?)
    }

    /// Returns the generations of an object that are kept for their own sake: the newest, the live
    /// ones and the last completed release. The history also has those between them.
    pub fn kept_generations(self, object: &DecryptedObject) -> Result<Vec<DecryptedObject>, Error> {
        let mut older = self.control.planner().live_numbers(object)?;
        older.extend(object.lineage.last_completed);
        let mut kept = self.control.planner().generations(&object.key())?;
        kept.retain(|it| {
            it.generation + KEPT_GENERATIONS > object.generation || older.contains(&it.generation)
        });
        Ok(kept)
    }

    /// Returns the history of an object for users, newest first.
    pub(crate) fn history_entries(self, key: &ObjectKey) -> Result<Vec<HistoryEntry>, Error> {
        let kept = self.control.planner().generations(key)?;
        let summaries = self.control.planner().summarize(&kept)?;
        let entry = |(index, object): (usize, &DecryptedObject)| {
            let before = kept[..index].last().filter(|it| it.generation + 1 == object.generation);
            let (current, restores) =
                (index + 1 == kept.len(), object.rollback().map(|it| it.restores));
            let message = match before {
                Some(before) => summary(before, object),
                None if object.generation == 1 => "created".to_owned(),
                None => String::new(),
            };
            let outcome =
                summaries[index].outcome.filter(|it| !current || *it != ReleaseOutcome::Superseded);
            let (time, by) = (object.updated, object.updated_by.clone());
            HistoryEntry {
                generation: object.generation,
                time,
                by,
                message,
                current,
                continues: summaries[index].continues,
                outcome,
                restores,
            }
        };
        Ok(kept.iter().enumerate().rev().map(entry).collect())
    }
}
