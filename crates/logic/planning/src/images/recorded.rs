//! Carries the images that agents have recorded into a rewritten record.
//!
//! Agents write only history entries, so the stored object lacks what they have recorded since.

use std::borrow::Cow;

use smr_keyspace::HISTORY;
use smr_model::Spec;
use smr_state::KeyValue;

use crate::{DecryptedObject, Error, Planner, StoredRecord, images};

impl DecryptedObject {
    /// Returns the image references that neither contain a digest nor are pinned to one.
    pub fn unpinned_tags(&self) -> Vec<String> {
        let mut tags = images(&self.definition);
        tags.retain(|it| !it.contains("sha256:") && !self.inputs.images.contains_key(it));
        tags
    }
}

impl Planner<'_> {
    /// Returns `object` with the recorded images that it inherits from `before`, the record that it
    /// replaces.
    pub(crate) fn with_recorded_images<'a>(
        &self,
        object: &'a DecryptedObject,
        before: Option<&KeyValue>,
    ) -> Result<Cow<'a, DecryptedObject>, Error> {
        let Some(before) =
            before.filter(|_| matches!(object.definition.spec, Spec::Containers(..)))
        else {
            return Ok(Cow::Borrowed(object));
        };
        let path = HISTORY.key((object.key(), StoredRecord::decode(before)?.generation));
        let previous = StoredRecord::decode(self.raw_row(&path)?.as_ref().unwrap_or(before))?;
        let mut next = object.clone();
        let (inputs, previous) = (&mut next.inputs, previous.inputs);
        inputs.recorded = inputs.recorded.following(&previous.recorded, object.unpinned_tags());
        // Recorded images are not part of a container's hash, so only a restart replaces it.
        if inputs.recorded.differs_from(&previous.recorded) && inputs.restart == previous.restart {
            (inputs.restart, inputs.changed_at) = (object.generation, object.generation);
        }
        // Reverting an unfinished release keeps the containers that still run, so new ones need their image.
        if let Ok(Some((rollout, _))) = self.stored_rollout(&object.key())
            && !rollout.state.is_terminal()
            && rollout.uid == object.uid
            && let Some(kv) = self.raw_row(&HISTORY.key((object.key(), rollout.from)))?
        {
            let running = StoredRecord::decode(&kv)?.inputs;
            let tags = object.unpinned_tags();
            for (tag, images) in running.recorded.0 {
                if tags.contains(&tag) && running.restart == inputs.restart {
                    inputs.recorded.0.entry(tag).or_insert(images);
                }
            }
        }
        Ok(Cow::Owned(next))
    }
}
