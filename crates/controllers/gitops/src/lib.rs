//! GitOps: keeps the stored objects in sync with the definitions in a repository.
//!
//! Start reading at [`Gitops`]. On the leader, `controller.rs` schedules the repositories and
//! `reconcile.rs` reconciles one: it fetches, reads the definitions (`definitions.rs`), compares
//! them with the stored objects (`compare.rs`, pure) and applies the differences. Unchanged files
//! and objects are skipped (`parse_cache.rs`, `comparison_cache.rs`). Progress is persisted as a `GitopsStatus`,
//! so a new leader continues where the previous one stopped.
//!
//! Any node can edit a definition in its repository (`commit.rs`) or apply packs that a client has
//! pulled (`apply_packs.rs`). `manifests.rs` keeps a node's local directory applied. Repositories
//! and directories share their planning logic (`plan.rs`).
//!
//! Not here: Git itself (`smr-git`), registries (`smr-registry`), the pack format (`smr-pack`),
//! ownership (`smr-planning`), transactions (`smr-control`).
//!
//! Invariants: a commit with an error changes nothing; objects of other owners are never touched;
//! volumes are never pruned; a pack that violates any node's signature policy changes nothing; no
//! secret appears in a status, event or log line. Untrusted input is read only through
//! `guarded_work.rs`, which enforces a timeout.

mod apply_packs;
mod cache_dirs;
mod commit;
mod compare;
mod comparison_cache;
mod controller;
mod definitions;
mod edit;
mod encrypted;
mod failure;
mod fetch;
mod gitops;
mod guarded_work;
mod held;
mod inventory;
mod large_files;
mod manifests;
mod pack_source;
mod parse_cache;
mod plan;
mod project_data;
mod reconcile;
mod schedule;
mod signature_policy;
mod source;
mod stored;
mod translation_drift;
mod variables;

pub use gitops::{Gitops, Options};
pub use manifests::keep_manifests;
