//! The store on real files, with one member and with several.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod cluster;
mod damage;
mod single_node;
mod soak;
