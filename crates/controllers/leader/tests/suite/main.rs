//! The controllers on real stores, with fake nodes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod consensus;
mod encryption;
mod leaving;
mod nodes;
mod placing;
mod projects;
mod rollouts;
mod service_addresses;
mod support;
