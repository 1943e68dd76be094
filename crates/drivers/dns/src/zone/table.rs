//! A table from names to records that is updated part by part, so that the cost of an update
//! depends on the part and not on the table's size.

use std::{collections::HashMap, sync::Arc};

use super::records::Node;

/// Names in wire form, relative to the domain or absolute.
#[derive(Debug)]
pub(super) struct Table {
    entries: HashMap<Box<[u8]>, Entry>,
    /// The names of each part.
    parts: HashMap<Arc<str>, Vec<Box<[u8]>>>,
    /// Whether the ancestors of each name exist implicitly.
    is_tree: bool,
}

#[derive(Debug, Default)]
struct Entry {
    /// The records that are served.
    node: Node,
    owners: Owners,
    /// The number of direct children.
    children: u32,
}

/// The parts that contain a name.
#[derive(Debug, Default)]
enum Owners {
    /// No part: the name exists only because it has children.
    #[default]
    Unowned,
    One(Arc<str>),
    /// Several parts. This is rare: `a-b-c-1` is the first replica of both `b-c` in group `a` and
    /// `c` in group `a-b`.
    Several(Vec<(Arc<str>, Node)>),
}

impl Table {
    pub(super) fn new(is_tree: bool) -> Self {
        Self { entries: HashMap::new(), parts: HashMap::new(), is_tree }
    }

    pub(super) fn get(&self, name: &[u8]) -> Option<&Node> {
        self.entries.get(name).map(|entry| &entry.node)
    }

    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    /// Replaces the names of `part`.
    pub(super) fn replace_part(&mut self, part: &Arc<str>, names: Vec<(Box<[u8]>, Node)>) {
        for name in self.parts.remove(part).unwrap_or_default() {
            self.remove(&name, part);
        }
        if names.is_empty() {
            return;
        }
        let mut part_names = Vec::with_capacity(names.len());
        for (name, node) in names {
            part_names.push(name.clone());
            self.add(name, part, node);
        }
        self.parts.insert(Arc::clone(part), part_names);
    }

    fn add(&mut self, name: Box<[u8]>, part: &Arc<str>, node: Node) {
        self.ensure_entry(&name);
        let entry = self.entries.entry(name).or_default();
        entry.owners = match std::mem::take(&mut entry.owners) {
            Owners::Unowned => {
                entry.node = node;
                Owners::One(Arc::clone(part))
            }
            Owners::One(other) => {
                let owners =
                    vec![(other, std::mem::take(&mut entry.node)), (Arc::clone(part), node)];
                entry.node = Node::merge(owners.iter().map(|(_, node)| node));
                Owners::Several(owners)
            }
            Owners::Several(mut owners) => {
                owners.push((Arc::clone(part), node));
                entry.node = Node::merge(owners.iter().map(|(_, node)| node));
                Owners::Several(owners)
            }
        };
    }

    fn remove(&mut self, name: &[u8], part: &Arc<str>) {
        let Some(entry) = self.entries.get_mut(name) else { return };
        entry.owners = match std::mem::take(&mut entry.owners) {
            Owners::Several(mut owners) => {
                owners.retain(|(other, _)| other != part);
                if let [_] = owners.as_slice()
                    && let Some((other, node)) = owners.pop()
                {
                    entry.node = node;
                    Owners::One(other)
                } else {
                    entry.node = Node::merge(owners.iter().map(|(_, node)| node));
                    Owners::Several(owners)
                }
            }
            Owners::One(other) if other != *part => Owners::One(other),
            Owners::One(_) | Owners::Unowned => {
                entry.node = Node::default();
                Owners::Unowned
            }
        };
        self.prune(name);
    }

    /// Creates a name and its ancestors.
    fn ensure_entry(&mut self, name: &[u8]) {
        if self.entries.contains_key(name) {
            return;
        }
        self.entries.insert(name.into(), Entry::default());
        if let Some(above) = parent(name).filter(|_| self.is_tree) {
            self.ensure_entry(above);
            self.entries.entry(above.into()).or_default().children += 1;
        }
    }

    /// Removes a name that has no part and no children, and then any ancestors left in that state.
    fn prune(&mut self, name: &[u8]) {
        let mut name = name;
        while let Some(entry) = self.entries.get(name)
            && matches!(entry.owners, Owners::Unowned)
            && entry.children == 0
        {
            self.entries.remove(name);
            let Some(above) = parent(name).filter(|_| self.is_tree) else { return };
            if let Some(entry) = self.entries.get_mut(above) {
                entry.children -= 1;
            }
            name = above;
        }
    }
}

/// Returns the name without its first label.
fn parent(name: &[u8]) -> Option<&[u8]> {
    let length = usize::from(*name.first()?);
    name.get(1 + length..)
}
