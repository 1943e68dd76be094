//! Filtering and ranking of all nodes for one object.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    ops::ControlFlow,
    sync::Arc,
};

use smr_model::{Availability, Health, constraint::Attribute, spec::Strategy};

use super::{
    load_index::MAX_RESERVED,
    nodes::{Load, Nodes},
    replaced::Replaced,
    workloads::{ReplicaEntry, WorkloadEntry, WorkloadTable},
};
use crate::{
    chunks::chunk_of,
    matcher::{attribute, runs_on},
    reason::Refusal,
    rules::{HostPort, Mode, Request, Rules},
};

/// The result of an object's constraints and platforms for one node.
#[derive(Debug, Clone, Copy)]
pub(super) struct ConstraintResult {
    refused: Option<Refusal>,
    /// Number of preferences that the node violates.
    violations: u32,
}

/// Cached node-only results and `spreadOver` branches, keyed by rule text. Shared by all objects
/// and cleared when a node's properties change.
#[derive(Debug, Clone, Default)]
pub(super) struct Cache {
    statics: BTreeMap<String, Arc<Vec<ConstraintResult>>>,
    branches: BTreeMap<Vec<Attribute>, Arc<Vec<Branches>>>,
    /// Sorted ids of the nodes that are up, active and not rejected.
    eligible: BTreeMap<String, Arc<[u64]>>,
}

/// Maximum number of entries per cache. A full cache is cleared.
const MAX_CACHE_ENTRIES: usize = 512;

/// One level of `spreadOver`: the branch of each node, and the number of branches.
#[derive(Debug, Clone)]
struct Branches {
    by_node: Vec<u32>,
    count: usize,
}

impl Cache {
    pub(super) fn clear(&mut self) {
        self.statics.clear();
        self.branches.clear();
        self.eligible.clear();
    }

    /// Invalidates the cached lists of active nodes.
    pub(super) fn clear_eligible(&mut self) {
        self.eligible.clear();
    }

    fn eligible(
        &mut self,
        nodes: &Nodes,
        rules: &Rules,
        statics: &[ConstraintResult],
    ) -> Arc<[u64]> {
        if let Some(found) = self.eligible.get(&rules.constraints_key) {
            return Arc::clone(found);
        }
        if self.eligible.len() >= MAX_CACHE_ENTRIES {
            self.eligible.clear();
        }
        let active = nodes.members().filter(|at| {
            statics[*at as usize].refused.is_none()
                && nodes.info(*at).is_some_and(crate::Node::is_active)
        });
        let computed: Arc<[u64]> = active.map(|at| nodes.id(at)).collect();
        self.eligible.insert(rules.constraints_key.clone(), Arc::clone(&computed));
        computed
    }

    fn statics(&mut self, nodes: &Nodes, rules: &Rules) -> Arc<Vec<ConstraintResult>> {
        if let Some(found) =
            self.statics.get(&rules.constraints_key).filter(|it| it.len() == nodes.loads.len())
        {
            return Arc::clone(found);
        }
        if self.statics.len() >= MAX_CACHE_ENTRIES {
            self.statics.clear();
        }
        let computed = Arc::new(statics(nodes, rules));
        self.statics.insert(rules.constraints_key.clone(), Arc::clone(&computed));
        computed
    }

    fn branches(&mut self, nodes: &Nodes, rules: &Rules) -> Arc<Vec<Branches>> {
        let current =
            |it: &&Arc<Vec<Branches>>| it.iter().all(|it| it.by_node.len() == nodes.loads.len());
        if let Some(found) = self.branches.get(&rules.spread_over).filter(current) {
            return Arc::clone(found);
        }
        if self.branches.len() >= MAX_CACHE_ENTRIES {
            self.branches.clear();
        }
        let computed = Arc::new(branches(nodes, rules));
        self.branches.insert(rules.spread_over.clone(), Arc::clone(&computed));
        computed
    }
}

/// The score of a node that fits. Lower is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Score {
    pub(super) violations: u32,
    /// The object's replica counts in the node's branches, 16 bits per level.
    pub(super) branches: u64,
    rank: u64,
    id: u64,
}

