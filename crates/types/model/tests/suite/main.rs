//! Parsing, validating and comparing definitions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod diff;
mod disk;
mod explain;
mod features;
mod image;
mod inventory;
mod location;
mod meant;
mod options;
mod ports;
mod properties;
mod routes;
mod samples;
mod schedule;
mod start_state;
