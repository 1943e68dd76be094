//! Reading Compose projects.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod limits;
mod mistakes;
mod projects;
mod routes;
mod services;
