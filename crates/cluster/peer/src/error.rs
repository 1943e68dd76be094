//! Errors from calls to other nodes.

use std::{error::Error, fmt, sync::Arc, time::Duration};

/// An error calling another node. Cheap to clone, because all callers waiting for a connection get
/// the same error.
#[derive(Debug, Clone, thiserror::Error)]
#[non_exhaustive]
pub enum PeerError {
    /// The node's address is not known yet.
    #[error("the address of node `{target}` is not known")]
    NoAddress {
        /// The node.
        target: u64,
    },
    /// The address is not `host:port`.
    #[error("invalid address `{address}` for node `{target}`: expected a host and a port")]
    BadAddress {
        /// The node.
        target: u64,
        /// The invalid address.
        address: String,
    },
    /// Connecting failed; nothing was sent.
    #[error("cannot connect to node `{target}` at `{address}`")]
    Unreachable {
        /// The node.
        target: u64,
        /// The address that was dialed.
        address: String,
        /// The network or TLS error.
        source: Arc<dyn Error + Send + Sync>,
    },
    /// Another machine answers at the node's address.
    #[error("expected node `{target}` at `{address}`, but found {found}; correct the address")]
    WrongPeer {
        /// The node.
        target: u64,
        /// The address that was dialed.
        address: String,
        /// A description of the peer that answered.
        found: String,
    },
    /// The node aborted the TLS handshake.
    #[error("node `{target}` does not accept this node's certificate ({alert})")]
    Rejected {
        /// The node.
        target: u64,
        /// The TLS alert it sent.
        alert: Alert,
    },
    /// The call timed out. The message may or may not have arrived.
    #[error("node `{target}` did not respond within {after:?}")]
    TimedOut {
        /// The node.
        target: u64,
        /// The timeout.
        after: Duration,
    },
    /// The connection closed before the response. The message may or may not have arrived.
    #[error("the connection to node `{target}` closed before it responded")]
    Broken {
        /// The node.
        target: u64,
        /// The network error.
        source: Arc<dyn Error + Send + Sync>,
    },
    /// This node has been removed, or runs on a copied data directory, and must stop.
    #[error("node `{target}` reports that this node must stop: {text}")]
    Removed {
        /// The node that reported it.
        target: u64,
        /// Its explanation.
        text: String,
    },
    /// The node rejected the request.
    #[error("node `{target}` rejected the request: {text}")]
    Refused {
        /// The node.
        target: u64,
        /// The reason.
        refusal: Refusal,
        /// Its explanation.
        text: String,
    },
    /// The node accepted the request but failed to execute it.
    #[error("the request failed on node `{target}`: {text}")]
    Failed {
        /// The node.
        target: u64,
        /// Its error message.
        text: String,
    },
    /// The response is malformed.
    #[error("the response from node `{target}` is not {expected}")]
    BadResponse {
        /// The node.
        target: u64,
        /// A description of the expected response.
        expected: &'static str,
    },
}

impl PeerError {
    /// Returns the ID of the called node.
    pub fn target(&self) -> u64 {
        match self {
            Self::NoAddress { target }
            | Self::BadAddress { target, .. }
            | Self::Unreachable { target, .. }
            | Self::WrongPeer { target, .. }
            | Self::Rejected { target, .. }
            | Self::TimedOut { target, .. }
            | Self::Broken { target, .. }
            | Self::Removed { target, .. }
            | Self::Refused { target, .. }
            | Self::Failed { target, .. }
            | Self::BadResponse { target, .. } => *target,
        }
    }

    /// Returns whether the request was definitely not executed, so that a retry is safe.
    pub fn is_unsent(&self) -> bool {
        match self {
            Self::NoAddress { .. }
            | Self::BadAddress { .. }
            | Self::Unreachable { .. }
            | Self::WrongPeer { .. }
            | Self::Rejected { .. }
            | Self::Removed { .. }
            | Self::Refused { .. } => true,
            Self::TimedOut { .. }
            | Self::Broken { .. }
            | Self::Failed { .. }
            | Self::BadResponse { .. } => false,
        }
    }

    /// Formats the error and its causes on one line.
    pub fn report(&self) -> String {
        let mut text = self.to_string();
        let mut source = self.source();
        while let Some(error) = source {
            text.push_str(": ");
            text.push_str(&error.to_string());
            source = error.source();
        }
        text
    }
}

/// The TLS alert with which the peer aborted the handshake.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Alert(pub(crate) rustls::AlertDescription);

impl Alert {
    /// Returns whether the peer reported the certificate as revoked.
    pub fn is_revoked(self) -> bool {
        self.0 == rustls::AlertDescription::CertificateRevoked
    }

    /// Returns whether the peer reported the certificate as expired.
    pub fn is_expired(self) -> bool {
        self.0 == rustls::AlertDescription::CertificateExpired
    }
}

impl fmt::Display for Alert {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, f)
    }
}

/// The reason a node rejects a caller.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Refusal {
    /// The caller belongs to another cluster.
    Cluster,
    /// The caller uses an unsupported protocol version, or is too old.
    Protocol,
    /// The caller's certificate is not a node certificate.
    Role,
    /// The sender ID does not match the certificate, or the target ID does not match the receiver.
    Node,
    /// The caller is not known as a member, possibly not yet.
    Unknown,
    /// The caller was removed from the cluster.
    Removed,
    /// The cluster was recovered without the caller.
    Outlived,
    /// The caller's certificate was revoked.
    Revoked,
    /// The caller runs on a copied data directory.
    Copy,
    /// The caller's certificate has expired; it may only request a new one.
    Expired,
    /// The message is too large or malformed.
    Message,
    /// The path is unknown; the receiver runs an older version.
    Path,
}

impl Refusal {
    const ALL: [Self; 12] = [
        Self::Cluster,
        Self::Protocol,
        Self::Role,
        Self::Node,
        Self::Unknown,
        Self::Removed,
        Self::Outlived,
        Self::Revoked,
        Self::Copy,
        Self::Expired,
        Self::Message,
        Self::Path,
    ];

    /// Returns the name used on the wire.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Protocol => "protocol",
            Self::Role => "role",
            Self::Node => "node",
            Self::Unknown => "unknown",
            Self::Removed => "removed",
            Self::Outlived => "outlived",
            Self::Revoked => "revoked",
            Self::Copy => "copy",
            Self::Expired => "expired",
            Self::Message => "message",
            Self::Path => "path",
        }
    }

    pub(crate) fn parse(word: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|it| it.as_str() == word)
    }

    pub(crate) fn status(self) -> http::StatusCode {
        use http::StatusCode;
        match self {
            Self::Protocol => StatusCode::HTTP_VERSION_NOT_SUPPORTED,
            Self::Removed | Self::Outlived => StatusCode::GONE,
            Self::Message => StatusCode::BAD_REQUEST,
            Self::Path => StatusCode::NOT_FOUND,
            Self::Cluster
            | Self::Role
            | Self::Node
            | Self::Unknown
            | Self::Revoked
            | Self::Copy
            | Self::Expired => StatusCode::FORBIDDEN,
        }
    }
}
