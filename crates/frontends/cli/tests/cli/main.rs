//! End-to-end tests of the command line, from arguments to output and exit code, without a cluster.
#![allow(clippy::unwrap_used, reason = "in tests a panic with its place is what is wanted")]

mod arguments;
mod cluster;
mod contexts;
mod downloads;
mod fake;
mod input;
mod losses;
mod manager;
mod names;
mod node;
mod packs;
mod projects;
mod reference;
mod registry;
mod removal;
mod run;
mod upgrade;
mod variables;
