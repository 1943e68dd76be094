//! An entry of `pre_start`.

use smr_model::tree::Node;

use crate::{
    collection::{Item, Pairs},
    command::Command,
    reader::{Read, Reader, fields, plain_fields},
};

fields! {
    /// A command that must succeed before a release of its service starts.
    Step {
        command: Command,
        entrypoint: Command,
        environment: Pairs,
        image: String,
        per_replica: bool,
        privileged: bool,
        user: String,
        working_dir: String,
    }
}
plain_fields!(Step);

impl Item for Step {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        Self::read(node, reader).into_iter().collect()
    }

    fn key(&self) -> String {
        serde_json::json!(self).to_string()
    }

    fn size(&self) -> usize {
        self.weight_of_fields()
    }

    fn duplicate_warning(&self) -> Option<String> {
        Some("this step is listed twice, and runs once".to_owned())
    }
}
