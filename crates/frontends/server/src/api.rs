//! The state that all handlers share.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use http::request::Parts;
use smr_control::{Control, Runtime};
use tokio_util::sync::CancellationToken;

use crate::{
    Relays, ServerConfig,
    caller::{Caller, StreamEnd, unauthenticated},
    respond::Failure,
};

/// The state shared by all handlers.
#[derive(Clone)]
pub(crate) struct Api(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) control: Control,
    pub(crate) runtime: Runtime,
    pub(crate) relays: Relays,
    pub(crate) config: ServerConfig,
    /// Joins wait here. Concurrent ones would all choose the same id, and all but one would start over.
    pub(crate) join_queue: tokio::sync::Mutex<()>,
    /// Ends streams when the server stops.
    pub(crate) stop: CancellationToken,
}

impl std::ops::Deref for Api {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl Api {
    /// Returns the signal that ends a caller's streams.
    pub(crate) fn stream_end(&self, caller: Caller) -> StreamEnd {
        StreamEnd::new(caller, self.stop.clone())
    }
}

impl FromRequestParts<Api> for Caller {
    type Rejection = Failure;

    async fn from_request_parts(parts: &mut Parts, _: &Api) -> Result<Self, Failure> {
        parts.extensions.get::<Self>().cloned().ok_or_else(unauthenticated)
    }
}
