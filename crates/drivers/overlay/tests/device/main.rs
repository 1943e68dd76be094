//! Tests of the device with real interfaces in separate network namespaces. They need root.
#![allow(clippy::unwrap_used, reason = "in tests a panic with its place is what is wanted")]

mod foreign;
mod keys;
mod lab;
mod link;
mod scale;
mod traffic;
