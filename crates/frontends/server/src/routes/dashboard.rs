//! Sign-in links for a node's dashboard.

use axum::{extract::State, response::Response};
use http::StatusCode;
use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_wire::DashboardLinkCreate;

use crate::{
    api::Api,
    caller::Caller,
    extract::Json,
    respond::{Failure, json},
};

pub(super) async fn create_link(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<DashboardLinkCreate>,
) -> Result<Response, Failure> {
    let link =
        api.control.admin().create_dashboard_link(&request, caller.identity(), Timestamp::now());
    Ok(json(StatusCode::OK, &link.await?))
}
