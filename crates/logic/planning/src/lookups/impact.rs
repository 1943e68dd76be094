//! How changes to looked-up objects affect a `containers` object.

use std::collections::BTreeMap;

use smr_keyspace::OBJECTS;
use smr_model::{Definition, ObjectKey};
use smr_wire::FieldChange;

use crate::stored::inputs::Versions;

/// A change to an object that a `containers` object may look up.
pub(crate) struct LookupChange {
    /// Its generation before the change.
    pub(crate) from: u64,
    /// Its definition before the change.
    pub(crate) before: Definition,
    /// Its definition after the change; `None` if it is deleted.
    pub(crate) after: Option<Definition>,
}

impl LookupChange {
    /// Returns whether the content changes. An object that is applied again without a change still
    /// ends the pins of a rollback.
    pub(crate) fn differs(&self) -> bool {
        self.after.as_ref().is_none_or(|after| after.spec != self.before.spec)
    }
}

/// How changes to looked-up objects affect one `containers` object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LookupImpact {
    /// The versions that the object's existing generations keep using.
    pub(crate) old_versions: Versions,
    /// Those of them that the current generation uses.
    pub(crate) current: Versions,
    /// The versions to pin: the new ones, if the next generation is written before they are, or the
    /// old ones, if the current generation stays.
    pub(crate) pins: Versions,
    /// Whether the current definition uses a changed object, which requires a new generation.
    /// Otherwise, only replicas of previous generations use the changed object.
    pub(crate) needs_generation: bool,
    /// Whether the change takes effect with the object's next update.
    pub(crate) is_deferred: bool,
}

impl LookupImpact {
    /// Keeps the current generation, with the versions that it has.
    pub(crate) fn keep_generation(&mut self) {
        self.pins.clone_from(&self.current);
        self.needs_generation = false;
    }

    /// Returns the changed lookups in the form of field changes.
    pub(crate) fn changes(&self, changed: &BTreeMap<ObjectKey, LookupChange>) -> Vec<FieldChange> {
        let relevant =
            changed.iter().filter(|(key, _)| self.old_versions.contains_key(&OBJECTS.path(key)));
        let change = |(key, it): (&ObjectKey, &LookupChange)| FieldChange {
            op: "replace".to_owned(),
            path: key.to_string(),
            old: it.differs().then(|| it.from.into()),
            new: Some((it.from + u64::from(it.differs())).into()),
        };
        relevant.map(change).collect()
    }
}
