//! The API server over real connections.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod access;
mod cluster;
mod http_routes;
mod quotas;
mod requests;
mod shut_out;
mod support;
