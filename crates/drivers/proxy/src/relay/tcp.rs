//! Relays TCP connections.

use std::{future::poll_fn, io, net::SocketAddr, sync::Arc, task::Poll, time::Duration};

use parking_lot::Mutex;
use socket2::Socket;
use tokio::{
    io::AsyncWriteExt as _,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{Balancer, Budget, TCP_CONNECTIONS};
use crate::tunnel;

const BACKLOG: i32 = 1024;

/// The time to connect to a backend before another one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a client waits for a backend that accepts its connection.
const BACKEND_WAIT: Duration = Duration::from_secs(10);

/// The delay before backends are tried again after all have failed.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The delay when file descriptors are exhausted; there is no event for their release.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Listener {
    /// Absent once the relay is dropped.
    socket: Mutex<Option<TcpListener>>,
    balancer: Arc<Balancer>,
    budget: Arc<Budget>,
}

impl Listener {
    pub(super) fn new(socket: Socket, balancer: Arc<Balancer>) -> io::Result<Self> {
        // Accepted sockets inherit these options.
        socket.set_tcp_nodelay(true)?;
        tunnel::enable_keepalive(&socket)?;
        socket.listen(BACKLOG)?;
        let socket = Mutex::new(Some(TcpListener::from_std(socket.into())?));
        Ok(Self { socket, balancer, budget: Arc::clone(&TCP_CONNECTIONS) })
    }

    pub(super) fn close(&self) {
        self.socket.lock().take();
    }

    pub(super) async fn run(self: Arc<Self>) {
        while let Some(accepted) = poll_fn(|context| match &*self.socket.lock() {
            Some(socket) => socket.poll_accept(context).map(Some),
            None => Poll::Ready(None),
        })
        .await
        {
            match accepted {
                Ok((stream, client)) => self.admit(stream, client),
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!(%error, "cannot accept connections, retrying");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
    }

    fn admit(&self, mut stream: TcpStream, client: SocketAddr) {
        let is_allowed = self.balancer.config.borrow().allows(client.ip());
        let Some(permit) = self.budget.acquire(client.ip()).ok().filter(|_| is_allowed) else {
            return reset(&stream);
        };
        let balancer = Arc::clone(&self.balancer);
        tokio::spawn(async move {
            let _permit = permit;
            if let Err(error) = relay(&balancer, &mut stream, client).await {
                tracing::debug!(%client, %error, "a relayed connection failed");
                reset(&stream);
            }
        });
    }
}

async fn relay(balancer: &Balancer, stream: &mut TcpStream, client: SocketAddr) -> io::Result<()> {
    let mut backend = Box::pin(timeout(BACKEND_WAIT, connect(balancer, client))).await??;
    backend.set_nodelay(true)?;
    tunnel::enable_keepalive(&backend)?;
    let proxy_protocol = balancer.config.borrow().proxy_protocol;
    if let Some(version) = proxy_protocol {
        backend.write_all(&version.header(client, stream.local_addr()?)).await?;
    }
    let (address, mut lost) = (backend.peer_addr()?.ip(), balancer.lost.subscribe());
    let is_lost =
        async { lost.wait_for(|all| all.iter().any(|it| it.contains(&address))).await.is_ok() };
    let result = tokio::select! {
        result = tunnel::join(stream, &mut backend) => result,
        true = is_lost => Err(io::ErrorKind::HostUnreachable.into()),
    };
    result.inspect_err(|_| reset(&backend))
}

/// Tries the backends until one accepts a connection.
async fn connect(balancer: &Balancer, client: SocketAddr) -> io::Result<TcpStream> {
    let mut updates = balancer.config.subscribe();
    let turn = balancer.next_turn();
    let mut failed = Vec::new();
    loop {
        let chosen = {
            let config = updates.borrow_and_update();
            // The connection may have been accepted before the first configuration.
            if !config.allows(client.ip()) {
                return Err(io::ErrorKind::PermissionDenied.into());
            }
            config.choose(client.ip(), turn, &failed)
        };
        let Some(backend) = chosen else {
            let _ = timeout(RETRY_DELAY, updates.changed()).await;
            failed.clear();
            continue;
        };
        match timeout(CONNECT_TIMEOUT, TcpStream::connect(backend)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(_)) | Err(_) => failed.push(backend),
        }
    }
}

/// Makes closing the stream reset it, so that the peer does not take a failure for the end of the
/// data.
fn reset(stream: &TcpStream) {
    // If this fails, the stream is closed normally.
    let _ = socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO));
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;
    use crate::{Backend, RelayConfig};

    #[tokio::test]
    async fn a_client_at_its_limit_is_reset_and_others_are_served() {
        let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let balancer = Arc::new(Balancer::default());
        let backends = vec![Backend { address: backend.local_addr().unwrap(), id: "web".into() }];
        balancer.config.send_replace(RelayConfig { backends, ..RelayConfig::default() });
        let listener = Listener { socket: Mutex::new(None), balancer, budget: Budget::new(9, 1) };
        let entry = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut open = Vec::new();
        for (last, is_served) in [(1, true), (1, false), (2, true)] {
            let mut client = TcpStream::connect(entry.local_addr().unwrap()).await.unwrap();
            // Loopback is exempt, so the connection is attributed to another address.
            listener.admit(entry.accept().await.unwrap().0, ([192, 0, 2, last], 1).into());
            tokio::select! {
                accepted = backend.accept() => {
                    assert!(is_served);
                    open.push((client, accepted));
                }
                read = client.read_u8() => assert!(!is_served && read.is_err()),
            }
        }
    }
}
