//! Join tokens, which let a node join without administrator credentials. The private key is only in
//! the token string, which is returned once, so the stored record cannot be used to join.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_control::{Actor, ClusterError, Error, TokenProblem};
use smr_keyspace::{Table, Text};
use smr_model::{Health, NodeRole};
use smr_pki::{ExposeSecret as _, Identity};
use smr_state::{Revision, Txn};
use smr_wire::{NodePatch, Secret, TokenCreate, TokenCreated, TokenInfo, TokenList, TokenState};

use crate::nodes::{check_labels, patched};
use crate::{
    ClusterAdmin,
    addresses::is_api_url,
    certificates::{CertificateRecord, REVOKED, Revocation},
};

pub(crate) const TOKENS: Table<Text, TokenRecord> = smr_keyspace::TOKENS.view();

/// Maximum number of nodes that can join with one token.
pub(crate) const MAX_USES: u32 = 1000;
/// Allowed range of a token's lifetime, in seconds.
pub(crate) const TTL_RANGE: std::ops::RangeInclusive<u64> = 60..=30 * 24 * 3600;

/// Stored record of a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenRecord {
    pub(crate) id: String,
    /// Serial number of the certificate in it.
    pub(crate) serial: String,
    pub(crate) role: NodeRole,
    pub(crate) uses: u32,
    /// Ids of the nodes that joined with it.
    #[serde(default)]
    pub(crate) joined: Vec<u64>,
    pub(crate) created_by: String,
    pub(crate) created: Timestamp,
    pub(crate) expires: Timestamp,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) description: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) labels: BTreeMap<String, String>,
}

impl TokenRecord {
    /// Fails if the token is used up. A node that already joined with it may retry.
    pub(crate) fn check_uses_left(&self, id: Option<u64>) -> Result<(), Error> {
        if id.is_some_and(|id| self.joined.contains(&id)) || self.joined.len() < self.uses as usize
        {
            return Ok(());
        }
        self.reject(TokenProblem::UsedUp { uses: self.uses })
    }

    fn reject<T>(&self, problem: TokenProblem) -> Result<T, Error> {
        Err(ClusterError::TokenRefused { id: self.id.clone(), problem }.into())
    }

    fn info(self, now: Timestamp) -> TokenInfo {
        let state = if now > self.expires {
            TokenState::Expired
        } else if self.joined.len() >= self.uses as usize {
            TokenState::UsedUp
        } else {
            TokenState::Valid
        };
        TokenInfo {
            id: self.id,
            state,
            role: self.role,
            uses: self.uses,
            joined: self.joined,
            created_by: self.created_by,
            created: self.created,
            expires: self.expires,
            description: self.description,
        }
    }
}

