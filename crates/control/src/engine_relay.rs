//! Access to the engine of any node, for requests that are passed on instead of interpreted.

use async_trait::async_trait;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use smr_wire::ApiError;

use crate::Actor;

/// The streaming body of a relayed request or response.
pub type RelayBody = UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// The engines of all nodes.
#[async_trait]
pub trait EngineRelay: Send + Sync {
    /// Sends a request of Docker's API to the engine of `node` and returns its response, including
    /// the engine's errors. Both bodies are streamed, and the caller may upgrade the response.
    ///
    /// The caller has authorized the request, and has checked that it concerns a container of the
    /// cluster. Fails if the node or its engine is unreachable.
    async fn send(
        &self,
        node: u64,
        actor: &Actor,
        request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, ApiError>;
}
