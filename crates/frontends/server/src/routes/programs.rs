//! Node binaries: inspecting and upgrading them.

use axum::{body::Body, extract::State, response::Response};
use futures_util::StreamExt as _;
use http::{HeaderValue, StatusCode, header};
use serde::Deserialize;
use smr_wire::{ApiError, Code, ProgramInfo, ProgramQuery, TrialEnd};
use tokio_util::io::ReaderStream;

use super::cluster::NodePath;
use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query},
    respond::{Failure, typed},
};

/// Path parameters with a node and the outcome of its upgrade trial.
#[derive(Debug, Deserialize)]
pub(super) struct TrialPath {
    node: String,
    end: TrialEnd,
}

/// Resolves the target node's ID. A request forwarded by a node must be for this node; it is never
/// forwarded twice.
fn target(api: &Api, caller: &Caller, node: &str) -> Result<u64, Failure> {
    let id = api.control.nodes().find_member(node)?.id;
    if caller.role().is_node() && id != api.control.node_id() {
        let message = format!("this node is not `{node}`");
        return Err(Failure::new(Code::Conflict, message).hint("try again"));
    }
    Ok(id)
}

pub(super) async fn get(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NodePath>,
) -> Result<Json<ProgramInfo>, Failure> {
    let id = target(&api, &caller, &path.node)?;
    Ok(Json(api.runtime.programs.program(id).await?))
}

pub(super) async fn file(caller: Caller) -> Result<Response, Failure> {
    let failed =
        |error| Failure::new(Code::Internal, format!("cannot read the running binary: {error}"));
    // The file at the binary's path may already be another version.
    let file = tokio::fs::File::open("/proc/self/exe").await.map_err(failed)?;
    let size = file.metadata().await.map_err(failed)?.len();
    // Truncate the download if the caller loses access; the client detects this from
    // `Content-Length`.
    let access_lost = Box::pin(async move { caller.invalidated().await });
    let chunks = ReaderStream::with_capacity(file, 256 * 1024).take_until(access_lost);
    let mut response = typed(StatusCode::OK, "application/octet-stream", Body::from_stream(chunks));
    response.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(size));
    Ok(response)
}

pub(super) async fn put(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NodePath>,
    Query(query): Query<ProgramQuery>,
    body: Body,
) -> Result<Json<ProgramInfo>, Failure> {
    let id = target(&api, &caller, &path.node)?;
    let actor = caller.actor();
    tracing::info!(node = %path.node, by = %actor.name, sha256 = %query.sha256, "receiving a new binary for a node");
    // Truncate the upload if the caller loses access.
    let access_lost = Box::pin(async move { caller.invalidated().await });
    let chunks = body.into_data_stream();
    let chunks = chunks.take_until(access_lost).map(|chunk| {
        chunk.map_err(|error| {
            ApiError::new(Code::BadRequest, format!("failed to receive the binary: {error}"))
        })
    });
    Ok(Json(api.runtime.programs.put_program(id, &query, chunks.boxed()).await?))
}

pub(super) async fn end(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<TrialPath>,
) -> Result<Json<ProgramInfo>, Failure> {
    let id = target(&api, &caller, &path.node)?;
    Ok(Json(api.runtime.programs.end_trial(id, path.end).await?))
}
