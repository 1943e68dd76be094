//! Cluster membership: member records, joining, and registration at every start.
//!
//! A copied or restored data directory would let two processes act as the same member. To detect
//! this, a node counts how often its data directory was opened (its epoch) and writes the count to
//! its member record by compare-and-set at startup. A copy presents an epoch that the cluster has
//! already seen and is rejected.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv6Addr},
    time::Duration,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_model::{Member, NodeRole};
use smr_pki::{Identity, Role, Subject, request_key_id};
use smr_state::{Compare, Op, RangeQuery, Revision, Txn};
use smr_wire::{JoinRequest, JoinResponse, Secret};

use crate::{
    Actor, ClusterError, Control, Error,
    certificates::CertificateRecord,
    cluster::{MAX_ATTEMPTS, encode, fresh_id, parse, prefix_unchanged, unchanged},
    keyspace,
    tokens::TokenRecord,
};

/// Maximum number of DNS names, and of IP addresses, in a node's certificate request.
const MAX_ALT_NAMES: usize = 64;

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

/// Tombstone of a removed member, stored under [`keyspace::REMOVED`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RemovedMember {
    /// Its id, which is never used again.
    pub id: u64,
    /// Its name, which may be reused.
    pub name: String,
    /// Id of its public key.
    #[serde(default)]
    pub key_id: String,
    /// When it was removed.
    pub at: Timestamp,
    /// Name of the user who removed it.
    pub by: String,
}

/// The pending member record of a joining node.
struct PendingMember {
    member: Member,
    /// Compares that must hold when it is written.
    compares: Vec<Compare>,
}

impl Control {
    /// Returns all members in id order, from the local copy.
    pub fn members(&self) -> Result<Vec<Member>, Error> {
        Ok(self.records_by_id(keyspace::MEMBERS)?.into_values().collect())
    }

    /// Returns a member by id, from the local copy.
    pub fn member(&self, id: u64) -> Result<Option<Member>, Error> {
        Ok(self.record(&keyspace::member(id))?.map(|(member, _)| member))
    }

    /// Returns a removed member's tombstone from the local copy. Peers use it to reject that node.
    pub fn removed(&self, id: u64) -> Result<Option<RemovedMember>, Error> {
        Ok(self.record(&keyspace::removed(id))?.map(|(removed, _)| removed))
    }

    /// Finds a member by id or name.
    ///
    /// # Errors
    /// [`ClusterError::NoNode`].
    pub fn find_member(&self, id_or_name: &str) -> Result<Member, Error> {
        let members = self.members()?;
        // Names come first: a node may be called `2`.
        let by_name = members.iter().find(|member| member.name == id_or_name);
        let by_id = || members.iter().find(|member| member.id.to_string() == id_or_name);
        let found = by_name.or_else(by_id).cloned();
        Ok(found.ok_or_else(|| ClusterError::NoNode {
            node: id_or_name.to_owned(),
            known: members.iter().map(|member| member.name.clone()).collect(),
        })?)
    }

    /// Registers this node as the first member if the cluster has none. Otherwise behaves like
    /// [`Control::register_self`].
    pub async fn register_founder(
        &self,
        facts: &MemberFacts,
        now: Timestamp,
    ) -> Result<Registration, Error> {
        let id = self.node_id();
        self.linearizable().await?;
        if self.members()?.is_empty() {
            let member = facts.first_member(id, now);
            let mut txn = Txn::new()
                .when(Compare::absent(keyspace::removed(id)))
                .when(unchanged(keyspace::member(id), 0))
                .then(Op::put(keyspace::member(id), encode(&member)))
                .then(Op::put(keyspace::instance(id), facts.instance.as_str()));
            // Data from single-node versions may have a cluster id but no member.
            txn = match self.cluster_id()? {
                Some(_) => txn.when(Compare::exists(keyspace::CLUSTER_ID)),
                None => txn
                    .when(Compare::absent(keyspace::CLUSTER_ID))
                    .then(Op::put(keyspace::CLUSTER_ID, fresh_id(self, "cluster"))),
            };
            let actor = Actor::node(&facts.name);
            let event =
                self.cluster_event("cluster_created", "node", &facts.name, "created", &actor);
            if self.commit_with_event(txn, event).await?.is_some() {
                return Ok(Registration::Registered(member));
            }
        }
        self.register_self(facts).await
    }

