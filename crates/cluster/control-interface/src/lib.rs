//! What the object API shares with its frontends: the caller of an operation ([`Actor`]), its
//! errors ([`Error`]), and the operations that a node answers without the keyspace ([`Runtime`],
//! [`EngineRelay`]).
//!
//! Start reading at [`Runtime`]. `smr-control` exports all of this again, so no other crate depends
//! on this one.
//!
//! Not here: any implementation (`smr-control`, `smr-runtime`).
//!
//! Invariants: every error has a code of the control API.

mod actor;
mod engine_relay;
mod error;
mod runtime;

pub use actor::Actor;
pub use engine_relay::{
    EngineRelay, PORT_TUNNEL_PATH, RelayBody, RelayChunks, RelayError, TUNNEL, TUNNEL_BODY_LENGTH,
    multiplexed_frame, whole_frames,
};
pub use error::{ClusterError, Error, LinkProblem, TokenProblem};
pub use runtime::{
    AlertReceivers, Backups, ExecInput, ExecOutput, ExecSession, Images, LogChunk, NetworkControl,
    NodeState, Programs, ReplicaStreams, Repositories, ResourceUsage, Runtime,
};