/// The state for filtering and ranking all nodes for one object.
pub(super) struct NodeEvaluator {
    /// Position of the object.
    workload: u32,
    statics: Arc<Vec<ConstraintResult>>,
    /// The object's replica count, by node.
    pub(super) own_replicas: Vec<u32>,
    /// The members of its set in other objects, by node. Empty unless it has members.
    other_members: Vec<u32>,
    terms: Vec<AffinityTerm>,
    /// Whether each node runs a replica with an anti-affinity to the object. Empty if no object has
    /// one.
    anti_affine: Vec<bool>,
    branches: Arc<Vec<Branches>>,
    /// The object's replica counts, by level and branch.
    counts: Vec<Vec<u32>>,
    /// The home node, which is the only one allowed while it is active.
    home: Option<u32>,
    /// Ids of the nodes that chunks are assigned to.
    targets: Arc<[u64]>,
    replaced: Option<Replaced>,
}

/// An affinity with the number of matching replicas on each node.
struct AffinityTerm {
    anti: bool,
    soft: bool,
    /// Whether the affinity also matches the object itself.
    matches_self: bool,
    counts: Vec<u32>,
    total: u32,
}

impl NodeEvaluator {
    pub(super) fn new(
        nodes: &Nodes,
        workloads: &WorkloadTable,
        at: u32,
        entry: &WorkloadEntry,
        cache: &mut Cache,
    ) -> Self {
        let rules = &entry.workload.rules;
        let count = nodes.loads.len();
        let statics = cache.statics(nodes, rules);
        let branches = cache.branches(nodes, rules);
        let mut view = Self {
            workload: at,
            statics,
            own_replicas: vec![0; count],
            other_members: super::members::count_others(nodes, workloads, entry),
            terms: Vec::new(),
            anti_affine: Vec::new(),
            counts: branches.iter().map(|it| vec![0; it.count]).collect(),
            branches,
            home: None,
            targets: Arc::default(),
            replaced: Replaced::find(workloads, at, entry),
        };

        for target in &rules.affinity {
            let mut term = AffinityTerm {
                anti: target.anti,
                soft: target.soft,
                matches_self: false,
                counts: vec![0; count],
                total: 0,
            };
            for matched in workloads.matching(target) {
                if matched == at {
                    // Counted by `add`, together with `own`.
                    term.matches_self = true;
                } else if let Some(other) =
                    workloads.get(matched).filter(|_| !view.replaces(matched))
                {
                    for node in other.items.iter().filter_map(|item| item.node) {
                        term.counts[node as usize] += 1;
                        term.total += 1;
                    }
                }
            }
            view.terms.push(term);
        }

        let mut guards = workloads.anti_affine_to(at);
        guards.retain(|guard| !view.replaces(*guard));
        if !guards.is_empty() {
            view.anti_affine = vec![false; count];
            for guard in guards.iter().filter_map(|it| workloads.get(*it)) {
                for node in guard.items.iter().filter_map(|item| item.node) {
                    view.anti_affine[node as usize] = true;
                }
            }
        }

        for node in entry.items.iter().filter_map(|item| item.node) {
            view.add(node);
        }

        match &rules.mode {
            Mode::Home => {
                view.home = nodes
                    .find(entry.workload.home)
                    .filter(|home| nodes.info(*home).is_some_and(crate::Node::is_active))
                    .filter(|home| !nodes.is_disk_full(*home))
                    .filter(|_| !entry.workload.blocked.contains(&entry.workload.home));
                view.targets = [entry.workload.home].into();
            }
            Mode::Specific(agents) => view.targets = agents.as_slice().into(),
            Mode::Uniform => {
                view.targets =
                    entry.image_targets(nodes, cache.eligible(nodes, rules, &view.statics));
            }
            Mode::Ranked(_) => {}
        }
        view
    }

    fn replaces(&self, workload: u32) -> bool {
        self.replaced.is_some_and(|it| it.workload == workload)
    }

    /// Counts a replica of the object on a node.
    pub(super) fn add(&mut self, node: u32) {
        self.count(node, 1);
    }

    /// Uncounts a replica of the object from a node.
    pub(super) fn remove(&mut self, node: u32) {
        self.count(node, -1);
    }

