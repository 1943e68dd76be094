//! What the engine reports about a replica's container. It is part of the status, so that `docker
//! ps` needs no request to any engine.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Details of a container, as its engine reports them. Empty if there is no container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct ContainerFacts {
    /// Id of the image on the container's engine.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub image_id: String,
    /// The parts of the command line that come from the image. Those from the definition may
    /// contain secrets and are left out.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub image_command: Vec<String>,
    /// Result of the engine's health check: `starting`, `healthy` or `unhealthy`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub health: String,
    /// Exposed ports, with the host ports that the engine chose.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<PublishedPort>,
    /// Volumes and bind mounts.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub mounts: Vec<MountedPath>,
    /// When the main process last exited.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub finished_at: Option<Timestamp>,
}

impl ContainerFacts {
    /// Returns whether the engine's health check fails.
    pub fn is_unhealthy(&self) -> bool {
        self.health == "unhealthy"
    }

    /// Returns whether nothing is known.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// An exposed port of a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct PublishedPort {
    /// Port in the container.
    pub container: u16,
    /// `tcp`, `udp` or `sctp`.
    pub protocol: String,
    /// Host address that the port is bound to; empty for all.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub address: String,
    /// Port on the host; absent if the port is not published.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<u16>,
}

/// A volume or host path that is mounted in a container.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct MountedPath {
    /// Name of the volume; empty for a bind mount.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub volume: String,
    /// Path on the host.
    pub source: String,
    /// Path in the container.
    pub destination: String,
    /// Whether the container cannot write to it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
}
