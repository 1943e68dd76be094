//! Relays requests of Docker's API to the engine of this node, or through the peer port to that of
//! another node.

use std::sync::Arc;

use async_trait::async_trait;
use http::{HeaderName, HeaderValue, Request, Response, StatusCode};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use smr_control::{Actor, Control, EngineRelay, RelayBody};
use smr_engine::ContainerEngine;
use smr_peer::{OnBehalfOf, Peers};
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
    fn unreachable(&self, node: u64, reason: &dyn std::fmt::Display) -> ApiError {
        let member = self.control.member(node).ok().flatten();
        let name = member.map_or_else(|| node.to_string(), |member| member.name);
        ApiError::new(
            Code::Unavailable,
            format!("cannot reach the engine of node `{name}`: {reason}"),
        )
        .hint("`smrctl node ls` shows the status of the nodes")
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
        if node == self.control.node_id() {
            let response = self.engine.relay(request).await;
            return response.map_err(|error| self.unreachable(node, &error));
        }
        let target = format!("{PREFIX}{}", request.uri()).parse();
        *request.uri_mut() = target.map_err(|error| self.unreachable(node, &error))?;
        let user = OnBehalfOf { user: actor.name.clone(), role: actor.role };
        let response = self.peers.proxy(node, &user, request).await;
        let response = response.map_err(|error| self.unreachable(node, &error))?;
        match response.headers().get(RELAY_ERROR) {
            Some(reason) => {
                Err(self.unreachable(node, &String::from_utf8_lossy(reason.as_bytes())))
            }
            None => Ok(response),
        }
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
    let client = request.extensions_mut().remove::<OnUpgrade>();
    let mut response = match engine.relay(request).await {
        Ok(response) => response,
        Err(error) => return relay_error(&error.to_string()),
    };
    if let (StatusCode::SWITCHING_PROTOCOLS, Some(client)) = (response.status(), client) {
        tokio::spawn(splice(client, hyper::upgrade::on(&mut response)));
    }
    response
}

fn relay_error(reason: &str) -> Response<RelayBody> {
    let mut response = Response::new(RelayBody::default());
    *response.status_mut() = StatusCode::BAD_GATEWAY;
    let reason = HeaderValue::try_from(reason).unwrap_or(HeaderValue::from_static("unknown error"));
    response.headers_mut().insert(RELAY_ERROR, reason);
    response
}

/// Copies bytes between two upgraded connections until both have ended.
async fn splice(client: OnUpgrade, engine: OnUpgrade) {
    let Ok((client, engine)) = futures_util::future::try_join(client, engine).await else { return };
    let (mut client, mut engine) = (TokioIo::new(client), TokioIo::new(engine));
    if let Err(error) = tokio::io::copy_bidirectional(&mut client, &mut engine).await {
        tracing::debug!(%error, "a relayed connection closed early");
    }
}
