//! Docker's API on a restricted worker. As on a worker of Swarm, the commands for containers, images,
//! networks and volumes go to the host's own engine, and the cluster knows nothing of them.

use http::StatusCode;
use serde_json::Value;
use smr_control::RelayBody;

use crate::{
    call::{Call, read_json},
    reply::{Failure, Reply, full},
};

/// Returns Swarm's answer to a command that needs a manager.
pub(crate) fn refusal() -> Failure {
    Failure::new(
        StatusCode::SERVICE_UNAVAILABLE,
        "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run \
         this command on a manager node or promote the current node to a manager.",
    )
}

/// Returns whether a call goes to the engine as it is. That bypasses all masks, so only for
/// administrators, and not for the containers that mount a socket.
pub(crate) fn is_for_engine(call: &Call, route: &str) -> bool {
    let is_about_node =
        ["/info", "/_ping", "/version"].contains(&route) || route.starts_with("/swarm");
    call.control().is_restricted_worker()
        && !call.api.is_mounted
        && call.actor.role.may_admin()
        && !is_about_node
}

pub(crate) async fn relay(mut call: Call, path: &str, mut body: RelayBody) -> Reply {
    if path == "/containers/create" {
        let request = read_json(body).await?;
        let mut variables =
            request["Env"].as_array().into_iter().flatten().filter_map(Value::as_str);
        // Running it here regardless would put it on the wrong host.
        if variables.any(|it| it.starts_with("constraint:") || it.starts_with("affinity:")) {
            return Err(refusal());
        }
        call.headers.remove(http::header::CONTENT_LENGTH);
        body = full(request.to_string());
    }
    call.relay(call.control().node_id(), path, body).await
}
