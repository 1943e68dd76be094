//! Object lookups for one generation of a `containers` object, which may be pinned to older
//! versions.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Definition, Kind, ObjectKey, Reason, ReasonCode, Spec, spec::VolumeType};
use smr_reconcile::{Objects, Rendered};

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

    fn network_named(&self, name: &str) -> Option<ObjectKey> {
        self.world.network_named(name)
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

    /// Mounts the stored copies of read-only files instead of the originals on this host if the
    /// generation has an earlier version of them, as after a rollback. Call it after the digests
    /// are computed, so that it replaces no running container.
    pub(crate) fn use_stored_files(&self, rendered: &mut Rendered, definition: &Definition) {
        let Spec::Containers(main, init) = &definition.spec else { return };
        let is_earlier = |group: &str, name: &str| {
            let key = ObjectKey::new(Kind::Resource, group, name);
            self.pinned.get(&key).is_some_and(|pinned| {
                pinned.as_ref().map(|it| &it.spec) != self.world.get(&key).map(|it| &it.spec)
            })
        };
        let init = init.as_ref().zip(rendered.init.as_mut());
        for (spec, container) in init.into_iter().chain([(main, &mut rendered.main)]) {
            let files = spec.resources.iter().filter(|it| is_earlier(&it.group, &it.name));
            let directories = spec.volumes.iter().filter(|it| {
                it.kind == VolumeType::Files && is_earlier(&definition.meta.group, &it.name)
            });
            let paths: Vec<&String> = files
                .map(|it| &it.mount_point)
                .chain(directories.map(|it| &it.mount_point))
                .collect();
            container.originals.retain(|path, it| !it.read_only || !paths.contains(&path));
        }
    }

    /// Returns a reason if the pinned version of an object in `used` is unavailable.
    pub(crate) fn missing(&self, used: &BTreeSet<ObjectKey>) -> Option<Reason> {
        let missing = used.iter().find(|key| matches!(self.pinned.get(*key), Some(None)))?;
        let message =
            format!("the version of `{missing}` that this generation references is not available");
        Some(Reason::new(ReasonCode::UnknownGeneration, message))
    }
}
