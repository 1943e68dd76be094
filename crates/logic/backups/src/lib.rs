//! What to ask of restic, and what its answers mean. Start at [`Coverage`], [`Repository`] and [`Listing`].
//!
//! Out of scope: when a backup runs (`smr-jobs`), and running restic (`smr-agent`).
//!
//! Invariants: only a snapshot with the tag `complete` counts as a backup, and it gets that tag last.
//! Retention touches only the snapshots of one replica of one object of one cluster. A restore
//! changes nothing that its snapshot has left out, except single excluded files.

mod cleanup;
mod coverage;
mod dump_digest;
mod listing;
mod output;
mod patterns;
mod project;
mod repository;
mod staging;
#[cfg(test)]
mod tests;
mod unsettled;

pub use cleanup::Cleanup;
pub use coverage::Coverage;
pub use dump_digest::DumpDigest;
pub use listing::{ListedSnapshot, Listing, choose};
pub use output::{Line, Status};
pub use project::{BackupPart, Consistency, ProjectBackup, ProjectListing, other_image_warning};
pub use repository::{
    CACHE, DUMP, Exit, OUTGROWN, Repository, SETUP, Series, SnapshotKind, VERIFY, WRITTEN,
    data_path, written_arguments,
};
pub use staging::{
    MEASURE, SCRATCH, STAGED, Space, Usage, has_public_listener, have_common_files,
    is_configuration,
};
pub use unsettled::Unsettled;
