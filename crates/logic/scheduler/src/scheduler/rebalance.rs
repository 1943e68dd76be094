//! Rebalancing of replicas across nodes.

use std::collections::BTreeSet;

use smr_model::{
    ServiceKey,
    spec::{Reschedule, Strategy},
};

use super::{
    Scheduler,
    evaluator::NodeEvaluator,
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::{
    decision::{Decision, Move},
    rules::Mode,
};

/// Minimum difference in reserved share (CPU plus memory, in millionths) that justifies the cost of
/// a move on its own.
const MIN_LOAD_GAP: i64 = 200_000;

impl Scheduler {
    /// Returns at most `budget` moves that balance the cluster, and applies them to the scheduler's
    /// state. `targets` limits the destinations, for example to nodes that just joined.
    ///
    /// Only replicas that should be spread are moved: `spread: uniform`, the `spread` strategy, and
    /// `binpack` with `spreadOver`. Replicas that are pinned by volumes, still on their old
    /// definition, pending or not reschedulable are never moved. A move must even out the object's
    /// replicas over nodes or `spreadOver` branches, or else leave a much fuller node.
    pub fn rebalance(&mut self, targets: Option<&BTreeSet<u64>>, budget: usize) -> Vec<Move> {
        self.rebalance_without(targets, budget, &BTreeSet::new())
    }

    /// Like [`rebalance`](Self::rebalance), but leaves the replicas of the `fixed` objects where they are.
    pub fn rebalance_without(
        &mut self,
        targets: Option<&BTreeSet<u64>>,
        budget: usize,
        fixed: &BTreeSet<ServiceKey>,
    ) -> Vec<Move> {
        let fixed: BTreeSet<u32> =
            fixed.iter().filter_map(|it| self.workloads.find(&it.group, &it.name)).collect();
        let mut moves = Vec::new();
        let order: Vec<u32> = self.workloads.positions().filter(|at| !fixed.contains(at)).collect();
        for at in order {
            while moves.len() < budget {
                let Some((position, from, to)) = self.best_move(at, targets) else { break };
                self.uncount((at, position));
                self.count((at, position), to);
                let id = self.nodes.id(to);
                let Some(entry) = self.workloads.get_mut(at) else { break };
                let item = &mut entry.items[position as usize];
                item.decision = Some(Decision::Node(id));
                let key = entry.key(&entry.items[position as usize]);
                moves.push(Move { key, from: self.nodes.id(from), to: id });
            }
        }
        moves
    }

    /// Returns the best move for one of an object's replicas: its position, source and destination.
    fn best_move(&mut self, at: u32, targets: Option<&BTreeSet<u64>>) -> Option<(u32, u32, u32)> {
        let entry = self.workloads.get(at)?;
        if !should_spread(entry) {
            return None;
        }
        let mut view = NodeEvaluator::new(&self.nodes, &self.workloads, at, entry, &mut self.cache);

        // Prefer the node with most of its replicas, then the fullest node, then the highest index.
        let mut candidates: Vec<(u32, u32)> = entry
            .items
            .iter()
            .enumerate()
            .filter(|(_, item)| is_movable(item))
            .filter_map(|(position, item)| Some((position as u32, item.node?)))
            .filter(|(_, node)| self.nodes.keeps_replicas(*node))
            .collect();
        candidates.sort_by_key(|&(position, node)| {
            let load = &self.nodes.loads[node as usize];
            let full = load.reserved_with(&crate::Request::default());
            (
                std::cmp::Reverse((view.own_replicas[node as usize], full, load.count)),
                load.id,
                std::cmp::Reverse(position),
            )
        });
        // One replica per node represents all replicas there.
        candidates.dedup_by_key(|(_, node)| *node);

        for (position, from) in candidates {
            let item = &entry.items[position as usize];
            view.remove(from);
            let old = view.score(&self.nodes, entry, item, from);
            let source = self.nodes.loads[from as usize];
            let own = view.own_replicas[from as usize];

            let fits = |to: &u32| {
                *to != from
                    && targets.is_none_or(|targets| targets.contains(&self.nodes.id(*to)))
                    && view.refusal(&self.nodes, entry, item, *to, false).is_none()
            };
            let to = (0..self.nodes.loads.len() as u32)
                .filter(fits)
                .min_by_key(|to| view.score(&self.nodes, entry, item, *to))
                .filter(|to| {
                    let new = view.score(&self.nodes, entry, item, *to);
                    let dest = &self.nodes.loads[*to as usize];
                    let request = entry.request(item);
                    let evener = view.own_replicas[*to as usize] < own;
                    let lighter = view.own_replicas[*to as usize] == own
                        && dest.reserved_with(request) + MIN_LOAD_GAP
                            <= source.reserved_with(&crate::Request::default());
                    new.violations <= old.violations
                        && new.branches <= old.branches
                        && (evener || lighter || new.branches < old.branches)
                });

            view.add(from);
            if let Some(to) = to {
                return Some((position, from, to));
            }
        }
        None
    }
}

pub(super) fn is_movable(item: &ReplicaEntry) -> bool {
    item.held.is_none()
        && !item.done
        && item.data_on.is_none()
        && item.makes.is_empty()
        && matches!(item.decision, Some(Decision::Node(_)))
}

/// Returns whether an object's replicas should be spread evenly.
fn should_spread(entry: &WorkloadEntry) -> bool {
    let rules = &entry.workload.rules;
    let spread = matches!(rules.mode, Mode::Uniform | Mode::Ranked(Strategy::Spread));
    let levelled =
        !rules.spread_over.is_empty() && matches!(rules.mode, Mode::Ranked(Strategy::Binpack));
    (spread || levelled) && rules.reschedule != Reschedule::Never && !rules.keeps_container
}
