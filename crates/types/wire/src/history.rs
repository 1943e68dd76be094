//! What nodes remember outside the keyspace: logs, a day of usage, and who changed what.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::ReplicaKey;

use crate::SilentNode;

/// Parameters of a request for merged logs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LinesQuery {
    /// The replicas, as `GROUP`, `GROUP/NAME` or `GROUP/NAME/INDEX`, separated by commas.
    pub of: String,
    /// Which of their containers to read.
    pub containers: LogScope,
    /// Keep streaming, also from later containers, until all replicas have ended.
    pub follow: bool,
    /// Only this many lines from the end, for each replica and node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tail: Option<u64>,
    /// Only lines after this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub since: Option<Timestamp>,
    /// Only lines up to this time.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub until: Option<Timestamp>,
    /// Only lines that match this regular expression.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub find: Option<String>,
    /// Only the responding node.
    pub local: bool,
    /// Add what explains a replica that does not run: its init container, and its crashed predecessor.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub context: bool,
    /// Name each line's container, and mark where each node's new lines begin, as a cursor needs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub resumable: bool,
    /// Where to resume, as `NODE=UNIX_TIME`, separated by commas. `*` stands for the other nodes, and a
    /// node without a time begins anew.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub after: String,
}

impl LinesQuery {
    /// Returns the form in which `of` names one replica.
    pub fn path(replica: &ReplicaKey) -> String {
        format!("{}/{}/{}", replica.group, replica.name, replica.index)
    }

    /// Returns whether `of` includes a replica.
    pub fn selects(&self, replica: &ReplicaKey) -> bool {
        self.of.split(',').any(|path| {
            let mut parts = path.splitn(3, '/');
            parts.next() == Some(&replica.group)
                && parts.next().is_none_or(|it| it == replica.name)
                && parts.next().is_none_or(|it| it.parse() == Ok(replica.index))
        })
    }
}

/// The containers whose logs are read.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum LogScope {
    /// The present ones.
    #[default]
    Current,
    /// The removed ones, on all nodes.
    Removed,
    /// Both, on the nodes that have one of the replicas now.
    Both,
    /// Both, on all nodes.
    All,
    /// The last one of each replica that has exited.
    Previous,
    /// The init containers.
    Init,
}

/// A line of a merged log. In a frame, it is `TIME KIND NODE GROUP/NAME/INDEX[/CONTAINER] TEXT`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogLine {
    /// When it was written.
    pub time: Timestamp,
    /// What it is.
    pub kind: LineKind,
    /// Name of the node that has it.
    pub node: String,
    /// Its replica; empty if it concerns none.
    pub replica: ReplicaKey,
    /// The short id of its container; empty unless the stream is resumable.
    pub container: String,
    /// The text, with its line break if it has one.
    pub text: Vec<u8>,
}

/// What a [`LogLine`] is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineKind {
    /// Standard output.
    Stdout = 0,
    /// Standard error.
    Stderr = 1,
    /// How a container ended.
    End = 2,
    /// Why lines are missing.
    Gap = 3,
    /// Earlier lines were in the order of time. Later ones come as they are written.
    Live = 4,
}

impl LineKind {
    /// Returns the kind with this number.
    pub fn from_number(number: u8) -> Option<Self> {
        [Self::Stdout, Self::Stderr, Self::End, Self::Gap, Self::Live]
            .get(usize::from(number))
            .copied()
    }
}

impl LogLine {
    /// Returns a line about the stream itself.
    pub fn notice(kind: LineKind, time: Timestamp, text: String) -> Self {
        Self {
            time,
            kind,
            node: String::new(),
            replica: ReplicaKey::new("", "", 0),
            container: String::new(),
            text: text.into(),
        }
    }

    /// Returns whether this is a gap for all of a node, which the node's next [`LineKind::Live`]
    /// closes. The gap of one replica stays.
    pub fn is_outage(&self) -> bool {
        self.kind == LineKind::Gap && self.replica.name.is_empty()
    }

