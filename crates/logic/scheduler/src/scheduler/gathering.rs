//! Starts the data of a Compose project on one node, and that of a cluster's members on different ones.
//!
//! An application needs all of its data, so each further node with some of it is another way to fail.
//! This only ranks the nodes that fit, and only for volumes that do not exist yet, so nothing moves.

use std::{cmp::Reverse, collections::BTreeMap};

use smr_model::{DataLayout, spec::Strategy};

use super::{
    Scheduler,
    evaluator::NodeEvaluator,
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::rules::Mode;

/// What a node has of a project, as seen by one of its services.
#[derive(Clone, Copy, Default)]
struct Share {
    /// The replicas that look like members of the same cluster.
    members: u32,
    /// The other replicas with data.
    others: u32,
}

impl Scheduler {
    /// Returns whether a service of a project has data, and rules that limit its nodes. It is placed
    /// first, because the others can follow it, but it may be unable to follow them.
    pub(super) fn leads_its_project(&self, at: u32) -> bool {
        self.workloads.get(at).is_some_and(|entry| {
            let rules = &entry.workload.rules;
            let is_limited = !matches!(rules.mode, Mode::Ranked(_))
                || !rules.constraints.is_empty()
                || !rules.platforms.is_empty()
                || !rules.affinity.is_empty();
            entry.workload.layout.is_some() && rules.pinned && is_limited
        })
    }

    /// Returns the node for a replica that creates volumes in a project. With `None`, its strategy decides.
    pub(super) fn gathering_node(
        &self,
        view: &NodeEvaluator,
        entry: &WorkloadEntry,
        item: &ReplicaEntry,
    ) -> Option<u32> {
        let layout = entry.workload.layout.as_deref()?;
        let rules = &entry.workload.rules;
        let is_free = rules.mode == Mode::Ranked(Strategy::Spread) && rules.replaces.is_empty();
        if !is_free || item.makes.is_empty() || item.data_on.is_some() {
            return None;
        }

        let shares = self.shares(entry, layout);
        let fits = |node: &u32| view.refusal(&self.nodes, entry, item, *node, false).is_none();
        self.nodes.members().filter(fits).min_by_key(|node| {
            let score = view.score(&self.nodes, entry, item, *node);
            let share = shares.get(&self.nodes.id(*node)).copied().unwrap_or_default();
            (score.violations, score.branches, share.members, Reverse(share.others), score)
        })
    }

    /// Counts, by node id, the replicas of a service's project that have data or are about to.
    fn shares(&self, entry: &WorkloadEntry, layout: &DataLayout) -> BTreeMap<u64, Share> {
        let mut shares = BTreeMap::<u64, Share>::new();

        for other in self.workloads.of_group(&entry.workload.group) {
            let Some(theirs) = other.workload.layout.as_deref() else { continue };
            let is_member = if other.workload.name == entry.workload.name {
                layout.has_separate_volumes()
            } else {
                layout.looks_like_member_with(theirs)
            };
            // Data that is spread on purpose does not say where the project is.
            let attracts = !layout.has_separate_volumes() && !theirs.has_separate_volumes();

            for item in &other.items {
                let planned = item.node.filter(|_| other.workload.rules.pinned);
                let Some(node) = item.data_on.or(planned.map(|it| self.nodes.id(it))) else {
                    continue;
                };
                let share = shares.entry(node).or_default();
                share.members += u32::from(is_member);
                share.others += u32::from(!is_member && attracts);
            }
        }
        shares
    }
}
