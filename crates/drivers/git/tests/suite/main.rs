//! The Git client against real repositories and servers.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod hosts;
mod limits;
mod random_trees;
mod servers;
mod support;
