//! The feed between a manager and its restricted workers.
//!
//! On a manager, the [`Dispatcher`] sends each of its workers the rows that `smr-projection` selects,
//! and carries out their requests. On a worker, the [`Link`] keeps one feed open, applies it to the
//! mirror, and forwards writes. A manager stores nothing about a worker, so any other can take over.
//!
//! Out of scope: what a worker may read and write (`smr-projection`), and who is a worker
//! (`smr-cluster-admin`).
//!
//! Invariants: the mirror never goes back to an earlier revision; after a recovery, it is replaced. A change is in the mirror's file
//! before any controller sees it. The cluster's data key never reaches a worker.

mod dispatcher;
mod keys;
mod link;
mod mirror_file;
mod protocol;
mod reencryption;
#[cfg(test)]
mod tests;

pub use dispatcher::Dispatcher;
pub use keys::MirrorKeys;
pub use link::{FeedEnd, Link, LinkOptions, fetch_data_keys};
pub use mirror_file::MirrorFile;
pub use reencryption::reencrypt;
