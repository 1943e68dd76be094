//! Join tokens, issued certificates and CAs.

use axum::{extract::State, response::Response};
use http::StatusCode;
use jiff::Timestamp;
use serde::Deserialize;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{CertificateRequest, RevokeRequest, RotateRequest, TokenCreate, UserCreate};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::{Failure, json},
};

/// Path parameter that identifies a join token.
#[derive(Debug, Deserialize)]
pub(super) struct TokenPath {
    id: String,
}

/// Path parameter that identifies certificates by serial number or by holder name.
#[derive(Debug, Deserialize)]
pub(super) struct CertificatePath {
    serial: String,
}

pub(super) async fn tokens(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.admin().tokens(Timestamp::now()).await?))
}

pub(super) async fn create_token(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<TokenCreate>,
) -> Result<Response, Failure> {
    let (admin, actor, now) = (api.control.admin(), caller.actor(), Timestamp::now());
    let created = admin.create_token_with_ips(&request, &api.config.ips, &actor, now).await?;
    Ok(json(StatusCode::OK, &created))
}

pub(super) async fn delete_token(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<TokenPath>,
) -> Result<Response, Failure> {
    let deleted =
        api.control.admin().delete_token(&path.id, &caller.actor(), Timestamp::now()).await?;
    Ok(json(StatusCode::OK, &deleted))
}

pub(super) async fn create_user(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<UserCreate>,
) -> Result<Response, Failure> {
    let (lifetime, actor) = (api.config.user_lifetime, caller.actor());
    let created =
        api.control.admin().create_user(&request, lifetime, &actor, Timestamp::now()).await?;
    Ok(json(StatusCode::OK, &created))
}

pub(super) async fn list(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.admin().certificates(Timestamp::now()).await?))
}

pub(super) async fn renew(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<CertificateRequest>,
) -> Result<Response, Failure> {
    let lifetime = api.config.node_lifetime;
    let renewed =
        api.control.admin().renew(&request, caller.identity(), lifetime, Timestamp::now());
    Ok(json(StatusCode::OK, &renewed.await?))
}

pub(super) async fn revoke(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<CertificatePath>,
    Json(request): Json<RevokeRequest>,
) -> Result<Response, Failure> {
    let (actor, now) = (caller.actor(), Timestamp::now());
    Ok(json(
        StatusCode::OK,
        &api.control.admin().revoke(&path.serial, &request, &actor, now).await?,
    ))
}

pub(super) async fn authorities(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &control.admin().authorities_info(Timestamp::now()).await?))
}

pub(super) async fn rotate(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<RotateRequest>,
) -> Result<Response, Failure> {
    let lifetime = api.config.authority_lifetime;
    let (actor, now) = (caller.actor(), Timestamp::now());
    let info = api.control.admin().rotate(request, lifetime, &actor, now).await?;
    if request.action == smr_wire::RotateAction::Routes {
        smr_certificates::replace_route_keys(&api.control, &actor).await?;
    }
    Ok(json(StatusCode::OK, &info))
}
