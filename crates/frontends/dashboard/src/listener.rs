//! The listener for remote browsers, with TLS and limits on everything that unauthenticated clients
//! control.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use axum::{
    Router,
    body::Body,
    extract::{ConnectInfo, Request},
    response::{IntoResponse as _, Response},
};
use hyper::body::Incoming;
use smr_listener::{
    ClientId, Connection, Counted, Error, Http, Limits, Listener, Priority, Quota, Quotas, Refusal,
    Tls,
};
use tower::ServiceExt as _;

use crate::{
    access::ServingNode,
    server::{ConnectionInfo, Dashboard},
};

/// Connection limits. Anyone can connect, and a browser needs one connection for its stream and a
/// few for other requests.
const LIMITS: Limits = Limits {
    pending: 512,
    handshakes: 64,
    handshakes_per_address: 16,
    waiting_per_address: 48,
    handshake_timeout: HANDSHAKE_TIMEOUT,
    quotas: Quotas {
        connections: Quota::new(256, 1024),
        requests: Quota::new(1024, 4096),
        buffered_bytes: Quota::new(64 << 20, 256 << 20),
    },
};
/// Timeout for a handshake, and for the headers of a request.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long requests may continue when the node shuts down.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(2);

/// The running dashboard server of a node.
pub struct DashboardListener(Listener);

impl DashboardListener {
    /// Starts serving. `tls` is consulted for each connection, so a renewed certificate takes
    /// effect with the next one.
    ///
    /// # Errors
    /// When an address cannot be bound. No listener is left open in that case.
    pub fn start(
        node: impl ServingNode,
        version: String,
        listen: &[SocketAddr],
        tls: Tls,
    ) -> Result<Self, Error> {
        let sockets = smr_listener::bind(listen)?;
        let router = Dashboard::at_node(node, version).router();
        let http = Arc::new(Http::new(HANDSHAKE_TIMEOUT));
        let refused_metric = "smr_dashboard_handshakes_refused_total";
        Ok(Self(Listener::start(sockets, Some(tls), LIMITS, refused_metric, move |connection| {
            serve_connection(connection, Arc::clone(&http), router.clone())
        })))
    }

    /// Returns the listen addresses, with the actual ports in place of port 0.
    pub fn addresses(&self) -> &[SocketAddr] {
        self.0.addresses()
    }

    /// Stops accepting connections and closes the remaining ones.
    pub async fn shutdown(self) {
        self.0.shutdown(SHUTDOWN_GRACE).await;
    }
}

async fn serve_connection(mut connection: Connection, http: Arc<Http>, router: Router) {
    let from = connection.address.ip();
    let Ok(at) = connection.socket().local_addr() else { return };
    let info = ConnectionInfo { uid: None, remote_ip: from, local_ip: at.ip() };
    let service = hyper::service::service_fn(move |request: Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(ConnectInfo(info));
        router.clone().oneshot(request)
    });
    let Some(pass) = connection.admit(ClientId::Address(from), Priority::Normal) else { return };
    http.serve(connection, pass.clone(), Counted::new(service, pass, explain)).await;
}

fn explain(refusal: Refusal) -> Response {
    format!("{refusal}; close some tabs of the dashboard, or try again later").into_response()
}
