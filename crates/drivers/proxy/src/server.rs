//! Accepts connections and shuts the proxy down.

use std::{sync::Arc, time::Duration};

use smr_listener::Cancellation;
use socket2::SockRef;
use tokio::{
    net::TcpListener,
    time::{Instant, sleep, timeout},
};
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{admission::Permit, connection::Accepted, proxy::Shared, tunnel, upstream::MAX_IDLE};

/// How often unused connections to backends are checked.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);

/// The kernel disconnects a client that accepts no data for this long. Unlike
/// `Limits::send_timeout`, this also covers upgraded connections.
const SEND_TIMEOUT: Duration = Duration::from_secs(300);

/// The unsent data at which a client's socket takes no more. The kernel would otherwise hold
/// megabytes for a slow client, and make it look fast.
const UNSENT_BYTES: u32 = 128 << 10;

/// The tasks of one call to `serve`.
#[derive(Clone)]
struct Tasks {
    tracker: TaskTracker,
    /// Begins the graceful shutdown.
    shutdown: CancellationToken,
    /// Ends all tasks at once.
    abort: CancellationToken,
}

impl Tasks {
    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let (abort, task) = (Cancellation::new(self.abort.clone()), Box::pin(task));
        self.tracker.spawn(async move {
            tokio::select! {
                biased;
                () = abort => {}
                () = task => {}
            }
        });
    }
}

pub(crate) async fn serve(
    shared: &Arc<Shared>,
    http: Vec<TcpListener>,
    https: Vec<TcpListener>,
    shutdown: CancellationToken,
) {
    let tasks = Tasks { tracker: TaskTracker::new(), shutdown, abort: CancellationToken::new() };
    let _abort_on_drop = tasks.abort.clone().drop_guard();
    for (listeners, uses_tls) in [(http, false), (https, true)] {
        for listener in listeners {
            tasks.spawn(accept(Arc::clone(shared), listener, uses_tls, tasks.clone()));
        }
    }
    while tasks.shutdown.run_until_cancelled(sleep(SWEEP_INTERVAL)).await.is_some() {
        close_idle_connections(shared, MAX_IDLE);
    }
    tasks.tracker.close();
    if timeout(shared.options.limits.shutdown_grace, tasks.tracker.wait()).await.is_err() {
        tracing::info!(count = tasks.tracker.len(), "closing HTTP connections that are still open");
        tasks.abort.cancel();
        tasks.tracker.wait().await;
    }
    close_idle_connections(shared, Duration::ZERO);
}

fn close_idle_connections(shared: &Shared, max_idle: Duration) {
    let now = Instant::now();
    shared.table.load().upstreams().for_each(|upstream| upstream.close_idle(now, max_idle));
}

async fn accept(shared: Arc<Shared>, listener: TcpListener, uses_tls: bool, tasks: Tasks) {
    // Accepted sockets inherit these options, which saves system calls for each connection.
    let configured = tunnel::enable_keepalive(&listener)
        .and_then(|()| SockRef::from(&listener).set_tcp_user_timeout(Some(SEND_TIMEOUT)));
    if let Err(error) = configured {
        tracing::warn!(%error, "cannot set TCP timeouts; connections of lost clients stay open");
    }
    if let Err(error) = SockRef::from(&listener).set_tcp_notsent_lowat(UNSENT_BYTES) {
        tracing::debug!(%error, "cannot limit unsent data; slow clients use more kernel memory");
    }
    while let Some((stream, peer)) =
        tasks.shutdown.run_until_cancelled(smr_listener::accept(&listener)).await
    {
        let address = peer.ip().to_canonical();
        let is_trusted = shared.options.trusts(address);
        let is_relayed = shared.relays.load().contains(&address);
        if let Some(permit) = Permit::new(&shared.admission, address, is_trusted || is_relayed) {
            let (shared, shutdown) = (Arc::clone(&shared), tasks.shutdown.child_token());
            let accepted =
                Accepted { shared, address, is_trusted, is_balanced: is_trusted, permit, shutdown };
            tasks.spawn(accepted.serve(stream, uses_tls, is_relayed));
        }
    }
}
