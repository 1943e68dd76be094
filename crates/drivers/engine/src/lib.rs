//! The container engine interface, with [`DockerEngine`] for Docker's HTTP API and [`MemoryEngine`]
//! for tests and simulation.
//!
//! Start reading at [`ContainerEngine`]. This crate makes no decisions: it executes each request
//! once, with a timeout, and classifies errors by how the caller can react ([`ErrorClass`]). It
//! enforces one rule itself: it never stops or removes a container that this node did not create,
//! which it checks through the [`Ownership`] labels.

mod docker;
mod engine;
mod error;
mod image_store;
mod memory;
mod network;
mod ownership;
mod reference;
mod types;

pub use docker::{
    DockerEngine, NodeContainer, NodeContainerRequest, NodeContainerState, SocketOwner,
    SocketProvider, container_of, inspecting_images_once, is_in_memory,
};
pub use engine::{ContainerEngine, ExecControl, ExecSession, RelayBody};
pub use error::{Conflict, Error, ErrorClass, PullFailure};
pub use image_store::{Archive, ImageContent, ImageStore, PresentLayers};
pub use memory::{Call, MemoryEngine, Operation, Program};
pub use ownership::{Owner, Ownership, Role};
pub use types::{
    Channel, Chunk, Container, EXEC_OUTPUT_LIMIT, EngineEvent, EngineEventKind, EngineInfo,
    Ensured, ExecOutcome, ExecRequest, FileTransfer, Health, HealthCheck, Image, LogRequest,
    Network, NetworkOutcome, NetworkRequest, Progress, PullProgress, TerminalSize, Usage, Volume,
    VolumeFile, VolumeOutcome, VolumeRequest, no_progress,
};