    /// Returns the text for a reader, in which the end of a container stands out.
    pub fn shown(&self, with_time: bool) -> Vec<u8> {
        let time = if with_time { format!("{:.9} ", self.time) } else { String::new() };
        let mark = if self.kind == LineKind::End {
            format!("--- {:.0} ", self.time)
        } else {
            String::new()
        };
        [time.as_bytes(), mark.as_bytes(), &self.text].concat()
    }

    /// Returns the content of its frame.
    pub fn encode(&self) -> Vec<u8> {
        let head = format!(
            "{:.9} {} {} {}{}{} ",
            self.time,
            self.kind as u8,
            self.node,
            LinesQuery::path(&self.replica),
            if self.container.is_empty() { "" } else { "/" },
            self.container,
        );
        [head.as_bytes(), &self.text].concat()
    }

    /// Reads the content of a frame.
    pub fn decode(frame: &[u8]) -> Option<Self> {
        let mut parts = frame.splitn(5, |it| *it == b' ');
        let mut word = || str::from_utf8(parts.next()?).ok();
        let (time, kind, node) = (
            word()?.parse().ok()?,
            LineKind::from_number(word()?.parse().ok()?)?,
            word()?.to_owned(),
        );
        let mut path = word()?.split('/');
        let replica = ReplicaKey::new(path.next()?, path.next()?, path.next()?.parse().ok()?);
        let container = path.next().unwrap_or_default().to_owned();
        Some(Self { time, kind, node, replica, container, text: parts.next()?.to_vec() })
    }
}

/// Parameters of a request for past usage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PastUsageQuery {
    /// The usage of whole machines instead of objects.
    pub nodes: bool,
    /// Only these objects, as `GROUP` or `GROUP/NAME`, separated by commas.
    pub of: String,
    /// Only periods that end after this Unix time.
    pub since: i64,
    /// Only periods with errors.
    pub errors: bool,
    /// Only the responding node.
    pub local: bool,
}

/// The usage in five minutes. Those of several nodes are added up, peaks included.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UsagePeriod {
    /// Its start, as Unix time.
    pub time: i64,
    /// Mean CPU usage in millicores.
    pub cpu_millis: u32,
    /// The highest sample of that.
    pub peak_cpu_millis: u32,
    /// Mean memory usage in bytes.
    pub memory: u64,
    /// The highest sample of that.
    pub peak_memory: u64,
    /// Requests to routes.
    pub requests: u32,
    /// Those with a status of 500 or more.
    pub errors: u32,
}

/// Up to a day of usage.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PastUsage {
    /// The periods, oldest first, by `GROUP/NAME` or by node.
    pub series: std::collections::BTreeMap<String, Vec<UsagePeriod>>,
    /// Nodes that did not respond.
    pub silent: Vec<SilentNode>,
}

/// Parameters of a request for the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct AuditQuery {
    /// Only requests after this Unix time.
    pub since: i64,
    /// Only requests before this Unix time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<i64>,
    /// Only requests of this user.
    pub user: String,
    /// Only requests that name this group.
    pub group: String,
    /// Only the responding node.
    pub local: bool,
}

/// A request that changes something, enters a container or reveals a secret.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditEntry {
    /// When it arrived.
    #[schemars(with = "String")]
    pub time: Timestamp,
    /// Name of the user.
    pub user: String,
    /// The user's role.
    pub role: String,
    /// Name of the node that received it.
    pub node: String,
    /// `smr` or `docker`.
    pub api: String,
    /// The HTTP method, or `REVEAL`.
    pub method: String,
    /// The path, without version and parameters, which may be confidential.
    pub path: String,
    /// The objects that it was to change; at most 20.
    pub objects: Vec<String>,
    /// The HTTP status; 0 if the client left before that.
    pub status: u16,
}

/// The latest entries of the audit log.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditList {
    /// At most 1,000 entries, oldest first.
    pub items: Vec<AuditEntry>,
    /// Whether earlier ones were left out.
    pub truncated: bool,
    /// Nodes that did not respond.
    pub silent: Vec<SilentNode>,
}
