//! Admitting a new node: its id, name, certificate and member record.

use std::{collections::BTreeSet, time::Duration};

use jiff::Timestamp;
use smr_control::{Actor, ClusterError, Error, Transaction};
use smr_keyspace::{MEMBERS, NODE_SETTINGS, NODES, REMOVED};
use smr_model::{Member, NodeRole};
use smr_pki::{Identity, Role, request_key_id};
use smr_state::Revision;
use smr_wire::{JoinRequest, JoinRequirements, JoinResponse, Secret};

use crate::{
    ClusterAdmin,
    addresses::{check_reachable, is_address, is_api_url, subject},
    certificates::CertificateRecord,
    tokens::{TOKENS, TokenRecord},
};

/// Maximum number of DNS names, and of IP addresses, in a node's certificate request.
const MAX_ALT_NAMES: usize = 64;

impl ClusterAdmin<'_> {
    /// Admits a node on behalf of an administrator or a join token holder: assigns an id, issues a
    /// certificate valid for `lifetime`, and writes the member record. Retrying with the same key
    /// returns the same id until the node has started.
    ///
    /// # Errors
    /// [`ClusterError::MayNotJoin`] for other roles, [`ClusterError::TokenRefused`],
    /// [`ClusterError::NodeNameTaken`], [`ClusterError::AlreadyMember`],
    /// [`ClusterError::OlderThanMembers`], [`Error::OlderMember`] if a worker would be trusted,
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

        self.control
            .update("member list", async |tx| {
                let token = self.token_of(caller, now)?;
                self.control.nodes().check_joining_level(request.feature_level)?;
                let member = self.pending_member(tx, request, &key_id, token.as_ref(), now)?;
                if member.role == NodeRole::Worker {
                    self.end_trust_in_workers().await?;
                }

                let set = self.authorities_in(tx)?;
                let subject = subject(request, &member)?;
                let issued = set.active().sign_node(&request.request, &subject, lifetime, now)?;
                if let Some((token, seen)) = token {
                    use_token(tx, token, seen, member.id)?;
                }

                tx.put(&MEMBERS.key(member.id), &member);
                tx.push(
                    CertificateRecord::from_identity(&issued.identity, set.active().hash(), now)
                        .put(),
                );
                let actor = Actor { name: caller.name.clone(), role: caller.role };
                tx.event(self.control.cluster_event(
                    "node_joined",
                    "node",
                    &member.name,
                    "admitted",
                    &actor,
                ));

                // The response lists the new member too.
                tx.commit().await?;
                let keys = (!member.restricted).then(|| self.control.data_key().expose_for_join());
                Ok(JoinResponse {
                    id: member.id,
                    name: member.name,
                    cluster: self.control.cluster_id()?.unwrap_or_default(),
                    certificate: issued.pem,
                    authorities: set.trust().to_pem(),
                    data_key: Secret::new(keys.as_ref().map_or("", |it| it.as_str())),
                    members: self.control.nodes().members()?,
                })
            })
            .await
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
        let token = self.token_of(caller, now)?;
        if let Some((token, _)) = &token {
            token.check_uses_left(None)?;
        }
        let id = self.control.store().leader();
        let leader = id.map(|id| self.control.nodes().member(id)).transpose()?.flatten();
        let (leader, peer) = leader.map(|it| (it.name, it.peer)).unwrap_or_default();
        let overlay = self.control.network().state()?.config;
        Ok(JoinRequirements {
            leader,
            peer,
            is_leader: id == Some(self.control.node_id()),
            overlay_cidr: overlay.map(|it| it.network.to_string()).unwrap_or_default(),
            role: token.map(|(token, _)| token.role),
            workers: self.control.nodes().settings()?.workers,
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
        tx: &mut Transaction,
        request: &JoinRequest,
        key_id: &str,
        token: Option<&(TokenRecord, Revision)>,
        now: Timestamp,
    ) -> Result<Member, Error> {
        tx.require(MEMBERS.unchanged_since(tx.start_revision()));
        let members = self.control.nodes().members()?;
        if let Some(old) = members.iter().find(|member| member.key_id == key_id) {
            // The epoch counts the starts of a node.
            let has_started = old.epoch > 0;
            if has_started {
                let (id, name) = (old.id, old.name.clone());
                return Err(ClusterError::AlreadyMember { id, name }.into());
            }
            let (peer, api) = (request.peer.clone(), request.api.clone());
            let role = token.map_or(old.role, |(token, _)| token.role);
            tx.require(MEMBERS.key(old.id).exists());
            // One that got the data key before is converted by the leader, like any other.
            let restricted = old.restricted && role == NodeRole::Worker;
            return Ok(Member { peer, api, role, restricted, ..old.clone() });
        }
        check_reachable(&request.peer, &members)?;
        let mut used: BTreeSet<u64> = members.iter().map(|member| member.id).collect();
        used.insert(self.control.node_id());
        used.extend(self.control.keys(&REMOVED)?);
        used.extend(self.control.keys(&NODES)?);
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
        tx.require(MEMBERS.key(id).absent());
        tx.require(REMOVED.key(id).absent());
        let role = token.map_or_else(|| request.role.unwrap_or_default(), |(token, _)| token.role);
        Ok(Member {
            id,
            name,
            peer: request.peer.clone(),
            api: request.api.clone(),
            role,
            restricted: role == NodeRole::Worker,
            key_id: key_id.to_owned(),
            epoch: 0,
            joined: now,
        })
    }
}

/// Counts a node against the uses of its token, once, and gives it the token's labels.
fn use_token(
    tx: &mut Transaction,
    mut token: TokenRecord,
    seen: Revision,
    node: u64,
) -> Result<(), Error> {
    token.check_uses_left(Some(node))?;
    let key = TOKENS.key(&token.id);
    tx.require(key.unchanged(seen));
    if token.joined.contains(&node) {
        return Ok(());
    }

    token.joined.push(node);
    tx.put(&key, &token);
    if !token.labels.is_empty() {
        let key = NODE_SETTINGS.key(node);
        let mut settings = tx.get(&key)?.unwrap_or_default();
        settings.labels.extend(token.labels);
        tx.put(&key, &settings);
    }
    Ok(())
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