impl ClusterAdmin<'_> {
    /// Creates a join token. The token string appears only in the response.
    ///
    /// # Errors
    /// [`Error::Parameter`], [`ClusterError::NoAuthorities`]; [`ClusterError::JoinToken`] for
    /// invalid addresses.
    pub async fn create_token(
        self,
        request: &TokenCreate,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<TokenCreated, Error> {
        self.create_token_with_ips(request, &[], actor, now).await
    }

    /// Like [`create_token`](Self::create_token). Unless the request has endpoints, the token also
    /// lists this node at `own_ips`, such as its public address behind NAT.
    pub async fn create_token_with_ips(
        self,
        request: &TokenCreate,
        own_ips: &[IpAddr],
        actor: &Actor,
        now: Timestamp,
    ) -> Result<TokenCreated, Error> {
        check(request)?;
        self.control.strict_barrier().await?;
        let apis = if request.endpoints.is_empty() {
            self.api_endpoints(own_ips)?
        } else {
            request.endpoints.clone()
        };
        let (set, _) = self.authority_set()?;
        let lifetime = Duration::from_secs(request.ttl_seconds);
        let token = set.join_token(&apis, lifetime, now)?;
        let identity = token.credentials().identity();
        let record = TokenRecord {
            id: token.id().to_owned(),
            serial: identity.serial.clone(),
            role: request.role,
            uses: request.uses,
            joined: Vec::new(),
            created_by: actor.name.clone(),
            created: now,
            expires: identity.not_after,
            description: request.description.clone(),
            labels: request.labels.clone(),
        };
        let key = TOKENS.key(&record.id);
        let txn = Txn::new()
            .when(key.absent())
            .then(key.put(&record))
            .then(CertificateRecord::from_identity(identity, set.active().hash(), now).put());
        let event =
            self.control.cluster_event("token_created", "token", &record.id, "created", actor);
        if self.control.commit_with_event(txn, event).await?.is_none() {
            return Err(Error::Contended { key: format!("token {}", record.id) });
        }
        let text = Secret::new(token.encode().expose_secret());
        Ok(TokenCreated { info: record.info(now), token: text })
    }

    /// Lists all join tokens, oldest first.
    pub async fn tokens(self, now: Timestamp) -> Result<TokenList, Error> {
        self.control.barrier().await?;
        let records = self.control.rows(&TOKENS)?;
        let mut items: Vec<TokenInfo> =
            records.into_values().map(|record| record.info(now)).collect();
        items.sort_by(|a, b| a.created.cmp(&b.created).then_with(|| a.id.cmp(&b.id)));
        Ok(TokenList { items })
    }

    /// Deletes a join token and revokes the certificate in it. Nodes that joined with it stay.
    ///
    /// # Errors
    /// [`ClusterError::NoToken`].
    pub async fn delete_token(
        self,
        id: &str,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<TokenInfo, Error> {
        let key = TOKENS.key(id);
        self.control
            .update(&format!("token {id}"), async |tx| {
                let record =
                    tx.get(&key)?.ok_or_else(|| ClusterError::NoToken { id: id.to_owned() })?;
                let revocation = Revocation {
                    at: now,
                    by: actor.name.clone(),
                    reason: format!("join token `{id}` was deleted"),
                    not_after: Some(record.expires),
                    node: None,
                    with_machine: false,
                };
                tx.extend([key.delete(), revocation.put(&record.serial)]);
                tx.event(self.control.cluster_event(
                    "token_deleted",
                    "token",
                    id,
                    "deleted",
                    actor,
                ));
                Ok(record.info(now))
            })
            .await
    }

    /// Returns the token for the caller's certificate if it is valid at `now`. Does not check the
    /// usage limit; see [`TokenRecord::check_uses_left`].
    pub(crate) fn unexpired_token(
        self,
        caller: &Identity,
        now: Timestamp,
    ) -> Result<(TokenRecord, Revision), Error> {
        let id = caller.token_id().unwrap_or_default().to_owned();
        let (record, seen) = self
            .control
            .row_with_revision(&TOKENS.key(&id))?
            .filter(|(record, _)| record.serial == caller.serial)
            .ok_or(ClusterError::TokenRefused { id, problem: TokenProblem::Unknown })?;
        if now > record.expires {
            return record.reject(TokenProblem::Expired { at: record.expires });
        }
        if self.control.has_row(&REVOKED.key(&record.serial))? {
            return record.reject(TokenProblem::Revoked);
        }
        Ok((record, seen))
    }

    /// Returns the control API URLs of members that are not down, and then those of this node at
    /// its other addresses.
    fn api_endpoints(self, own_ips: &[IpAddr]) -> Result<Vec<String>, Error> {
        const MAX_LISTED: usize = 8;
        let health = self.control.nodes().node_health()?;
        let is_up = |id: u64| health.get(&id).is_none_or(|health| health.state == Health::Ready);
        let mut members = self.control.nodes().members()?;
        members.retain(|member| is_up(member.id) && is_api_url(&member.api));
        let mut apis: Vec<String> =
            members.iter().take(MAX_LISTED).map(|it| it.api.clone()).collect();
        let own = members.iter().find(|member| member.id == self.control.node_id());
        let port =
            own.and_then(|it| it.api.trim_end_matches('/').rsplit(':').next()?.parse::<u16>().ok());
        let ips = own_ips.iter().filter(|ip| !ip.is_loopback()).take(MAX_LISTED);
        for url in ips.filter_map(|ip| Some(format!("https://{}", SocketAddr::new(*ip, port?)))) {
            if !apis.contains(&url) {
                apis.push(url);
            }
        }
        if apis.is_empty() { Err(ClusterError::NoEndpoints.into()) } else { Ok(apis) }
    }
}

fn check(request: &TokenCreate) -> Result<(), Error> {
    let invalid =
        |name, value: String, allowed: String| Err(Error::Parameter { name, value, allowed });
    if !(1..=MAX_USES).contains(&request.uses) {
        return invalid("uses", request.uses.to_string(), format!("1 to {MAX_USES}"));
    }
    if !TTL_RANGE.contains(&request.ttl_seconds) {
        let allowed = format!(
            "{} to {} seconds ({} days)",
            TTL_RANGE.start(),
            TTL_RANGE.end(),
            TTL_RANGE.end() / 86_400
        );
        return invalid("ttlSeconds", request.ttl_seconds.to_string(), allowed);
    }
    if request.description.len() > 200 {
        let excerpt: String = request.description.chars().take(20).collect();
        return invalid("description", format!("{excerpt} ..."), "at most 200 bytes".to_owned());
    }
    let patch = NodePatch { labels: request.labels.clone(), ..NodePatch::default() };
    check_labels(&patch)?;
    patched(&smr_model::NodeSettings::default(), &patch).map(drop)
}
