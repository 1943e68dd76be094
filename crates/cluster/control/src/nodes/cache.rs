//! The names and features of all nodes. Every apply needs them, and decoding each node's rows every
//! time would make it slower with every node.

use std::sync::{Arc, PoisonError};

use futures_util::FutureExt as _;
use smr_keyspace::{MEMBERS, NODES};
use smr_model::{DEFINITIONS_VERSION, Feature, PREVIOUS_LEVEL};
use smr_planning::KnownNodes;
use smr_state::EventKind;
use smr_store::Watch;

use crate::{ClusterError, Control, Error, NodesHandle};

/// The nodes, and the changes that they lack yet. A watch has a change before any write or read
/// barrier returns for it.
pub(crate) struct NodeCache {
    nodes: Arc<KnownNodes>,
    changes: Vec<Watch>,
}

impl NodeCache {
    /// Returns `None` if a watch has ended.
    fn updated(mut self) -> Option<Self> {
        for watch in &mut self.changes {
            while let Some(next) = watch.next().now_or_never() {
                next?.ok()?.events.iter().for_each(|it| {
                    Arc::make_mut(&mut self.nodes).set(&it.kv, it.kind == EventKind::Put)
                });
            }
        }
        Some(self)
    }
}

impl Control {
    /// Returns the nodes of the local copy.
    pub(crate) fn known_nodes(&self) -> Result<Arc<KnownNodes>, Error> {
        if self.pinned.is_some() {
            return Ok(self.read_nodes()?.nodes);
        }
        let mut cache = self.inner.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let current =
            cache.take().and_then(NodeCache::updated).map_or_else(|| self.read_nodes(), Ok)?;
        Ok(Arc::clone(&cache.insert(current).nodes))
    }

    fn read_nodes(&self) -> Result<NodeCache, Error> {
        let (mut nodes, mut changes) = (KnownNodes::default(), Vec::new());
        for query in [NODES.query(), MEMBERS.query()] {
            let (range, found) = (query.range.clone(), self.scan(query)?);
            found.kvs.iter().for_each(|kv| nodes.set(kv, true));
            if self.pinned.is_none() {
                changes.push(self.store().watch(range, Some(found.revision + 1))?);
            }
        }
        Ok(NodeCache { nodes: Arc::new(nodes), changes })
    }
}

impl NodesHandle<'_> {
    /// Returns the name of a member that lacks `feature`, if any, from the local copy.
    pub fn older_node(self, feature: Feature) -> Result<Option<String>, Error> {
        Ok(self.control.planner().older_node(feature)?)
    }

    /// Returns the feature level in a node's status, from the local copy.
    pub fn feature_level(self, node: u64) -> Result<Option<u32>, Error> {
        Ok(self.control.known_nodes()?.support.level(node))
    }

    /// Refuses a node that would join with a lower level than the oldest member has, because the
    /// cluster may already use what that node lacks.
    pub fn check_joining_level(self, level: u32) -> Result<(), Error> {
        let lowest = self.control.known_nodes()?.support.lowest_level();
        let lowest = lowest.unwrap_or(DEFINITIONS_VERSION).max(PREVIOUS_LEVEL);
        if level < lowest { Err(ClusterError::OlderThanMembers.into()) } else { Ok(()) }
    }
}
