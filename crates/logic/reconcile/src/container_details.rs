//! The details of a container that planning does not need, but that its status reports.

use std::fmt;

use smr_model::PublishedPort;

/// Details of a container, as its engine reports them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ContainerDetails {
    /// Id of its image.
    pub image_id: String,
    /// Result of the engine's health check; empty if there is none.
    pub health: &'static str,
    /// The output of that check, if it has failed. It may contain secrets.
    pub health_output: String,
    /// The command of that check, if it has failed. It may contain secrets.
    pub health_command: Vec<String>,
    /// Its exposed ports.
    pub ports: Vec<PublishedPort>,
    /// Its entrypoint, if known. It may contain secrets.
    pub entrypoint: Vec<String>,
    /// Its command, if known. It may contain secrets.
    pub command: Vec<String>,
}

impl fmt::Debug for ContainerDetails {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ContainerDetails").field("health", &self.health).finish_non_exhaustive()
    }
}
