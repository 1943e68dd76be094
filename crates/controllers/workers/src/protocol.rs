//! The messages between a worker and its manager. Requests are JSON, so that they can gain fields.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smr_model::{LocatedVolume, ReplicaKey, VolumeClaim};
use smr_projection::{Digests, Frame, Write};
use smr_state::Revision;

/// The largest frame that a worker accepts.
pub(crate) const MAX_FRAME_BYTES: usize = 1 << 30;

/// How long a recovered manager waits for the reports of its workers.
pub(crate) const REPORT_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// Opens a feed.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Hello {
    /// The revision of the mirror.
    pub(crate) revision: Revision,
    /// The recovery after which that revision counts, unless the mirror is empty.
    #[serde(default)]
    pub(crate) recovery: Option<String>,
    /// What the mirror has.
    pub(crate) digests: Digests,
    /// The worker's keys for variables and for secrets, base64.
    pub(crate) keys: (String, String),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Request {
    Heartbeat,
    Barrier,
    Write(Write),
    Claim(ReplicaKey, Vec<VolumeClaim>),
    /// Names the tag and the image that a replica's first container gets.
    RecordImage(ReplicaKey, String, smr_control::RecordedImage),
    Leave,
    /// Reports a worker's data after a recovery. The manager replies once the worker may replace its mirror.
    Rejoin(Vec<(ReplicaKey, smr_operations::DataReport)>),
    /// From a manager, or a worker that has become one.
    DataKeys,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Reply {
    Status(Status),
    /// The feed will reach this revision.
    Done {
        revision: Revision,
        succeeded: bool,
    },
    Elsewhere(LocatedVolume, String),
    Reassigned,
    DataKeys(String),
    /// The worker may not do this. Nothing was changed.
    Refused(String),
    /// The manager could not do it, and the outcome is unknown.
    Failed(String),
}

/// The reply to a heartbeat.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct Status {
    pub(crate) leader: Option<u64>,
    pub(crate) voters: Vec<u64>,
    /// Whether the caller is no longer a restricted worker.
    pub(crate) is_trusted: bool,
    /// Whether the manager leads, and so has better things to do while there are others.
    pub(crate) prefers_other: bool,
    /// The manager's last recovery. An older version does not tell.
    pub(crate) recovery: Option<String>,
}

pub(crate) fn encode_frame(frame: &Frame) -> Vec<u8> {
    postcard::to_vec(frame).expect("a frame always serializes")
}

/// Returns a frame after its length, as the feed has it.
pub(crate) fn delimited(frame: &Frame) -> Bytes {
    let body = encode_frame(frame);
    [&u32::try_from(body.len()).unwrap_or(u32::MAX).to_be_bytes()[..], &body].concat().into()
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("a message always serializes to JSON")
}
