//! The dashboard: a live view of a cluster in a browser.
//!
//! Start reading at [`Dashboard`]. `access` authenticates users, `allowlist` lists the control API
//! requests that pages may make, `relay` follows a cluster once for all pages, `socket` sends
//! changes to a page, `logs` merges the logs of replicas, and `assets` holds the static files.
//!
//! `smrctl dashboard` serves the pages on loopback and supplies the user's [`Contexts`]. A node
//! serves them to remote browsers ([`DashboardListener`]) and implements [`ServingNode`]. Both provide a
//! [`Cluster`].
//!
//! Invariants: no cluster data is sent without the token; a page can reach only the control API
//! routes listed in `allowlist`; the cluster is not queried unless a page is open or about to open.

mod access;
mod allowlist;
mod api_cluster;
mod assets;
mod attempts;
mod auth;
mod changes;
mod cluster;
mod guard;
mod idempotency;
mod last_lines;
mod listener;
mod log_feed;
mod logs;
mod names;
mod peer_uid;
mod polled;
mod relay;
mod server;
mod socket;
mod subject;
mod summary;
mod table;
mod upstream;

pub use access::ServingNode;
pub use api_cluster::{ApiCluster, to_api_error};
pub use cluster::{
    ApiResponse, Cluster, ClusterSession, Contexts, LogChunk, Request, RunOutput, Stream,
};
pub use listener::DashboardListener;
pub use names::Names;
pub use server::{Dashboard, Options};
pub use smr_listener::Tls;
