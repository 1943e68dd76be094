//! Replaces the containers of an object when one of its read-only copies becomes writable.
//!
//! Whether a copy is read-only is not in a container's digest, or an upgrade would replace every
//! container that has one. But a service must get the write access that its file asks for, so
//! such a change adds a label, which is in the digest.

use smr_model::spec::{ContainersSpec, ResourceMount};

/// Lists the paths of the files that were read-only in an earlier generation.
const LABEL: &str = "io.smr.writable-copies";

/// Sets the label of `wanted`, which replaces `stored`.
pub fn mark_writable_copies(wanted: &mut ContainersSpec, stored: &ContainersSpec) {
    let marked = stored.labels.get(LABEL).map_or("", String::as_str);
    let was_read_only = |file: &&ResourceMount| {
        let mut earlier = stored.resources.iter().filter(|it| it.read_only);
        earlier.any(|it| it.mount_point == file.mount_point)
            || marked.split(',').any(|path| path == label_text(file))
    };

    let writable = wanted.resources.iter().filter(|file| !file.read_only).filter(was_read_only);
    let paths: Vec<String> = writable.map(label_text).collect();
    if !paths.is_empty() {
        wanted.labels.insert(LABEL.to_owned(), paths.join(","));
    }
}

/// Returns a file's path without separators and template delimiters.
fn label_text(file: &ResourceMount) -> String {
    file.mount_point.replace([',', '('], "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apply(stored: &ContainersSpec, read_only: bool) -> ContainersSpec {
        let file = ResourceMount { mount_point: "/a,b".into(), read_only, ..Default::default() };
        let mut wanted = ContainersSpec { resources: vec![file], ..Default::default() };
        mark_writable_copies(&mut wanted, stored);
        wanted
    }

    #[test]
    fn only_a_copy_that_was_read_only_is_marked_and_stays_so() {
        let writable = apply(&ContainersSpec::default(), false);
        let read_only = apply(&writable, true);
        assert!(writable.labels.is_empty() && read_only.labels.is_empty());

        let released = apply(&read_only, false);
        assert_eq!(released.labels.len(), 1);
        assert_eq!(apply(&released, false), released);
        assert_eq!(apply(&released, true), read_only);
    }
}
