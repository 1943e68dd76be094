//! What the cluster stores for Swarm clients: the swarm's settings and its two join tokens.
//!
//! `smrctl` shows a token only once, but Swarm clients can request theirs at any time. Their tokens
//! are therefore stored, encrypted with the data key, and replaced before they expire.

use std::{collections::BTreeMap, time::Duration};

use jiff::{SignedDuration, Timestamp};
use serde::{Deserialize, Serialize};
use smr_control::{Actor, ClusterError, Error};
use smr_keyspace::{MEMBERS, RowKey, SWARM_TOKENS};
use smr_model::NodeRole;
use smr_pki::{ExposeSecret as _, JoinToken, Role, RotationPhase};
use smr_state::{Revision, Txn};
use smr_wire::{RotateAction, RotateRequest, TokenCreate};

use crate::{
    ClusterAdmin,
    tokens::{MAX_USES, TTL_RANGE},
};

static SWARM: RowKey<SwarmRecord> = smr_keyspace::SWARM.view();

/// The description that marks the tokens of Swarm clients in `smrctl token ls`.
const TOKEN_DESCRIPTION: &str = "docker swarm join-token";
/// The minimum remaining lifetime of a token that is returned to a client.
const MIN_TOKEN_LIFETIME: SignedDuration = SignedDuration::from_hours(24);

/// The record under [`smr_keyspace::SWARM`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct SwarmRecord {
    /// The swarm's labels.
    pub labels: BTreeMap<String, String>,
    /// The maximum number of tasks to list per slot, if a client has set a limit.
    pub task_history: Option<i64>,
    /// The number of log entries between snapshots, if a client has overridden `store.snapshot_every`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_interval: Option<u64>,
    /// The name of the ingress network, if a client has recreated it; empty while it is removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress: Option<String>,
    /// The counter that clients increment to rotate the CA.
    pub force_rotate: u64,
    /// Whether the leader completes the current CA rotation automatically.
    pub completes_rotation: bool,
    /// When the record was last written.
    pub updated: Option<Timestamp>,
}

