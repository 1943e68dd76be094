//! Messages other than store RPCs. They are JSON, so that newer nodes can add fields.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use smr_pki::Role;

/// The leader's health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Ping {
    /// Id of the leader.
    pub leader: u64,
    /// Its term.
    pub term: u64,
    /// The cluster time, which is the leader's clock.
    pub time: Timestamp,
    /// Whether the node that gets it is a restricted worker. One that still has a copy of the whole
    /// keyspace learns it this way, because it gets no more changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub restricted: bool,
    /// For a restricted worker, which may have no other way to find a manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub announcement: Option<Announcement>,
}

/// Where a worker finds the leader, and which state it would get there.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The leader's peer address.
    pub address: String,
    /// Identifies the last restore or recovery of its cluster; empty without one.
    pub recovery: String,
}

/// A node's response to a ping.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Pong {
    /// Number of times its data directory has been opened.
    pub epoch: u64,
    /// Revision of its local copy of the keyspace.
    pub applied: u64,
    /// Whether its container engine is reachable.
    pub engine_ready: bool,
    /// Whether its disk is too full for it to act as the leader.
    pub disk_full: bool,
    /// Milliseconds for which its disk has been stalled, or 0.
    pub disk_stalled: u64,
    /// Version of its binary.
    pub version: String,
    /// The restricted workers whose heartbeats it gets.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub workers: Vec<u64>,
    /// Whether it is a restricted worker that has long had no manager.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_detached: bool,
}

/// The result of one node's attempt to reach another.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ProbeResult {
    /// Whether the target responded.
    pub reachable: bool,
    /// The error, if it did not.
    #[serde(default)]
    pub message: String,
    /// Round-trip time in microseconds.
    #[serde(default)]
    pub micros: u64,
}

/// One run of a node's process. Members use it to detect a copied data directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Run {
    /// Number of times the data directory has been opened, including this run.
    pub epoch: u64,
    /// A printable ID that is unique to this run.
    pub instance: String,
}

impl Run {
    /// Formats the run as a header value.
    pub(crate) fn header(&self) -> String {
        format!("{}/{}", self.epoch, self.instance)
    }

    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (epoch, instance) = text.split_once('/')?;
        Some(Self { epoch: epoch.parse().ok()?, instance: instance.to_owned() })
    }
}

/// The current addresses of a node that has no contact with a leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RegisterRequest {
    /// Its run.
    pub run: Run,
    /// Its peer address, `host:9212`.
    pub peer: String,
    /// Its control API address, `https://host:1443`.
    pub api: String,
}

/// A node's request for a new certificate for its existing key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnrolRequest {
    /// The signing request, PEM. It proves that the node has the key.
    pub request: String,
}

/// The new certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct EnrolAnswer {
    /// Certificate, PEM.
    pub certificate: String,
    /// All trusted CA certificates, PEM.
    pub authorities: String,
}

/// The user on whose behalf a request is proxied, as asserted by the node that verified the user's
/// certificate. The API reads it from the request extensions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OnBehalfOf {
    /// Name of the user.
    pub user: String,
    /// Role of the user.
    pub role: Role,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ping_responses_are_compatible_between_adjacent_versions() {
        let older: Pong = serde_json::from_str(r#"{"epoch": 3, "diskFull": true}"#).unwrap();
        assert_eq!(older, Pong { epoch: 3, disk_full: true, ..Pong::default() });
        let newer: Pong = serde_json::from_str(r#"{"epoch": 3, "isOfTomorrow": [1]}"#).unwrap();
        assert_eq!(newer, Pong { epoch: 3, ..Pong::default() });
    }
}
