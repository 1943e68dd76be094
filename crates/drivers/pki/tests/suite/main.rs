//! Certificates, contexts and TLS handshakes.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod contexts;
mod files;
mod peers;
mod rotation;
mod support;
mod tls;
