//! In-place upgrade of a running node's binary, with automatic rollback. Containers are unaffected.
//!
//! The new binary is on [`Trial`] until a client confirms it. If it fails to start, hangs, exits or
//! is not confirmed in time, the previous binary is restored.
//!
//! # How it works
//!
//! The node receives a file through its API, runs it to read its version, renames it over its own
//! binary and `exec`s it in the same process. `Trial` starts first in `main`, so that any later
//! failure rolls back; a marker file in the data directory does the same after a kill.
//!
//! `smrctl upgrade` drives this node by node (`smr-ctl`, `upgrade.rs`). Its `upgrade/gate.rs`
//! compares the cluster's state with that before the upgrade and decides when the next node may
//! follow.

mod binary_file;
mod program;
mod trial;

pub use program::Program;
pub use trial::Trial;
