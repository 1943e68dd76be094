//! Replicas: statuses, restarts, logs, images.

use axum::{extract::State, response::Response};
use http::HeaderValue;
use serde::Deserialize;
use smr_wire::{
    Code, ImageList, LogQuery, ReplicaDetail, ReplicaList, ReplicaQuery, RestartQuery,
    RestartResponse, StopResponse, UsageList, UsageQuery, routes,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::{self, Failure},
};

/// Path parameters that identify a replica.
#[derive(Debug, Deserialize)]
pub(super) struct ReplicaPath {
    pub(super) group: String,
    pub(super) replica: String,
}

pub(super) async fn list(
    ReadControl(control): ReadControl,
    Query(query): Query<ReplicaQuery>,
) -> Result<Json<ReplicaList>, Failure> {
    Ok(Json(control.replicas().list(&query).await?))
}

pub(super) async fn find(
    ReadControl(control): ReadControl,
    Path(path): Path<ReplicaPath>,
) -> Result<Json<ReplicaDetail>, Failure> {
    Ok(Json(control.replicas().replica(&path.group, &path.replica).await?))
}

pub(super) async fn restart(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<RestartQuery>,
) -> Result<Json<RestartResponse>, Failure> {
    let (group, name, actor) = (&path.group, &path.replica, caller.actor());
    let restarting = if query.pull {
        api.control
            .releases()
            .restart_with_new_images(group, name, query.ignore_pull_failures, &actor)
            .await?
    } else {
        api.control.replicas().restart_with(group, name, query.force, &actor).await?
    };
    Ok(Json(restarting))
}

pub(super) async fn stop(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<smr_wire::StopQuery>,
) -> Result<Json<StopResponse>, Failure> {
    let response = api
        .control
        .replicas()
        .stop(&path.group, &path.replica, query.message.as_deref(), &caller.actor())
        .await?;
    Ok(Json(response))
}

pub(super) async fn start(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
) -> Result<Json<StopResponse>, Failure> {
    let response = api
        .control
        .replicas()
        .set_stopped(&path.group, &path.replica, false, &caller.actor())
        .await?;
    Ok(Json(response))
}

pub(super) async fn images(ReadControl(control): ReadControl) -> Result<Json<ImageList>, Failure> {
    Ok(Json(control.replicas().images().await?))
}

pub(super) async fn usage(
    State(api): State<Api>,
    Query(query): Query<UsageQuery>,
) -> Result<Json<UsageList>, Failure> {
    Ok(Json(api.runtime.usage.usage(&query).await?))
}

pub(super) async fn logs(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<LogQuery>,
) -> Result<Response, Failure> {
    if let Some(other) = query.container.as_deref().filter(|c| !["", "main", "init"].contains(c)) {
        let message = format!("parameter `container` cannot be `{other}`");
        return Err(Failure::new(Code::BadRequest, message).hint("use `main` or `init`"));
    }
    if query.previous && query.container.as_deref() == Some("init") {
        let message = "logs of previous init containers are not kept";
        return Err(Failure::new(Code::BadRequest, message).hint("use `previous` without `init`"));
    }
    let status = api.control.replicas().find_replica(&path.group, &path.replica).await?;
    let mut response = if query.removed {
        super::history::removed_logs(&api, caller, &status.key, query)?
    } else if let Some(log) = super::relayed::logs(&api, &caller, &status, &query).await {
        log
    } else {
        let chunks = api.runtime.replicas.logs(&status.key, &query, caller.role().is_node());
        respond::frames(chunks.await?, api.stream_end(caller))
    };
    response
        .headers_mut()
        .insert(routes::LOG_FILTERS_HEADER, HeaderValue::from_static("until,find"));
    Ok(response)
}

pub(super) async fn debug(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<ReplicaPath>,
    Query(query): Query<LogQuery>,
) -> Result<Response, Failure> {
    let replica = api.control.replicas().find_replica(&path.group, &path.replica).await?.key;
    let lines = api.runtime.replicas.debug_log(&replica, &query, caller.role().is_node()).await?;
    Ok(respond::text(lines, api.stream_end(caller)))
}
