//! Volumes that pin replicas to nodes.

use axum::extract::State;
use serde::Deserialize;
use smr_wire::{
    CopyRequest, CopyView, FileResolve, FileResolved, GroupQuery, VolumeForget, VolumeForgotten,
    VolumeList, VolumePlace, VolumePlaced,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, Query, ReadControl},
    respond::Failure,
};

/// Path parameters that identify the replica that owns the volumes.
#[derive(Debug, Deserialize)]
pub(super) struct ReplicaPath {
    group: String,
    replica: String,
}

/// Path parameters that identify a service.
#[derive(Debug, Deserialize)]
pub(super) struct ServicePath {
    group: String,
    name: String,
}

pub(super) async fn list(
    ReadControl(control): ReadControl,
    Query(query): Query<GroupQuery>,
) -> Result<Json<VolumeList>, Failure> {
    let mut list = control.data().volumes_with_backups().await?;
    list.items.retain(|it| query.includes(&it.group));
    list.copies.retain(|it| query.includes(&it.group));
    Ok(Json(list))
}

pub(super) async fn place(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<VolumePlace>,
) -> Result<Json<VolumePlaced>, Failure> {
    let actor = caller.actor();
    let done = api.control.data().place_volume(&request, &actor);
    Ok(Json(done.await?))
}

pub(super) async fn resolve(
    State(api): State<Api>,
    caller: Caller,
    Path(ServicePath { group, name }): Path<ServicePath>,
    Json(request): Json<FileResolve>,
) -> Result<Json<FileResolved>, Failure> {
    let actor = caller.actor();
    let done = api.control.data().resolve_files(&group, &name, &request, &actor);
    Ok(Json(done.await?))
}

pub(super) async fn forget(
    State(api): State<Api>,
    caller: Caller,
    Path(ReplicaPath { group, replica }): Path<ReplicaPath>,
    Query(query): Query<VolumeForget>,
) -> Result<Json<VolumeForgotten>, Failure> {
    let actor = caller.actor();
    let done = api.control.data().forget_volumes(&group, &replica, query.volume.as_deref(), &actor);
    Ok(Json(done.await?))
}

pub(super) async fn change_copy(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<CopyRequest>,
) -> Result<Json<CopyView>, Failure> {
    Ok(Json(api.control.data().change_copy(&request, &caller.actor()).await?))
}
