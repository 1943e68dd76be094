//! The names and features of all nodes. Every apply needs them, and decoding each node's rows every
//! time would make it slower with every node.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock, PoisonError},
};

use futures_util::FutureExt as _;
use serde::Deserialize;
use smr_keyspace::{MEMBERS, NODES, decode};
use smr_model::{
    DEFINITIONS_VERSION, Definition, Feature, NodeFeatures, OlderNode, PREVIOUS_LEVEL, Support,
};
use smr_state::{EventKind, KeyValue};
use smr_store::Watch;

use crate::{ClusterError, Control, Error};

#[derive(Default)]
pub(crate) struct KnownNodes {
    pub(crate) support: Support,
    /// The names in the nodes' statuses.
    pub(crate) reported: BTreeMap<u64, String>,
    /// The names in the member records.
    pub(crate) members: BTreeMap<u64, String>,
    /// Both together, once someone has asked.
    pub(crate) names: OnceLock<Arc<BTreeMap<u64, String>>>,
}

/// The nodes, and the changes that they lack yet. A watch has a change before any write or read
/// barrier returns for it.
pub(crate) struct NodeCache {
    nodes: KnownNodes,
    changes: Vec<Watch>,
}

impl KnownNodes {
    fn set(&mut self, kv: &KeyValue, exists: bool) {
        #[derive(Deserialize)]
        struct Named {
            name: String,
        }
        let (names, id) = match (NODES.key_of(kv), MEMBERS.key_of(kv)) {
            (Some(id), _) => {
                let features = || decode(kv).unwrap_or_else(|_| NodeFeatures::unreadable());
                self.support.set(id, exists.then(features));
                (&mut self.reported, id)
            }
            (None, Some(id)) => (&mut self.members, id),
            (None, None) => return,
        };
        self.names.take();
        names.remove(&id);
        names.extend(
            exists.then(|| {
                (id, decode(kv).map_or_else(|_| format!("node-{id}"), |it: Named| it.name))
            }),
        );
    }
}

impl NodeCache {
    /// Returns `None` if a watch has ended.
    fn updated(mut self) -> Option<Self> {
        for watch in &mut self.changes {
            while let Some(next) = watch.next().now_or_never() {
                next?
                    .ok()?
                    .events
                    .iter()
                    .for_each(|it| self.nodes.set(&it.kv, it.kind == EventKind::Put));
            }
        }
        Some(self)
    }
}

impl Control {
    /// Returns the name of a member that lacks `feature`, if any, from the local copy.
    pub fn older_node(&self, feature: Feature) -> Result<Option<String>, Error> {
        self.with_nodes(|nodes| nodes.support.require(feature).err().map(|OlderNode(name)| name))
    }

    /// Rejects definitions with fields that a member would ignore.
    pub(crate) fn check_new_fields(&self, definitions: &[Definition]) -> Result<(), Error> {
        let Some(node) = self.older_node(Feature::SafeDefaults)? else { return Ok(()) };

        let mut all = definitions.iter().map(|it| (it, it.fields_requiring(Feature::SafeDefaults)));
        match all.find(|(_, fields)| !fields.is_empty()) {
            Some((it, fields)) => Err(Error::OlderNode { key: Box::new(it.key()), fields, node }),
            None => Ok(()),
        }
    }

    /// Returns the feature level in a node's status, from the local copy.
    pub fn feature_level(&self, node: u64) -> Result<Option<u32>, Error> {
        self.with_nodes(|nodes| nodes.support.level(node))
    }

    /// Refuses a node that would join with a lower level than the oldest member has, because the
    /// cluster may already use what that node lacks.
    pub fn check_joining_level(&self, level: u32) -> Result<(), Error> {
        let lowest = self.with_nodes(|nodes| nodes.support.lowest_level())?;
        let lowest = lowest.unwrap_or(DEFINITIONS_VERSION).max(PREVIOUS_LEVEL);
        if level < lowest { Err(ClusterError::OlderThanMembers.into()) } else { Ok(()) }
    }

    /// Calls `read` with the nodes of the local copy.
    pub(crate) fn with_nodes<T>(&self, read: impl FnOnce(&KnownNodes) -> T) -> Result<T, Error> {
        if self.pinned.is_some() {
            return Ok(read(&self.read_nodes()?.nodes));
        }
        let mut cache = self.inner.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let current =
            cache.take().and_then(NodeCache::updated).map_or_else(|| self.read_nodes(), Ok)?;
        Ok(read(&cache.insert(current).nodes))
    }

    fn read_nodes(&self) -> Result<NodeCache, Error> {
        let mut cache = NodeCache { nodes: KnownNodes::default(), changes: Vec::new() };
        for query in [NODES.query(), MEMBERS.query()] {
            let (range, found) = (query.range.clone(), self.scan(query)?);
            found.kvs.iter().for_each(|kv| cache.nodes.set(kv, true));
            if self.pinned.is_none() {
                cache.changes.push(self.store().watch(range, Some(found.revision + 1))?);
            }
        }
        Ok(cache)
    }
}
