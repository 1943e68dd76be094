//! Serves HTTP on connections from other nodes.

use std::{
    convert::Infallible,
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::{body::Incoming, service::service_fn};
use hyper_util::{
    rt::{TokioExecutor, TokioIo, TokioTimer},
    server::conn::auto,
};
use smr_listener::{Abortable, ClientId, Connection, Priority, ShutdownSignals, Stream, Tls, run};
use socket2::SockRef;
use tokio_util::task::AbortOnDropHandle;

use super::{
    Shared,
    handler::{PeerClient, handle},
};
use crate::{
    Body, Membership, caller,
    connection::{
        BULK_SEND_BUFFER_BYTES, CONNECTION_WINDOW, FRAME_BYTES, SEND_BUFFER_BYTES, STREAM_WINDOW,
    },
    protocol::{H1, H2, H2_BULK},
};

/// HTTP/2 ping interval and timeout.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// The size of each buffer of an HTTP/1 connection.
const HTTP1_BUFFER_BYTES: usize = 128 << 10;

/// What a connection is for, according to its ALPN protocol.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Consensus and pings.
    Consensus,
    /// Images and the requests of users.
    Bulk,
    /// A user's request that becomes a websocket.
    Upgrade,
}

/// Adds the supported ALPN protocols to the TLS configurations.
pub(super) fn with_protocols(tls: Tls) -> Tls {
    Arc::new(move || {
        let mut tls = rustls::ServerConfig::clone(&tls());
        tls.alpn_protocols = vec![H2_BULK.to_vec(), H2.to_vec(), H1.to_vec()];
        Arc::new(tls)
    })
}

/// Serves one connection from the end of its handshake until it closes.
pub(super) async fn serve(mut connection: Connection, shared: Arc<Shared>) {
    crate::dial::configure(&SockRef::from(connection.socket()));
    let caller = caller::read(connection.certificate());
    let shutdown = match &caller {
        Ok(caller) => shared.shutdown_signals(caller.id, &connection.signals),
        Err(reason) => {
            tracing::warn!(peer.address = %connection.address, %reason, "the certificate is not valid for peer \
                connections");
            connection.signals.clone()
        }
    };
    let purpose = match connection.tls().and_then(|tls| tls.alpn_protocol()) {
        Some(H1) => Purpose::Upgrade,
        Some(H2_BULK) => Purpose::Bulk,
        _ => Purpose::Consensus,
    };
    let id = match &caller {
        Ok(caller) => ClientId::Named(caller.id.to_string()),
        Err(_) => ClientId::Address(connection.address.ip()),
    };
    let membership = caller.as_ref().ok().map(|it| shared.service.membership(it, None));
    let is_rejected = membership.as_ref().is_some_and(Membership::is_excluded);
    let is_manager = membership == Some(Membership::Member);
    let client = Arc::new(PeerClient { caller, is_known: AtomicBool::new(false) });
    if is_rejected {
        // Serve it briefly, so that it learns why it is rejected, under the limits for
        // unauthenticated clients.
        let limit = shared.limits.handshake_timeout;
        let (stream, _stranger) = connection.unadmitted();
        let _ = tokio::time::timeout(limit, serve_http(stream, purpose, client, shutdown, shared))
            .await;
        return;
    }
    let pass = connection.admit(id, if is_manager { Priority::High } else { Priority::Normal });
    let Some(_pass) = pass.filter(|pass| pass.refusal().is_none()) else {
        tracing::warn!(peer.address = %connection.address, "too many connections from other nodes");
        return;
    };
    let bulk_runtime = shared.bulk_runtime.clone();
    let served = serve_http(connection.stream, purpose, client, shutdown, shared);
    if purpose == Purpose::Consensus {
        served.await;
    } else {
        let _ = AbortOnDropHandle::new(bulk_runtime.spawn(served)).await;
    }
}

/// Serves HTTP on the stream. Not an `async fn`: the compiler cannot prove that a connection held
/// in one is `Send`.
fn serve_http(
    stream: Stream,
    purpose: Purpose,
    client: Arc<PeerClient>,
    shutdown: ShutdownSignals,
    shared: Arc<Shared>,
) -> BoxFuture<'static, ()> {
    let limits = shared.limits;
    let service = service_fn(move |request: Request<Incoming>| {
        let (shared, client) = (shared.clone(), client.clone());
        let response: BoxFuture<'static, Result<Response<Body>, Infallible>> =
            Box::pin(async move { Ok(handle(&shared, &client, request).await) });
        response
    });
    if purpose == Purpose::Upgrade {
        let mut http = auto::Builder::new(TokioExecutor::new()).http1_only();
        http.http1()
            .timer(TokioTimer::new())
            .header_read_timeout(limits.handshake_timeout)
            .max_buf_size(HTTP1_BUFFER_BYTES);
        let stream = TokioIo::new(Abortable::new(stream, shutdown.abort.clone()));
        let served = http.serve_connection_with_upgrades(stream, service).into_owned();
        return Box::pin(run(served, shutdown));
    }
    let mut http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(if purpose == Purpose::Bulk {
            BULK_SEND_BUFFER_BYTES
        } else {
            SEND_BUFFER_BYTES
        })
        .max_frame_size(FRAME_BYTES)
        .max_concurrent_streams(limits.streams)
        .auto_date_header(false)
        .keep_alive_interval(PING_INTERVAL)
        .keep_alive_timeout(PING_INTERVAL);
    Box::pin(run(http.serve_connection(TokioIo::new(stream), service), shutdown))
}
