//! Relays requests of Docker's API to the engine of this node, or through the peer port to that of
//! another node.

mod tunnel;

use std::sync::Arc;

use async_trait::async_trait;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode, header};
use http_body_util::BodyExt as _;
use smr_control::{Actor, Control, EngineRelay, RelayBody, RelayError, TUNNEL};
use smr_engine::ContainerEngine;
use smr_peer::{OnBehalfOf, PeerError, Peers, Refusal};
use smr_wire::{ApiError, Code};

/// The prefix of relayed requests on the peer port.
const PREFIX: &str = "/api/engine";
/// Marks a response that comes from the other node instead of its engine. Its value is the reason.
const RELAY_ERROR: HeaderName = HeaderName::from_static("smr-relay-error");

/// The engines of all nodes.
pub struct NodeEngines {
    /// The keyspace, for the names of nodes.
    pub control: Control,
    /// The engine of this node.
    pub engine: Arc<dyn ContainerEngine>,
    /// The other nodes.
    pub peers: Peers,
}

impl NodeEngines {
    fn node_name(&self, node: u64) -> String {
        let member = self.control.member(node).ok().flatten();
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
        let user = OnBehalfOf { user: actor.name.clone(), role: actor.role };
        let response =
            self.peers.proxy(node, &user, request).await.map_err(|error| match error {
                PeerError::Refused { refusal: Refusal::Path, .. } => {
                    self.unreachable(node, &"it runs an older version").hint("run `smrctl upgrade`")
                }
                error => self.unreachable(node, &error),
            })?;
        match response.headers().get(RELAY_ERROR) {
            Some(reason) => {
                Err(self.unreachable(node, &String::from_utf8_lossy(reason.as_bytes())))
            }
            None => Ok(response),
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
        // Users see this error at the end of a stream, and that of HTTP would tell them nothing.
        let name = self.node_name(node);
        let explain = move |error: RelayError| {
            tracing::debug!(%error, "a relayed response ended early");
            RelayError::from(format!("lost the connection to the engine of node `{name}`"))
        };
        Ok(response.map(|body| body.map_err(explain).boxed_unsync()))
    }
}

/// Passes a request that another node has relayed to this node's engine, which is `None` while the
/// node starts.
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