    /// Registers this node's epoch and addresses. Call once per start as soon as there is a leader,
    /// and retry on error.
    pub async fn register_self(&self, facts: &MemberFacts) -> Result<Registration, Error> {
        self.register_member(self.node_id(), facts).await
    }

    /// Registers another node on its behalf. A node whose address changed cannot register itself,
    /// because the leader contacts the old address and the node never learns of a leader. The
    /// caller must have authenticated `facts` with that node's certificate.
    pub async fn register_member(
        &self,
        id: u64,
        facts: &MemberFacts,
    ) -> Result<Registration, Error> {
        let key = keyspace::member(id);
        for _ in 0..MAX_ATTEMPTS {
            self.linearizable().await?;
            if let Some(rejection) = self.registration_error(id, facts)? {
                return Ok(Registration::Refused(rejection));
            }
            let Some((old, seen)) = self.record::<Member>(&key)? else {
                let cluster = self.cluster_id()?.unwrap_or_default();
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
            let txn = Txn::new()
                .when(unchanged(key.as_str(), seen))
                .then(Op::put(key.as_str(), encode(&new)))
                .then(Op::put(keyspace::instance(id), facts.instance.as_str()));
            let actor = Actor::node(&new.name);
            let event = self.cluster_event("node_started", "node", &new.name, "started", &actor);
            if self.commit_with_event(txn, event).await?.is_some() {
                return Ok(Registration::Registered(new));
            }
        }
        Err(Error::Contended { key: format!("node {id}") })
    }

    /// Returns why this node may no longer act as a member, according to the local copy: it was
    /// removed, or another process has since opened the data directory or a copy of it. Call again
    /// whenever the member's record or its [`keyspace::removed`] key changes.
    pub fn check_registration(
        &self,
        facts: &MemberFacts,
    ) -> Result<Option<RegistrationRefused>, Error> {
        self.registration_error(self.node_id(), facts)
    }

    fn registration_error(
        &self,
        id: u64,
        facts: &MemberFacts,
    ) -> Result<Option<RegistrationRefused>, Error> {
        if let Some(RemovedMember { name, by, .. }) = self.removed(id)? {
            return Ok(Some(RegistrationRefused::Removed { id, name, by }));
        }
        let Some(member) = self.member(id)? else { return Ok(None) };
        let differ = |a: &str, b: &str| !a.is_empty() && !b.is_empty() && a != b;
        if differ(&member.key_id, &facts.key_id) {
            return Ok(Some(RegistrationRefused::OtherKey { id, name: member.name }));
        }
        let instance = self.inner.store.get(&keyspace::instance(id))?;
        let is_same_instance = instance.is_some_and(|kv| kv.value == facts.instance.as_bytes());
        if member.epoch > facts.epoch || (member.epoch == facts.epoch && !is_same_instance) {
            let (mine, seen) = (facts.epoch, member.epoch);
            return Ok(Some(RegistrationRefused::Copy { id, mine, seen }));
        }
        Ok(None)
    }

    /// Admits a node on behalf of an administrator or a join token holder: assigns an id, issues a
    /// certificate valid for `lifetime`, and writes the member record. Retrying with the same key
    /// returns the same id until the node has started.
    ///
    /// # Errors
    /// [`ClusterError::MayNotJoin`] for other roles, [`ClusterError::TokenRefused`],
    /// [`ClusterError::NodeNameTaken`], [`ClusterError::AlreadyMember`],
    /// [`ClusterError::NodeOnLoopback`], [`ClusterError::NoAuthorities`], [`ClusterError::Pki`].
    pub async fn join(
        &self,
        request: &JoinRequest,
        caller: &Identity,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<JoinResponse, Error> {
        if !caller.role.may_join() {
            let name = caller.name.clone();
            return Err(ClusterError::MayNotJoin { name, role: caller.role }.into());
        }
        check_request(request)?;
        let key_id = request_key_id(&request.request)?;
        for _ in 0..MAX_ATTEMPTS {
            self.linearizable().await?;
            let token = self.token_of(caller, now)?;
            let PendingMember { member, compares } =
                self.pending_member(request, &key_id, token.as_ref(), now)?;
            let (set, authorities_seen) = self.authority_set()?;
            let subject = subject(request, &member)?;
            let issued = set.active().sign_node(&request.request, &subject, lifetime, now)?;
            let mut txn = Txn { compares, ..Txn::new() };
            if let Some((mut token, seen)) = token {
                token.check_uses_left(member.id)?;
                let path = keyspace::token(&token.id);
                txn = txn.when(unchanged(path.as_str(), seen));
                if !token.joined.contains(&member.id) {
                    token.joined.push(member.id);
                    txn = txn.then(Op::put(path, encode(&token)));
                }
            }
            let record =
                CertificateRecord::from_identity(&issued.identity, set.active().hash(), now);
            txn = txn
                .when(unchanged(keyspace::AUTHORITIES, authorities_seen))
                .then(Op::put(keyspace::member(member.id), encode(&member)))
                .then(record.put());
            let actor = Actor { name: caller.name.clone(), role: caller.role };
            let event = self.cluster_event("node_joined", "node", &member.name, "admitted", &actor);
            if self.commit_with_event(txn, event).await?.is_none() {
                continue;
            }
            return Ok(JoinResponse {
                id: member.id,
                name: member.name,
                cluster: self.cluster_id()?.unwrap_or_default(),
                certificate: issued.pem,
                authorities: set.trust().to_pem(),
                data_key: Secret::new(self.inner.data_key.expose_for_join().as_str()),
                members: self.members()?,
            });
        }
        Err(Error::Contended { key: "member list".to_owned() })
    }

    /// Returns the caller's join token, if it authenticated with one.
    fn token_of(
        &self,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<Option<(TokenRecord, Revision)>, Error> {
        if caller.role != Role::Join {
            return Ok(None);
        }
        self.unexpired_token(caller, now).map(Some)
    }

    /// Returns the record for a joining node: the existing one for its key, or a new one.
    fn pending_member(
        &self,
        request: &JoinRequest,
        key_id: &str,
        token: Option<&(TokenRecord, Revision)>,
        now: Timestamp,
    ) -> Result<PendingMember, Error> {
        let found = self.scan(RangeQuery::prefix(keyspace::MEMBERS))?;
        let members: Vec<Member> = found.kvs.iter().map(parse).collect::<Result<_, _>>()?;
        let compares = vec![prefix_unchanged(keyspace::MEMBERS, found.revision)];
        if let Some(old) = members.iter().find(|member| member.key_id == key_id) {
            if old.epoch > 0 {
                let (id, name) = (old.id, old.name.clone());
                return Err(ClusterError::AlreadyMember { id, name }.into());
            }
            let (peer, api) = (request.peer.clone(), request.api.clone());
            let mut pending =
                PendingMember { member: Member { peer, api, ..old.clone() }, compares };
            pending.compares.push(Compare::exists(keyspace::member(old.id)));
            return Ok(pending);
        }
        check_reachable(&request.peer, &members)?;
        let mut used: BTreeSet<u64> = members.iter().map(|member| member.id).collect();
        used.insert(self.node_id());
        for prefix in [keyspace::REMOVED, keyspace::NODES] {
            let found = self.scan(RangeQuery::prefix(prefix).keys_only())?;
            used.extend(found.kvs.iter().filter_map(|kv| keyspace::parse_id(prefix, &kv.key)));
        }
        let id = used.last().map_or(1, |last| last + 1);
        let owner = |name: &str| members.iter().find(|member| member.name == name);
        let name = if let Some(name) = &request.name {
            if let Some(Member { id, name, peer, .. }) = owner(name).cloned() {
                return Err(ClusterError::NodeNameTaken { name, id, peer }.into());
            }
            name.clone()
        } else {
            // A user may already have named another node `node-3`.
            let mut name = format!("node-{id}");
            while owner(&name).is_some() {
                name.push_str("-x");
            }
            name
        };
        let member = Member {
            id,
            name,
            peer: request.peer.clone(),
            api: request.api.clone(),
            role: token.map_or_else(|| request.role.unwrap_or_default(), |(token, _)| token.role),
            key_id: key_id.to_owned(),
            epoch: 0,
            joined: now,
        };
        let mut pending = PendingMember { member, compares };
        pending.compares.push(Compare::absent(keyspace::member(id)));
        pending.compares.push(Compare::absent(keyspace::removed(id)));
        Ok(pending)
    }
}

/// Returns the certificate subject of a member: its name and addresses.
pub(crate) fn subject(request: &JoinRequest, member: &Member) -> Result<Subject, Error> {
    let (mut domains, mut ips) = (request.domains.clone(), request.ips.clone());
    for address in [member.peer.as_str(), member.api.trim_start_matches("https://")] {
        let Some(host) = host_of(address) else { continue };
        match host.parse() {
            Ok(ip) => ips.push(ip),
            Err(_) => domains.push(host.to_owned()),
        }
    }
    Ok(Subject::member(&member.name, member.id, &domains, &ips)?)
}

/// Returns the host part of `host:port`.
fn host_of(address: &str) -> Option<&str> {
    let host = address.trim_end_matches('/').rsplit_once(':')?.0;
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (!host.is_empty()).then_some(host)
}

fn check_request(request: &JoinRequest) -> Result<(), Error> {
    let invalid = |name, value: &str, allowed: &str| {
        Err(Error::Parameter { name, value: value.to_owned(), allowed: allowed.to_owned() })
    };
    if let Some(name) = &request.name
        && !is_node_name(name)
    {
        return invalid(
            "name",
            &truncated(name),
            "1 to 63 lower-case letters, digits and `-`; all-digit names are reserved for node IDs",
        );
    }
    if !is_address(&request.peer) {
        let allowed = "the `host:port` at which other nodes can reach this node";
        return invalid("peer", &truncated(&request.peer), allowed);
    }
    if !request.api.is_empty() && !is_api_url(&request.api) {
        return invalid("api", &truncated(&request.api), "`https://host:port`");
    }
    for (name, count) in [("domains", request.domains.len()), ("ips", request.ips.len())] {
        if count > MAX_ALT_NAMES {
            return invalid(name, &format!("{count} entries"), "at most 64");
        }
    }
    Ok(())
}

/// Truncates user input for an error message.
fn truncated(text: &str) -> String {
    text.chars().take(80).collect()
}

/// Returns whether the text is `host:port`.
fn is_address(text: &str) -> bool {
    let port = text.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
    let is_host = |host: &str| {
        if text.starts_with('[') {
            return host.parse::<Ipv6Addr>().is_ok();
        }
        host.len() <= 253 && host.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    port.is_some_and(|port| port > 0) && host_of(text).is_some_and(is_host)
}

/// Returns whether the text is `https://host:port`.
pub(crate) fn is_api_url(text: &str) -> bool {
    text.strip_prefix("https://")
        .is_some_and(|rest| is_address(rest.strip_suffix('/').unwrap_or(rest)))
}

/// Rejects a mix of loopback and other peer addresses. Loopback works only if all nodes share one
/// machine.
fn check_reachable(peer: &str, members: &[Member]) -> Result<(), Error> {
    let is_local = |address: &str| {
        host_of(address).is_some_and(|host| {
            host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
        })
    };
    let mut members = members.iter().filter(|member| !member.peer.is_empty());
    match members.find(|member| is_local(&member.peer) != is_local(peer)) {
        None => Ok(()),
        Some(other) if is_local(peer) => Err(Error::Parameter {
            name: "peer",
            value: peer.to_owned(),
            allowed: format!(
                "an address that other machines can reach (`cluster.address` of the new node), because `{}` has such \
                 an address",
                other.name
            ),
        }),
        Some(Member { name, peer, .. }) => {
            Err(ClusterError::NodeOnLoopback { name: name.clone(), peer: peer.clone() }.into())
        }
    }
}

/// Returns whether the text is a DNS label that cannot be confused with a node id.
fn is_node_name(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.chars().all(|c| c.is_ascii_digit())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}
