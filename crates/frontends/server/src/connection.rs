//! Serves the requests of a connection.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{Router, body::Body, extract::Request, response::Response};
use http::StatusCode;
use hyper::{body::Incoming, service::Service};
use rustls::ServerConfig as TlsConfig;
use smr_listener::{ClientId, Connection, Counted, Http, Limits, Listener, Priority, Refusal};
use smr_pki::{Identity, Role};
use smr_wire::{ApiError, Code};
use tokio::net::TcpListener;
use tower::ServiceExt as _;

use crate::{ServerConfig, caller::Peer, respond::json};

/// Connections that may wait per handshake slot of an address, so that a legitimate burst gets
/// through.
const WAITERS_PER_SLOT: usize = 3;

/// Serves a router on these sockets.
pub(crate) fn serve(
    sockets: Vec<TcpListener>,
    tls: Option<Arc<TlsConfig>>,
    config: &ServerConfig,
    router: Router,
) -> Listener {
    let limits = Limits {
        pending: config.quotas.connections.total.max(config.handshakes),
        handshakes: config.handshakes,
        handshakes_per_address: config.handshakes_per_address,
        waiting_per_address: config.handshakes_per_address.saturating_mul(WAITERS_PER_SLOT),
        handshake_timeout: config.handshake_timeout,
        quotas: config.quotas,
    };
    let tls = tls.map(|tls| Arc::new(move || Arc::clone(&tls)) as smr_listener::Tls);
    let http = http(config);
    let metric = "smr_api_handshakes_refused_total";
    Listener::start(sockets, tls, limits, metric, move |connection| {
        serve_connection(connection, Arc::clone(&http), router.clone())
    })
}

/// Returns the HTTP settings.
pub(crate) fn http(config: &ServerConfig) -> Arc<Http> {
    let idle_timeout = config.idle_timeout.unwrap_or(config.handshake_timeout);
    Arc::new(
        Http::new(config.handshake_timeout)
            .with_idle_timeout(idle_timeout)
            .for_shared_connections(),
    )
}

async fn serve_connection(mut connection: Connection, http: Arc<Http>, router: Router) {
    let peer = connection.tls().is_some().then(|| identity(&connection));
    if let Some(Err(reason)) = &peer {
        tracing::warn!(peer.address = %connection.address, %reason,
            "client certificate was issued by this cluster but has no usable identity");
    }
    let (client, priority) = match &peer {
        Some(Ok(identity)) => client(identity),
        _ => (ClientId::Address(connection.address.ip()), Priority::Normal),
    };
    let Some(pass) = connection.admit(client, priority) else { return };
    http.serve(connection, pass.clone(), Counted::new(service(peer, router), pass, explain)).await;
}

/// Returns whom the holder of a certificate counts as, and whether the reserve is open to them.
pub(crate) fn client(identity: &Identity) -> (ClientId, Priority) {
    let priority = match identity.role {
        Role::Admin | Role::Node => Priority::High,
        Role::Join | Role::Viewer | Role::Operator | Role::Worker => Priority::Normal,
    };
    (ClientId::Named(identity.serial.clone()), priority)
}

/// Returns a refusal that the clients of both APIs can read: Docker's look for `message`.
pub(crate) fn explain(refusal: Refusal) -> Response {
    metrics::counter!("smr_api_requests_refused_total").increment(1);
    let error = ApiError::new(Code::Unavailable, refusal.to_string()).hint(refusal.hint());
    let message = format!("{refusal}; {}", refusal.hint());
    json(StatusCode::TOO_MANY_REQUESTS, &serde_json::json!({ "error": error, "message": message }))
}

/// Returns a service that passes requests to the router with the peer's identity attached.
pub(crate) fn service(
    peer: Option<Peer>,
    router: Router,
) -> impl Service<Request<Incoming>, Response = Response, Error = Infallible, Future: Send + 'static>
+ Send
+ 'static {
    hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        if let Some(peer) = &peer {
            request.extensions_mut().insert(peer.clone());
        }
        router.clone().oneshot(request)
    })
}

fn identity(connection: &Connection) -> Peer {
    let certificate = connection
        .certificate()
        .ok_or("a client certificate issued by this cluster is required")?;
    let identity = Identity::from_der(certificate).map_err(|error| error.to_string())?;
    Ok(Arc::new(identity))
}

/// Shuts the listener down, giving requests up to `grace` to finish.
pub(crate) async fn shutdown(listener: &Listener, grace: Duration) {
    let open = listener.shutdown(grace).await;
    if open > 0 {
        tracing::warn!(open, "shutdown interrupted requests in progress");
    }
}
