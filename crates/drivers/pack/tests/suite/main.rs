//! Reading packs and Compose projects from disk.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod compose;
mod generated;
mod large_files;
mod project_files;
