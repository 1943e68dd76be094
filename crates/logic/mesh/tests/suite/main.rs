//! Properties of the decisions about the network between nodes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod isolated;
mod properties;
mod rotation;
mod services;
