//! Lists, tables keyed by name, and `KEY=VALUE` lists.

use std::collections::{BTreeMap, BTreeSet};

use indexmap::IndexMap;
use serde::{Serialize, Serializer, ser::SerializeMap};
use serde_json::Value;
use smr_model::tree::{Content, Entry, Node};

use crate::{
    location::Located,
    reader::{MergeTags, Read, Reader, describe_node, is_service},
};

/// A list item. A later item replaces an earlier one with the same key and takes its position.
pub(crate) trait Item: Sized {
    /// Parses one list item, which may expand to several values.
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self>;

    /// Returns the key that identifies duplicates.
    fn key(&self) -> String;

    /// Returns the approximate heap size in bytes.
    fn size(&self) -> usize {
        self.key().len()
    }

    /// Returns whether a duplicate within one list must not replace it.
    fn protects(&self) -> bool {
        false
    }

    /// Returns the warning for a duplicate within one list, if this type has one.
    fn duplicate_warning(&self) -> Option<String> {
        None
    }
}

impl Item for String {
    fn read_item(node: &Node, reader: &mut Reader<'_>) -> Vec<Self> {
        reader.text(node).map(str::to_owned).into_iter().collect()
    }

    fn key(&self) -> String {
        self.clone()
    }
}

/// A list of values with their source locations.
#[derive(Clone)]
pub struct List<T>(pub Vec<Located<T>>);

impl<T> Default for List<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// A list builder in which an item replaces an earlier one with the same key.
struct ListBuilder<T> {
    items: Vec<Located<T>>,
    indexes: BTreeMap<String, usize>,
}

impl<T: Item> ListBuilder<T> {
    fn from_items(items: Vec<Located<T>>) -> Self {
        let indexes = (0..).zip(&items).map(|(index, item)| (item.key(), index)).collect();
        Self { items, indexes }
    }

    /// Adds an item and returns whether it replaced another.
    fn put(&mut self, item: Located<T>) -> bool {
        match self.indexes.get(&item.key()) {
            Some(index) => {
                self.items[*index] = item;
                true
            }
            None => {
                self.indexes.insert(item.key(), self.items.len());
                self.items.push(item);
                false
            }
        }
    }
}

impl<T: Item> Read for List<T> {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let items = match &node.content {
            Content::List(items) => items.as_slice(),
            Content::Scalar { .. } => std::slice::from_ref(node),
            Content::Map(_) => {
                reader.error(node, "expected a list, found a mapping", "begin each item with `- `");
                return None;
            }
        };
        let mut list = ListBuilder::<T>::from_items(Vec::new());
        for (index, item) in items.iter().enumerate() {
            if reader.report.should_stop() {
                break;
            }
            reader.within(&format!("[{index}]"), |reader| {
                if item.is_null() {
                    reader.error(item, "is empty", "add a value after `-`, or remove the line");
                    return;
                }
                for value in T::read_item(item, reader) {
                    if !reader.charge::<T>(item) {
                        return;
                    }
                    let duplicate_warning = value.duplicate_warning();
                    if let Some(message) = &duplicate_warning
                        && list
                            .indexes
                            .get(&value.key())
                            .is_some_and(|it| list.items[*it].protects())
                    {
                        reader.error(
                            item,
                            message,
                            "it would replace the guards of the first; merge the two",
                        );
                        return;
                    }
                    let location = reader.location(item.position);
                    if list.put(Located { location, value })
                        && let Some(message) = duplicate_warning
                    {
                        reader.warning(item, &message, "the last one is used; remove the other");
                    }
                }
            });
        }
        Some(Self(list.items))
    }

    fn merge(self, overlay: Self) -> Self {
        if self.0.is_empty() || overlay.0.is_empty() {
            return if overlay.0.is_empty() { self } else { overlay };
        }
        let mut list = ListBuilder::from_items(self.0);
        for item in overlay.0 {
            list.put(item);
        }
        Self(list.items)
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    fn weight(&self) -> usize {
        self.0.iter().map(|item| size_of::<Located<T>>() + item.value.size()).sum()
    }
}

impl<T: Serialize> Serialize for List<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(&self.0)
    }
}

/// Maximum name length of a service, network, volume and so on. The engine's limit is lower.
pub(crate) const MAX_NAME_LEN: usize = 255;

/// Values keyed by name, in file order.
#[derive(Clone)]
pub struct Table<T> {
    /// The entries.
    pub entries: IndexMap<String, Located<T>>,
    marks: MergeTags,
}