    fn count(&mut self, node: u32, change: i32) {
        let node = node as usize;
        let apply = |count: &mut u32| *count = count.saturating_add_signed(change);
        apply(&mut self.own_replicas[node]);
        for term in self.terms.iter_mut().filter(|term| term.matches_self) {
            apply(&mut term.counts[node]);
            apply(&mut term.total);
        }
        for (counts, level) in self.counts.iter_mut().zip(self.branches.iter()) {
            apply(&mut counts[level.by_node[node] as usize]);
        }
    }

    /// Returns the node that `spread` assigns to a replica.
    pub(super) fn desired(&self, nodes: &Nodes, rules: &Rules, index: u32) -> Option<u32> {
        let chunk = chunk_of(index, rules.replicas, self.targets.len())?;
        nodes.find(self.targets[chunk])
    }

    /// Returns whether constraints and platforms allow the node.
    pub(super) fn suits(&self, node: u32) -> bool {
        self.statics[node as usize].refused.is_none()
    }

    /// Returns the first filter that rejects a node. Set `staying` for an uncounted replica that is
    /// already there: a node that accepts no new replicas may still keep it.
    pub(super) fn refusal(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
        staying: bool,
    ) -> Option<Refusal> {
        let test = self.test(nodes, entry, item, node, staying, ControlFlow::Break);
        match test {
            ControlFlow::Break(refusal) => Some(refusal),
            ControlFlow::Continue(()) => None,
        }
    }

    /// Returns whether a replica could keep running on this node, ignoring its placement rules. It
    /// cannot if the node is down or removed, lacks its data, or has its host port taken.
    pub(super) fn can_run(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
    ) -> bool {
        let test = self.test(nodes, entry, item, node, true, |refusal| match refusal {
            Refusal::Removed | Refusal::Down | Refusal::DataElsewhere(_) | Refusal::Port(..) => {
                ControlFlow::Break(refusal)
            }
            _ => ControlFlow::Continue(()),
        });
        test.is_continue()
    }

    /// Returns every filter that rejects a node.
    pub(super) fn refusals(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
        staying: bool,
    ) -> Vec<Refusal> {
        let mut found = Vec::new();
        let _all = self.test(nodes, entry, item, node, staying, |refusal| {
            found.push(refusal);
            ControlFlow::Continue(())
        });
        // The cached result has only the first failed constraint.
        if let Some(info) = nodes.info(node) {
            let rules = &entry.workload.rules;
            for (position, test) in rules.constraints.iter().enumerate() {
                let refusal = Refusal::Constraint(position as u16);
                if !test.soft && !test.holds(info) && !found.contains(&refusal) {
                    found.push(refusal);
                }
            }
            if !platform_fits(rules, info) && !found.contains(&Refusal::Platform) {
                found.push(Refusal::Platform);
            }
            found.sort_unstable();
        }
        found
    }

    #[inline]
    fn test(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
        staying: bool,
        mut refuse: impl FnMut(Refusal) -> ControlFlow<Refusal>,
    ) -> ControlFlow<Refusal> {
        let at = node as usize;
        let load = &nodes.loads[at];
        let rules = &*entry.workload.rules;
        let request = entry.request(item);

        if !self.allowed(nodes, entry, item, node) {
            refuse(Refusal::NotAllowed)?;
        }
        if !load.accepts
            && let Some(refusal) = unavailable_reason(nodes, node, staying)
        {
            refuse(refusal)?;
        }
        if let Some(refusal) = nodes.failure_refusal(node, item, staying) {
            refuse(refusal)?;
        }
        if !staying && nodes.lacks_overlay_for(node, &entry.workload.networks) {
            refuse(Refusal::NoOverlay)?;
        }

        if let Some(refusal) = self.statics[at].refused {
            refuse(refusal)?;
        }
        if !entry.image_allows(nodes, item, node, staying) {
            refuse(Refusal::ImagePlatform)?;
        }
        if let Some(data) = item.data_on.filter(|data| *data != load.id) {
            refuse(Refusal::DataElsewhere(data))?;
        }

        for (position, term) in self.terms.iter().enumerate().filter(|(_, term)| !term.soft) {
            if !term.holds(at) {
                refuse(Refusal::Affinity(position as u16))?;
            }
        }
        if self.anti_affine.get(at).copied().unwrap_or_default() {
            refuse(Refusal::AntiAffinity)?;
        }

        if entry.workload.blocked.contains(&load.id) {
            refuse(Refusal::ForeignPort)?;
        }
        if rules.max_per_node.is_some_and(|limit| self.own_replicas[at] >= limit) {
            refuse(Refusal::MaxPerNode)?;
        }

        let is_held = |holder, port: &HostPort| !port.is_idle && !self.replaces(holder);
        if !request.ports.is_empty()
            && let Some(port) = nodes.port_taken(node, self.workload, &request.ports, is_held)
        {
            refuse(Refusal::Port(port.protocol, port.port))?;
        }
        let load = &self.replaced.map_or(*load, |it| it.released(node, load));
        if request.cpu_millis > 0 && load.free_cpu() < request.cpu_millis {
            refuse(Refusal::Cpu { free: load.free_cpu() })?;
        }
        if request.memory > 0 && load.free_memory() < request.memory {
            refuse(Refusal::Memory { free: load.free_memory() })?;
        }
        ControlFlow::Continue(())
    }

