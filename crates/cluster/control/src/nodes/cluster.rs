//! Cluster status, and the events about cluster resources such as members and tokens.

use std::collections::BTreeMap;

use smr_keyspace::{CLUSTER_ID, CLUSTER_SETTINGS};
use smr_model::{Event, Kind, Member, ObjectKey};
use smr_planning::Actor;
use smr_state::{Revision, Txn};
use smr_wire::{ClusterSettings, ClusterStatus, MemberInfo, RaftRole};

use crate::{Control, Error, NodesHandle};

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

impl NodesHandle<'_> {
    /// Returns the members and the leader. A [stale](Control::with_stale_reads) handle answers from the
    /// local copy and needs no quorum.
    pub async fn cluster_status(self) -> Result<ClusterStatus, Error> {
        self.control.barrier().await?;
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
            notes: Vec::new(),
            id: self.control.cluster_id()?.unwrap_or_default(),
            node: self.control.node_id(),
            leader: consensus.leader,
            term: consensus.term,
            quorum: consensus.voters.len() / 2 + 1,
            revision: self.control.revision(),
            members: self.members()?.into_iter().map(info).collect(),
            settings: self.settings()?,
            voters: consensus.voters,
            learners: consensus.learners,
        })
    }
}

impl Control {
    /// Returns the cluster id from the local copy, or `None` if there is none yet.
    pub fn cluster_id(&self) -> Result<Option<String>, Error> {
        let found = self.raw_row(&CLUSTER_ID)?;
        Ok(found.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()))
    }
}

impl NodesHandle<'_> {
    /// Identifies the last restore or recovery, and so the history that revisions belong to. Empty without one.
    pub fn last_recovery(self) -> Result<String, Error> {
        let found = self.control.raw_row(&smr_keyspace::CLUSTER_RECOVERED)?;
        Ok(found.map(|kv| String::from_utf8_lossy(&kv.value).into_owned()).unwrap_or_default())
    }

    /// Returns the current settings from the local copy.
    pub fn settings(self) -> Result<ClusterSettings, Error> {
        Ok(self.control.row(&CLUSTER_SETTINGS)?.unwrap_or_default())
    }

    /// Returns the id of the leader, if this node knows one.
    pub fn leader(self) -> Option<u64> {
        self.control.store().leader()
    }

    pub(crate) fn consensus(self) -> Consensus {
        let status = self.control.inner.store.status();
        let members = self.control.inner.store.members_status().into_iter();
        Consensus {
            leader: status.leader,
            term: status.term,
            voters: status.voters,
            learners: status.learners,
            lag: members.filter_map(|member| Some((member.id, member.lag?))).collect(),
        }
    }
}

impl Control {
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
}

/// Returns the pseudo object key for events about a cluster resource. It cannot be applied.
pub(crate) fn cluster_object(what: &str, name: &str) -> ObjectKey {
    ObjectKey::new(Kind::Custom, what, name)
}
