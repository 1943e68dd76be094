//! Stored records of nodes, assignments and rollouts. The API returns the same types.

use std::collections::BTreeMap;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Reason, ReasonCode, node_volumes::VolumeSearch};

/// The node that runs a replica, and the generation it runs. Only the leader writes assignments.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Assignment {
    /// Id of the node; `None` while no node is eligible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Uid of the object that the replica belongs to.
    pub uid: String,
    /// Generation of the definition the replica runs.
    pub generation: u64,
    /// Why the replica has no node, or stays on a node that is down, drained or no longer eligible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Reason>,
    /// Pending search for existing volumes. It precedes the choice of a node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<VolumeSearch>,
    /// Volumes that the replica has not used yet and that must exist on one node only. The replica
    /// does not start while another node has claimed one of them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unused_volumes: Vec<String>,
    /// Whether the release of this generation has run before. Dependencies order only its first
    /// start. Set only for objects that have dependencies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_started: bool,
    /// The node that the replica left in a failover or before a power-off, and to which it may return.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub displaced_from: Option<u64>,
    /// Time of the decision.
    #[schemars(with = "String")]
    pub since: Timestamp,
}

impl Assignment {
    /// Returns whether the replica runs on a node that violates its placement rules because no
    /// other node was eligible.
    pub fn is_misplaced(&self) -> bool {
        self.node.is_some() && self.reason.as_ref().is_some_and(Reason::is_about_fit)
    }

    /// Returns whether the replica stays on its drained node on purpose, so that the drain need not
    /// wait for it. `settings` are those of that node.
    pub fn stays_on_drained(&self, settings: &NodeSettings) -> bool {
        let code =
            if settings.stops_all { ReasonCode::NodeStopped } else { ReasonCode::NodeDrained };
        settings.availability == Availability::Drain
            && self.node.is_some()
            && self.reason.as_ref().is_some_and(|reason| reason.code == code)
    }
}

/// Health of a node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The node responds.
    #[default]
    Ready,
    /// The node has not responded within the timeout, and a second node could not reach it either.
    Down,
}

/// The health of a node as determined by the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeHealth {
    /// Whether the node is ready or down.
    pub state: Health,
    /// Time of the last state change.
    #[schemars(with = "String")]
    pub since: Timestamp,
    /// Machine-readable cause. Absent in records written by older versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<DownCause>,
    /// Human-readable cause.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
}

/// Why a node is down.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DownCause {
    /// The node does not respond.
    Silence,
    /// Its container engine does not respond. The node runs no replicas but still takes part in
    /// consensus.
    Engine,
    /// Its disk does not respond, so the node receives no updates.
    Disk,
}

impl NodeHealth {
    /// Message prefix for a node whose engine is down. Versions without [`DownCause`] match on it,
    /// and their records carry no other indication of the cause.
    pub const ENGINE_AWAY: &str = "its container engine has not answered for";

    /// Returns since when the node has been ready, or `Timestamp::MAX` while it is down.
    pub fn ready_since(&self) -> Timestamp {
        if self.state == Health::Down { Timestamp::MAX } else { self.since }
    }

    /// Returns whether the node is down because its engine does not respond.
    pub fn is_down_by_engine(&self) -> bool {
        let is_by_engine = match self.cause {
            Some(cause) => cause == DownCause::Engine,
            None => self.message.starts_with(Self::ENGINE_AWAY),
        };
        self.state == Health::Down && is_by_engine
    }
}

/// Scheduling availability of a node.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Availability {
    /// The node accepts new replicas.
    #[default]
    Active,
    /// The node keeps its replicas but accepts no new ones.
    Pause,
    /// The node's replicas move to other nodes, and it accepts no new ones.
    Drain,
}

impl Availability {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Pause => "pause",
            Self::Drain => "drain",
        }
    }
}

/// Whether a node is eligible to vote.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// The node may be promoted to a voter.
    #[default]
    Voter,
    /// The node never votes, and gets only what its own replicas need.
    Worker,
}

impl NodeRole {
    /// Returns the serialized name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Voter => "voter",
            Self::Worker => "worker",
        }
    }
}

/// A cluster member. The record exists from join until removal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Member {
    /// Node id: a small, stable number that is never reused.
    pub id: u64,
    /// Name, unique in the cluster.
    pub name: String,
    /// Peer address, `host:9212`.
    pub peer: String,
    /// URL of the node's control API, `https://host:1443`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub api: String,
    /// Whether the node is eligible to vote.
    #[serde(default)]
    pub role: NodeRole,
    /// Whether it is a restricted worker, which gets only what its own replicas need.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricted: bool,
    /// Hex SHA-256 of the node's public key. A different key means a different machine.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub key_id: String,
    /// Number of times the node's data directory was opened. A lower count indicates a stale copy
    /// of the directory.
    #[serde(default)]
    pub epoch: u64,
    /// Time the node joined.
    #[schemars(with = "String")]
    pub joined: Timestamp,
}

