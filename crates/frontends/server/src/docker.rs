//! Serves Docker's API on the control API's port, with the same certificate and origin checks.

use std::sync::Arc;

use axum::{
    body::Body,
    extract::{Request, State},
    middleware::Next,
    response::Response,
};
use futures_util::{FutureExt as _, future::BoxFuture};
use http::StatusCode;
use http_body_util::BodyExt as _;
use smr_control::{Actor, EngineRelay, RelayBody};
use smr_wire::{ApiError, ReachRequest, ReachResponse};

use crate::{
    api::Api,
    respond::{Failure, json},
    router::admit,
};

/// The parts of the server that need other nodes or their engines.
#[derive(Clone, Default)]
pub struct Relays {
    /// The engines, for copying files, forwarding ports and streaming logs without decoding.
    pub engines: Option<Arc<dyn EngineRelay>>,
    /// Docker's API, unless it is disabled.
    pub docker: Option<Arc<dyn DockerHandler>>,
    /// Forwards a host probe to the member with the given id.
    pub reach: Option<Arc<ForwardReach>>,
}

type ForwardReach =
    dyn Fn(u64, ReachRequest) -> BoxFuture<'static, Result<ReachResponse, ApiError>> + Send + Sync;

/// Docker's API. It authorizes and counts its requests itself.
pub trait DockerHandler: Send + Sync {
    /// Returns whether the path belongs to Docker's API.
    fn serves(&self, path: &str) -> bool;

    /// Handles a request. When `ended` resolves, the request's streams end with the returned
    /// reason.
    fn handle(
        &self,
        actor: Actor,
        request: http::Request<RelayBody>,
        ended: BoxFuture<'static, String>,
    ) -> BoxFuture<'_, http::Response<RelayBody>>;
}

/// Handles requests for Docker's paths, and passes all others to the next layer.
pub(crate) async fn serve(State(api): State<Api>, request: Request, next: Next) -> Response {
    let Some(docker) = api.relays.docker.as_ref().filter(|it| it.serves(request.uri().path()))
    else {
        return next.run(request).await;
    };
    let caller = match admit(&request, api.config.revoked.clone()) {
        Ok(caller) => caller,
        // Docker clients cannot read the error envelope of the control API.
        Err(Failure(error)) => {
            let status = StatusCode::from_u16(error.code.status()).unwrap_or(StatusCode::FORBIDDEN);
            return json(status, &serde_json::json!({ "message": error.message }));
        }
    };
    let (actor, ended) = (caller.actor(), api.stream_end(caller).reason().boxed());
    let request = request.map(|body| body.map_err(Into::into).boxed_unsync());
    docker.handle(actor, request, ended).await.map(Body::new)
}
