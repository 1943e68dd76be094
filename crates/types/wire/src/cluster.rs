//! The cluster: its members, joining it, join tokens, settings.

use std::collections::BTreeMap;

use std::net::IpAddr;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{Health, Member, NodeRole};

use crate::{RaftRole, Secret};

/// Membership and leadership, as seen by one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// Id of the cluster; empty if the node has never formed one.
    pub id: String,
    /// Id of the responding node.
    pub node: u64,
    /// Id of the leader; `None` while there is none, or this node does not know it.
    pub leader: Option<u64>,
    /// Raft term.
    pub term: u64,
    /// Ids of the voters.
    pub voters: Vec<u64>,
    /// Ids of the learners, which replicate the keyspace but do not vote.
    pub learners: Vec<u64>,
    /// Number of voters needed for a quorum.
    pub quorum: usize,
    /// Current revision of the responding node's copy.
    pub revision: u64,
    /// Every member, in order of id.
    pub members: Vec<MemberInfo>,
    /// The current cluster settings.
    pub settings: ClusterSettings,
    /// What an administrator should know about the cluster's protection. None of it is an error.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

/// A member in [`ClusterStatus`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct MemberInfo {
    /// The member record.
    #[serde(flatten)]
    pub member: Member,
    /// Its Raft role; `None` while it is not a Raft member.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft: Option<RaftRole>,
    /// Whether it is the leader.
    #[serde(default)]
    pub leader: bool,
    /// Its health; `None` until the leader has determined it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub health: Option<Health>,
    /// Number of log entries it is behind the leader; `None` if unknown.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<u64>,
}

/// A request to transfer leadership.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TransferRequest {
    /// Id or name of a voter. Defaults to the most up-to-date one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<String>,
}

/// What a host checks before it asks to join.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JoinRequirements {
    /// Name of the leader.
    pub leader: String,
    /// The leader's peer address, `host:9212`, which the host must be able to reach.
    pub peer: String,
    /// Whether the node that responds is the leader.
    pub is_leader: bool,
    /// The overlay's range, which must not overlap the host's networks. Empty without an overlay.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub overlay_cidr: String,
    /// The role that the caller's token assigns, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<NodeRole>,
    /// See [`ClusterSettings::workers`].
    pub workers: WorkerTrust,
}

/// A node's request to join the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct JoinRequest {
    /// Requested name. Defaults to `node-<id>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Signing request for the node's key, PEM. A retry with the same key is treated as the same
    /// node.
    pub request: String,
    /// The node's DNS names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// The node's IP addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ips: Vec<IpAddr>,
    /// Peer address, `host:9212`.
    pub peer: String,
    /// URL of its control API, `https://host:1443`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api: String,
    /// Requested role, `voter` by default. A join token's role overrides it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub role: Option<NodeRole>,
    /// Its version of smr.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub version: String,
    /// Its feature level. Absent means the oldest. The join is refused if every member has
    /// a higher level.
    pub feature_level: u32,
}

/// The identity and credentials of a new member, including the cluster's data key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct JoinResponse {
    /// Id of the new member.
    pub id: u64,
    /// Its name.
    pub name: String,
    /// Id of the cluster.
    pub cluster: String,
    /// Its certificate, PEM.
    pub certificate: String,
    /// The CAs to trust, PEM, with the issuer first.
    pub authorities: String,
    /// The data keys of the cluster, base64. Empty for a restricted worker.
    pub data_key: Secret,
    /// Every member, itself included.
    pub members: Vec<Member>,
}

/// A request to create a join token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct TokenCreate {
    /// Role of the nodes that join with it.
    pub role: NodeRole,
    /// How many nodes may join with it, 1 to 1000.
    pub uses: u32,
    /// Lifetime in seconds, from one minute to 30 days.
    pub ttl_seconds: u64,
    /// Human-readable description.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub description: String,
    /// Control API URLs for the joining node, `https://host:1443`. Defaults to those of the ready
    /// members.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<String>,
    /// Labels that the nodes get when they join, as if an administrator had set them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

impl Default for TokenCreate {
    /// Returns a single-use voter token that is valid for one hour.
    fn default() -> Self {
        Self {
            role: NodeRole::Voter,
            uses: 1,
            ttl_seconds: 3600,
            description: String::new(),
            endpoints: Vec::new(),
            labels: BTreeMap::new(),
        }
    }
}

/// State of a join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TokenState {
    /// It can be used.
    Valid,
    /// It has expired.
    Expired,
    /// It has reached its usage limit.
    UsedUp,
}

