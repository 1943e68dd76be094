//! The Docker driver and the in-memory engine.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conformance;
mod faults;
mod memory;
