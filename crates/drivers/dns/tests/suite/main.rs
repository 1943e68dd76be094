//! The resolver over real sockets.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod forwarding;
mod serving;
mod short_names;
mod support;
