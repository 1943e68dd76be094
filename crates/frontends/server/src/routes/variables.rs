//! The stored variables of Compose projects.

use axum::extract::State;
use smr_wire::{ProjectVariables, VariablesChanged, VariablesPatch};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::Failure,
};

pub(super) async fn list(
    ReadControl(control): ReadControl,
    Path(name): Path<String>,
) -> Result<Json<ProjectVariables>, Failure> {
    Ok(Json(control.projects().variable_names(&name).await?))
}

pub(super) async fn values(
    State(api): State<Api>,
    Path(name): Path<String>,
) -> Result<Json<ProjectVariables>, Failure> {
    Ok(Json(api.control.projects().variable_values(&name).await?))
}

pub(super) async fn patch(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path<String>,
    Json(patch): Json<VariablesPatch>,
) -> Result<Json<VariablesChanged>, Failure> {
    Ok(Json(api.control.projects().patch_variables(&name, &patch, &caller.actor()).await?))
}
