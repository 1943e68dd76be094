//! Streams: events and watches, one JSON document per line.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::{Event, ObjectKey, ReplicaStatus, Rollout};

use crate::{ApiError, NodeView, Object};

/// Parameters of an event query.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct EventQuery {
    /// Only events at or after this revision; without it, all that are kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// Keep streaming new events.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub follow: bool,
    /// Skip past events (with `follow`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub new: bool,
    /// Only events of this object or replica: `kind/group/name`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// Only events of this group, of nodes and of the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Only events after this Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<i64>,
    /// Leave out the intermediate states of replicas, and successful runs of jobs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub brief: bool,
    /// Only this many of the most recent past events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit: Option<usize>,
}

/// Past events.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EventList {
    /// Keyspace revision of the list; follow from `revision + 1`.
    pub revision: u64,
    /// The events, oldest first.
    pub items: Vec<Event>,
}

/// Parameters of a watch.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct WatchQuery {
    /// First revision to send. When absent, the stream starts with the current state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<u64>,
    /// Resource types to watch. `all` (default) means objects and replicas. Otherwise a
    /// comma-separated list of `objects`, `replicas`, `nodes` and `rollouts`; each event then names
    /// its type in `what`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub what: Option<String>,
    /// Only this kind of object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Only this group. Nodes have no group and are not filtered.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    /// Omit the definitions of objects (`definition` is null).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub names: bool,
}

/// The resource type of a watch event.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Watched {
    /// An object.
    Objects,
    /// The status of a replica.
    Replicas,
    /// A node.
    Nodes,
    /// The rollout of an object.
    Rollouts,
}

impl Watched {
    /// All resource types.
    pub const ALL: [Self; 4] = [Self::Objects, Self::Replicas, Self::Nodes, Self::Rollouts];

    /// Returns the name used in [`WatchQuery::what`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Objects => "objects",
            Self::Replicas => "replicas",
            Self::Nodes => "nodes",
            Self::Rollouts => "rollouts",
        }
    }
}

/// The kind of a watch event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WatchKind {
    /// The resource was created or updated.
    Put,
    /// The resource was deleted.
    Delete,
    /// The initial state has been sent completely.
    Synced,
}

/// One change.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WatchEvent {
    /// The kind of change.
    pub kind: WatchKind,
    /// Revision of the change. For a node, a revision up to which all events have been sent.
    pub revision: u64,
    /// The resource type. Set if [`WatchQuery::what`] names `nodes`, `rollouts` or several types.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub what: Option<Watched>,
    /// Key of the object. For a replica it has the generated name; for a rollout it is the object
    /// being updated. Absent for nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<ObjectKey>,
    /// The updated object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<Object>,
    /// The replica's new status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<ReplicaStatus>,
    /// The rollout's new state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<Rollout>,
    /// Id of the node, for node events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<u64>,
    /// The node, as returned by `GET` of nodes. Changes to its record, health and settings are sent
    /// immediately. Replica counts, reservations and the responding node's Raft state (`leader`,
    /// `raft`, and on the leader `lag`) are polled every second and sent on change. A resumed watch
    /// first sends all nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<Box<NodeView>>,
}

impl WatchEvent {
    /// Creates an event without a payload.
    pub fn new(kind: WatchKind, revision: u64) -> Self {
        Self {
            kind,
            revision,
            what: None,
            key: None,
            object: None,
            replica: None,
            rollout: None,
            id: None,
            node: None,
        }
    }
}

/// One line of a stream.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StreamItem {
    /// An event (event streams).
    Event(Event),
    /// A change (watch streams).
    Watch(Box<WatchEvent>),
    /// A heartbeat on an idle stream, with the current revision.
    Progress(u64),
    /// An error that ends the stream.
    Error(ApiError),
}
