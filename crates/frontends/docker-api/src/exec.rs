//! `docker exec`.
//!
//! Requests after the first carry only the exec id, and may reach any node. The id therefore
//! consists of the engine's exec id followed by the node id in hex, so no state has to be stored.

use http::{Method, StatusCode};
use serde_json::{Value, json};
use smr_control::RelayBody;
use smr_docker_spec::identity::is_full_id;

use crate::{
    call::{Call, read_json},
    container::Container,
    ignored::read_request,
    relay::Format,
    reply::{self, Failure, Reply, full},
    route::{Route, route},
    streams::{check_status, output_format, with_stream_type},
};

pub(crate) const ROUTES: &[Route] = &[
    route!(POST "/containers/{}/exec", Operator, create),
    route!(POST "/exec/{}/start", Operator, start),
    route!(POST "/exec/{}/resize", Operator, resize),
    // Not for viewers, because the arguments of a command may contain passwords.
    route!(GET "/exec/{}/json", Operator, inspect),
];

/// An exec instance in one of the cluster's containers.
struct Exec {
    node: u64,
    /// `/exec/<id>` on the engine.
    path: String,
    container: Container,
    /// The engine's inspect response.
    details: Value,
}

/// Returns the exec id that clients see.
pub(crate) fn exec_id(engine_id: &str, node: u64) -> String {
    format!("{engine_id}{node:04x}")
}

fn parse_exec_id(id: &str) -> Option<(&str, u64)> {
    let (engine_id, node) = id.split_at_checked(64)?;
    let node = u64::from_str_radix(node, 16).ok()?;
    (is_full_id(engine_id) && exec_id(engine_id, node) == id).then_some((engine_id, node))
}

async fn create(call: Call, body: RelayBody) -> Reply {
    let request = read_json(body).await?;
    let container = call.api.find_container(&call.name).await?;
    let (node, id) = container.location()?;
    let path = format!("/containers/{id}/exec");
    let created = call.engine_json(node, Method::POST, &path, Some(&request)).await;
    let created = created
        .map_err(|error| Failure::new(error.status, error.message.replace(id, &container.id)))?;
    let id = exec_id(created["Id"].as_str().unwrap_or_default(), node);
    Ok(reply::json(StatusCode::CREATED, &json!({ "Id": id })))
}

async fn start(mut call: Call, body: RelayBody) -> Reply {
    // The engine gets the other fields.
    let (request, _) = read_request(body, "ExecStart").await?;
    let exec = find(&call).await?;
    let is_detached = request["Detach"] == true;
    let format = if is_detached { Format::Opaque } else { output_format(request["Tty"] == true) };
    call.headers.remove(http::header::CONTENT_LENGTH);
    call.headers.remove(http::header::TRANSFER_ENCODING);
    let (path, body) = (format!("{}/start", exec.path), full(request.to_string()));
    let response = call.relay_as(format, exec.node, &path, body).await?;
    let response = check_status(response, &exec.container).await?;
    Ok(if is_detached { response } else { with_stream_type(response, format, call.version) })
}

async fn resize(call: Call, body: RelayBody) -> Reply {
    let exec = find(&call).await?;
    let response = call.relay(exec.node, &format!("{}/resize", exec.path), body).await?;
    check_status(response, &exec.container).await
}

async fn inspect(call: Call, _: RelayBody) -> Reply {
    let Exec { container, mut details, .. } = find(&call).await?;
    details["ID"] = call.name.into();
    details["ContainerID"] = container.id.into();
    Ok(reply::json(StatusCode::OK, &details))
}

/// Finds the exec instance in the request path. Instances in containers that do not belong to the
/// cluster are reported as not found.
async fn find(call: &Call) -> Result<Exec, Failure> {
    let unknown = || Failure::not_found(format!("No such exec instance: {}", call.name));
    let (id, node) = parse_exec_id(&call.name).ok_or_else(unknown)?;
    if node != call.control().node_id() && call.control().nodes().member(node)?.is_none() {
        return Err(unknown());
    }
    let path = format!("/exec/{id}");
    let details = call.engine_json(node, Method::GET, &format!("{path}/json"), None).await;
    let details = details
        .map_err(|error| if error.status == StatusCode::NOT_FOUND { unknown() } else { error })?;
    let engine_id = details["ContainerID"].as_str().ok_or_else(unknown)?;
    let is_owner = |it: &Container| it.location().is_ok_and(|found| found == (node, engine_id));
    let mut container = call.api.containers().await?.into_iter().find(is_owner);
    if container.is_none() {
        call.api.catch_up().await;
        container = call.api.containers().await?.into_iter().find(is_owner);
    }
    Ok(Exec { node, path, container: container.ok_or_else(unknown)?, details })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exec_id_names_its_node_and_nothing_else_is_accepted() {
        let engine_id = "ab".repeat(32);
        for node in [1, 0xffff, u64::MAX] {
            assert_eq!(parse_exec_id(&exec_id(&engine_id, node)), Some((&*engine_id, node)));
        }
        let path = format!("{:/<64}0001", "../containers");
        for bad in ["", &engine_id, &format!("{engine_id}+001"), &path, &"é".repeat(40)] {
            assert_eq!(parse_exec_id(bad), None, "{bad}");
        }
    }
}
