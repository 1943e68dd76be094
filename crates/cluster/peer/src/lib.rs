//! Node-to-node communication: HTTP/2 over mutual TLS with node certificates.
//!
//! [`Peers`] is the client. It carries store RPCs ([`smr_store::Transport`]), pings, probes,
//! certificate renewals and proxied user requests. [`Listener`] is the server, which dispatches to
//! a [`Service`]. Start reading at `peers.rs` and `listener.rs`.
//!
//! There are four connections per peer, to avoid head-of-line blocking: one for consensus and
//! pings, one for snapshots, one for other calls and one for proxied user requests.
//! The first two run on their own threads at both ends, see [`Peers::with_consensus_runtime`].
//! Calls to a peer that is down fail immediately; it is redialed after a short backoff, or as soon
//! as it makes contact.
//!
//! This crate makes no cluster decisions: [`Service::membership`] decides which nodes are members,
//! and the leader decides which are down.

mod body;
mod caller;
mod connection;
mod dial;
mod error;
mod instrumented_stream;
mod listener;
mod message;
mod peers;
mod protocol;
mod service;
mod stats;
mod tls;

pub use body::{Body, BoxError, full};
pub use caller::Caller;
pub use dial::{ClientTls, OverlayAddresses};
pub use error::{Alert, PeerError, Refusal};
pub use listener::{Api, Limits, ListenError, Listener, ListenerConfig, ServerTls};
pub use message::{
    Announcement, EnrolAnswer, EnrolRequest, OnBehalfOf, Ping, Pong, ProbeResult, RegisterRequest,
    Run,
};
pub use peers::{Download, ImageStream, Peers, PeersConfig, RemovalClaim, Timeouts};
pub use protocol::PROTOCOL;
pub use service::{Membership, Service, ServiceError};
pub use stats::PeerStats;
pub use tls::tls;
