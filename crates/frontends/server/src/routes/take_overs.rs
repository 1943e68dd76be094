//! The containers that are not the cluster's, and their move into it.

use axum::extract::State;
use smr_pki::Role;
use smr_wire::{
    ApplyQuery, Code, HandBackQuery, NeighbourList, TakeOverLease, TakeOverLeaseState,
    TakeOverRequest, TakeOverView,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, LargeJson, Path, Query, ReadControl},
    respond::Failure,
};

pub(super) async fn neighbours(State(api): State<Api>) -> Result<Json<NeighbourList>, Failure> {
    Ok(Json(NeighbourList { items: api.control.nodes().neighbours(true).await? }))
}

pub(super) async fn begin(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<ApplyQuery>,
    LargeJson(mut request): LargeJson<TakeOverRequest>,
) -> Result<Json<TakeOverView>, Failure> {
    let mut actor = caller.actor();

    // Only an administrator's request is forwarded, and only a node may say whose it is.
    if actor.role == Role::Node && !request.on_behalf_of.is_empty() {
        (actor.name, actor.role) = (request.on_behalf_of.clone(), Role::Admin);
    } else {
        request.on_behalf_of.clear();
    }
    Ok(Json(api.runtime.take_overs.begin(request, query, actor).await?))
}

pub(super) async fn find(
    ReadControl(control): ReadControl,
    Path(name): Path<String>,
) -> Result<Json<TakeOverView>, Failure> {
    control.barrier().await?;

    let missing = || Failure::new(Code::NotFound, format!("the cluster has no take-over `{name}`"));
    Ok(Json(control.projects().take_over(&name)?.ok_or_else(missing)?.0.view()))
}

pub(super) async fn hand_back(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path<String>,
    Query(query): Query<HandBackQuery>,
) -> Result<Json<TakeOverView>, Failure> {
    Ok(Json(api.runtime.take_overs.hand_back(&name, query.dry_run, caller.actor()).await?))
}

pub(super) async fn renew_lease(
    State(api): State<Api>,
    LargeJson(lease): LargeJson<TakeOverLease>,
) -> Result<Json<TakeOverLeaseState>, Failure> {
    Ok(Json(api.runtime.take_overs.renew_lease(lease).await?))
}
