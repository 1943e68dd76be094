//! Code shared by `smr`, `smrctl` and `smrmgr`: argument definitions ([`args`]), settings from
//! flags and the environment ([`settings`]), printing ([`output`]) and errors ([`error`]).
//!
//! Start reading at `args.rs`. The commands are implemented in `ctl` (for a cluster) and `cli` (for
//! the local node).
#![allow(
    clippy::match_bool,
    reason = "a `match` with two short arms is easier to read than `if` and `else`"
)]

pub mod archive;
pub mod args;
pub mod complete;
pub mod error;
pub mod failover;
pub mod outcome;
pub mod output;
pub mod prepare;
pub mod prompt;
pub mod settings;
pub mod temp_dir;
