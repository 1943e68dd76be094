//! The scheduler's objects and replicas, with indexes for affinity lookups.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{Reason, ReplicaKey};

use crate::{
    decision::Decision,
    matcher::{AffinityMatcher, Lookup},
    rules::Request,
    workload::{KeptContainer, Replica, Workload},
};

/// An object. Its replicas are in `items`, sorted by index.
#[derive(Debug, Clone)]
pub(super) struct WorkloadEntry {
    pub(super) workload: Workload,
    pub(super) items: Vec<ReplicaEntry>,
    /// Data locations of scaled-down replicas, by index, in case they are scaled up again.
    pub(super) data_node_by_removed_index: BTreeMap<u32, u64>,
    /// The seed for the `random` strategy.
    pub(super) seed: u64,
}

/// A replica.
#[derive(Debug, Clone, Default)]
pub(super) struct ReplicaEntry {
    pub(super) index: u32,
    /// Position of the node it is counted on.
    pub(super) node: Option<u32>,
    pub(super) changed: bool,
    pub(super) misplaced: bool,
    pub(super) held: Option<Box<Request>>,
    pub(super) data_on: Option<u64>,
    pub(super) hold: Option<Reason>,
    pub(super) makes: Vec<String>,
    pub(super) done: bool,
    pub(super) is_ready: bool,
    pub(super) kept: Option<KeptContainer>,
    pub(super) image_platforms: Option<Vec<String>>,
    pub(super) starts_new_image: bool,
    pub(super) cannot_start: bool,
    pub(super) failed_on: Vec<u64>,
    /// Whether it is looking for another node, because its own cannot start it.
    pub(super) is_leaving: bool,
    /// The last decision.
    pub(super) decision: Option<Decision>,
}

impl WorkloadEntry {
    pub(super) fn key(&self, item: &ReplicaEntry) -> ReplicaKey {
        ReplicaKey::new(&self.workload.group, &self.workload.name, item.index)
    }

    /// Returns the resources that a replica reserves.
    pub(super) fn request<'a>(&'a self, item: &'a ReplicaEntry) -> &'a Request {
        item.held.as_deref().unwrap_or(&self.workload.rules.request)
    }
}

impl ReplicaEntry {
    pub(super) fn new(replica: Replica) -> (Self, Option<u64>) {
        let Replica {
            index,
            node,
            changed,
            misplaced,
            old_request: held,
            data_on,
            blocked_reason: hold,
            creates_volumes: makes,
            done,
            is_ready,
            kept,
            image_platforms,
            starts_new_image,
            cannot_start,
            failed_on,
        } = replica;
        let item = Self {
            index,
            node: None,
            changed,
            misplaced,
            held,
            data_on,
            hold,
            makes,
            done,
            is_ready,
            kept,
            image_platforms,
            starts_new_image,
            cannot_start,
            failed_on,
            is_leaving: false,
            decision: None,
        };
        (item, node)
    }
}

/// All objects, by position. Positions are reused.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkloadTable {
    slots: Vec<Option<WorkloadEntry>>,
    free: BTreeSet<u32>,
    /// Positions, by group and name.
    by_key: BTreeMap<String, BTreeMap<String, u32>>,
    by_label: BTreeMap<String, BTreeSet<u32>>,
    /// Objects with a hard anti-affinity to other objects, indexed by their target.
    anti_by_object: BTreeMap<(String, String), BTreeSet<u32>>,
    anti_by_label: BTreeMap<String, BTreeSet<u32>>,
    anti_wildcard: BTreeSet<u32>,
    pub(super) global: BTreeSet<u32>,
}

impl WorkloadTable {
    pub(super) fn find(&self, group: &str, name: &str) -> Option<u32> {
        self.by_key.get(group)?.get(name).copied()
    }

    pub(super) fn get(&self, at: u32) -> Option<&WorkloadEntry> {
        self.slots.get(at as usize)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, at: u32) -> Option<&mut WorkloadEntry> {
        self.slots.get_mut(at as usize)?.as_mut()
    }

    /// Returns all positions, sorted by group and name.
    pub(super) fn positions(&self) -> impl Iterator<Item = u32> {
        self.by_key.values().flat_map(BTreeMap::values).copied()
    }

    /// Returns the objects of a group.
    pub(super) fn of_group(&self, group: &str) -> Vec<&WorkloadEntry> {
        let positions = self.by_key.get(group).into_iter().flat_map(BTreeMap::values);
        positions.filter_map(|at| self.get(*at)).collect()
    }

    /// Returns these positions, sorted by group and name.
    pub(super) fn sorted(&self, positions: &BTreeSet<u32>) -> Vec<u32> {
        // For a large subset, filtering the sorted index is cheaper than sorting.
        if positions.len() > self.slots.len() / 8 {
            let mut wanted = vec![false; self.slots.len()];
            for at in positions {
                if let Some(wanted) = wanted.get_mut(*at as usize) {
                    *wanted = true;
                }
            }
            return self.positions().filter(|at| wanted[*at as usize]).collect();
        }
        let mut sorted: Vec<u32> =
            positions.iter().copied().filter(|at| self.get(*at).is_some()).collect();
        sorted.sort_by(|one, other| {
            let key = |at: u32| self.get(at).map(|it| (&it.workload.group, &it.workload.name));
            key(*one).cmp(&key(*other))
        });
        sorted
    }

