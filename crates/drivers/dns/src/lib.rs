//! A node's DNS server: authoritative for cluster names, and a caching forwarder for all others.
//!
//! A [`ZoneBuilder`] collects ready replicas and nodes into a [`Zone`] with pre-encoded records, or
//! into a [`ZonePart`] of one, so that the cost of an update depends only on what changed. A [`Server`]
//! serves the zone over UDP and TCP on addresses that can change at runtime. Start reading at
//! `zone.rs` and `server.rs`; the path of a query is in `server/handler.rs`.
//!
//! Ordinary queries take a fast path: `wire.rs` parses them and `answer.rs` assembles the response.
//! Unusual ones are parsed by hickory (`slow_path.rs`).

mod access;
mod answer;
mod cache;
mod error;
mod forward;
#[cfg(test)]
mod fuzz;
mod host;
mod name;
mod options;
mod reply;
mod server;
mod slow_path;
mod stats;
mod wire;
mod zone;

pub use error::{ListenError, StartError};
pub use forward::UpstreamStats;
pub use host::HostResolver;
pub use name::NameError;
pub use options::{CacheOptions, ForwardOptions, Options, TcpOptions};
pub use server::Server;
pub use stats::Stats;
pub use zone::{
    ClientContainer, DEFAULT_DOMAIN, Port, Protocol, Replica, SVC_LABEL, Zone, ZoneBuilder,
    ZonePart, headless_name, replica_name, search_domains,
};
