//! Problems, alerts and their receivers.

use axum::extract::State;
use serde::Deserialize;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{
    AlertList, AlertTest, ApiError, Code, ReceiverChanged, ReceiverQuery, ReceiverSpec,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::Failure,
};

#[derive(Debug, Deserialize)]
pub(super) struct ReceiverPath {
    name: String,
}

pub(super) async fn list(
    State(api): State<Api>,
    ReadControl(control): ReadControl,
) -> Result<Json<AlertList>, Failure> {
    let list = control.events().alerts().await?;
    let unnotified = api.runtime.alerts.unnotified(&list.receivers);
    let unreleased_variables = control.projects().unreleased_variables();
    Ok(Json(AlertList { notes: control.admin().notes(), unreleased_variables, unnotified, ..list }))
}

pub(super) async fn test(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<AlertTest>, Failure> {
    let mut test = api.runtime.alerts.test().await?;
    // A node forwards a user's request, and then decides by that user's role.
    if !caller.role().may_admin() && !caller.role().is_node() {
        test.answers.iter_mut().for_each(|answer| answer.text.clear());
    }
    Ok(Json(test))
}

pub(super) async fn problems(
    State(api): State<Api>,
    control: ReadControl,
    Query(query): Query<smr_wire::GroupQuery>,
) -> Result<Json<AlertList>, Failure> {
    let Json(list) = list(State(api.clone()), control).await?;
    let items = api.runtime.alerts.problems(query.group.as_deref()).await?;
    Ok(Json(AlertList { items, ..list }))
}

pub(super) async fn survival(
    ReadControl(control): ReadControl,
    Query(query): Query<smr_wire::GroupQuery>,
) -> Result<Json<smr_wire::SurvivalList>, Failure> {
    let mut list = control.replicas().survival().await?;
    list.items.retain(|it| it.risks.iter().any(|risk| query.includes(&risk.service.group)));
    Ok(Json(list))
}

pub(super) async fn put_receiver(
    State(api): State<Api>,
    Path(path): Path<ReceiverPath>,
    Query(query): Query<ReceiverQuery>,
    Json(spec): Json<ReceiverSpec>,
) -> Result<Json<ReceiverChanged>, Failure> {
    Ok(Json(api.runtime.alerts.add(&path.name, spec, !query.skip_test).await?))
}

pub(super) async fn delete_receiver(
    State(api): State<Api>,
    Path(ReceiverPath { name }): Path<ReceiverPath>,
) -> Result<Json<ReceiverChanged>, Failure> {
    if api.control.events().delete_receiver(&name).await? {
        return Ok(Json(ReceiverChanged { name, existed: true, answer: None }));
    }

    let message = format!("the cluster stores no alert receiver `{name}`");
    let hint =
        "`smrctl alerts` lists the receivers; one in `smr.toml` is removed by editing that file";
    Err(ApiError::new(Code::NotFound, message).hint(hint).into())
}