impl TokenState {
    /// Returns the name for display.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Expired => "expired",
            Self::UsedUp => "used up",
        }
    }
}

/// A join token without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TokenInfo {
    /// Id, by which it is deleted.
    pub id: String,
    /// Current state.
    pub state: TokenState,
    /// Role of the nodes that join with it.
    pub role: NodeRole,
    /// How many nodes may join with it.
    pub uses: u32,
    /// Ids of the nodes that joined with it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub joined: Vec<u64>,
    /// Name of the user who created it.
    pub created_by: String,
    /// Creation time.
    #[schemars(with = "String")]
    pub created: Timestamp,
    /// Expiry time.
    #[schemars(with = "String")]
    pub expires: Timestamp,
    /// Human-readable description.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub description: String,
}

/// Join tokens.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenList {
    /// The tokens, oldest first.
    pub items: Vec<TokenInfo>,
}

/// A new join token. Its secret is returned only this once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TokenCreated {
    /// Metadata of the token.
    #[serde(flatten)]
    pub info: TokenInfo,
    /// The token: one line of text.
    pub token: Secret,
}

/// When replicas are moved to balance the load across nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Rebalance {
    /// Never: replicas stay where they fit.
    #[default]
    Off,
    /// Once, when a node joins or comes back.
    OnJoin,
    /// Continuously.
    Continuous,
}

impl Rebalance {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::OnJoin => "on-join",
            Self::Continuous => "continuous",
        }
    }
}

/// Settings of the whole cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ClusterSettings {
    /// Target number of voters, if there are enough members: odd, 1 to 9.
    pub voters: u32,
    /// When replicas are moved to balance the load across nodes.
    pub rebalance: Rebalance,
    /// Maximum rebalancing moves per minute, 1 to 1000.
    pub moves_per_minute: u32,
    /// Time without a response after which a node is down, in milliseconds: 1000 to 600000.
    /// Overrides `cluster.down_after` in the leader's configuration.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_after_millis: Option<u64>,
    /// What the nodes with the role `worker` hold and may do.
    pub workers: WorkerTrust,
}

/// What the nodes with the role `worker` hold and may do.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WorkerTrust {
    /// They have a copy of everything. Only a cluster with a member older than 0.7 has this value.
    #[default]
    Trusted,
    /// They get only what their own replicas need, and can change nothing else.
    Restricted,
}

impl WorkerTrust {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trusted => "trusted",
            Self::Restricted => "restricted",
        }
    }
}

impl Default for ClusterSettings {
    fn default() -> Self {
        Self {
            voters: 5,
            rebalance: Rebalance::Off,
            moves_per_minute: 10,
            down_after_millis: None,
            // A new cluster stores `Restricted`. An absent value is that of an earlier version.
            workers: WorkerTrust::Trusted,
        }
    }
}

/// A change to the settings. Absent fields are left unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ClusterSettingsPatch {
    /// See [`ClusterSettings::voters`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub voters: Option<u32>,
    /// See [`ClusterSettings::rebalance`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rebalance: Option<Rebalance>,
    /// See [`ClusterSettings::moves_per_minute`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moves_per_minute: Option<u32>,
    /// See [`ClusterSettings::down_after_millis`]; 0 removes the override.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub down_after_millis: Option<u64>,
    /// See [`ClusterSettings::workers`]. `trusted` is refused.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub workers: Option<WorkerTrust>,
}

/// The key that encrypts confidential values, and the progress of its replacement.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct DataKeyInfo {
    /// Identifies the key in use. It reveals nothing about it.
    pub id: String,
    /// The step of the rotation.
    pub state: DataKeyState,
    /// The managers that this step waits for.
    pub waits_for: Vec<String>,
}

/// The step of a rotation of the data key.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataKeyState {
    /// Everything is encrypted with the key in use.
    #[default]
    Stable,
    /// The managers are fetching the new key.
    Distributing,
    /// The new key is in use, and the stored records are being encrypted with it.
    Reencrypting,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn absent_fields_have_their_defaults() {
        let settings: ClusterSettings = serde_json::from_str("{}").unwrap();
        assert_eq!(settings, ClusterSettings::default());
        let token: TokenCreate = serde_json::from_str(r#"{"role":"worker"}"#).unwrap();
        assert_eq!((token.uses, token.ttl_seconds), (1, 3600));
        assert!(serde_json::from_str::<TokenCreate>(r#"{"rolle":"worker"}"#).is_err());
        assert_eq!(serde_json::to_string(&Rebalance::OnJoin).unwrap(), "\"on-join\"");
    }
}
