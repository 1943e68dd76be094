//! Decrypting files written by `sops`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod altered;
mod files;
mod flat;
mod forms;
mod support;
