//! Actions on a whole project.

use axum::extract::State;
use smr_wire::{ProjectActionRequest, ProjectBackupList, ProjectPlan};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::Failure,
};

pub(super) async fn act(
    State(api): State<Api>,
    caller: Caller,
    Path(name): Path<String>,
    Json(request): Json<ProjectActionRequest>,
) -> Result<Json<ProjectPlan>, Failure> {
    Ok(Json(api.control.projects().act(&name, &request, &caller.actor()).await?))
}

pub(super) async fn backups(
    ReadControl(control): ReadControl,
    Path(name): Path<String>,
) -> Result<Json<ProjectBackupList>, Failure> {
    Ok(Json(control.data().project_backups(&name).await?))
}
