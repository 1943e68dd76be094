//! Admitting a new node: its id, name, certificate and member record.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use smr_control::{
    Actor, ClusterError, Error,
    cluster::{MAX_ATTEMPTS, encode, parse, prefix_unchanged, unchanged},
    keyspace,
};
use smr_model::Member;
use smr_pki::{Identity, Role, request_key_id};
use smr_state::{Compare, Op, RangeQuery, Revision, Txn};
use smr_wire::{JoinRequest, JoinRequirements, JoinResponse, Secret};

use crate::{
    ClusterAdmin,
    addresses::{check_reachable, is_address, is_api_url, subject},
    certificates::CertificateRecord,
    tokens::TokenRecord,
};

/// Maximum number of DNS names, and of IP addresses, in a node's certificate request.
const MAX_ALT_NAMES: usize = 64;

/// The pending member record of a joining node.
struct PendingMember {
    member: Member,
    /// Compares that must hold when it is written.
    compares: Vec<Compare>,
}

impl ClusterAdmin<'_> {
    /// Admits a node on behalf of an administrator or a join token holder: assigns an id, issues a
    /// certificate valid for `lifetime`, and writes the member record. Retrying with the same key
    /// returns the same id until the node has started.
    ///
    /// # Errors
    /// [`ClusterError::MayNotJoin`] for other roles, [`ClusterError::TokenRefused`],
    /// [`ClusterError::NodeNameTaken`], [`ClusterError::AlreadyMember`],
    /// [`ClusterError::LacksFeature`],
    /// [`ClusterError::NodeOnLoopback`], [`ClusterError::NoAuthorities`], [`ClusterError::Pki`].
    pub async fn join(
        self,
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
            self.control.strict_barrier().await?;
            let token = self.token_of(caller, now)?;
            self.check_feature_level(request.feature_level).await?;
            let PendingMember { member, compares } =
                self.pending_member(request, &key_id, token.as_ref(), now)?;
            let (set, authorities_seen) = self.authority_set()?;
            let subject = subject(request, &member)?;
            let issued = set.active().sign_node(&request.request, &subject, lifetime, now)?;
            let mut txn = Txn { compares, ..Txn::new() };
            if let Some((mut token, token_revision)) = token {
                token.check_uses_left(Some(member.id))?;
                let path = keyspace::token(&token.id);
                txn = txn.when(unchanged(path.as_str(), token_revision));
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
            let event =
                self.control.cluster_event("node_joined", "node", &member.name, "admitted", &actor);
            if self.control.commit_with_event(txn, event).await?.is_none() {
                continue;
            }
            return Ok(JoinResponse {
                id: member.id,
                name: member.name,
                cluster: self.control.cluster_id()?.unwrap_or_default(),
                certificate: issued.pem,
                authorities: set.trust().to_pem(),
                data_key: Secret::new(self.control.data_key().expose_for_join().as_str()),
                members: self.control.members()?,
            });
        }
        Err(Error::Contended { key: "member list".to_owned() })
    }

    /// Returns what a host checks before it asks to join.
    ///
    /// # Errors
    /// [`ClusterError::TokenRefused`] for a token with which no new node can join.
    pub async fn join_requirements(
        self,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<JoinRequirements, Error> {
        self.control.strict_barrier().await?;
        if let Some((token, _)) = self.token_of(caller, now)? {
            token.check_uses_left(None)?;
        }
        let id = self.control.store().leader();
        let leader = self.control.members()?.into_iter().find(|member| Some(member.id) == id);
        let (leader, peer) = leader.map(|it| (it.name, it.peer)).unwrap_or_default();
        let overlay = self.control.network().state()?.config;
        Ok(JoinRequirements {
            leader,
            peer,
            is_leader: id == Some(self.control.node_id()),
            overlay_cidr: overlay.map(|it| it.network.to_string()).unwrap_or_default(),
        })
    }

    /// Returns the caller's join token, if it authenticated with one.
    fn token_of(
        self,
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
        self,
        request: &JoinRequest,
        key_id: &str,
        token: Option<&(TokenRecord, Revision)>,
        now: Timestamp,
    ) -> Result<PendingMember, Error> {
        let found = self.control.scan(RangeQuery::prefix(keyspace::MEMBERS))?;
        let members: Vec<Member> = found.kvs.iter().map(parse).collect::<Result<_, _>>()?;
        let compares = vec![prefix_unchanged(keyspace::MEMBERS, found.revision)];
        if let Some(old) = members.iter().find(|member| member.key_id == key_id) {
            // The epoch counts the starts of a node.
            let has_started = old.epoch > 0;
            if has_started {
                let (id, name) = (old.id, old.name.clone());
                return Err(ClusterError::AlreadyMember { id, name }.into());
            }
            let (peer, api) = (request.peer.clone(), request.api.clone());
            let role = token.map_or(old.role, |(token, _)| token.role);
            let mut pending =
                PendingMember { member: Member { peer, api, role, ..old.clone() }, compares };
            pending.compares.push(Compare::exists(keyspace::member(old.id)));
            return Ok(pending);
        }
        check_reachable(&request.peer, &members)?;
        let mut used: BTreeSet<u64> = members.iter().map(|member| member.id).collect();
        used.insert(self.control.node_id());
        for prefix in [keyspace::REMOVED, keyspace::NODES] {
            let found = self.control.scan(RangeQuery::prefix(prefix).keys_only())?;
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

/// Returns whether the text is a DNS label that cannot be confused with a node id.
fn is_node_name(text: &str) -> bool {
    (1..=63).contains(&text.len())
        && !text.chars().all(|c| c.is_ascii_digit())
        && !text.starts_with('-')
        && !text.ends_with('-')
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-')
}
