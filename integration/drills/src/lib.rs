//! Drills: seeded sequences of what an operator does to a cluster, run on real nodes.
//!
//! The judge knows only what a user knows: the commands that ran, their results, and what the
//! engines and applications answer. `docs/dev/drills.md` explains how to run, read and extend them.
//!
//! Start reading at [`Sequence`], then `run.rs`.

#![expect(clippy::print_stdout, reason = "the report is printed to the terminal")]

mod applications;
mod campaign;
mod coverage;
mod drill;
mod generate;
mod hosts;
mod judge;
mod operations;
mod operator;
mod project;
mod registry;
mod run;
mod sequence;
mod setup;
mod shrink;
mod soak;
mod swarm;
mod ways;

#[cfg(test)]
mod tests;

pub use campaign::Campaign;
pub use hosts::Engines;
pub use sequence::Sequence;

/// The seeds up to this one contain every pair and combination of operations.
pub const DEFAULT_SEEDS: u64 = 500;
