//! The dashboard's server and pages.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod lint;
mod modules;
mod types;
