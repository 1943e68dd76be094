//! Alerts and test notifications.

use axum::extract::State;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{AlertList, AlertTest};

use crate::{
    api::Api,
    extract::{Json, ReadControl},
    respond::Failure,
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Json<AlertList>, Failure> {
    let list = control.alerts().await?;
    Ok(Json(AlertList { notes: control.admin().notes(), ..list }))
}

pub(super) async fn test(State(api): State<Api>) -> Result<Json<AlertTest>, Failure> {
    Ok(Json(api.runtime.alerts.test().await?))
}

pub(super) async fn problems(
    State(api): State<Api>,
    control: ReadControl,
) -> Result<Json<AlertList>, Failure> {
    let Json(list) = list(control).await?;
    Ok(Json(AlertList { items: api.runtime.alerts.problems().await?, ..list }))
}
