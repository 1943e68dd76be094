//! Changes to the container network.

use axum::extract::State;
use smr_wire::{
    KeyRotation, KeyRotationRequest, NetworkChange, NetworkChanged, NetworkFit, NetworkRange,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Query},
    respond::Failure,
};

pub(super) async fn fit(
    State(api): State<Api>,
    Query(range): Query<NetworkRange>,
) -> Result<Json<NetworkFit>, Failure> {
    Ok(Json(api.runtime.network.check_range(&range).await?))
}

pub(super) async fn check_route_ports(
    State(api): State<Api>,
    Query(query): Query<smr_wire::RoutePortQuery>,
) -> Result<Json<smr_wire::RoutePortCheck>, Failure> {
    Ok(Json(api.runtime.network.check_route_ports(query.local).await?))
}

pub(super) async fn change(
    State(api): State<Api>,
    caller: Caller,
    Json(change): Json<NetworkChange>,
) -> Result<Json<NetworkChanged>, Failure> {
    Ok(Json(api.runtime.network.change(&change, &caller.actor()).await?))
}

pub(super) async fn rotate_keys(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<KeyRotationRequest>,
) -> Result<Json<KeyRotation>, Failure> {
    Ok(Json(api.control.network().request_key_rotation(&request, &caller.actor()).await?))
}
