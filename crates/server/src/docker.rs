//! Docker's API on the port of the control API, with the same checks of certificate and origin.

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
    /// The engines, for files, ports and fast logs.
    pub engines: Option<Arc<dyn EngineRelay>>,
    /// Docker's API, unless it is disabled.
    pub docker: Option<Arc<dyn DockerHandler>>,
    /// Has the member with the given id probe a host.
    pub reach: Option<Arc<ForwardReach>>,
}

type ForwardReach =
    dyn Fn(u64, ReachRequest) -> BoxFuture<'static, Result<ReachResponse, ApiError>> + Send + Sync;

/// Docker's API. It authorizes and counts its requests itself.
pub trait DockerHandler: Send + Sync {
    /// Returns whether the path belongs to Docker's API.
    fn serves(&self, path: &str) -> bool;

    /// Answers a request. Its streams end when `ended` resolves, with that reason.
    fn handle(
        &self,
        actor: Actor,
        request: http::Request<RelayBody>,
        ended: BoxFuture<'static, String>,
    ) -> BoxFuture<'_, http::Response<RelayBody>>;
}

/// Answers requests for Docker's paths, and passes on all others.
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
