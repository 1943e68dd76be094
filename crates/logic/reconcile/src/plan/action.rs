//! Actions that a plan can request, and their outcomes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_model::{EngineSpec, LocatedVolume, ReasonCode, RegistryAuth, ReplicaVolumes, VolumeClaim};

use super::replica::RenderedTarget;
use crate::{observed_container::ObservedContainer, role::Role};

/// A single operation. It carries all its inputs, so the executor makes no decisions.
pub enum Action {
    /// Pull an image.
    Pull {
        /// The container that needs the image.
        role: Role,
        /// The image reference.
        image: String,
        /// Registry credentials.
        auth: Option<RegistryAuth>,
        /// Whether a registry may be used. If not, the image can only come from other nodes.
        from_registry: bool,
        /// Whether an image that is already on the node is good enough.
        if_missing: bool,
    },
    /// Create a container with its networks and files.
    Create {
        /// The container's role.
        role: Role,
        /// The container spec.
        spec: Box<EngineSpec>,
        /// Digest of `spec`.
        hash: String,
        /// Generation of the object.
        generation: u64,
        /// For the names of new image-declared volumes; see [`service_image_volume`](crate::service_image_volume).
        service: String,
    },
    /// Start a created or exited container.
    Start {
        /// The container's role.
        role: Role,
        /// Container id.
        id: String,
    },
    /// Start a kept container, unless it has been started again since `last_start`.
    Resume {
        /// Container id.
        id: String,
        /// Start of its last known run.
        last_start: Option<Timestamp>,
    },
    /// Change a kept container in place.
    Update {
        /// Container id.
        id: String,
        /// The name that it should have.
        name: String,
        /// The spec whose networks and limits it should have; `None` to only rename it.
        spec: Option<Box<EngineSpec>>,
    },
    /// Stop a container without removing it.
    Stop {
        /// Container id.
        id: String,
        /// The stop signal; empty for the default.
        signal: String,
        /// Grace period before the container is killed.
        timeout: Duration,
    },
    /// Rename the running container to free its name for the replacement. Requires the
    /// replacement's image to be on the node.
    RenameOld {
        /// Container id.
        id: String,
        /// The new name.
        name: String,
        /// The replacement's image.
        image: String,
    },
    /// Restore the original name of the previous container.
    RestoreName {
        /// Container id.
        id: String,
        /// The original name.
        name: String,
    },
    /// Restart a previous container that exited before its replacement was ready.
    RestartOld {
        /// Container id.
        id: String,
    },
    /// Stop and remove the previous container.
    RemoveOld {
        /// Container id.
        id: String,
        /// The stop signal; empty for the default.
        signal: String,
        /// Grace period before the container is killed.
        timeout: Duration,
    },
    /// Stop and remove containers.
    Remove {
        /// Container ids.
        ids: Vec<String>,
        /// The init container among them, whose anonymous volumes are removed too.
        init: Option<String>,
        /// The stop signal; empty for the default.
        signal: String,
        /// Grace period before each container is killed.
        timeout: Duration,
    },
    /// Persist that these volumes are on this node, before anything writes to them.
    Claim {
        /// The volumes.
        claims: Vec<VolumeClaim>,
    },
    /// Remove the image-declared volumes that are empty or discarded, provided that the object has
    /// not been recreated.
    RemoveVolumes {
        /// All image-declared volumes of the replica on this node.
        volumes: Vec<LocatedVolume>,
    },
    /// Run the readiness probes until all succeed or one times out.
    Readiness {
        /// Container id.
        id: String,
        /// The rendered replica, which contains the probes.
        target: Arc<RenderedTarget>,
    },
    /// Try once to connect to these TCP ports of a container.
    Connect {
        /// Container id.
        id: String,
        /// The ports.
        ports: BTreeSet<u16>,
        /// Further ports, which are only looked up among its sockets. Some databases lock out a
        /// client that connects and says nothing.
        published: BTreeSet<u16>,
    },
    /// Run each liveness probe once.
    Liveness {
        /// Container id.
        id: String,
        /// The rendered replica, which contains the probes.
        target: Arc<RenderedTarget>,
    },
}

/// An action without its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionKind {
    /// [`Action::Pull`]
    Pull(Role),
    /// [`Action::Create`]
    Create(Role),
    /// [`Action::Start`]
    Start(Role),
    /// [`Action::Resume`]
    Resume,
    /// [`Action::Update`]
    Update,
    /// [`Action::Stop`]
    Stop,
    /// [`Action::RenameOld`]
    RenameOld,
    /// [`Action::RestoreName`]
    RestoreName,
    /// [`Action::RestartOld`]
    RestartOld,
    /// [`Action::RemoveOld`]
    RemoveOld,
    /// [`Action::Remove`]
    Remove,
    /// [`Action::Claim`]
    Claim,
    /// [`Action::RemoveVolumes`]
    RemoveVolumes,
    /// [`Action::Readiness`]
    Readiness,
    /// [`Action::Connect`]
    Connect,
    /// [`Action::Liveness`]
    Liveness,
}

impl ActionKind {
    pub(super) fn is_rename(self) -> bool {
        matches!(self, Self::RenameOld | Self::RestoreName)
    }

