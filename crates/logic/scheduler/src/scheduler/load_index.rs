//! An index of schedulable nodes from emptiest to fullest, so that the best node can be found
//! without a full scan.

use super::nodes::Load;
use crate::rules::Request;

/// Upper bound of a reserved share, in millionths, limited by the bits in a rank.
pub(super) const MAX_RESERVED: i64 = 0x0fff_ffff;

/// Maximum accumulated rounding error, in millionths.
const ROUNDING_MARGIN: i64 = 2;

/// The nodes that accept new replicas, in ascending order of reserved share.
#[derive(Debug, Clone, Default)]
pub(super) struct LoadIndex {
    /// Pairs of reserved share and position.
    nodes: Vec<(i64, u32)>,
    /// The smallest and largest capacity reciprocals, which bound how much a request adds to any
    /// node's share. `None` until a node is added.
    bounds: Option<Bounds>,
}

#[derive(Debug, Clone, Copy)]
struct Bounds {
    cpu: (f64, f64),
    memory: (f64, f64),
}

impl LoadIndex {
    /// Adds a node.
    pub(super) fn insert(&mut self, at: u32, load: &Load) {
        let (per_cpu, per_memory) = load.reciprocals();
        let bounds = self
            .bounds
            .get_or_insert(Bounds { cpu: (per_cpu, per_cpu), memory: (per_memory, per_memory) });
        let widen = |(low, high): (f64, f64), value: f64| (low.min(value), high.max(value));
        bounds.cpu = widen(bounds.cpu, per_cpu);
        bounds.memory = widen(bounds.memory, per_memory);
        let entry = (reserved(load), at);
        if let Err(index) = self.nodes.binary_search(&entry) {
            self.nodes.insert(index, entry);
        }
    }

    /// Removes a node. `load` must match the indexed value.
    pub(super) fn remove(&mut self, at: u32, load: &Load) {
        if let Ok(index) = self.nodes.binary_search(&(reserved(load), at)) {
            self.nodes.remove(index);
        }
    }

    /// Moves a node to its new place in the order. `before` must match the indexed value.
    pub(super) fn change(&mut self, at: u32, before: &Load, now: &Load) {
        let (old, new) = ((reserved(before), at), (reserved(now), at));
        let Ok(from) = self.nodes.binary_search(&old) else { return };
        let to = self.nodes.partition_point(|entry| *entry < new);
        if from < to {
            self.nodes[from..to].rotate_left(1);
            self.nodes[to - 1] = new;
        } else {
            self.nodes[to..=from].rotate_right(1);
            self.nodes[to] = new;
        }
    }

    /// Iterates from the emptiest node. Each comes with a lower bound on the reserved share,
    /// including `request`, of it and all later nodes.
    pub(super) fn emptiest(&self, request: &Request) -> impl Iterator<Item = (i64, u32)> {
        let min_added =
            self.added(request, |(min_added, _)| min_added).saturating_sub(ROUNDING_MARGIN);
        let bound = move |reserved: i64| reserved.saturating_add(min_added).clamp(0, MAX_RESERVED);
        self.nodes.iter().map(move |(reserved, at)| (bound(*reserved), *at))
    }

    /// Iterates from the fullest node. Each comes with an upper bound on the reserved share,
    /// including `request`, of it and all later nodes.
    pub(super) fn fullest(&self, request: &Request) -> impl Iterator<Item = (i64, u32)> {
        let max_added =
            self.added(request, |(_, max_added)| max_added).saturating_add(ROUNDING_MARGIN);
        let bound = move |reserved: i64| reserved.saturating_add(max_added).clamp(0, MAX_RESERVED);
        self.nodes.iter().rev().map(move |(reserved, at)| (bound(*reserved), *at))
    }

    fn added(&self, request: &Request, end: impl Fn((f64, f64)) -> f64) -> i64 {
        self.bounds.map_or(0, |bounds| {
            let cpu = request.cpu_millis as f64 * end(bounds.cpu);
            let memory = request.memory as f64 * end(bounds.memory);
            ((cpu + memory) * 1e6) as i64
        })
    }
}

fn reserved(load: &Load) -> i64 {
    load.reserved_with(&Request::default()).clamp(0, MAX_RESERVED)
}
