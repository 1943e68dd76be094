//! Tests of the controller over a single-node store, with pebble on loopback as the only CA.
#![allow(clippy::unwrap_used, reason = "tests")]

mod acme;
mod local;
mod rotation;
mod support;
