//! Registration of a member at every start.
//!
//! A copied or restored data directory would let two processes act as the same member. To detect
//! this, a node counts how often its data directory was opened (its epoch) and writes the count to
//! its member record by compare-and-set at startup. A copy presents an epoch that the cluster has
//! already seen and is rejected.

use jiff::Timestamp;
use smr_control::{Actor, Error};
use smr_keyspace::{CLUSTER_ID, CLUSTER_SETTINGS, INSTANCES, MEMBERS, REMOVED, RemovedMember};
use smr_model::{Member, NodeRole};
use smr_state::Txn;
use smr_wire::{ClusterSettings, WorkerTrust};

use crate::{ClusterAdmin, addresses::check_own_addresses};

/// The information a node registers at startup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberFacts {
    /// Node name. An existing member keeps the name it joined with.
    pub name: String,
    /// Peer address, `host:9212`.
    pub peer: String,
    /// URL of its control API, `https://host:1443`.
    pub api: String,
    /// Id of its public key, [`Identity::key_id`].
    pub key_id: String,
    /// How often its data directory was opened, this time included; at least 1.
    pub epoch: u64,
    /// Random id of this process instance, which makes registration safe to retry after a lost
    /// response.
    pub instance: String,
}

impl MemberFacts {
    /// Returns the member record for the first node of a cluster.
    pub(crate) fn first_member(&self, id: u64, joined: Timestamp) -> Member {
        Member {
            id,
            name: self.name.clone(),
            peer: self.peer.clone(),
            api: self.api.clone(),
            role: NodeRole::Voter,
            restricted: false,
            key_id: self.key_id.clone(),
            epoch: self.epoch,
            joined,
        }
    }
}

/// The outcome of a node's registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Registration {
    /// Accepted, with the current member record.
    Registered(Member),
    /// Rejected; the node must stop.
    Refused(RegistrationRefused),
}

/// Why a node may not act as a member.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegistrationRefused {
    /// The member was removed.
    #[error(
        "node `{id}` (`{name}`) was removed from the cluster by {by}; to join again as a new \
         node, empty its data directory first"
    )]
    Removed {
        /// Its id.
        id: u64,
        /// Its name.
        name: String,
        /// Name of the user who removed it.
        by: String,
    },
    /// The data directory is a copy: the cluster has already seen this epoch or a later one.
    #[error(
        "the data directory of node `{id}` is a copy: it was opened `{mine}` times, but the cluster has recorded \
         `{seen}`; run the original, or empty this directory and join as a new node"
    )]
    Copy {
        /// Its id.
        id: u64,
        /// Epoch of this data directory.
        mine: u64,
        /// Epoch in the member record.
        seen: u64,
    },
    /// The member record has a different key.
    #[error(
        "node `{id}` (`{name}`) is registered to another machine with a different key; empty the data directory and \
         join as a new node"
    )]
    OtherKey {
        /// Its id.
        id: u64,
        /// Its name.
        name: String,
    },
    /// The cluster has no member with this id.
    #[error("node `{id}` is not a member of cluster `{cluster}`; join it first")]
    NotAMember {
        /// Its id.
        id: u64,
        /// Id of the cluster.
        cluster: String,
    },
}

