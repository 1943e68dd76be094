//! Repositories on real Git servers and packs in a real registry, over a real store, without containers.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod compose;
mod histories;
mod isolation;
mod manifests;
mod packs;
mod registry;
mod removal;
mod retries;
mod support;
mod trouble;
