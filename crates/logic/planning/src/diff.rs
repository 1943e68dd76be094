//! Diffs between two definitions, in the API's format.

use smr_model::{ChangeOp, Definition};
use smr_wire::FieldChange;

/// Returns the changes from `old` to `new` in field order. Confidential values are masked.
pub(crate) fn changes(old: &Definition, new: &Definition) -> Vec<FieldChange> {
    let change = |change: smr_model::Change| FieldChange {
        op: match change.op {
            ChangeOp::Add => "add",
            ChangeOp::Remove => "remove",
            ChangeOp::Replace => "replace",
        }
        .to_owned(),
        path: pointer_to_path(&change.path),
        old: change.old,
        new: change.new,
    };
    smr_model::diff(old, new).into_iter().map(change).collect()
}

/// Converts a JSON pointer to a field path: `/spec/ports/2/host` becomes `spec.ports[2].host`.
fn pointer_to_path(pointer: &str) -> String {
    let mut path = String::with_capacity(pointer.len());
    for element in pointer.split('/').skip(1) {
        if !element.is_empty() && element.bytes().all(|byte| byte.is_ascii_digit()) {
            path.push_str(&format!("[{element}]"));
            continue;
        }
        if !path.is_empty() {
            path.push('.');
        }
        path.push_str(&element.replace("~1", "/").replace("~0", "~"));
    }
    path
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pointers_become_paths() {
        assert_eq!(pointer_to_path("/spec/ports/2/host"), "spec.ports[2].host");
        assert_eq!(pointer_to_path("/spec/data/a~1b.conf"), "spec.data.a/b.conf");
        assert_eq!(pointer_to_path(""), "");
    }
}
