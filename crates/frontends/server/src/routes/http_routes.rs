//! HTTP routes, their certificates and the ACME settings.

use axum::extract::State;
use jiff::Timestamp;
use serde::Deserialize;
use smr_wire::{AcmeSettings, AcmeSettingsPatch, GroupQuery, RouteList, RouteRenewal, WebRoot};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::Failure,
};

/// Path parameter that identifies the host of a route.
#[derive(Debug, Deserialize)]
pub(super) struct HostPath {
    host: String,
}

pub(super) async fn list(
    ReadControl(control): ReadControl,
    Query(query): Query<GroupQuery>,
) -> Result<Json<RouteList>, Failure> {
    let mut list = smr_certificates::list_routes(&control, Timestamp::now()).await?;
    list.items.retain(|it| query.includes(&it.object.group));
    Ok(Json(list))
}

pub(super) async fn renew(
    State(api): State<Api>,
    Path(path): Path<HostPath>,
) -> Result<Json<RouteRenewal>, Failure> {
    Ok(Json(smr_certificates::request_renewal(&api.control, &path.host).await?))
}

pub(super) async fn web_root(ReadControl(control): ReadControl) -> Result<Json<WebRoot>, Failure> {
    Ok(Json(smr_certificates::web_root(&control).await?))
}

pub(super) async fn settings(
    ReadControl(control): ReadControl,
) -> Result<Json<AcmeSettings>, Failure> {
    Ok(Json(smr_certificates::acme_settings(&control).await?))
}

pub(super) async fn patch_settings(
    State(api): State<Api>,
    caller: Caller,
    Json(patch): Json<AcmeSettingsPatch>,
) -> Result<Json<AcmeSettings>, Failure> {
    let actor = caller.actor();
    let changed = smr_certificates::change_acme_settings(&api.control, &patch, &actor).await?;
    Ok(Json(changed))
}
