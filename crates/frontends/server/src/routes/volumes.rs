//! Volumes that pin replicas to nodes.

use axum::{extract::State, response::Response};
use http::StatusCode;
use serde::Deserialize;
use smr_wire::{VolumeForget, VolumePlace};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::{Failure, json},
};

/// Path parameters that identify the replica that owns the volumes.
#[derive(Debug, Deserialize)]
pub(super) struct ReplicaPath {
    group: String,
    replica: String,
}

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.volumes().await?))
}

pub(super) async fn place(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<VolumePlace>,
) -> Result<Response, Failure> {
    let actor = caller.actor();
    let done = api.control.place_volume(&request.volume, &request.node, &actor);
    Ok(json(StatusCode::OK, &done.await?))
}

pub(super) async fn forget(
    State(api): State<Api>,
    caller: Caller,
    Path(ReplicaPath { group, replica }): Path<ReplicaPath>,
    Query(query): Query<VolumeForget>,
) -> Result<Response, Failure> {
    let actor = caller.actor();
    let done = api.control.forget_volumes(&group, &replica, query.volume.as_deref(), &actor);
    Ok(json(StatusCode::OK, &done.await?))
}
