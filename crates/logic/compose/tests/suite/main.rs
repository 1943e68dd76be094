//! Reading Compose projects.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod builds;
mod deployed;
mod fields;
mod limits;
mod logins;
mod mistakes;
mod projects;
mod routes;
mod services;
mod variables;
