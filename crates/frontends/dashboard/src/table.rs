//! The latest value of every entry, ordered by last change.
//!
//! Each page remembers the last version it was sent. However slow it is, it then receives each
//! changed entry once, with its current value, so nothing queues up per page.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::Arc,
};

/// Maximum number of tombstones. A page that misses more is sent the full state.
const MAX_TOMBSTONES: usize = 5000;

/// A list of entries that pages display.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum List {
    /// The status of the sources: of all watches under the empty key, and of each polled list under
    /// its name.
    Link,
    Objects,
    Replicas,
    Nodes,
    Gitops,
    Rollouts,
    Events,
    Alerts,
    Routes,
    Problems,
    /// The counts and states that are made of the other lists.
    Summary,
}

impl List {
    /// Returns the name that pages know the list by.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Link => "link",
            Self::Objects => "objects",
            Self::Replicas => "replicas",
            Self::Nodes => "nodes",
            Self::Gitops => "gitops",
            Self::Rollouts => "rollouts",
            Self::Events => "events",
            Self::Alerts => "alerts",
            Self::Routes => "routes",
            Self::Problems => "problems",
            Self::Summary => "summary",
        }
    }
}

type Key = (List, Arc<str>);

#[derive(Debug)]
struct Entry {
    version: u64,
    /// `[list, key, value]` as JSON. The value is null for a deleted entry.
    line: Arc<str>,
    deleted: bool,
}

/// The entries of all lists.
#[derive(Debug, Default)]
pub(crate) struct Table {
    entries: HashMap<Key, Entry>,
    order: BTreeMap<u64, Key>,
    version: u64,
    tombstones: usize,
    /// Tombstones up to this version were discarded.
    floor: u64,
}

/// The changes not yet sent to a page.
#[derive(Debug, PartialEq)]
pub(crate) struct Changes {
    /// Whether this is the full state, which replaces everything the page has.
    pub(crate) reset: bool,
    pub(crate) version: u64,
    pub(crate) lines: Vec<Arc<str>>,
}

impl Table {
    /// Returns the version of the last change.
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Returns whether an entry exists.
    pub(crate) fn contains(&self, list: List, key: &str) -> bool {
        self.entries.get(&(list, key.into())).is_some_and(|entry| !entry.deleted)
    }

    /// Sets the current value of an entry.
    pub(crate) fn put(&mut self, list: List, key: &str, value: &str) {
        let name = serde_json::Value::from(key);
        self.write(list, key, format!("[\"{}\",{name},{value}]", list.name()), false);
    }

    /// Deletes an entry, leaving a tombstone.
    pub(crate) fn remove(&mut self, list: List, key: &str) {
        if !self.contains(list, key) {
            return;
        }
        let name = serde_json::Value::from(key);
        self.write(list, key, format!("[\"{}\",{name},null]", list.name()), true);
        if self.tombstones > MAX_TOMBSTONES {
            self.drop_tombstones();
        }
    }

    /// Evicts an old entry without notifying pages, which apply the same limit themselves.
    pub(crate) fn evict(&mut self, list: List, key: &str) {
        if let Some(entry) = self.entries.remove(&(list, key.into())) {
            self.order.remove(&entry.version);
            self.tombstones -= usize::from(entry.deleted);
        }
    }

    /// Deletes all entries of a list except `keys`.
    pub(crate) fn retain(&mut self, list: List, keys: &HashSet<String>) {
        let live = self
            .entries
            .iter()
            .filter(|((entry_list, _), entry)| *entry_list == list && !entry.deleted);
        let extra: Vec<Arc<str>> = live
            .filter(|((_, key), _)| !keys.contains(&**key))
            .map(|((_, key), _)| Arc::clone(key))
            .collect();
        for key in extra {
            self.remove(list, &key);
        }
    }

    /// Returns the changes after `version`, or the full state for a new page or one that is too far
    /// behind.
    pub(crate) fn since(&self, version: Option<u64>) -> Changes {
        let known = version.filter(|known| *known >= self.floor && *known <= self.version);
        let after = self.order.range(known.map_or(0, |known| known + 1)..);
        let entries = after.filter_map(|(_, key)| self.entries.get(key));
        let lines = entries
            .filter(|entry| known.is_some() || !entry.deleted)
            .map(|entry| Arc::clone(&entry.line))
            .collect();
        Changes { reset: known.is_none(), version: self.version, lines }
    }

    fn write(&mut self, list: List, key: &str, line: String, gone: bool) {
        let key: Key = (list, key.into());
        if let Some(old) = self.entries.get(&key) {
            if *old.line == *line {
                return;
            }
            self.order.remove(&old.version);
            self.tombstones -= usize::from(old.deleted);
        }
        self.version += 1;
        self.tombstones += usize::from(gone);
        self.order.insert(self.version, key.clone());
        self.entries.insert(key, Entry { version: self.version, line: line.into(), deleted: gone });
    }

    fn drop_tombstones(&mut self) {
        let entries = &mut self.entries;
        self.order.retain(|_, key| {
            let is_deleted = entries.get(key).is_some_and(|entry| entry.deleted);
            if is_deleted {
                entries.remove(key);
            }
            !is_deleted
        });
        self.tombstones = 0;
        self.floor = self.version;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(changes: &Changes) -> Vec<&str> {
        changes.lines.iter().map(|line| &**line).collect()
    }

    #[test]
    fn a_slow_page_gets_the_latest_state_of_each_entry_once() {
        let mut table = Table::default();
        table.put(List::Nodes, "1", "{\"a\":1}");
        let first = table.since(None);
        assert!(first.reset);
        assert_eq!(lines(&first), ["[\"nodes\",\"1\",{\"a\":1}]"]);
        for count in 0..100 {
            table.put(List::Nodes, "1", &count.to_string());
            table.put(List::Nodes, "2", &count.to_string());
        }
        table.remove(List::Nodes, "2");
        let next = table.since(Some(first.version));
        assert!(!next.reset);
        assert_eq!(lines(&next), ["[\"nodes\",\"1\",99]", "[\"nodes\",\"2\",null]"]);
        assert!(table.since(Some(next.version)).lines.is_empty());
    }

    #[test]
    fn an_identical_entry_is_not_a_change() {
        let mut table = Table::default();
        table.put(List::Nodes, "1", "7");
        let version = table.version();
        table.put(List::Nodes, "1", "7");
        table.remove(List::Nodes, "unknown");
        assert_eq!(table.version(), version);
    }

    #[test]
    fn a_list_is_replaced_by_another_one() {
        let mut table = Table::default();
        for key in ["a", "b"] {
            table.put(List::Nodes, key, "1");
            table.put(List::Gitops, key, "1");
        }
        table.retain(List::Nodes, &HashSet::from(["b".to_owned()]));
        let left = table.since(None);
        assert_eq!(left.lines.len(), 3);
        assert!(!lines(&left).contains(&"[\"nodes\",\"a\",1]"));
    }

    #[test]
    fn a_page_that_missed_too_much_is_resynced() {
        let mut table = Table::default();
        table.put(List::Replicas, "stays", "1");
        let early = table.version();
        for key in 0..=MAX_TOMBSTONES {
            table.put(List::Replicas, &key.to_string(), "1");
            table.remove(List::Replicas, &key.to_string());
        }
        let changes = table.since(Some(early));
        assert!(changes.reset);
        assert_eq!(changes.lines.len(), 1);
        assert!(table.since(Some(u64::MAX)).reset, "of another process");
    }
}
