//! What to ask of restic, and what its answers mean. Start at [`Repository`] and [`Listing`].
//!
//! Out of scope: when a backup runs (`smr-jobs`), and running restic (`smr-agent`).
//!
//! Invariants: only a snapshot with the tag `complete` counts as a backup, and it gets that tag last.
//! Retention touches only the snapshots of one replica of one object of one cluster.

mod listing;
mod output;
mod repository;
#[cfg(test)]
mod tests;
mod unsettled;

pub use listing::{ListedSnapshot, Listing, choose};
pub use output::{Line, Status};
pub use repository::{CACHE, DUMP, Exit, Repository, SETUP, Series, SnapshotKind, data_path};
pub use unsettled::Unsettled;
