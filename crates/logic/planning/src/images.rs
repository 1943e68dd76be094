//! Which images a generation pins: from registries, builds and pushes, or as nodes have recorded them.

pub(crate) mod builds;
pub(crate) mod digests;
mod large_files;
mod platforms;
pub(crate) mod pushed;
pub(crate) mod recorded;
pub(crate) mod replacements;

use smr_wire::FieldChange;

use crate::images::digests::Digests;

/// Returns digest changes in the form of field changes.
pub(crate) fn changes(before: &Digests, after: &Digests) -> Vec<FieldChange> {
    let moved = after.iter().filter(|(image, digest)| before.get(*image) != Some(*digest));
    let change = |(image, digest): (&String, &String)| FieldChange {
        op: "replace".to_owned(),
        path: format!("image {image}"),
        old: before.get(image).cloned().map(Into::into),
        new: Some(digest.clone().into()),
    };
    moved.map(change).collect()
}
