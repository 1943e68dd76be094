//! A node's local view of its own replicas, which is ahead of the keyspace.

use std::collections::BTreeMap;

use smr_model::ReplicaKey;

/// The replicas on this node that are serving.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocalEndpoints {
    /// A version that increases with every change.
    pub version: u64,
    /// The addresses of each serving replica, by network name.
    pub replicas: BTreeMap<ReplicaKey, BTreeMap<String, String>>,
    /// The addresses of each container of a replica, ready or not, for identifying DNS clients.
    pub containers: BTreeMap<ReplicaKey, Vec<BTreeMap<String, String>>>,
}

impl LocalEndpoints {
    /// Returns the replicas whose addresses differ from those in `previous`.
    pub fn changed_since<'o>(&'o self, previous: &'o Self) -> impl Iterator<Item = &'o ReplicaKey> {
        let pairs = [(previous, self), (self, previous)];
        let changed = |(this, other): (&'o Self, &'o Self)| {
            this.replicas.iter().filter(|(key, serving)| other.replicas.get(*key) != Some(*serving))
        };
        pairs.into_iter().flat_map(changed).map(|(key, _)| key)
    }
}