impl Member {
    /// Returns whether it has the role `worker`, and still a manager's state and keys.
    pub fn is_trusted_worker(&self) -> bool {
        self.role == NodeRole::Worker && !self.restricted
    }
}

/// Node settings made by administrators.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NodeSettings {
    /// Scheduling availability.
    pub availability: Availability,
    /// When an administrator cordoned or drained the node. Absent if the node did so itself.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub availability_since: Option<Timestamp>,
    /// With `drain`: the node is about to be powered off, so replicas that cannot move are stopped
    /// too. Older versions, which lack this field, always stop them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub stops_all: bool,
    /// With `drain`: the leader has yet to move the node's volumes.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub moves_volumes: bool,
    /// With `stopsAll`: the leader has yet to move the sets with `failoverAfter` to their standbys. Until
    /// then nothing is stopped.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub moves_to_standbys: bool,
    /// With `drain`: members leave or stop although others of their set are not ready, and steps although they run.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
    /// Whether a restricted worker has drained itself. It may undo only such a drain.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub drained_itself: bool,
    /// Set while the node is drained because its machine shuts down. Its next start ends that drain.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shutdown: Option<BeforeShutdown>,
    /// Labels that extend or override those in the node's configuration.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// How administrators reach the node's machine, if `smrctl machine` added it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub machine: Option<MachineAccess>,
    /// Set while a node with the role `worker` need not be restricted at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub trusted_for: Option<TrustedFor>,
}

/// The settings that a shutdown's drain has replaced, and to which the node returns.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct BeforeShutdown {
    /// Scheduling availability.
    pub availability: Availability,
    /// Whether a drain stopped the replicas that cannot move.
    pub stops_all: bool,
}

/// Why a node with the role `worker` may still have a manager's state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum TrustedFor {
    /// It was a trusted worker before 0.7, and the upgrade must take nothing from a running site.
    Upgrade,
    /// It is a manager that has given up its vote in order to remove itself.
    Leaving,
}

impl NodeSettings {
    /// The label that lets a restricted worker serve routes itself, with their keys and passwords.
    pub const EDGE_LABEL: &str = "io.smr.edge";

    /// The label that gives a worker backup targets which lack `allowWorkers`, as `GROUP/NAME,...`.
    pub const BACKUP_TARGETS_LABEL: &str = "io.smr.backup-targets";

    /// Returns the targets in [`BACKUP_TARGETS_LABEL`](Self::BACKUP_TARGETS_LABEL), as `GROUP/NAME`.
    pub fn backup_targets(&self) -> impl Iterator<Item = &str> {
        let listed = self.labels.get(Self::BACKUP_TARGETS_LABEL).into_iter();
        listed.flat_map(|list| list.split(',')).map(str::trim).filter(|target| !target.is_empty())
    }

    /// Returns whether the node has [`EDGE_LABEL`](Self::EDGE_LABEL).
    pub fn is_edge(&self) -> bool {
        self.labels.get(Self::EDGE_LABEL).is_some_and(|it| it == "true")
    }
}

/// How to reach the machine of a node over SSH. Contains no secrets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MachineAccess {
    /// The driver that manages the machine: `ssh` or `qemu`.
    pub driver: String,
    /// The SSH destination as the administrator typed it, such as `root@192.0.2.7`.
    pub destination: String,
    /// The SSH port, if one was given.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<u16>,
    /// The public host key, as `TYPE BASE64`; empty if unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub host_key: String,
}

/// State of a rollout.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RolloutState {
    /// Replicas are being updated.
    #[default]
    Updating,
    /// The canary replicas are updated; `promote` continues the rollout.
    Canary,
    /// Paused by a user or after failures; `resume` continues the rollout.
    Paused,
    /// Updated replicas are reverting to the previous definition.
    RollingBack,
    /// Every replica has the new definition.
    Completed,
    /// Every replica runs the previous definition again.
    RolledBack,
}

impl RolloutState {
    /// Returns the serialized name.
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

    /// Returns whether the state is terminal.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Completed | Self::RolledBack)
    }
}

/// The rollout of a changed definition to its replicas. Written by the leader; users can pause and
/// resume it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Rollout {
    /// Uid of the object.
    pub uid: String,
    /// Previous generation.
    pub from: u64,
    /// Target generation.
    pub to: u64,
    /// Current state.
    pub state: RolloutState,
    /// Human-readable details.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// Whether the canary was promoted, so that the rollout continues to all replicas.
    #[serde(default)]
    pub promoted: bool,
    /// Whether a user has let it replace members while others are not ready.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub forced: bool,
    /// Indexes of the replicas updated so far, with the time of each update.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(with = "BTreeMap<u32, String>")]
    pub changed: BTreeMap<u32, Timestamp>,
    /// Indexes of the replicas that failed after their update.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed: Vec<u32>,
    /// The generation that an automatic rollback stored as a copy of `from`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restored: Option<u64>,
    /// Start time.
    #[schemars(with = "String")]
    pub started: Timestamp,
    /// Time of the last state change.
    #[schemars(with = "String")]
    pub since: Timestamp,
}