impl ClusterAdmin<'_> {
    /// Returns whether Swarm clients see a swarm: after `docker swarm init`, or with several members.
    pub fn is_swarm_active(self) -> Result<bool, Error> {
        Ok(self.control.has_row(&SWARM)? || self.control.keys(&MEMBERS)?.len() > 1)
    }

    /// Reads the record and its revision from the local copy. If there is no record, returns the
    /// defaults and revision 0.
    pub fn swarm(self) -> Result<(SwarmRecord, Revision), Error> {
        Ok(self.control.row_with_revision(&SWARM)?.unwrap_or_default())
    }

    /// Writes the record if it is still at revision `seen`. Returns whether it was written.
    pub async fn put_swarm(
        self,
        record: SwarmRecord,
        seen: Revision,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<bool, Error> {
        let record = SwarmRecord { updated: Some(now), ..record };
        let txn = Txn::new().when(SWARM.unchanged(seen)).then(SWARM.put(&record));
        let event =
            self.control.cluster_event("settings_changed", "settings", "swarm", "changed", actor);
        Ok(self.control.commit_with_event(txn, event).await?.is_some())
    }

    /// Creates the record unless it exists. A cluster that `smrctl` formed has none, and would look
    /// inactive to Docker's clients once only one member remains.
    pub async fn keep_swarm_active(self, actor: &Actor, now: Timestamp) -> Result<(), Error> {
        self.put_swarm(SwarmRecord::default(), 0, actor, now).await.map(drop)
    }

    /// Revokes the join tokens and deletes the record.
    pub async fn end_swarm(self, actor: &Actor, now: Timestamp) -> Result<(), Error> {
        for role in [NodeRole::Worker, NodeRole::Voter] {
            self.revoke_swarm_tokens(role, actor, now).await?;
        }
        self.control.store().delete(&SWARM).await?;
        Ok(())
    }

    /// Returns the current join token for a role. Creates a new token if the stored one is missing,
    /// unusable or expires within a day.
    pub async fn swarm_token(
        self,
        role: NodeRole,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<JoinToken, Error> {
        let key = SWARM_TOKENS.key(role.as_str());
        self.control
            .update_optimistically(&key, async |tx| {
                let encrypted = tx.get(&key)?.unwrap_or_default();
                if let Some(token) = self.usable_token(&key, &encrypted, role, now) {
                    return Ok(token);
                }
                let request = TokenCreate {
                    role,
                    uses: MAX_USES,
                    ttl_seconds: *TTL_RANGE.end(),
                    description: TOKEN_DESCRIPTION.to_owned(),
                    ..TokenCreate::default()
                };
                let created = self.create_token(&request, actor, now).await?;
                let text = created.token.expose();
                let encrypted = self.control.data_key().encrypt(&key, text.as_bytes());
                let encrypted = encrypted
                    .map_err(|source| Error::Encryption { key: key.to_string(), source })?;
                tx.put(&key, &encrypted);
                let committed = tx.commit().await;
                if matches!(committed, Err(Error::Contended { .. })) {
                    // Another node stored its token first, and a client may already have it. Discard ours.
                    self.delete_token(&created.info.id, actor, now).await?;
                }
                committed?;
                Ok(JoinToken::parse(text, now)?)
            })
            .await
    }

    fn usable_token(
        self,
        key: &str,
        encrypted: &str,
        role: NodeRole,
        now: Timestamp,
    ) -> Option<JoinToken> {
        let text = self.control.data_key().decrypt(key, encrypted).ok()?;
        let token = JoinToken::parse(str::from_utf8(text.expose_secret()).ok()?, now).ok()?;
        let (record, _) = self.unexpired_token(token.credentials().identity(), now).ok()?;
        let trusted = self.trusted_authorities().ok()??;
        // A token cannot outlive its CA. If the CA expires soon, a new token would last no longer.
        let is_fresh = now.duration_until(record.expires) >= MIN_TOKEN_LIFETIME
            || record.created.duration_until(record.expires) < MIN_TOKEN_LIFETIME * 2;
        let is_usable = is_fresh
            && record.role == role
            && record.joined.len() < record.uses as usize
            && token.credentials().authorities().hashes() == trusted.hashes();
        is_usable.then_some(token)
    }

    /// Revokes every token for a role that Swarm clients have received, not only the current one.
    pub async fn revoke_swarm_tokens(
        self,
        role: NodeRole,
        actor: &Actor,
        now: Timestamp,
    ) -> Result<(), Error> {
        let tokens = self.tokens(now).await?.items;
        for token in
            tokens.iter().filter(|it| it.role == role && it.description == TOKEN_DESCRIPTION)
        {
            match self.delete_token(&token.id, actor, now).await {
                Ok(_) | Err(Error::Cluster(ClusterError::NoToken { .. })) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Returns the users whose certificates are not renewed by a node. A new CA would lock them
    /// out.
    pub fn users_with_certificates(self, now: Timestamp) -> Result<Vec<String>, Error> {
        let revoked = self.revoked_serials()?;
        let records = self.certificate_records()?.into_iter().filter(|record| {
            matches!(record.role, Role::Admin | Role::Operator | Role::Viewer)
                && record.local.is_none()
                && record.not_after >= now
                && !revoked.contains(&record.serial)
        });
        Ok(records.map(|record| record.name).collect())
    }

    /// Performs the next step of a CA rotation that a Swarm client started, if any. Fails while
    /// some node is not ready for that step.
    pub async fn advance_swarm_rotation(self, now: Timestamp) -> Result<(), Error> {
        let (record, seen) = self.swarm()?;
        if !record.completes_rotation {
            return Ok(());
        }
        let actor = Actor::node(self.control.node_name());
        let action = match self.authorities()?.phase() {
            RotationPhase::Begun => RotateAction::Switch,
            RotationPhase::Switched => RotateAction::Finish,
            RotationPhase::Stable => {
                let record = SwarmRecord { completes_rotation: false, ..record };
                return self.put_swarm(record, seen, &actor, now).await.map(drop);
            }
        };
        // Only the first step creates a CA and needs a lifetime.
        let request = RotateRequest { action, force: false };
        self.rotate(request, Duration::ZERO, &actor, now).await.map(drop)
    }
}
