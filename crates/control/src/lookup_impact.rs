//! How changes to looked-up objects affect a `containers` object.

use std::collections::BTreeMap;

use smr_model::{Definition, ObjectKey};
use smr_wire::FieldChange;

use crate::{generation_inputs::Versions, keyspace};

/// A change to an object that a `containers` object may look up.
pub(crate) struct LookupChange {
    /// Its generation before the change.
    pub(crate) from: u64,
    /// Its generation after the change.
    pub(crate) to: u64,
    /// Its definition before the change.
    pub(crate) before: Definition,
    /// Its definition after the change; `None` if it is deleted.
    pub(crate) after: Option<Definition>,
}

/// How changes to looked-up objects affect one `containers` object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct LookupImpact {
    /// The versions that the object's existing generations keep using.
    pub(crate) old_versions: Versions,
    /// The versions that the next generation must use, if it is written before those versions are.
    pub(crate) pins: Versions,
    /// Whether the current definition uses a changed object, which requires a new generation.
    /// Otherwise, only replicas of previous generations use the changed object.
    pub(crate) needs_generation: bool,
    /// Whether any replica still runs a previous generation.
    pub(crate) has_old_replicas: bool,
}

impl LookupImpact {
    /// Returns the changed lookups in the form of field changes.
    pub(crate) fn changes(&self, changed: &BTreeMap<ObjectKey, LookupChange>) -> Vec<FieldChange> {
        let relevant = changed
            .iter()
            .filter(|(key, _)| self.old_versions.contains_key(&keyspace::object(key)));
        let change = |(key, it): (&ObjectKey, &LookupChange)| FieldChange {
            op: "replace".to_owned(),
            path: key.to_string(),
            old: Some(it.from.into()),
            new: Some(it.to.into()),
        };
        relevant.map(change).collect()
    }
}
