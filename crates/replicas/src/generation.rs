//! Object lookups for one generation of a `containers` object, which may be pinned to older
//! versions.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, ObjectKey, Reason};
use smr_reconcile::Objects;

use crate::{Records, node_state::NodeState};

/// The objects as seen by one generation.
pub(crate) struct GenerationObjects<'a, R: Records> {
    world: &'a NodeState<R>,
    /// Pinned versions that override the current ones; `None` if the version is unavailable.
    pinned: BTreeMap<ObjectKey, Option<Definition>>,
}

impl<R: Records> Objects for GenerationObjects<'_, R> {
    fn get(&self, key: &ObjectKey) -> Option<&Definition> {
        match self.pinned.get(key) {
            Some(version) => version.as_ref(),
            None => self.world.get(key),
        }
    }
}

impl<'a, R: Records> GenerationObjects<'a, R> {
    /// Builds the view for `object`'s generation, or returns the reason it cannot be determined.
    pub(crate) fn for_object(
        state: &'a NodeState<R>,
        records: &R,
        object: &R::Object,
    ) -> Result<Self, Reason> {
        Ok(Self { world: state, pinned: records.lookups_at(object)? })
    }

    /// Returns a reason if the pinned version of an object in `used` is unavailable.
    pub(crate) fn missing(&self, used: &BTreeSet<ObjectKey>) -> Option<Reason> {
        let missing = used.iter().find(|key| matches!(self.pinned.get(*key), Some(None)))?;
        let message =
            format!("the version of `{missing}` that this generation references is not available");
        Some(Reason::new("UnknownGeneration", message))
    }
}