    /// Returns whether the placement mode allows the replica on this node.
    fn allowed(&self, nodes: &Nodes, entry: &WorkloadEntry, item: &ReplicaEntry, at: u32) -> bool {
        let home = || entry.home_for_image(nodes, item, self.home);
        match &entry.workload.rules.mode {
            // The data location, which has its own filter, overrides the home node.
            Mode::Home => {
                item.data_on.is_some() || item.is_leaving || home().is_none_or(|home| home == at)
            }
            Mode::Specific(agents) => agents.binary_search(&nodes.id(at)).is_ok(),
            Mode::Ranked(Strategy::Global) => nodes.id(at) == u64::from(item.index),
            Mode::Uniform | Mode::Ranked(_) => true,
        }
    }

    /// Scores a node that fits.
    #[inline]
    pub(super) fn score(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
    ) -> Score {
        let at = node as usize;
        let load = &nodes.loads[at];
        let mut violations = self.statics[at].violations;
        violations += self.other_members.get(at).map_or(0, |it| it + self.own_replicas[at]);
        for term in self.terms.iter().filter(|term| term.soft) {
            violations += u32::from(!term.holds(at));
        }
        let mut branches = 0;
        for (counts, level) in self.counts.iter().zip(self.branches.iter()) {
            let count = counts[level.by_node[at] as usize];
            branches = branches << 16 | u64::from(count.min(0xffff));
        }
        let request: &Request = entry.request(item);
        // A stopped container could not start again while this replica has its port.
        if !request.ports.is_empty() {
            let idle = nodes.port_taken(node, self.workload, &request.ports, |_, it| it.is_idle);
            violations += u32::from(idle.is_some());
        }
        let rank = match entry.workload.rules.mode {
            Mode::Ranked(Strategy::Binpack) => !fullness(load, request),
            Mode::Ranked(Strategy::Random) => mix(entry.seed, item.index, load.id),
            _ => u64::from(self.own_replicas[at].min(0x7fff)) << 48 | fullness(load, request),
        };
        Score { violations, branches, rank, id: load.id }
    }

    /// Returns the best node that fits.
    pub(super) fn best(
        &self,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> Option<u32> {
        let fits = |node: &u32| self.refusal(nodes, entry, item, *node, false).is_none();
        if let Some(data_node) = item.data_on {
            return nodes.find(data_node).filter(fits);
        }
        if let Some(home) =
            entry.home_for_image(nodes, item, self.home).filter(|_| !item.is_leaving)
        {
            return Some(home).filter(fits);
        }
        if let Some(node) = self.replaced.map(|it| it.node).filter(fits) {
            return Some(node);
        }
        let mut best = BestSearch { view: self, nodes, job: entry, item, found: None };
        let request = entry.request(item);
        match entry.workload.rules.mode {
            Mode::Ranked(Strategy::Random | Strategy::Global) => best.try_all(),
            // Branch counts take priority over rank, so the ordered index cannot prune.
            _ if self.counts.iter().flatten().any(|count| *count > 0) => best.try_all(),
            Mode::Ranked(Strategy::Binpack) => {
                for (upper, node) in nodes.order.fullest(request) {
                    // Fuller is better, and the replica count occupies the low bits.
                    if best.cannot_improve(!((upper as u64 + 1) << RESERVED_SHIFT)) {
                        break;
                    }
                    best.try_one(node);
                }
            }
            _ => {
                for (lower, node) in nodes.order.emptiest(request) {
                    if best.cannot_improve((lower as u64) << RESERVED_SHIFT) {
                        break;
                    }
                    best.try_one(node);
                }
            }
        }
        best.found.map(|(_, node)| node)
    }
}

/// The state of a search for the best node.
struct BestSearch<'a> {
    view: &'a NodeEvaluator,
    nodes: &'a Nodes,
    job: &'a WorkloadEntry,
    item: &'a ReplicaEntry,
    found: Option<(Score, u32)>,
}

