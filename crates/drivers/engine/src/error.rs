//! Engine errors, classified by how the caller can react.

use std::time::Duration;

type Source = Box<dyn std::error::Error + Send + Sync>;

/// The class of an [`Error`], which tells the caller how to react.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ErrorClass {
    /// The engine is unreachable. Retry until it is back, then list everything again.
    Unavailable,
    /// The container, network, volume or image does not exist.
    NotFound,
    /// The resource is in use and may become free.
    Conflict,
    /// The image is not on this node: pull it.
    ImageMissing,
    /// The image could not be pulled: retry with backoff.
    PullFailed,
    /// The image is not built for this node's architecture. Use another image or another node.
    WrongPlatform,
    /// The engine will never accept the request. The user must change the definition.
    Refused,
    /// The resource exists but is not owned by this node, so it is left untouched.
    NotOurs,
    /// Any other error: retry with backoff.
    Other,
}

/// The cause of an [`Error::Conflict`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Conflict {
    /// Another container, network or volume has the name.
    Name(String),
    /// The host port is taken. Holds `8080` or `127.0.0.1:8080`, depending on the engine's message.
    Port(String),
    /// The resource is still in use, for example a network with attached containers.
    InUse(String),
    /// A container that is not the cluster's uses the resource.
    Neighbour {
        /// The resource.
        what: String,
        /// The container.
        neighbour: Box<smr_model::Neighbour>,
    },
    /// The container is paused.
    Paused,
}

impl std::fmt::Display for Conflict {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Name(name) => write!(f, "the name `{name}` is already in use"),
            Self::Port(port) => write!(f, "host port `{port}` is already in use"),
            Self::InUse(what) => write!(f, "{what} is still in use"),
            Self::Neighbour { what, neighbour } => {
                write!(f, "{what} is used by {neighbour}; {}", neighbour.way_out())
            }
            Self::Paused => f.write_str("the container is paused"),
        }
    }
}

/// The cause of a failed pull.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum PullFailure {
    /// The registry requires credentials, or the given ones have no access to the image.
    Denied,
    /// The registry does not have the image.
    NotFound,
    /// The registry is overloaded or is rate-limiting this node.
    Busy,
    /// The registry's certificate is untrusted, or it does not use TLS.
    Untrusted,
    /// The engine has no disk space for the image.
    DiskFull,
    /// The registry was unreachable or the connection broke.
    Network,
}

impl std::fmt::Display for PullFailure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Denied => "access denied; check the registry credentials and the image name",
            Self::NotFound => "image not found in the registry; check the name and tag",
            Self::Busy => "the registry is temporarily unavailable or is rate-limiting this node",
            Self::Untrusted => {
                "the engine does not trust the registry; check its certificate, or the engine's \
                 `insecure-registries`"
            }
            Self::DiskFull => "the engine's disk is full",
            Self::Network => "the registry could not be reached",
        })
    }
}

/// An engine error. The message is smr's; the engine's original message is the source.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The engine is unreachable.
    #[error("the container engine at `{endpoint}` is unreachable")]
    Unavailable {
        /// Socket path or address.
        endpoint: String,
        /// The connection error.
        source: Source,
    },
    /// The request timed out and may or may not have taken effect.
    #[error("timed out after {limit:?} waiting for the container engine to {operation}")]
    Timeout {
        /// The operation, for example `create container `a-b-1``.
        operation: String,
        /// The timeout.
        limit: Duration,
    },
    /// The resource does not exist.
    #[error("{what} does not exist")]
    NotFound {
        /// For example `container `a-b-1``.
        what: String,
        /// The engine's error, if it returned one.
        source: Option<Source>,
    },
    /// The resource is in use.
    #[error("cannot {operation}: {conflict}")]
    Conflict {
        /// The operation that failed.
        operation: String,
        /// The cause of the conflict.
        conflict: Conflict,
        /// The engine's error, if it returned one.
        source: Option<Source>,
    },
    /// The image is not on this node.
    #[error("image `{image}` is not on this node")]
    ImageMissing {
        /// Image reference.
        image: String,
        /// The engine's error, if it returned one.
        source: Option<Source>,
    },
    /// The image could not be pulled.
    #[error("cannot pull image `{image}`: {failure}")]
    PullFailed {
        /// Image reference.
        image: String,
        /// The cause.
        failure: PullFailure,
        /// The engine's error.
        source: Source,
    },
    /// The image is not available for this node's architecture.
    #[error("image `{image}` is not available for this node's CPU architecture")]
    WrongPlatform {
        /// Image reference.
        image: String,
        /// The engine's error.
        source: Source,
    },
    /// The engine rejected the definition.
    #[error("the container engine refused to {operation}; change the definition")]
    Refused {
        /// The operation that failed.
        operation: String,
        /// The engine's error.
        source: Source,
    },
    /// The host directory of a bind mount does not exist.
    #[error("the directory `{path}` does not exist on this node")]
    NoDirectory {
        /// The host path.
        path: String,
        /// The engine's error.
        source: Source,
    },
    /// The container's secrets cannot be kept in this node's memory.
    #[error("cannot provide secrets as files: {reason}")]
    Secrets {
        /// The cause, and what to do about it.
        reason: String,
        /// The file system's error, if there is one.
        source: Option<std::io::Error>,
    },
    /// The resource is not owned by this node.
    #[error("{what} is not managed by this node of this cluster and was left unchanged")]
    NotOurs {
        /// For example `container `a-b-1``.
        what: String,
    },
    /// Any other error.
    #[error("the container engine failed to {operation}")]
    Other {
        /// The operation that failed.
        operation: String,
        /// The engine's error.
        source: Source,
    },
}

impl Error {
    /// Returns the error's class.
    pub fn class(&self) -> ErrorClass {
        match self {
            Self::Unavailable { .. } | Self::Timeout { .. } => ErrorClass::Unavailable,
            Self::NotFound { .. } => ErrorClass::NotFound,
            Self::Conflict { .. } => ErrorClass::Conflict,
            Self::ImageMissing { .. } => ErrorClass::ImageMissing,
            Self::PullFailed { .. } => ErrorClass::PullFailed,
            Self::WrongPlatform { .. } => ErrorClass::WrongPlatform,
            Self::Refused { .. } | Self::NoDirectory { .. } | Self::Secrets { .. } => {
                ErrorClass::Refused
            }
            Self::NotOurs { .. } => ErrorClass::NotOurs,
            Self::Other { .. } => ErrorClass::Other,
        }
    }

    /// Returns the message followed by its causes, for display in a status.
    pub fn full_message(&self) -> String {
        let mut text = self.to_string();
        let mut source = std::error::Error::source(self);
        while let Some(cause) = source {
            let cause_text = cause.to_string();
            if !text.contains(&cause_text) {
                text.push_str(": ");
                text.push_str(&cause_text);
            }
            source = cause.source();
        }
        text
    }
}
