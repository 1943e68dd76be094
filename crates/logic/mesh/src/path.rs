//! Next-hop selection: directly where possible, otherwise through relay nodes.
//!
//! Each node routes on its own, yet the receiver of a relayed packet must expect it from the
//! neighbour that actually sends it. All nodes therefore have to agree on one path.
//!
//! Every link has a weight that both ends compute identically: a large constant plus a small hash
//! of the two node IDs. A path with fewer hops is always shorter, and the hash breaks ties. The
//! shortest path is thus unique and symmetric, and each part of it is also a shortest path, so
//! hop-by-hop decisions agree.

use std::collections::{BTreeMap, BTreeSet};

use crate::Reports;

/// The base weight of a link, larger than the sum of all tie-breakers on a path.
const BASE_LINK_WEIGHT: u64 = 1 << 48;

/// Pairs of nodes that cannot reach each other, lower ID first.
pub(crate) struct BlockedLinks(BTreeSet<(u64, u64)>);

impl BlockedLinks {
    /// Collects the blocked pairs. A report from either side blocks the link, so that both decide
    /// alike.
    pub(crate) fn new(reports: &Reports, nodes: &BTreeSet<u64>) -> Self {
        let pairs =
            reports.iter().filter(|(from, _)| nodes.contains(from)).flat_map(|(from, report)| {
                let others =
                    report.unreachable.iter().filter(move |to| *to != from && nodes.contains(to));
                others.map(move |to| (*from.min(to), *from.max(to)))
            });
        Self(pairs.collect())
    }

    pub(crate) fn contains(&self, a: u64, b: u64) -> bool {
        self.0.contains(&(a.min(b), a.max(b)))
    }

    pub(crate) fn involves(&self, node: u64) -> bool {
        self.0.iter().any(|(a, b)| *a == node || *b == node)
    }
}

/// Returns the next hop from `me` to each node. Unreachable nodes are omitted.
///
/// Only nodes in `relays` forward packets; other nodes can still be destinations.
pub(crate) fn next_hops(
    me: u64,
    nodes: &BTreeSet<u64>,
    relays: &BTreeSet<u64>,
    blocked: &BlockedLinks,
) -> BTreeMap<u64, u64> {
    if !blocked.involves(me) {
        return nodes.iter().filter(|node| **node != me).map(|node| (*node, *node)).collect();
    }
    let all: Vec<u64> = nodes.iter().copied().filter(|node| *node != me).collect();
    let mut unvisited: Vec<(u64, u64, u64)> = all // node, distance, first hop
        .iter()
        .map(|node| {
            if blocked.contains(me, *node) {
                (*node, u64::MAX, 0)
            } else {
                (*node, link_weight(me, *node), *node)
            }
        })
        .collect();
    let mut hops = BTreeMap::new();
    while let Some(nearest) =
        (0..unvisited.len()).min_by_key(|index| (unvisited[*index].1, unvisited[*index].0))
    {
        let (node, distance, via) = unvisited.swap_remove(nearest);
        if distance == u64::MAX {
            break;
        }
        hops.insert(node, via);
        if !relays.contains(&node) {
            continue;
        }
        for (other, best_distance, first_hop) in &mut unvisited {
            if blocked.contains(node, *other) {
                continue;
            }
            let new_distance = distance + link_weight(node, *other);
            if new_distance < *best_distance {
                (*best_distance, *first_hop) = (new_distance, via);
            }
        }
    }
    hops
}

/// Returns the weight of the link between two nodes.
fn link_weight(a: u64, b: u64) -> u64 {
    let (low, high) = (a.min(b), a.max(b));
    BASE_LINK_WEIGHT + (mix(mix(low).wrapping_add(high)) >> 24)
}

/// Mixes the bits of a number (the SplitMix64 finalizer).
fn mix(value: u64) -> u64 {
    let mut bits = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