impl<T> Default for Table<T> {
    fn default() -> Self {
        Self { entries: IndexMap::new(), marks: MergeTags::default() }
    }
}

impl<T> Table<T> {
    /// Returns the value with this name.
    pub fn get(&self, name: &str) -> Option<&Located<T>> {
        self.entries.get(name)
    }

    /// Returns the names in file order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.entries.keys().map(String::as_str)
    }

    pub(crate) fn add(&mut self, name: &str, value: Located<T>) {
        self.entries.entry(name.to_owned()).or_insert(value);
    }
}

impl<T: Read> Read for Table<T> {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut table = Self::default();
        if let (Content::List(items), Some(_)) = (&node.content, T::from_bare_name()) {
            for item in items {
                let Some(name) = reader.text(item).map(str::to_owned) else { continue };
                if reader.report.should_stop() || !reader.charge::<T>(item) {
                    break;
                }
                if let Some(value) = T::from_bare_name() {
                    table.add(&name, Located { location: reader.location(item.position), value });
                }
            }
            return Some(table);
        }
        for entry in reader.entries(node)? {
            let is_name = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
            if entry.key.starts_with("x-") {
                if is_service(&entry.value) {
                    let message = format!(
                        "`{}` is an extension field and is not run as a service",
                        entry.key
                    );
                    let hint = "rename it if it is a service, or move it to the top level";
                    reader.warning(&Node::text(entry.position, ""), &message, hint);
                } else {
                    reader.skip_extension(entry);
                }
                continue;
            }
            if reader.report.should_stop() {
                break;
            }
            if entry.key.len() > MAX_NAME_LEN {
                let key = Node::text(entry.position, "");
                let message = format!("the name is longer than {MAX_NAME_LEN} characters");
                reader.error(&key, &message, "use a shorter name");
                continue;
            }
            if entry.key.is_empty() || !entry.key.chars().all(is_name) {
                let key = Node::text(entry.position, entry.key.clone());
                let hint = "allowed: letters, digits, `.`, `_` and `-`";
                reader.error(&key, &format!("invalid name `{}`", entry.key), hint);
                continue;
            }
            if let Some(mut value) = reader.field(entry, &mut table.marks) {
                value.location = reader.location(entry.position);
                table.entries.insert(entry.key.clone(), value);
            }
        }
        Some(table)
    }

    fn merge(mut self, overlay: Self) -> Self {
        let marks = overlay.marks;
        self.entries.retain(|name, _| !marks.drops(name));
        for (name, value) in overlay.entries {
            // Keep the position of a merged entry: remove it, append it, and swap it back.
            let Some((index, name, base)) = self.entries.swap_remove_full(&name) else {
                self.entries.insert(name, value);
                continue;
            };
            let merged = Located { location: base.location, value: base.value.merge(value.value) };
            let (last, _) = self.entries.insert_full(name, merged);
            self.entries.swap_indices(index, last);
        }
        self.marks = marks;
        self
    }

    fn is_default(&self) -> bool {
        self.entries.is_empty()
    }

    fn weight(&self) -> usize {
        let entries = self.entries.iter();
        entries.map(|(name, it)| name.len() + size_of::<Located<T>>() + it.value.weight()).sum()
    }
}

impl<T: Serialize> Serialize for Table<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&self.entries)
    }
}

/// `KEY=VALUE` pairs, written as a list or a mapping. A key without a value takes its value from
/// the environment.
#[derive(Clone, Default)]
pub struct Pairs(
    pub IndexMap<String, Located<Option<String>>>,
    /** Keys that `!reset` takes away. */ BTreeSet<String>,
);

impl Pairs {
    /// Sets a value.
    pub(crate) fn put(&mut self, key: String, value: Located<Option<String>>) {
        self.0.insert(key, value);
    }

    /// Returns the pairs that have a value.
    pub fn with_values(&self) -> impl Iterator<Item = (&str, Located<&str>)> {
        self.0.iter().filter_map(|(key, value)| {
            value.value.as_deref().map(|text| (key.as_str(), value.with(text)))
        })
    }

    fn read_list(items: &[Node], reader: &mut Reader<'_>) -> Self {
        let mut pairs = Self::default();
        for (index, item) in items.iter().enumerate() {
            if reader.report.should_stop() || !reader.charge::<(String, String)>(item) {
                break;
            }
            if let Content::Map(_) = item.content {
                reader.within(&format!("[{index}]"), |reader| {
                    let hint = "write `- KEY=VALUE`, or `KEY: VALUE` without `-`";
                    reader.error(item, "mixes list and mapping syntax", hint);
                });
                continue;
            }

            let Some(text) = reader.text(item) else { continue };
            let (key, value) = match text.split_once('=') {
                Some((key, value)) => (key, Some(value.to_owned())),
                None => (text, None),
            };
            pairs.put(key.to_owned(), Located { location: reader.location(item.position), value });
        }
        pairs
    }

