//! Converts between the JSON of Swarm's API and the cluster's definitions and statuses.
//!
//! Start reading at [`identity`], which maps Swarm services, secrets and configs to cluster
//! objects. This crate does no I/O; routes are in `smr-docker-api`.

pub mod identity;
pub mod import;
pub mod node;
pub mod secret;
pub mod service;
pub mod task;
