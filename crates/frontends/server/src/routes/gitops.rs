//! Git repositories: sync status and actions.

use axum::{extract::State, response::Response};
use http::StatusCode;
use smr_wire::{Code, GitopsAction, GitopsCommit, routes};

use crate::{
    api::Api,
    caller::Caller,
    extract::{ActionPath, Json, NamePath, Path, ReadControl},
    respond::{Failure, json},
};

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.gitops(None).await?))
}

pub(super) async fn find(
    ReadControl(control): ReadControl,
    Path(path): Path<NamePath>,
) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.gitops_of(&path.group, &path.name).await?))
}

pub(super) async fn request(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ActionPath>,
) -> Result<Response, Failure> {
    let ActionPath { group, name, action } = path;
    // Release is a separate action, so that older nodes reject it instead of removing anything.
    if action == routes::GITOPS_RELEASE {
        let released = api.control.release_gitops(&group, &name, &caller.actor()).await?;
        return Ok(json(StatusCode::OK, &released));
    }
    let known = GitopsAction::ALL.into_iter().find(|known| known.as_str() == action);
    let Some(action) = known else {
        let message = format!("unknown repository action `{action}`");
        return Err(Failure::new(Code::NotFound, message).hint("use refresh, sync or release"));
    };
    let requested = api.control.request_gitops(&group, &name, action, &caller.actor()).await?;
    Ok(json(StatusCode::OK, &requested))
}

pub(super) async fn commit(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<NamePath>,
    Json(change): Json<GitopsCommit>,
) -> Result<Response, Failure> {
    let repositories = &api.runtime.repositories;
    let done = repositories.commit(&path.group, &path.name, &change, &caller.actor()).await?;
    Ok(json(StatusCode::OK, &done))
}
