//! Sign-in links for a node's dashboard.

use axum::extract::State;
use jiff::Timestamp;
use smr_cluster_admin::ControlExt as _;
use smr_wire::{DashboardLink, DashboardLinkCreate};

use crate::{api::Api, caller::Caller, extract::Json, respond::Failure};

pub(super) async fn create_link(
    State(api): State<Api>,
    caller: Caller,
    Json(request): Json<DashboardLinkCreate>,
) -> Result<Json<DashboardLink>, Failure> {
    let link =
        api.control.admin().create_dashboard_link(&request, caller.identity(), Timestamp::now());
    Ok(Json(link.await?))
}
