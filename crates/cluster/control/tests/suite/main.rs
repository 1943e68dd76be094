//! The control plane on real stores.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod builds;
mod cluster;
mod combined_watch;
mod credentials;
mod dashboard;
mod explain;
mod generations;
mod ground;
mod hazards;
mod ingress;
mod keys;
mod members;
mod networks;
mod objects;
mod project_data;
mod project_names;
mod project_rollbacks;
mod quorum;
mod reflector;
mod release_pairs;
mod releases;
mod shared;
mod streams;
mod support;
mod update;
mod users;
mod variables;
mod workers;
