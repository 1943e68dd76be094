//! Changes to the container network.

use axum::{extract::State, response::Response};
use http::StatusCode;
use smr_wire::{KeyRotationRequest, NetworkChange, NetworkRange};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Query},
    respond::{Failure, json},
};

pub(super) async fn fit(
    State(api): State<Api>,
    Query(range): Query<NetworkRange>,
) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &api.runtime.network.check_range(&range).await?))
}

pub(super) async fn change(
    State(api): State<Api>,
    caller: Caller,
    Json(change): Json<NetworkChange>,
) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &api.runtime.network.change(&change, &caller.actor()).await?))
}

pub(super) async fn rotate_keys(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<KeyRotationRequest>,
) -> Result<Response, Failure> {
    Ok(json(
        StatusCode::OK,
        &api.control.network().request_key_rotation(&request, &caller.actor()).await?,
    ))
}
