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

use super::answering::{FastOutcome, QueryHandler, Transport};

/// The number of connections per client address.
type Clients = Arc<Mutex<HashMap<IpAddr, usize>>>;

/// A guard that counts one connection against the limits.
struct ConnectionSlot {
    clients: Clients,
    client: IpAddr,
}

/// Accepts connections until `stop` is cancelled.
pub(super) async fn serve(
    answering: Arc<QueryHandler>,
    listener: TcpListener,
    tasks: TaskTracker,
    stop: CancellationToken,
) {
    let clients = Clients::default();
    loop {
        let (stream, source) = tokio::select! {
            accepted = accept(&listener) => accepted,
            () = stop.cancelled() => return,
        };
        let admitted = answering.view().access.admits(source.ip());
        let seat = admitted.then(|| ConnectionSlot::take(&clients, source.ip(), &answering));
        let Some(Some(seat)) = seat else {
            answering.counters.refused.fetch_add(1, Relaxed);
            continue;
        };
        let (answering, stop) = (Arc::clone(&answering), stop.clone());
        tasks.spawn(async move {
            tokio::select! {
                () = serve_connection(&answering, stream, source) => {}
                () = stop.cancelled() => {}
            }
            drop(seat);
        });
    }
}

/// Answers the queries of one connection.
async fn serve_connection(answering: &Arc<QueryHandler>, stream: TcpStream, source: SocketAddr) {
    let codec = LengthDelimitedCodec::builder().length_field_length(2).new_codec();
    let (mut answers, mut queries) = Framed::new(stream, codec).split();
    let mut running = FuturesUnordered::new();
    let idle = answering.tcp.idle;
    let mut open = true;
    while open || !running.is_empty() {
        let room = running.len() < answering.tcp.pipeline;
        tokio::select! {
            Some(answer) = running.next(), if !running.is_empty() => {
                let Some(answer): Option<Vec<u8>> = answer else { return };
                // Disconnect a client that does not read.
                if !matches!(timeout(idle, answers.send(Bytes::from(answer))).await, Ok(Ok(()))) {
                    return;
                }
            }
            query = timeout(idle, queries.next()), if open && room => match query {
                Ok(Some(Ok(query))) => running.push(answer(answering, query, source)),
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
    answering: &Arc<QueryHandler>,
    query: BytesMut,
    source: SocketAddr,
) -> Option<Vec<u8>> {
    answering.counters.tcp.fetch_add(1, Relaxed);
    let mut out = Vec::new();
    let at = (answering.next_turn(), answering.forwarder.now());
    let fast = {
        let view = answering.view();
        let counters = &answering.counters;
        answering.fast(&view, counters, &query, source, Transport::Tcp, at, &mut out)
    };
    match fast {
        FastOutcome::Answered => Some(out),
        FastOutcome::Silent => None,
        FastOutcome::Later => match answering.acquire_wait_permit(&query, &mut out) {
            Some(place) => answering.slow(&query, (source, Transport::Tcp), &place).await,
            None => Some(out),
        },
    }
}

impl ConnectionSlot {
    fn take(clients: &Clients, client: IpAddr, answering: &QueryHandler) -> Option<Self> {
        let mut counts = clients.lock().unwrap_or_else(PoisonError::into_inner);
        let all: usize = counts.values().sum();
        let own = counts.get(&client).copied().unwrap_or_default();
        if all >= answering.tcp.connections || own >= answering.tcp.per_client {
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