impl BestSearch<'_> {
    fn try_all(&mut self) {
        (0..self.nodes.loads.len() as u32).for_each(|node| self.try_one(node));
    }

    /// Evaluates a node. Cheap filters run first, and expensive ones only if the node would win.
    #[inline]
    fn try_one(&mut self, node: u32) {
        let Self { view, nodes, job: entry, item, .. } = *self;
        let load = &nodes.loads[node as usize];
        let request = entry.request(item);
        let has_capacity =
            load.free_cpu() >= request.cpu_millis && load.free_memory() >= request.memory;
        if !load.accepts || !has_capacity || !view.suits(node) {
            return;
        }
        let score = view.score(nodes, entry, item, node);
        if self.found.as_ref().is_none_or(|(best, _)| score < *best)
            && view.refusal(nodes, entry, item, node, false).is_none()
        {
            self.found = Some((score, node));
        }
    }

    /// Returns whether no node with this rank or a worse one can win.
    #[inline]
    fn cannot_improve(&self, rank: u64) -> bool {
        self.found
            .as_ref()
            .is_some_and(|(best, _)| (best.violations, best.branches) == (0, 0) && best.rank < rank)
    }
}

/// A heap of nodes by score, so that placing many identical replicas scans the nodes only once.
pub(super) struct Ranking(BinaryHeap<Reverse<(Score, u32)>>);

