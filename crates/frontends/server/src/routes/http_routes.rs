//! HTTP routes, their certificates and the ACME settings.

use axum::{
    extract::State,
    response::Response,
    routing::{get, patch, post},
};
use http::{Method, StatusCode};
use jiff::Timestamp;
use serde::Deserialize;
use smr_wire::{AcmeSettings, AcmeSettingsPatch, RouteList, RouteRenewal, WebRoot, routes};

use crate::{
    api::Api,
    caller::Caller,
    extract::{Json, Path, ReadControl},
    respond::{Failure, json},
    route::{
        Access::{Admin, Change, Read},
        Route,
    },
};

/// Returns this module's part of the route table.
pub(super) fn table() -> Vec<Route> {
    use Method as M;
    vec![
        Route::new(Read, M::GET, routes::ROUTES, "list_routes", || get(list))
            .summary("List HTTP routes with their ready replicas and certificates")
            .keyspace_read()
            .json::<RouteList>(),
        Route::new(Change, M::POST, routes::ROUTE_RENEW, "renew_route", || post(renew))
            .summary("Get a new certificate for the host of a route now, or retry a failed order")
            .json::<RouteRenewal>(),
        Route::new(Read, M::GET, routes::WEB_ROOT, "get_web_root", || get(web_root))
            .summary("Get the root certificate of the CA for private host names")
            .keyspace_read()
            .json::<WebRoot>(),
        Route::new(Admin, M::GET, routes::ACME_SETTINGS, "get_acme", || get(settings))
            .summary("Get the ACME settings, without the key of the account binding")
            .keyspace_read()
            .json::<AcmeSettings>(),
        Route::new(Admin, M::PATCH, routes::ACME_SETTINGS, "patch_acme", || patch(patch_settings))
            .summary("Change the ACME settings; failed orders are retried at once")
            .json_body::<AcmeSettingsPatch>()
            .json::<AcmeSettings>(),
    ]
}

/// Path parameter that identifies the host of a route.
#[derive(Debug, Deserialize)]
struct HostPath {
    host: String,
}

async fn list(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &smr_certificates::list_routes(&control, Timestamp::now()).await?))
}

async fn renew(State(api): State<Api>, Path(path): Path<HostPath>) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &smr_certificates::request_renewal(&api.control, &path.host).await?))
}

async fn web_root(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &smr_certificates::web_root(&control).await?))
}

async fn settings(ReadControl(control): ReadControl) -> Result<Response, Failure> {
    Ok(json(StatusCode::OK, &smr_certificates::acme_settings(&control).await?))
}

async fn patch_settings(
    State(api): State<Api>,
    caller: Caller,
    Json(patch): Json<AcmeSettingsPatch>,
) -> Result<Response, Failure> {
    let actor = caller.actor();
    let changed = smr_certificates::change_acme_settings(&api.control, &patch, &actor).await?;
    Ok(json(StatusCode::OK, &changed))
}
