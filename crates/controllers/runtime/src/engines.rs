//! Relays Docker API requests to the local engine, or to another node's engine via the peer port.

mod tunnel;

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, PoisonError},
};

use async_trait::async_trait;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use smr_control::{Actor, Control, EngineRelay, RelayBody, RelayError, TUNNEL};
use smr_engine::ContainerEngine;
use smr_peer::{Download, OnBehalfOf, Peers};
use smr_wire::{ApiError, Code};

/// The prefix of relayed requests on the peer port.
const PREFIX: &str = "/api/engine";
/// Marks an error response from the remote node itself, not its engine. The value is the reason.
const RELAY_ERROR: HeaderName = HeaderName::from_static("smr-relay-error");

/// The maximum number of open requests to one other node. A peer connection allows 1,024 streams,
/// and any further request would wait without a timeout.
const MAX_STREAMS: usize = 1000;
/// The lower limit for viewers, so that they cannot lock out operators.
const MAX_VIEWER_STREAMS: usize = 800;
/// While no more streams are open to a node, a download gets the large window that a far node needs.
const MAX_STREAMS_FOR_DOWNLOAD: usize = 32;

/// The open requests to each node, counted by the clones of an `Arc`.
#[derive(Default)]
pub struct OpenStreams(Mutex<HashMap<u64, Arc<()>>>);

impl OpenStreams {
    /// Returns a token to hold while the request is open, or `None` if `limit` requests to the node
    /// are already open.
    fn acquire(&self, node: u64, limit: usize) -> Option<Arc<()>> {
        let mut nodes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let token = nodes.entry(node).or_default();
        (Arc::strong_count(token) <= limit).then(|| Arc::clone(token))
    }
}

/// The engines of all nodes.
pub struct NodeEngines {
    /// The keyspace, used to look up node names.
    pub control: Control,
    /// The engine of this node.
    pub engine: Arc<dyn ContainerEngine>,
    /// The other nodes.
    pub peers: Peers,
    /// The open requests to other nodes.
    pub streams: OpenStreams,
}

impl NodeEngines {
    fn node_name(&self, node: u64) -> String {
        let member = self.control.nodes().member(node).ok().flatten();
        member.map_or_else(|| node.to_string(), |member| member.name)
    }

    fn unreachable(&self, node: u64, reason: &dyn std::fmt::Display) -> ApiError {
        let name = self.node_name(node);
        ApiError::new(
            Code::Unavailable,
            format!("cannot reach the engine of node `{name}`: {reason}"),
        )
        .hint("`smrctl node ls` shows the status of the nodes")
    }

    async fn send_to_peer(
        &self,
        node: u64,
        actor: &Actor,
        mut request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, ApiError> {
        let target = format!("{PREFIX}{}", request.uri()).parse();
        *request.uri_mut() = target.map_err(|error| self.unreachable(node, &error))?;
        let limit = if actor.role.may_change() { MAX_STREAMS } else { MAX_VIEWER_STREAMS };
        let token = self.streams.acquire(node, limit).ok_or_else(|| {
            self.unreachable(node, &format!("{limit} streams to it are open"))
                .hint("close some `logs`, `stats` or `events` commands, or ask that node itself")
        })?;

        let is_archive =
            matches!(request.uri().path().rsplit('/').next(), Some("archive" | "export" | "get"));
        if is_archive && Arc::strong_count(&token) <= MAX_STREAMS_FOR_DOWNLOAD {
            request.extensions_mut().insert(Download);
        }

        let user = OnBehalfOf { user: actor.name.clone(), role: actor.role };
        let response = self.peers.proxy(node, &user, request).await;
        let response = response.map_err(|error| self.unreachable(node, &error))?;
        match response.headers().get(RELAY_ERROR) {
            Some(reason) => {
                Err(self.unreachable(node, &String::from_utf8_lossy(reason.as_bytes())))
            }
            None => Ok(response.map(|body| {
                let hold_token = move |frame| {
                    let _ = &token;
                    frame
                };
                body.map_frame(hold_token).boxed_unsync()
            })),
        }
    }
}

#[async_trait]
impl EngineRelay for NodeEngines {
    async fn send(
        &self,
        node: u64,
        actor: &Actor,
        mut request: Request<RelayBody>,
    ) -> Result<Response<RelayBody>, ApiError> {
        for name in [header::CONNECTION, header::UPGRADE, header::EXPECT] {
            request.headers_mut().remove(name);
        }
        let response = if node == self.control.node_id() {
            let response = send_to_engine(&*self.engine, request).await;
            response.map_err(|error| self.unreachable(node, &error))?
        } else {
            self.send_to_peer(node, actor, request).await?
        };
        // Users see this error when a stream fails, so replace the uninformative HTTP error.
        let name = self.node_name(node);
        let explain = move |error: RelayError| {
            tracing::debug!(%error, "a relayed response ended early");
            RelayError::from(format!("lost the connection to the engine of node `{name}`"))
        };
        Ok(response.map(|body| body.map_err(explain).boxed_unsync()))
    }
}

/// Forwards a request from another node to the local engine. `engine` is `None` during startup.
pub async fn serve_relayed(
    engine: Option<Arc<dyn ContainerEngine>>,
    mut request: Request<RelayBody>,
) -> Response<RelayBody> {
    let Some(engine) = engine else { return relay_error("the node is starting") };
    let target = request.uri().path_and_query().map_or("", |target| target.as_str());
    let Some(Ok(target)) = target.strip_prefix(PREFIX).map(str::parse) else {
        return relay_error("unknown path");
    };
    *request.uri_mut() = target;
    let response = send_to_engine(&*engine, request).await;
    response.unwrap_or_else(|error| relay_error(&error.to_string()))
}

async fn send_to_engine(
    engine: &dyn ContainerEngine,
    request: Request<RelayBody>,
) -> Result<Response<RelayBody>, RelayError> {
    let mut response = if request.headers().contains_key(TUNNEL) {
        tunnel::open(engine, request).await?
    } else {
        engine.relay(request).await?
    };
    for name in [header::CONNECTION, header::UPGRADE, header::TRANSFER_ENCODING] {
        response.headers_mut().remove(name);
    }
    Ok(response)
}

fn relay_error(reason: &str) -> Response<RelayBody> {
    let mut response = Response::new(RelayBody::default());
    *response.status_mut() = StatusCode::BAD_GATEWAY;
    let reason = HeaderValue::try_from(reason).unwrap_or(HeaderValue::from_static("unknown error"));
    response.headers_mut().insert(RELAY_ERROR, reason);
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_limited_per_node_until_one_ends() {
        let streams = OpenStreams::default();
        let (first, _second) = (streams.acquire(1, 2).unwrap(), streams.acquire(1, 2).unwrap());
        assert!(streams.acquire(1, 2).is_none());
        assert!(streams.acquire(2, 2).is_some());
        drop(first);
        assert!(streams.acquire(1, 2).is_some());
    }
}
