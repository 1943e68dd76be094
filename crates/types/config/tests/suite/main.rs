//! Reading `smr.toml`, and the files that are generated from its keys.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod bad_files;
mod good_files;
mod nixos;
mod reference;
