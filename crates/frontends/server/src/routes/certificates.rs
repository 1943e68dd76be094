//! Join tokens, issued certificates and CAs.

use axum::extract::State;
use jiff::Timestamp;
use serde::Deserialize;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{
    AuthoritiesInfo, CertificateAnswer, CertificateList, CertificateRequest, DataKeyInfo,
    RevokeRequest, RevokeResponse, RotateRequest, TokenCreate, TokenCreated, TokenInfo, TokenList,
    UserCreate, UserCreated,
};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::Failure,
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

/// Path parameter that identifies a user.
#[derive(Debug, Deserialize)]
pub(super) struct UserPath {
    name: String,
}

pub(super) async fn tokens(ReadControl(control): ReadControl) -> Result<Json<TokenList>, Failure> {
    Ok(Json(control.admin().tokens(Timestamp::now()).await?))
}

pub(super) async fn create_token(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<TokenCreate>,
) -> Result<Json<TokenCreated>, Failure> {
    let (admin, actor, now) = (api.control.admin(), caller.actor(), Timestamp::now());
    let created = admin.create_token_with_ips(&request, &api.config.ips, &actor, now).await?;
    Ok(Json(created))
}

pub(super) async fn delete_token(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<TokenPath>,
) -> Result<Json<TokenInfo>, Failure> {
    let deleted =
        api.control.admin().delete_token(&path.id, &caller.actor(), Timestamp::now()).await?;
    Ok(Json(deleted))
}

pub(super) async fn create_user(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<UserCreate>,
) -> Result<Json<UserCreated>, Failure> {
    let (lifetime, actor) = (api.config.user_lifetime, caller.actor());
    let created =
        api.control.admin().create_user(&request, lifetime, &actor, Timestamp::now()).await?;
    Ok(Json(created))
}

pub(super) async fn renew_user(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<UserCreated>, Failure> {
    let (admin, lifetime) = (api.control.admin(), api.config.user_lifetime);
    Ok(Json(admin.renew_user(caller.identity(), lifetime, Timestamp::now()).await?))
}

pub(super) async fn revoke_user(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<UserPath>,
    Json(request): Json<RevokeRequest>,
) -> Result<Json<RevokeResponse>, Failure> {
    let (admin, now) = (api.control.admin(), Timestamp::now());
    Ok(Json(admin.revoke_user(&path.name, &request, caller.identity(), now).await?))
}

pub(super) async fn list(
    ReadControl(control): ReadControl,
) -> Result<Json<CertificateList>, Failure> {
    Ok(Json(control.admin().certificates(Timestamp::now()).await?))
}

pub(super) async fn renew(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<CertificateRequest>,
) -> Result<Json<CertificateAnswer>, Failure> {
    let lifetime = api.config.node_lifetime;
    let renewed =
        api.control.admin().renew(&request, caller.identity(), lifetime, Timestamp::now());
    Ok(Json(renewed.await?))
}

pub(super) async fn revoke(
    State(api): State<Api>,
    caller: Caller,
    Path(path): Path<CertificatePath>,
    Json(request): Json<RevokeRequest>,
) -> Result<Json<RevokeResponse>, Failure> {
    let (admin, now) = (api.control.admin(), Timestamp::now());
    Ok(Json(admin.revoke(&path.serial, &request, caller.identity(), now).await?))
}

pub(super) async fn authorities(
    ReadControl(control): ReadControl,
) -> Result<Json<AuthoritiesInfo>, Failure> {
    Ok(Json(control.admin().authorities_info(Timestamp::now()).await?))
}

pub(super) async fn rotate(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<RotateRequest>,
) -> Result<Json<AuthoritiesInfo>, Failure> {
    let lifetime = api.config.authority_lifetime;
    let (actor, now) = (caller.actor(), Timestamp::now());
    let info = api.control.admin().rotate(request, lifetime, &actor, now).await?;
    if request.action == smr_wire::RotateAction::Routes {
        smr_certificates::replace_route_keys(&api.control, &actor).await?;
    }
    Ok(Json(info))
}

pub(super) async fn data_key(
    ReadControl(control): ReadControl,
) -> Result<Json<DataKeyInfo>, Failure> {
    Ok(Json(control.admin().data_key_info().await?))
}

pub(super) async fn rotate_data_key(
    State(api): State<Api>,
    caller: Caller,
) -> Result<Json<DataKeyInfo>, Failure> {
    api.control.admin().rotate_data_key(&caller.actor()).await?;
    Ok(Json(api.control.admin().data_key_info().await?))
}