    /// Returns whether the action can be cancelled without leaving partial changes on the engine.
    pub fn is_cancellable(self) -> bool {
        match self {
            Self::Pull(_) | Self::Readiness | Self::Connect | Self::Liveness => true,
            Self::Create(_)
            | Self::Start(_)
            | Self::Resume
            | Self::Update
            | Self::Stop
            | Self::RenameOld
            | Self::RestoreName
            | Self::RestartOld
            | Self::RemoveOld
            | Self::Remove
            | Self::Claim
            | Self::RemoveVolumes => false,
        }
    }
}

impl Action {
    /// Returns the kind of this action.
    pub fn kind(&self) -> ActionKind {
        match self {
            Self::Pull { role, .. } => ActionKind::Pull(*role),
            Self::Create { role, .. } => ActionKind::Create(*role),
            Self::Start { role, .. } => ActionKind::Start(*role),
            Self::Resume { .. } => ActionKind::Resume,
            Self::Update { .. } => ActionKind::Update,
            Self::Stop { .. } => ActionKind::Stop,
            Self::RenameOld { .. } => ActionKind::RenameOld,
            Self::RestoreName { .. } => ActionKind::RestoreName,
            Self::RestartOld { .. } => ActionKind::RestartOld,
            Self::RemoveOld { .. } => ActionKind::RemoveOld,
            Self::Remove { .. } => ActionKind::Remove,
            Self::Claim { .. } => ActionKind::Claim,
            Self::RemoveVolumes { .. } => ActionKind::RemoveVolumes,
            Self::Readiness { .. } => ActionKind::Readiness,
            Self::Connect { .. } => ActionKind::Connect,
            Self::Liveness { .. } => ActionKind::Liveness,
        }
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let short_id = |id: &str| id.chars().take(12).collect::<String>();
        match self {
            Self::Pull { image, if_missing: true, .. } => {
                write!(f, "pull image `{image}` if missing")
            }
            Self::Pull { image, .. } => write!(f, "pull image `{image}`"),
            Self::Create { spec, .. } => write!(f, "create container `{}`", spec.name),
            Self::Start { id, .. } | Self::Resume { id, .. } => {
                write!(f, "start container {}", short_id(id))
            }
            Self::Update { id, .. } => write!(f, "update container {}", short_id(id)),
            Self::Stop { id, .. } => write!(f, "stop container {}", short_id(id)),
            Self::RenameOld { id, .. } => {
                write!(f, "keep container {} as the previous container", short_id(id))
            }
            Self::RestoreName { id, .. } => {
                write!(f, "restore previous container {}", short_id(id))
            }
            Self::RestartOld { id } => write!(f, "start previous container {}", short_id(id)),
            Self::RemoveOld { id, .. } => write!(f, "remove previous container {}", short_id(id)),
            Self::Remove { ids, .. } => {
                let ids: Vec<_> = ids.iter().map(|id| short_id(id)).collect();
                write!(f, "remove container {}", ids.join(", "))
            }
            Self::Claim { claims } => {
                let names: Vec<_> = claims.iter().map(|it| it.volume.source.as_str()).collect();
                write!(f, "record that the data of {} is on this node", names.join(", "))
            }
            Self::RemoveVolumes { volumes } => {
                let names: Vec<_> = volumes.iter().map(|it| it.source.as_str()).collect();
                write!(f, "remove volume {} if empty or discarded", names.join(", "))
            }
            Self::Readiness { id, .. } => write!(f, "check readiness of {}", short_id(id)),
            Self::Connect { id, .. } => {
                write!(f, "check the ports of {}", short_id(id))
            }
            Self::Liveness { id, .. } => write!(f, "check liveness of {}", short_id(id)),
        }
    }
}

/// The category of a failure, which determines how the planner reacts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ActionErrorKind {
    /// The engine is unreachable, so the result is unknown. Retry when it is back.
    Unavailable,
    /// The engine does not have the image.
    ImageMissing,
    /// The image could not be pulled.
    PullFailed,
    /// The container does not exist.
    NotFound,
    /// A probe failed.
    CheckFailed,
    /// The engine reports the container as unhealthy. It keeps running and may recover.
    Unhealthy,
    /// The action became obsolete and was cancelled.
    Cancelled,
    /// The engine rejected the request.
    Refused,
}

/// The error of a failed action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ActionError {
    /// The category of the failure.
    pub kind: ActionErrorKind,
    /// The code for the replica's status.
    pub code: ReasonCode,
    /// Human-readable message. Contains no secrets.
    pub message: String,
}

/// The result of an action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The container was created.
    Created(ObservedContainer),
    /// The container was started.
    Started,
    /// The kept container was started. Holds its state right afterwards.
    Resumed(ObservedContainer),
    /// The container was stopped. Holds its observed state, or `None` if it no longer exists.
    Stopped(Option<ObservedContainer>),
    /// These containers were removed.
    Removed(Vec<String>),
    /// The claims were persisted. Holds the replica's complete, updated volume locations.
    Claimed(ReplicaVolumes),
    /// Holds whether each port that has answered accepts connections, and the published ones that
    /// are open only on the container's loopback address.
    Connected(BTreeMap<u16, bool>, std::collections::BTreeSet<u16>),
    /// The action succeeded.
    Done,
    /// The action failed.
    Failed(ActionError),
}
