//! Cluster administration: joining, registering and removing nodes, join tokens, certificates, CAs,
//! dashboard links and settings.
//!
//! Start reading at [`ClusterAdmin`], then `join.rs`.
//!
//! Not here: reading members, node views and settings, and the error types (`smr-control`); roles
//! and HTTP (`smr-server`); cryptography (`smr-pki`). The tests that need a store share the fixtures
//! of `smr-control` and are in `crates/cluster/control/tests/suite/`.
//!
//! Invariants: each change is one transaction that compares the records it was based on; expiry is
//! judged by the time that the caller passes in; a node id is never reused.

mod addresses;
mod admin;
mod authorities;
mod certificates;
mod credentials;
mod dashboard_links;
mod data_key;
mod expiry;
mod force_new_cluster;
mod forks;
mod join;
mod machine_access;
mod nodes;
mod registration;
mod revocation;
mod settings;
mod shutdown;
mod swarm;
mod tokens;
mod user_renewal;
mod workers;

pub use admin::{ClusterAdmin, ControlExt};
pub use data_key::open_retired_keys;
pub use nodes::RemovedNode;
pub use registration::{MemberFacts, Registration, RegistrationRefused};
pub use swarm::SwarmRecord;
pub use workers::{Conversion, Exposure, Obstacle};
