//! Scheduled jobs, and operations on data.

use axum::extract::State;
use smr_model::JobKey;
use smr_wire::{
    DataRequest, JobHistory, JobList, JobRequest, JobResponse, OperationList, OperationView,
    ProjectDataRequest,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::Failure,
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Json<JobList>, Failure> {
    Ok(Json(control.data().jobs().await?))
}

pub(super) async fn get(
    ReadControl(control): ReadControl,
    Path(key): Path<JobKey>,
) -> Result<Json<JobHistory>, Failure> {
    Ok(Json(control.data().job_history(&key).await?))
}

pub(super) async fn change(
    State(api): State<Api>,
    caller: Caller,
    Path(key): Path<JobKey>,
    Json(request): Json<JobRequest>,
) -> Result<Json<JobResponse>, Failure> {
    Ok(Json(api.control.data().change_job(&key, request.action, &caller.actor()).await?))
}

pub(super) async fn operations(
    ReadControl(control): ReadControl,
) -> Result<Json<OperationList>, Failure> {
    Ok(Json(control.data().operations().await?))
}

pub(super) async fn start_operation(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<DataRequest>,
) -> Result<Json<OperationView>, Failure> {
    let replica = smr_model::ReplicaKey::new(&request.group, &request.name, request.index);
    Ok(Json(api.control.data().start_operation(&replica, &request, &caller.actor()).await?))
}

pub(super) async fn start_project_operation(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<ProjectDataRequest>,
) -> Result<Json<OperationList>, Failure> {
    Ok(Json(api.control.data().start_project_operation(&request, &caller.actor()).await?))
}