impl Ranking {
    /// Builds a ranking for replicas like `item`. Returns `None` if placing one changes the scores
    /// of other nodes, or if there is nothing to rank.
    pub(super) fn new(
        view: &NodeEvaluator,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> Option<Self> {
        let mode = &entry.workload.rules.mode;
        let independent = view.branches.is_empty()
            && view.home.is_none()
            && view.replaced.is_none()
            && view.terms.iter().all(|term| !term.matches_self)
            && !matches!(mode, Mode::Ranked(Strategy::Random | Strategy::Global));
        let is_eligible = |node: &u32| {
            let load = &nodes.loads[*node as usize];
            load.accepts && view.suits(*node)
        };
        independent.then(|| {
            let all = (0..nodes.loads.len() as u32).filter(is_eligible);
            Self(all.map(|node| Reverse((view.score(nodes, entry, item, node), node))).collect())
        })
    }

    /// Pops the best node. Call [`update`](Self::update) after counting a replica on it.
    pub(super) fn take(
        &mut self,
        view: &NodeEvaluator,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> Option<u32> {
        while let Some(Reverse((score, node))) = self.0.pop() {
            // Drop rejected nodes, since they only get fuller. Drop stale entries too: the heap has
            // a current one for that node.
            if view.score(nodes, entry, item, node) == score
                && view.refusal(nodes, entry, item, node, false).is_none()
            {
                return Some(node);
            }
        }
        None
    }

    /// Pushes a node with its current score.
    pub(super) fn update(
        &mut self,
        view: &NodeEvaluator,
        nodes: &Nodes,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
        node: u32,
    ) {
        self.0.push(Reverse((view.score(nodes, entry, item, node), node)));
    }
}

/// Number of low rank bits, below the reserved share, that hold a node's replica count.
const RESERVED_SHIFT: u32 = 20;

/// Packs the reserved share and then the replica count into 48 bits.
fn fullness(load: &Load, request: &Request) -> u64 {
    let reserved = load.reserved_with(request).clamp(0, MAX_RESERVED) as u64;
    reserved << RESERVED_SHIFT | u64::from(load.count.min(0xf_ffff))
}

impl AffinityTerm {
    fn holds(&self, at: usize) -> bool {
        if self.anti {
            self.counts[at] == 0
        } else {
            // The first replica of a self-affine object may go anywhere.
            self.counts[at] > 0 || (self.matches_self && self.total == 0)
        }
    }
}

/// Returns the rejection for a node that accepts no new replicas.
fn unavailable_reason(nodes: &Nodes, node: u32, staying: bool) -> Option<Refusal> {
    let Some(info) = nodes.info(node) else { return Some(Refusal::Removed) };
    match (info.health, info.availability) {
        (Health::Down, _) => Some(Refusal::Down),
        (_, Availability::Drain) => Some(Refusal::Drained),
        (_, Availability::Pause) => (!staying).then_some(Refusal::Paused),
        _ => (!staying && !info.engine_ready).then_some(Refusal::EngineDown),
    }
}

fn statics(nodes: &Nodes, rules: &Rules) -> Vec<ConstraintResult> {
    // A preference, not a filter: the name may also be that of a `network` object, which every node can create.
    let infos = || nodes.entries.iter().filter_map(|slot| slot.info.as_ref());
    let is_on_some_node = |name: &&String| infos().any(|it| it.external_networks.contains(*name));
    let networks: Vec<&String> = rules.external_networks.iter().filter(is_on_some_node).collect();
    let evaluate = |at: usize| {
        let Some(info) = &nodes.entries[at].info else {
            return ConstraintResult { refused: Some(Refusal::Removed), violations: 0 };
        };
        let missing = networks.iter().filter(|name| !info.external_networks.contains(**name));
        let mut violations = missing.count() as u32;
        let mut refused = None;
        for (position, test) in rules.constraints.iter().enumerate() {
            if test.holds(info) {
                continue;
            }
            if test.soft {
                violations += 1;
            } else if refused.is_none() {
                refused = Some(Refusal::Constraint(position as u16));
            }
        }
        if refused.is_none() && !platform_fits(rules, info) {
            refused = Some(Refusal::Platform);
        }
        if let Some((target, granted)) =
            rules.withheld_target.as_ref().zip(info.granted_targets.as_ref())
            && !granted.contains(target)
        {
            refused.get_or_insert(Refusal::BackupTarget);
        }
        ConstraintResult { refused, violations }
    };
    (0..nodes.loads.len()).map(evaluate).collect()
}

fn platform_fits(rules: &Rules, info: &crate::Node) -> bool {
    rules.platforms.is_empty() || rules.platforms.iter().any(|platform| runs_on(info, platform))
}

/// Computes the branches of each `spreadOver` level. A branch is a path, such as the zone, then the
/// zone and rack.
fn branches(nodes: &Nodes, rules: &Rules) -> Vec<Branches> {
    let mut paths: Vec<String> = vec![String::new(); nodes.loads.len()];
    let mut levels = Vec::new();
    for level in &rules.spread_over {
        let mut known: BTreeMap<String, u32> = BTreeMap::new();
        let mut by_node = Vec::with_capacity(paths.len());
        for (path, node) in paths.iter_mut().zip(&nodes.entries) {
            let value = node.info.as_ref().map(|it| attribute(it, level)).unwrap_or_default();
            path.push('\0');
            path.push_str(&value);
            let next = known.len() as u32;
            by_node.push(*known.entry(path.clone()).or_insert(next));
        }
        levels.push(Branches { by_node, count: known.len() });
    }
    levels
}

/// Returns a deterministic pseudo-random number for an object, index and node.
fn mix(seed: u64, index: u32, node: u64) -> u64 {
    let mut bits = seed ^ u64::from(index).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    bits ^= node.wrapping_mul(0xd1b5_4a32_d192_ed03);
    for factor in [0xbf58_476d_1ce4_e5b9_u64, 0x94d0_49bb_1331_11eb] {
        bits = (bits ^ (bits >> 30)).wrapping_mul(factor);
    }
    bits ^ (bits >> 31)
}

#[cfg(test)]
mod tests;
