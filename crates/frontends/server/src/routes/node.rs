//! This node: health, versions, backups, the API description.

use axum::{body::Body, extract::State, response::Response};
use futures_util::StreamExt as _;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use serde::Deserialize;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{ApiError, Code, Health, NetworkStatus, NetworkTrace, Version, routes};
use tokio_util::io::ReaderStream;

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path},
    respond::{Failure, Unchecked, typed},
};

pub(super) async fn health(State(api): State<Api>) -> (StatusCode, Json<Health>) {
    let mut health = api.runtime.node.health().await;
    health.notes.extend(api.control.admin().notes());
    health.notes.extend(api.control.data().backup_note());
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    (status, Json(health))
}

pub(super) async fn version(State(api): State<Api>) -> Json<Version> {
    Json(api.runtime.node.version())
}

pub(super) async fn backup(
    State(api): State<Api>,
    caller: Caller,
    headers: HeaderMap,
) -> Result<Response, Failure> {
    let lock = headers.get(routes::BACKUP_LOCK).map(HeaderValue::to_str).transpose();
    let lock = lock.map_err(|_| {
        ApiError::new(
            Code::BadRequest,
            format!("header `{}` is not valid text", routes::BACKUP_LOCK),
        )
    })?;
    let file = api.runtime.backups.backup(lock).await?;
    let size = file.metadata().await.map(|metadata| metadata.len());
    // Truncate the download if the caller loses access; the client detects this from
    // `Content-Length`.
    let access_lost = async move { caller.invalidated().await };
    let chunks = ReaderStream::with_capacity(file, 64 * 1024).take_until(Box::pin(access_lost));
    let body = Body::from_stream(chunks);
    let mut response = typed(StatusCode::OK, "application/octet-stream", body);
    if let Ok(size) = size {
        response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(size));
    }
    Ok(response)
}

/// Path parameter with the destination of a network trace.
#[derive(Debug, Deserialize)]
pub(super) struct HostPath {
    host: String,
}

pub(super) async fn network(State(api): State<Api>) -> Result<Json<NetworkStatus>, Failure> {
    Ok(Json(api.runtime.network.status().await?))
}

pub(super) async fn check_guards(
    State(api): State<Api>,
    Path(path): Path<HostPath>,
) -> Result<Json<smr_wire::GuardCheck>, Failure> {
    Ok(Json(api.runtime.network.check_guards(&path.host).await?))
}

pub(super) async fn trace(
    State(api): State<Api>,
    Path(path): Path<HostPath>,
) -> Result<Json<NetworkTrace>, Failure> {
    Ok(Json(api.runtime.network.trace(&path.host).await?))
}

pub(super) async fn openapi() -> Unchecked {
    // Most nodes are never asked for it.
    static DOCUMENT: std::sync::LazyLock<String> = std::sync::LazyLock::new(crate::openapi);
    Unchecked(typed(StatusCode::OK, "application/json", Body::from(DOCUMENT.as_str())))
}

pub(super) async fn connect() -> Response {
    typed(StatusCode::OK, "text/plain; charset=utf-8", Body::from("connected\n"))
}
