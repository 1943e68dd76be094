//! Parsing, validating and comparing definitions.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_input;
mod diff;
mod explain;
mod features;
mod meant;
mod ports;
mod properties;
mod samples;
