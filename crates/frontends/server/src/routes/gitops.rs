//! Git repositories: sync status and actions.

use axum::extract::State;
use smr_wire::{
    Code, GitopsAction, GitopsCommit, GitopsCommitted, GitopsList, GitopsRequested, GitopsView,
    routes,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{ActionPath, Json, NamePath, Path, ReadControl},
    respond::Failure,
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Json<GitopsList>, Failure> {
    Ok(Json(control.projects().gitops(None).await?))
}

pub(super) async fn find(
    ReadControl(control): ReadControl,
    Path(path): Path<NamePath>,
) -> Result<Json<GitopsView>, Failure> {
    Ok(Json(control.projects().gitops_of(&path.group, &path.name).await?))
}

pub(super) async fn request(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ActionPath>,
) -> Result<Json<GitopsRequested>, Failure> {
    let ActionPath { group, name, action } = path;
    // Release is a separate action, so that older nodes reject it instead of removing anything.
    if action == routes::GITOPS_RELEASE {
        let released =
            api.control.projects().release_gitops(&group, &name, &caller.actor()).await?;
        return Ok(Json(released));
    }
    let known = GitopsAction::ALL.into_iter().find(|known| known.as_str() == action);
    let Some(action) = known else {
        let message = format!("unknown repository action `{action}`");
        return Err(Failure::new(Code::NotFound, message).hint("use refresh, sync or release"));
    };
    let requested =
        api.control.projects().request_gitops(&group, &name, action, &caller.actor()).await?;
    Ok(Json(requested))
}

pub(super) async fn commit(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NamePath>,
    Json(change): Json<GitopsCommit>,
) -> Result<Json<GitopsCommitted>, Failure> {
    let repositories = &api.runtime.repositories;
    let done = repositories.commit(&path.group, &path.name, &change, &caller.actor()).await?;
    Ok(Json(done))
}
