//! A request as its handler sees it.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{HeaderMap, Method, StatusCode};
use http_body_util::BodyExt as _;
use hyper::upgrade::OnUpgrade;
use serde_json::Value;
use smr_control::{Actor, Control, RelayBody};
use smr_docker_spec::{ApiVersion, Query};

use crate::{Connection, DockerApi, reply::Failure, stream_end::Ended};

/// The maximum size of a JSON request.
const MAX_JSON_BYTES: usize = 2 << 20;
/// The time that a client has to send a JSON request.
const JSON_TIMEOUT: Duration = Duration::from_secs(30);

/// An authorized request, without its body.
#[derive(Clone)]
pub(crate) struct Call {
    pub(crate) api: DockerApi,
    pub(crate) actor: Actor,
    /// The API version in the path, which determines the response format.
    pub(crate) version: ApiVersion,
    pub(crate) method: Method,
    /// The decoded name in the path; empty if the route has none.
    pub(crate) name: String,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    /// The client's connection, if it asked for an upgrade.
    pub(crate) upgrade: Option<OnUpgrade>,
    /// The client's connection, for `/swarm/` requests on the Unix socket.
    pub(crate) connection: Option<Connection>,
    /// Resolves when the caller loses access or the node stops. Handlers need not watch it for
    /// response bodies, which are terminated automatically.
    pub(crate) ended: Ended,
}

impl Call {
    pub(crate) fn control(&self) -> &Control {
        &self.api.control
    }
}

/// Reads a JSON request. An empty body is `null`.
pub(crate) async fn read_json(body: RelayBody) -> Result<Value, Failure> {
    let bytes = tokio::time::timeout(JSON_TIMEOUT, read_body(body, MAX_JSON_BYTES)).await;
    let timed_out = |_| Failure::new(StatusCode::REQUEST_TIMEOUT, "the request body is incomplete");
    let bytes = bytes.map_err(timed_out)??;
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    smr_model::parse_request_json(&bytes)
        .map_err(|error| Failure::invalid(format!("invalid JSON: {error}")))
}

/// Reads a body of at most `limit` bytes.
pub(crate) async fn read_body(mut body: RelayBody, limit: usize) -> Result<Bytes, Failure> {
    let mut bytes = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame =
            frame.map_err(|error| Failure::internal(format!("incomplete body: {error}")))?;
        let Some(data) = frame.data_ref() else { continue };
        if bytes.len() + data.len() > limit {
            let message = format!("the body is larger than {limit} bytes");
            return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        bytes.extend_from_slice(data);
    }
    Ok(bytes.freeze())
}
