//! Nodes, assignments and rollouts as they are stored in the keyspace and shown.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{node_volumes::VolumeSearch, status::Reason};

/// Which node runs a replica, and which definition of it. Written by the leader alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// Id of the node; `None` while no node is fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Uid of the object it is for.
    pub uid: String,
    /// Generation of the definition the replica runs.
    pub generation: u64,
    /// Why it has no node, or stays on one that is down, drained or does not fit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Volumes that are searched before it gets a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<VolumeSearch>,
    /// Volumes that it has not used yet, and that must exist on one node only. It does not start while another node has
    /// claimed one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_volumes: Vec<String>,
    /// When it was decided.
    #[schemars(with = "String")]
    pub since: Timestamp,
}

impl Assignment {
    /// Code of the reason of a replica that keeps running on a drained node, because no other node can run it.
    pub const STAYS_ON_DRAINED: &str = "NodeDrained";
    /// The same for a replica that keeps running although `node drain --stop` asked to stop everything. With the code above, an
    /// assignment from before that command would look as if it had been obeyed already.
    pub const STAYS_ON_STOPPED: &str = "NodeStopped";

    /// Code of the reason of a replica that fits on no node.
    pub const UNSCHEDULABLE: &str = "Unschedulable";

    /// Whether the replica runs where its rules do not allow it, because no other node was fit.
    pub fn is_misplaced(&self) -> bool {
        self.node.is_some()
            && self.reason.as_ref().is_some_and(|reason| reason.code == Self::UNSCHEDULABLE)
    }

    /// Whether the drain of its node, which has these settings, is complete although the replica runs there.
    pub fn stays_on_drained(&self, settings: &NodeSettings) -> bool {
        let code = if settings.stops_all { Self::STAYS_ON_STOPPED } else { Self::STAYS_ON_DRAINED };
        settings.availability == Availability::Drain
            && self.node.is_some()
            && self.reason.as_ref().is_some_and(|reason| reason.code == code)
    }
}

/// Whether a node answers.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// It answers.
    #[default]
    Ready,
    /// It was silent for longer than allowed, and a second node could not reach it either.
    Down,
}

/// The leader's verdict on a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeHealth {
    /// Whether it answers.
    pub state: Health,
    /// Since when.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// What the verdict rests on, for programs. Records of nodes before it was there have none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<DownCause>,
    /// What the verdict rests on, in words.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Why a node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DownCause {
    /// It does not answer.
    Silence,
    /// Its container engine does not: it runs no replicas, and still decides with the others.
    Engine,
    /// Its disk does not: it learns of nothing that is to change on it.
    Disk,
}

impl NodeHealth {
    /// How the message of a verdict begins that rests on the engine. Nodes that know no [`DownCause`] go by it,
    /// and it is what there is to go by in their records.
    pub const ENGINE_AWAY: &str = "its container engine has not answered for";

    /// Whether the node is down because its engine does not answer.
    pub fn is_down_by_engine(&self) -> bool {
        let is_by_engine = match self.cause {
            Some(cause) => cause == DownCause::Engine,
            None => self.message.starts_with(Self::ENGINE_AWAY),
        };
        self.state == Health::Down && is_by_engine
    }
}

/// What may be placed on a node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// New replicas may come.
    #[default]
    Active,
    /// What is there stays, nothing new comes.
    Pause,
    /// What is there goes elsewhere, nothing new comes.
    Drain,
}

impl Availability {
    /// The text form.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// What a node may become.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// It may be given a vote.
    #[default]
    Voter,
    /// It never votes.
    Worker,
}

impl NodeRole {
    /// The text form.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Worker => "worker",
        }
    }
}

/// A member of the cluster, from the day it joined to the day it is removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Id, small, stable, never used again.
    pub id: u64,
    /// Name, unique in the cluster.
    pub name: String,
    /// Where other nodes reach it: `host:9212`.
    pub peer: String,
    /// Where its control API is reached: `https://host:1443`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub api: String,
    /// What it may become.
    #[serde(default)]
    pub role: NodeRole,
    /// SHA-256 of its public key, hex: another key is another machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_id: String,
    /// How often its data directory was opened. An older count is a copy.
    #[serde(default)]
    pub epoch: u64,
    /// When it joined.
    #[schemars(with = "String")]
    pub joined: Timestamp,
}

/// What administrators say about a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeSettings {
    /// What may be placed on it.
    pub availability: Availability,
    /// With `drain`: it is about to be powered off, so what no other node can run is stopped too. Members that do not know this
    /// field always do that.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_all: bool,
    /// Labels that are added to, or win over, those of its configuration.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// How far a rollout is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// Replicas are being changed.
    #[default]
    Updating,
    /// The canary replicas are changed; `promote` goes on.
    Canary,
    /// Stopped by a person or by failures; `resume` goes on.
    Paused,
    /// Changed replicas go back to the definition from before.
    RollingBack,
    /// Every replica has the new definition.
    Completed,
    /// Every replica has the definition from before again.
    RolledBack,
}

impl RolloutState {
    /// The text form.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Updating => "updating",
            Self::Canary => "canary",
            Self::Paused => "paused",
            Self::RollingBack => "rolling_back",
            Self::Completed => "completed",
            Self::RolledBack => "rolled_back",
        }
    }

    /// Whether nothing more is going to happen by itself or by `resume`.
    pub fn is_over(self) -> bool {
        matches!(self, Self::Completed | Self::RolledBack)
    }
}

/// A change of a definition on its way to the replicas. Written by the leader, paused and resumed by
/// users.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Uid of the object.
    pub uid: String,
    /// Generation replicas had before.
    pub from: u64,
    /// Generation replicas get.
    pub to: u64,
    /// How far it is.
    pub state: RolloutState,
    /// What to say about it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The canary replicas were found good: go on to all.
    #[serde(default)]
    pub promoted: bool,
    /// Indexes that were changed by it, with the time of the change.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<u32, String>")]
    pub changed: BTreeMap<u32, Timestamp>,
    /// Indexes that failed after the change.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<u32>,
    /// When it began.
    #[schemars(with = "String")]
    pub started: Timestamp,
    /// When its state changed last.
    #[schemars(with = "String")]
    pub since: Timestamp,
}
