//! Information about the cluster and its API.

use http::StatusCode;
use smr_control::RelayBody;

use crate::{
    call::Call,
    reply::{Reply, full, with_body},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] =
    &[route!(GET "/_ping", Viewer, ping), route!(HEAD "/_ping", Viewer, ping)];

async fn ping(_: Call, _: RelayBody) -> Reply {
    Ok(with_body(StatusCode::OK, "text/plain; charset=utf-8", full("OK")))
}
