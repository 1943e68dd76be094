//! Diffs between two definitions, in the API's format.

use smr_model::Definition;
use smr_wire::FieldChange;

/// Returns the changes from `old` to `new` in field order. Confidential values are masked.
pub(crate) fn changes(old: &Definition, new: &Definition) -> Vec<FieldChange> {
    smr_model::diff(old, new).into_iter().map(FieldChange::from).collect()
}
