//! Requests that go unchanged to the engine that has the container.

use smr_control::RelayBody;

use crate::{
    call::Call,
    reply::Reply,
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(GET "/containers/{}/logs", Viewer, logs),
    route!(POST "/containers/{}/attach", Operator, attach),
];

async fn logs(call: Call, body: RelayBody) -> Reply {
    relay_to_container(&call, "logs", body).await
}

async fn attach(call: Call, body: RelayBody) -> Reply {
    relay_to_container(&call, "attach", body).await
}

async fn relay_to_container(call: &Call, action: &str, body: RelayBody) -> Reply {
    let container = call.api.find_container(&call.name).await?;
    let (node, id) = container.location()?;
    call.relay(node, &format!("/containers/{id}/{action}"), body).await
}
