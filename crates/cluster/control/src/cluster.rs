//! Cluster status, and the building blocks for reading and changing cluster records: JSON values
//! that are not objects, such as members, tokens and leases. `smr-cluster-admin` is built on them.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use smr_keyspace::{CLUSTER_ID, CLUSTER_SETTINGS};
use smr_model::{Event, Kind, Member, ObjectKey};
use smr_state::{CmpOp, Compare, KeyRange, KeyValue, RangeQuery, Revision, Target, Txn};
use smr_wire::{ClusterSettings, ClusterStatus, MemberInfo, RaftRole};

use crate::{Actor, Control, Error};

/// Maximum attempts for a change that conflicts with concurrent writes.
pub const MAX_ATTEMPTS: usize = 64;

/// The store's view of Raft membership.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Consensus {
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) voters: Vec<u64>,
    pub(crate) learners: Vec<u64>,
    lag: BTreeMap<u64, u64>,
}

impl Consensus {
    pub(crate) fn role(&self, id: u64) -> Option<RaftRole> {
        if self.voters.contains(&id) {
            Some(RaftRole::Voter)
        } else if self.learners.contains(&id) {
            Some(RaftRole::Learner)
        } else {
            None
        }
    }

    pub(crate) fn lag(&self, id: u64) -> Option<u64> {
        self.lag.get(&id).copied()
    }
}

impl Control {
    /// Returns the members and the leader. A [stale](Control::with_stale_reads) handle answers from the
    /// local copy and needs no quorum.
    pub async fn cluster_status(&self) -> Result<ClusterStatus, Error> {
        self.barrier().await?;
        let consensus = self.consensus();
        let health = self.node_health()?;
        let info = |member: Member| MemberInfo {
            raft: consensus.role(member.id),
            leader: consensus.leader == Some(member.id),
            health: health.get(&member.id).map(|health| health.state),
            lag: consensus.lag(member.id),
            member,
        };
        Ok(ClusterStatus {
            id: self.cluster_id()?.unwrap_or_default(),
            node: self.node_id(),
            leader: consensus.leader,
            term: consensus.term,
            quorum: consensus.voters.len() / 2 + 1,
            revision: self.revision(),
            members: self.members()?.into_iter().map(info).collect(),
            settings: self.settings()?,
            voters: consensus.voters,
            learners: consensus.learners,
        })
    }

    /// Returns the cluster id from the local copy, or `None` if there is none yet.
    pub fn cluster_id(&self) -> Result<Option<String>, Error> {
        let found = self.raw_row(&CLUSTER_ID)?;
        Ok(found.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
    }

    /// Returns the current settings from the local copy.
    pub fn settings(&self) -> Result<ClusterSettings, Error> {
        Ok(self.row(&CLUSTER_SETTINGS)?.unwrap_or_default())
    }

    /// Returns the id of the leader, if this node knows one.
    pub fn leader(&self) -> Option<u64> {
        self.store().leader()
    }

    pub(crate) fn consensus(&self) -> Consensus {
        let status = self.inner.store.status();
        let members = self.inner.store.members_status().into_iter();
        Consensus {
            leader: status.leader,
            term: status.term,
            voters: status.voters,
            learners: status.learners,
            lag: members.filter_map(|member| Some((member.id, member.lag?))).collect(),
        }
    }

    /// Commits a transaction together with its event. Returns `None` if a compare failed.
    pub async fn commit_with_event(
        &self,
        txn: Txn,
        event: Event,
    ) -> Result<Option<Revision>, Error> {
        let txn = txn.then(self.event_op(&[event]).await?);
        let outcome = self.inner.store.txn(txn).await?;
        Ok(outcome.succeeded.then_some(outcome.revision))
    }

    /// Creates an event about a cluster resource, such as a `node`, `token` or `certificate`.
    pub fn cluster_event(
        &self,
        kind: &str,
        what: &str,
        name: &str,
        verb: &str,
        actor: &Actor,
    ) -> Event {
        self.event(kind, cluster_object(what, name), verb, actor)
    }

    /// Reads a record and its modification revision from the local copy.
    pub fn record<T: DeserializeOwned>(&self, key: &str) -> Result<Option<(T, Revision)>, Error> {
        let found = self.inner.store.get(key)?;
        found.map(|kv| Ok((parse(&kv)?, kv.mod_revision))).transpose()
    }

    /// Reads the records under a prefix whose keys end in a node id, from the local copy.
    pub fn records_by_id<T: DeserializeOwned>(
        &self,
        prefix: &str,
    ) -> Result<BTreeMap<u64, T>, Error> {
        let found = self.scan(RangeQuery::prefix(prefix))?;
        let mut records = BTreeMap::new();
        for kv in &found.kvs {
            if let Some(id) = kv.key.strip_prefix(prefix).and_then(|id| id.parse().ok()) {
                records.insert(id, parse(kv)?);
            }
        }
        Ok(records)
    }
}

/// Returns the pseudo object key for events about a cluster resource. It cannot be applied.
pub(crate) fn cluster_object(what: &str, name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Custom, what, name)
}

/// Returns a compare that holds if no key under the prefix was written after `seen`. It does not
/// detect deletes.
pub fn prefix_unchanged(prefix: &str, seen: Revision) -> Compare {
    let target = Target::ModRevision(seen + 1);
    Compare { range: KeyRange::prefix(prefix), op: CmpOp::Less, target }
}

/// Returns a compare that holds if the key's modification revision is still `seen`; 0 means absent.
pub fn unchanged(key: impl Into<String>, seen: Revision) -> Compare {
    Compare::mod_revision(key, CmpOp::Equal, seen)
}

/// Decodes a stored record.
pub fn parse<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value)
        .map_err(|source| Error::Damaged { key: kv.key.clone(), source })
}

/// Encodes a record for storage.
pub fn encode(record: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(record).expect("a record always serializes to JSON")
}
