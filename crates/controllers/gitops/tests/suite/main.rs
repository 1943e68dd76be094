//! GitOps tests with real Git servers, a real registry and a real store, but no containers.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

mod compose;
mod histories;
mod isolation;
mod losses;
mod manifests;
mod packs;
mod project_data;
mod registry;
mod removal;
mod retries;
mod rollbacks;
mod support;
mod trouble;
mod variables;