impl ClusterAdmin<'_> {
    /// Registers this node as the first member if the cluster has none. Otherwise behaves like
    /// [`ClusterAdmin::register_self`].
    pub async fn register_founder(
        self,
        facts: &MemberFacts,
        now: Timestamp,
    ) -> Result<Registration, Error> {
        let id = self.control.node_id();
        self.control.strict_barrier().await?;
        if self.control.nodes().members()?.is_empty() {
            let member = facts.first_member(id, now);
            let (settings, seen) =
                self.control.row_with_revision(&CLUSTER_SETTINGS)?.unwrap_or_default();
            let settings = ClusterSettings { workers: WorkerTrust::Restricted, ..settings };
            let mut txn = Txn::new()
                .when(REMOVED.key(id).absent())
                .when(MEMBERS.key(id).unchanged(0))
                .when(CLUSTER_SETTINGS.unchanged(seen))
                .then(CLUSTER_SETTINGS.put(&settings))
                .then(MEMBERS.key(id).put(&member))
                .then(INSTANCES.key(id).put_raw(facts.instance.as_str()));
            // Data from single-node versions may have a cluster id but no member.
            txn = match self.control.cluster_id()? {
                Some(_) => txn.when(CLUSTER_ID.exists()),
                None => {
                    txn.when(CLUSTER_ID.absent()).then(CLUSTER_ID.put_raw(self.new_cluster_id()))
                }
            };
            let actor = Actor::node(&facts.name);
            let event = self.control.cluster_event(
                "cluster_created",
                "node",
                &facts.name,
                "created",
                &actor,
            );
            if self.control.commit_with_event(txn, event).await?.is_some() {
                return Ok(Registration::Registered(member));
            }
        }
        self.register_self(facts).await
    }

    /// Registers this node's epoch and addresses. Call once per start as soon as there is a leader,
    /// and retry on error.
    pub async fn register_self(self, facts: &MemberFacts) -> Result<Registration, Error> {
        self.register_member(self.control.node_id(), facts).await
    }

    /// Registers another node on its behalf. A node whose address changed cannot register itself,
    /// because the leader contacts the old address and the node never learns of a leader. The
    /// caller must have authenticated `facts` with that node's certificate.
    pub async fn register_member(
        self,
        id: u64,
        facts: &MemberFacts,
    ) -> Result<Registration, Error> {
        let key = MEMBERS.key(id);
        self.control
            .update(&format!("node {id}"), async |tx| {
                if let Some(rejection) = self.registration_error(id, facts)? {
                    return Ok(Registration::Refused(rejection));
                }
                let Some(old) = tx.get(&key)? else {
                    let cluster = self.control.cluster_id()?.unwrap_or_default();
                    let rejection = RegistrationRefused::NotAMember { id, cluster };
                    return Ok(Registration::Refused(rejection));
                };
                let new = Member {
                    peer: facts.peer.clone(),
                    api: facts.api.clone(),
                    key_id: facts.key_id.clone(),
                    epoch: facts.epoch,
                    ..old.clone()
                };
                if new == old {
                    // A retry: only the same process instance passes `registration_error` with an
                    // epoch that is already recorded.
                    return Ok(Registration::Registered(new));
                }
                if new.restricted && (&new.peer, &new.api) != (&old.peer, &old.api) {
                    check_own_addresses(&new, &self.control.nodes().members()?)?;
                }
                tx.put(&key, &new);
                tx.push(INSTANCES.key(id).put_raw(facts.instance.as_str()));
                let actor = Actor::node(&new.name);
                tx.event(self.control.cluster_event(
                    "node_started",
                    "node",
                    &new.name,
                    "started",
                    &actor,
                ));
                Ok(Registration::Registered(new))
            })
            .await
    }

    /// Returns why this node may no longer act as a member, according to the local copy: it was
    /// removed, or another process has since opened the data directory or a copy of it. Call again
    /// whenever the member's record or its row in [`REMOVED`] changes.
    pub fn check_registration(
        self,
        facts: &MemberFacts,
    ) -> Result<Option<RegistrationRefused>, Error> {
        self.registration_error(self.control.node_id(), facts)
    }

    /// Generates a unique id of 32 hexadecimal digits.
    pub(crate) fn new_cluster_id(self) -> String {
        const LABEL: &str = "cluster";
        let seed =
            format!("{} {} {LABEL}", self.control.node_id(), Timestamp::now().as_nanosecond());
        let mut id = self.control.data_key().fingerprint(LABEL, seed.as_bytes());
        id.truncate(32);
        id
    }

    fn registration_error(
        self,
        id: u64,
        facts: &MemberFacts,
    ) -> Result<Option<RegistrationRefused>, Error> {
        if let Some(RemovedMember { name, by, .. }) = self.control.nodes().removed(id)? {
            return Ok(Some(RegistrationRefused::Removed { id, name, by }));
        }
        let Some(member) = self.control.nodes().member(id)? else { return Ok(None) };
        let differ = |a: &str, b: &str| !a.is_empty() && !b.is_empty() && a != b;
        if differ(&member.key_id, &facts.key_id) {
            return Ok(Some(RegistrationRefused::OtherKey { id, name: member.name }));
        }
        let instance = self.control.raw_row(&INSTANCES.key(id))?;
        let is_same_instance = instance.is_some_and(|kv| kv.value == facts.instance.as_bytes());
        if member.epoch > facts.epoch || (member.epoch == facts.epoch && !is_same_instance) {
            let (mine, seen) = (facts.epoch, member.epoch);
            return Ok(Some(RegistrationRefused::Copy { id, mine, seen }));
        }
        Ok(None)
    }
}
