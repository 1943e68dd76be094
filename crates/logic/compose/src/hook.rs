//! An entry of `post_start` or `pre_stop`.

use smr_model::tree::{Content, Node};

use crate::{
    collection::Pairs,
    command::Command,
    location::Located,
    reader::{Read, Reader, fields, plain_fields},
};

fields! {
    /// A command that runs in the container of its service.
    Hook {
        command: Command,
        environment: Pairs,
        privileged: bool,
        user: String,
        working_dir: String,
    }
}
plain_fields!(Hook);

/// Hooks in the order in which they run. Unlike other lists, it keeps an entry that is repeated.
#[derive(Clone, Default, serde::Serialize)]
pub struct Hooks(pub Vec<Located<Hook>>);

impl Read for Hooks {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let Content::List(items) = &node.content else {
            reader.error(node, "expected a list", "write `- command: [touch, /data/ready]`");
            return None;
        };

        let read = |item: &Node| {
            reader.charge::<Hook>(item).then_some(())?;
            let location = reader.location(item.position);
            Hook::read(item, reader).map(|value| Located { location, value })
        };
        Some(Self(items.iter().filter_map(read).collect()))
    }

    fn merge(mut self, overlay: Self) -> Self {
        self.0.extend(overlay.0);
        self
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    fn weight(&self) -> usize {
        self.0.iter().map(|it| size_of::<Located<Hook>>() + it.value.weight()).sum()
    }
}