    pub(super) fn insert(&mut self, mut workload: Workload) -> u32 {
        let at = self.free.pop_first().unwrap_or(self.slots.len() as u32);
        if at as usize == self.slots.len() {
            self.slots.push(None);
        }
        workload.replicas = Vec::new();
        let of_group = match self.by_key.get_mut(&workload.group) {
            Some(known) => known,
            None => self.by_key.entry(workload.group.clone()).or_default(),
        };
        of_group.insert(workload.name.clone(), at);
        for label in workload.labels.keys() {
            self.by_label.entry(label.clone()).or_default().insert(at);
        }
        for target in hard_anti_affinities(&workload) {
            match target.lookup() {
                Lookup::Object(group, name) => {
                    let key = (group.to_owned(), name.to_owned());
                    self.anti_by_object.entry(key).or_default().insert(at);
                }
                Lookup::Label(label) => {
                    self.anti_by_label.entry(label.to_owned()).or_default().insert(at);
                }
                Lookup::All => {
                    self.anti_wildcard.insert(at);
                }
                Lookup::Nothing => {}
            }
        }
        if workload.rules.is_global() {
            self.global.insert(at);
        }
        let seed = seed(&workload.group, &workload.name);
        self.slots[at as usize] = Some(WorkloadEntry {
            workload,
            items: Vec::new(),
            data_node_by_removed_index: BTreeMap::new(),
            seed,
        });
        at
    }

    pub(super) fn remove(&mut self, at: u32) -> Option<WorkloadEntry> {
        let entry = self.slots.get_mut(at as usize)?.take()?;
        let workload = &entry.workload;
        self.free.insert(at);
        self.global.remove(&at);
        self.anti_wildcard.remove(&at);
        if let Some(of_group) = self.by_key.get_mut(&workload.group) {
            of_group.remove(&workload.name);
            if of_group.is_empty() {
                self.by_key.remove(&workload.group);
            }
        }
        for label in workload.labels.keys() {
            forget(&mut self.by_label, label, at);
        }
        for target in hard_anti_affinities(workload) {
            match target.lookup() {
                Lookup::Object(group, name) => {
                    let key = (group.to_owned(), name.to_owned());
                    forget(&mut self.anti_by_object, &key, at);
                }
                Lookup::Label(label) => {
                    forget(&mut self.anti_by_label, &label.to_owned(), at);
                }
                Lookup::All | Lookup::Nothing => {}
            }
        }
        Some(entry)
    }

    /// Returns the positions of the objects that match a target.
    pub(super) fn matching(&self, target: &AffinityMatcher) -> Vec<u32> {
        let matches = |at: &u32| {
            self.get(*at).is_some_and(|entry| {
                let it = &entry.workload;
                target.matches(&it.group, &it.name, &it.labels)
            })
        };
        match target.lookup() {
            Lookup::Object(group, name) => self.find(group, name).into_iter().collect(),
            Lookup::Label(label) => {
                let labelled = self.by_label.get(label).into_iter().flatten().copied();
                labelled.filter(matches).collect()
            }
            Lookup::All => self.positions().filter(matches).collect(),
            Lookup::Nothing => Vec::new(),
        }
    }

    /// Returns the positions of other objects with a hard anti-affinity to this one.
    pub(super) fn anti_affine_to(&self, at: u32) -> BTreeSet<u32> {
        let Some(entry) = self.get(at) else { return BTreeSet::new() };
        let it = &entry.workload;
        if self.anti_by_object.is_empty()
            && self.anti_by_label.is_empty()
            && self.anti_wildcard.is_empty()
        {
            return BTreeSet::new();
        }
        let by_object = self.anti_by_object.get(&(it.group.clone(), it.name.clone()));
        let by_label = it.labels.keys().filter_map(|label| self.anti_by_label.get(label));
        let candidates =
            by_object.into_iter().chain(by_label).chain([&self.anti_wildcard]).flatten();
        let is_anti_affine = |other: &u32| {
            *other != at
                && self.get(*other).is_some_and(|other| {
                    hard_anti_affinities(&other.workload)
                        .any(|target| target.matches(&it.group, &it.name, &it.labels))
                })
        };
        candidates.copied().filter(is_anti_affine).collect()
    }
}

/// Returns an object's hard anti-affinities, except those that target only itself.
fn hard_anti_affinities(workload: &Workload) -> impl Iterator<Item = &AffinityMatcher> {
    workload.rules.affinity.iter().filter(move |target| {
        let itself = matches!(
            target.lookup(),
            Lookup::Object(group, name) if group == workload.group && name == workload.name
        );
        target.anti && !target.soft && !itself
    })
}

fn forget<K: Ord>(map: &mut BTreeMap<K, BTreeSet<u32>>, key: &K, at: u32) {
    if let Some(set) = map.get_mut(key) {
        set.remove(&at);
        if set.is_empty() {
            map.remove(key);
        }
    }
}

/// Returns the FNV-1a hash of group and name. It determines `random` placement, so it must never
/// change.
fn seed(group: &str, name: &str) -> u64 {
    let bytes = group.bytes().chain(*b"/").chain(name.bytes());
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