    fn read_mapping(entries: &[Entry], reader: &mut Reader<'_>) -> Self {
        let mut pairs = Self::default();
        for entry in entries {
            if reader.report.should_stop() || !reader.charge::<(String, String)>(&entry.value) {
                break;
            }
            if entry.value.tag() == Some("!reset") {
                pairs.1.insert(entry.key.clone());
                continue;
            }
            // Indented too far, `x-schedule` would become a variable or a label.
            if smr_model::is_own_extension(&entry.key) {
                reader.skip_extension(entry);
            }

            let value = match &entry.value.content {
                _ if entry.value.is_null() => None,
                // YAML reads these as booleans, which Compose writes in lower case.
                Content::Scalar { text, plain: true }
                    if matches!(text.as_str(), "True" | "TRUE" | "False" | "FALSE") =>
                {
                    Some(text.to_lowercase())
                }
                Content::Scalar { .. } => {
                    reader.within(&entry.key, |it| it.text(&entry.value)).map(str::to_owned)
                }
                _ => {
                    reader.within(&entry.key, |reader| {
                        let found = describe_node(&entry.value);
                        reader.error(
                            &entry.value,
                            &format!("expected a string, found {found}"),
                            "",
                        );
                    });
                    continue;
                }
            };
            pairs.put(
                entry.key.clone(),
                Located { location: reader.location(entry.position), value },
            );
        }
        pairs
    }
}

impl Read for Pairs {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        match &node.content {
            Content::List(items) => Some(Self::read_list(items, reader)),
            Content::Map(entries) => Some(Self::read_mapping(entries, reader)),
            Content::Scalar { .. } => {
                let hint = "write each `KEY: VALUE` on its own line";
                reader.error(node, "expected a mapping or a list, found a string", hint);
                None
            }
        }
    }

    fn merge(mut self, overlay: Self) -> Self {
        self.0.retain(|key, _| !overlay.1.contains(key));
        for (key, value) in overlay.0 {
            self.put(key, value);
        }
        self.1 = overlay.1;
        self
    }

    fn is_default(&self) -> bool {
        self.0.is_empty()
    }

    fn weight(&self) -> usize {
        let size = |it: &Option<String>| {
            size_of::<Located<(String, String)>>() + it.as_ref().map_or(0, String::len)
        };
        self.0.iter().map(|(key, it)| key.len() + size(&it.value)).sum()
    }
}

impl Serialize for Pairs {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(&self.0)
    }
}

/// `KEY=VALUE` pairs in which a missing value means the empty string.
#[derive(Clone, Default)]
pub struct Labels(pub Pairs);

impl Read for Labels {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        let mut pairs = Pairs::read(node, reader)?;
        for (_, value) in &mut pairs.0 {
            value.value.get_or_insert_default();
        }
        Some(Self(pairs))
    }

    fn merge(self, overlay: Self) -> Self {
        Self(self.0.merge(overlay.0))
    }

    fn is_default(&self) -> bool {
        self.0.is_default()
    }

    fn weight(&self) -> usize {
        self.0.weight()
    }
}

impl Serialize for Labels {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        for (key, value) in self.0.with_values() {
            map.serialize_entry(key, value.value)?;
        }
        map.end()
    }
}

/// An uninterpreted value, kept as written.
#[derive(Clone)]
pub struct RawValue(pub Value);

impl Read for RawValue {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        reader.charge_bytes(node, node.weight()).then(|| Self(node.to_json()))
    }

    fn weight(&self) -> usize {
        4 * self.0.to_string().len()
    }
}

/// Settings that need no field. The key alone, or `true`, stands for an empty mapping.
#[derive(Clone, Serialize)]
pub struct Switch(pub RawValue);

impl Read for Switch {
    fn read(node: &Node, reader: &mut Reader<'_>) -> Option<Self> {
        match RawValue::read(node, reader)? {
            RawValue(Value::Bool(true)) => Self::from_null(),
            settings => Some(Self(settings)),
        }
    }

    fn from_null() -> Option<Self> {
        Some(Self(RawValue(Value::Object(serde_json::Map::new()))))
    }

    fn weight(&self) -> usize {
        self.0.weight()
    }
}

impl Serialize for RawValue {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}
