//! Converts a change between two definitions to the API's format.

use smr_model::{Change, ChangeOp};

use crate::FieldChange;

impl From<Change> for FieldChange {
    fn from(change: Change) -> Self {
        let op = match change.op {
            ChangeOp::Add => "add",
            ChangeOp::Remove => "remove",
            ChangeOp::Replace => "replace",
        };
        let path = pointer_to_path(&change.path);
        Self { op: op.to_owned(), path, old: change.old, new: change.new }
    }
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
