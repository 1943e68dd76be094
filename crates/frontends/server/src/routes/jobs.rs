//! Scheduled jobs.

use axum::extract::State;
use smr_model::JobKey;
use smr_operations::Operations;
use smr_wire::{JobHistory, JobList, JobRequest, JobResponse};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::Failure,
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Json<JobList>, Failure> {
    Ok(Json(Operations(&control).jobs().await?))
}

pub(super) async fn get(
    ReadControl(control): ReadControl,
    Path(key): Path<JobKey>,
) -> Result<Json<JobHistory>, Failure> {
    Ok(Json(Operations(&control).job_history(&key).await?))
}

pub(super) async fn change(
    State(api): State<Api>,
    caller: Caller,
    Path(key): Path<JobKey>,
    Json(request): Json<JobRequest>,
) -> Result<Json<JobResponse>, Failure> {
    Ok(Json(Operations(&api.control).change_job(&key, request.action, &caller.actor()).await?))
}
