//! The plaintext port for metrics and health checks, intended for loopback. It requires no
//! certificates and serves no user data.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::State,
    response::{IntoResponse as _, Response},
    routing::get,
};
use http::StatusCode;
use smr_control::Runtime;
use smr_listener::{Error, Listener, Quota};
use smr_wire::Code;

use crate::{
    ServerConfig, connection,
    respond::{Failure, json, typed},
};

/// A function that renders all metrics in the Prometheus text format.
pub type RenderMetrics = Arc<dyn Fn() -> String + Send + Sync>;

/// Grace period for requests at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// A running plaintext HTTP server.
pub struct Telemetry {
    address: SocketAddr,
    listener: Listener,
}

#[derive(Clone)]
struct TelemetryState {
    render: RenderMetrics,
    runtime: Runtime,
}

/// Serves `/metrics`, `/healthz` (the process responds) and `/readyz` (every component works)
/// without TLS.
///
/// # Errors
/// Fails if the address cannot be bound.
pub async fn start_telemetry(
    address: SocketAddr,
    render: RenderMetrics,
    runtime: Runtime,
) -> Result<Telemetry, Error> {
    let sockets = smr_listener::bind(&[address])?;
    let router = Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(healthz))
        .route("/readyz", get(readyz))
        .fallback(no_route)
        .with_state(TelemetryState { render, runtime });
    let mut config = ServerConfig::new(vec![address]);
    config.quotas.connections = Quota::new(64, 256);
    let listener = connection::serve(sockets, None, &config, router);
    let served = Telemetry::new(listener, address);
    tracing::info!(address = %served.address, "serving metrics and health checks");
    Ok(served)
}

impl Telemetry {
    pub(crate) fn new(listener: Listener, address: SocketAddr) -> Self {
        let address = listener.addresses().first().copied().unwrap_or(address);
        Self { address, listener }
    }

    /// Returns the bound address.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Stops the server.
    pub async fn shutdown(self) {
        connection::shutdown(&self.listener, DRAIN_TIMEOUT).await;
    }
}

async fn metrics(State(state): State<TelemetryState>) -> Response {
    typed(StatusCode::OK, "text/plain; version=0.0.4", Body::from((state.render)()))
}

async fn healthz() -> &'static str {
    "the node answers\n"
}

async fn readyz(State(state): State<TelemetryState>) -> Response {
    let health = state.runtime.node.health().await;
    let status = if health.ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    json(status, &health)
}

async fn no_route() -> Response {
    Failure::new(Code::NotFound, "path not found")
        .hint("use /metrics, /healthz or /readyz")
        .into_response()
}
