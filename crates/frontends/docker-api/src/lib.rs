//! Docker's API for the whole cluster, so that the unmodified `docker` command can manage it.
//!
//! Start reading at [`DockerApi::handle`] and the route tables that it searches. Lists are answered
//! from the keyspace, changes are written as objects, and streams are relayed byte for byte to the
//! engine that has the container.
//!
//! Not here: conversions between Docker's JSON and objects (`smr-docker-spec`).
//!
//! Invariants: only the cluster's containers are visible; every route declares its required role;
//! every document that a viewer gets has passed the projection.

mod api;
mod call;
mod container;
mod create;
mod events;
mod exec;
mod hijack;
mod ids;
mod ignored;
mod images;
mod inspect;
mod lifecycle;
mod mounted_sockets;
mod networks;
mod nodes;
mod projection;
mod put_files;
mod relay;
mod reply;
mod request_body;
mod route;
mod router;
mod secrets;
mod services;
mod socket;
mod socket_file;
mod stream_end;
mod streams;
mod swarm;
mod swarm_objects;
mod system;
mod tasks;
mod unsupported;
mod volumes;
mod worker;

pub use api::DockerApi;
pub use ignored::{report_ignored, swarm_settings};
pub use mounted_sockets::{MountedListener, MountedSockets};
pub use socket::{IDLE_TIMEOUT, SocketServer};
pub use socket_file::SocketFile;
pub use swarm::{
    SwarmHost,
    membership::{Connection, MembershipChange, MembershipRequest},
};
