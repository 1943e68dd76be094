//! The filter for the platforms that an image is built for.
//!
//! Unlike `placement.platforms`, these platforms can become known while replicas run, and a node
//! may emulate another architecture. They therefore decide only where an image is newly started.

use std::sync::Arc;

use super::{
    nodes::Nodes,
    workloads::{ReplicaEntry, WorkloadEntry},
};
use crate::matcher::runs_natively;

impl WorkloadEntry {
    /// Returns the platforms of the image of `item`, or of a new replica; any when empty.
    pub(super) fn image_platforms<'a>(&'a self, item: Option<&'a ReplicaEntry>) -> &'a [String] {
        if !self.workload.rules.platforms.is_empty() {
            return &[];
        }
        item.and_then(|it| it.image_platforms.as_ref()).unwrap_or(&self.workload.image_platforms)
    }

    /// Returns whether the image of `item`, or of a new replica, is built for a node.
    pub(super) fn is_image_for(
        &self,
        nodes: &Nodes,
        item: Option<&ReplicaEntry>,
        node: u32,
    ) -> bool {
        let platforms = self.image_platforms(item);
        platforms.is_empty()
            || nodes
                .info(node)
                .is_none_or(|info| platforms.iter().any(|it| runs_natively(&info.arch, it)))
    }

    /// Returns whether the filter lets a replica go to a node or, with `staying`, remain there.
    #[inline]
    pub(super) fn image_allows(
        &self,
        nodes: &Nodes,
        item: &ReplicaEntry,
        node: u32,
        staying: bool,
    ) -> bool {
        self.is_image_for(nodes, Some(item), node)
            || (staying && !item.starts_new_image)
            || item.data_on == Some(nodes.id(node))
    }

    /// Returns the home node, unless it cannot run the replica's image. A replica with volumes keeps
    /// it anyway, because another node would lack the files that it mounts.
    pub(super) fn home_for_image(
        &self,
        nodes: &Nodes,
        item: &ReplicaEntry,
        home: Option<u32>,
    ) -> Option<u32> {
        home.filter(|it| self.workload.rules.pinned || self.is_image_for(nodes, Some(item), *it))
    }

    /// Returns whether the filter lets a `global` object have a replica on a node. `item` is the
    /// one that exists for that node.
    pub(super) fn image_allows_global(
        &self,
        nodes: &Nodes,
        item: Option<&ReplicaEntry>,
        node: u32,
    ) -> bool {
        let id = nodes.id(node);
        match item {
            Some(item) => self.image_allows(nodes, item, node, item.node == Some(node)),
            None => {
                // The index of a global replica is the id of its node.
                self.is_image_for(nodes, None, node)
                    || self.data_node_by_removed_index.get(&(id as u32)) == Some(&id)
            }
        }
    }

    /// Returns the ids in `eligible` that `spread: uniform` divides the replicas among. A node that
    /// already has a replica keeps its share, because dropping it would shift the others.
    pub(super) fn image_targets(&self, nodes: &Nodes, eligible: Arc<[u64]>) -> Arc<[u64]> {
        if self.image_platforms(None).is_empty() {
            return eligible;
        }
        let mut is_used = vec![false; nodes.loads.len()];
        for node in self.items.iter().filter(|it| !it.starts_new_image).filter_map(|it| it.node) {
            is_used[node as usize] = true;
        }
        let is_target = |node: u32| is_used[node as usize] || self.is_image_for(nodes, None, node);
        eligible.iter().copied().filter(|id| nodes.find(*id).is_some_and(is_target)).collect()
    }
}
