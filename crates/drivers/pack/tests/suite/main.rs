//! Reading packs and Compose projects from disk.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod compose;
mod generated;
mod project_files;
