//! DNS over TCP, with pipelined queries answered out of order (RFC 7766).

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, PoisonError, atomic::Ordering::Relaxed},
};

use bytes::{Bytes, BytesMut};
use futures_util::{SinkExt, StreamExt, stream::FuturesUnordered};
use smr_listener::accept;
use tokio::{
    net::{TcpListener, TcpStream},
    time::timeout,
};
use tokio_util::{
    codec::{Framed, LengthDelimitedCodec},
    sync::CancellationToken,
    task::TaskTracker,
};

use super::handler::{FastOutcome, QueryHandler, Transport};

/// The number of connections per client address.
type ConnectionCounts = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// A guard that counts one connection against the limits.
struct ConnectionSlot {
    clients: ConnectionCounts,
    client: IpAddr,
}

/// Accepts connections until `stop` is cancelled.
pub(super) async fn serve(
    handler: Arc<QueryHandler>,
    listener: TcpListener,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let clients = ConnectionCounts::default();
    loop {
        let (stream, source) = tokio::select! {
            accepted = accept(&listener) => accepted,
            () = stop.cancelled() => return,
        };
        let admitted = handler.view().access.admits(source.ip());
        let slot = admitted.then(|| ConnectionSlot::acquire(&clients, source.ip(), &handler));
        let Some(Some(slot)) = slot else {
            handler.counters.refused.fetch_add(1, Relaxed);
            continue;
        };
        let (handler, stop) = (Arc::clone(&handler), stop.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = serve_connection(&handler, stream, source) => {}
                () = stop.cancelled() => {}
            }
            drop(slot);
        });
    }
}

/// Answers the queries of one connection.
async fn serve_connection(handler: &Arc<QueryHandler>, stream: TcpStream, source: SocketAddr) {
    let codec = LengthDelimitedCodec::builder().length_field_length(2).new_codec();
    let (mut responses, mut queries) = Framed::new(stream, codec).split();
    let mut running = FuturesUnordered::new();
    let idle = handler.tcp.idle;
    let mut open = true;
    while open || !running.is_empty() {
        let has_capacity = running.len() < handler.tcp.pipeline;
        tokio::select! {
            Some(answer) = running.next(), if !running.is_empty() => {
                let Some(answer): Option<Vec<u8>> = answer else { return };
                // Disconnect a client that does not read.
                if !matches!(timeout(idle, responses.send(Bytes::from(answer))).await, Ok(Ok(()))) {
                    return;
                }
            }
            query = timeout(idle, queries.next()), if open && has_capacity => match query {
                Ok(Some(Ok(query))) => running.push(answer(handler, query, source)),
                Ok(None) => open = false,
                Ok(Some(Err(_))) => return,
                Err(_) if running.is_empty() => return,
                Err(_) => {}
            },
        }
    }
}

/// Returns the response to one query, or `None` for a message that is not a query, which closes the
/// connection.
async fn answer(
    handler: &Arc<QueryHandler>,
    query: BytesMut,
    source: SocketAddr,
) -> Option<Vec<u8>> {
    handler.counters.tcp.fetch_add(1, Relaxed);
    let mut out = Vec::new();
    let at = (handler.next_rotation(), handler.forwarder.now());
    let fast = {
        let view = handler.view();
        let counters = &handler.counters;
        handler.answer_fast(&view, counters, &query, source, Transport::Tcp, at, &mut out)
    };
    match fast {
        FastOutcome::Answered => Some(out),
        FastOutcome::Ignored => None,
        FastOutcome::Deferred => match handler.acquire_wait_permit(&query, &mut out) {
            Some(permit) => handler.answer_slow(&query, (source, Transport::Tcp), &permit).await,
            None => Some(out),
        },
    }
}

impl ConnectionSlot {
    fn acquire(clients: &ConnectionCounts, client: IpAddr, handler: &QueryHandler) -> Option<Self> {
        let mut counts = clients.lock().unwrap_or_else(PoisonError::into_inner);
        let all: usize = counts.values().sum();
        let own = counts.get(&client).copied().unwrap_or_default();
        if all >= handler.tcp.connections || own >= handler.tcp.per_client {
            return None;
        }
        counts.insert(client, own + 1);
        Some(Self { clients: Arc::clone(clients), client })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(count) = counts.get_mut(&self.client) {
            *count -= 1;
            if *count == 0 {
                counts.remove(&self.client);
            }
        }
    }
}
