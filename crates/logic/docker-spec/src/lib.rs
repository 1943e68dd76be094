//! Converts between the JSON of Docker's API and the cluster's definitions and statuses.
//!
//! Start reading at [`identity`], which maps Docker containers to cluster objects. This crate does
//! no I/O; routes and streams are in `smr-docker-api`.

pub mod create;
pub mod event;
mod filters;
pub mod identity;
pub mod images;
pub mod lifecycle;
pub mod network;
mod query;
pub mod request;
pub mod resource;
pub mod show;
pub mod stored_request;
mod version;
pub mod volume;

pub use filters::Filters;
pub use query::Query;
pub use smr_compose::escape_template;
pub use version::ApiVersion;

/// An invalid request. The text is shown to the user, in Docker's wording where scripts rely on it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidRequest(pub String);
