//! Images on nodes, and images that are pushed to the cluster.

use axum::{body::Body, extract::State};
use futures_util::StreamExt as _;
use smr_wire::{
    ApiError, BuildList, BuildQuery, Code, ImageForget, ImageForgotten, ImagePush, ImagePushPlan,
    ImagePushQuery, ImagePushed, KeptImageList, StoredImageList,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Query},
    respond::Failure,
};

pub(super) async fn stored(State(api): State<Api>) -> Result<Json<StoredImageList>, Failure> {
    Ok(Json(api.runtime.images.stored().await?))
}

pub(super) async fn kept(State(api): State<Api>) -> Result<Json<KeptImageList>, Failure> {
    Ok(Json(api.control.images().kept_images().await?))
}

pub(super) async fn checks(
    State(api): State<Api>,
    Query(query): Query<smr_wire::ImageCheckQuery>,
) -> Result<Json<smr_wire::ImageCheckList>, Failure> {
    Ok(Json(api.control.images().image_checks(query.group.as_deref()).await?))
}

pub(super) async fn check(
    State(api): State<Api>,
    Query(query): Query<smr_wire::ImageCheckQuery>,
) -> Result<Json<smr_wire::ImageCheckList>, Failure> {
    Ok(Json(api.control.images().check_images(query.group.as_deref()).await?))
}

pub(super) async fn builds(
    State(api): State<Api>,
    Query(query): Query<BuildQuery>,
) -> Result<Json<BuildList>, Failure> {
    Ok(Json(api.control.images().builds_of(&query.group).await?))
}

pub(super) async fn plan(
    State(api): State<Api>,
    Json(push): Json<ImagePush>,
) -> Result<Json<ImagePushPlan>, Failure> {
    Ok(Json(api.runtime.images.plan(&push).await?))
}

pub(super) async fn push(
    State(api): State<Api>,
    caller: Caller,
    Query(query): Query<ImagePushQuery>,
    body: Body,
) -> Result<Json<ImagePushed>, Failure> {
    let actor = caller.actor();
    // Truncate the upload if the caller loses access; a partial archive is rejected.
    let access_lost = Box::pin(async move { caller.invalidated().await });
    let chunks = body.into_data_stream();
    let chunks = chunks.take_until(access_lost).map(|chunk| {
        chunk.map_err(|error| {
            ApiError::new(Code::BadRequest, format!("failed to receive the image: {error}"))
        })
    });
    Ok(Json(api.runtime.images.push(&query, &actor, chunks.boxed()).await?))
}

pub(super) async fn forget(
    State(api): State<Api>,
    Query(query): Query<ImageForget>,
) -> Result<Json<ImageForgotten>, Failure> {
    let forgotten = api.control.images().forget_pushed_image(&query.image).await?;
    Ok(Json(ImageForgotten { forgotten }))
}
