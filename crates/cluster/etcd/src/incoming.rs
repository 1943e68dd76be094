//! Accepts connections up to a limit and identifies their local user.

use std::{
    io,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures_util::{Stream, StreamExt as _, stream::BoxStream};
use netlink_packet_core::{NLM_F_REQUEST, NetlinkHeader, NetlinkMessage, NetlinkPayload};
use netlink_packet_sock_diag::{
    SockDiagMessage,
    constants::{AF_INET, AF_INET6, IPPROTO_TCP, TCP_ESTABLISHED},
    inet::{ExtensionFlags, InetRequest, InetResponseHeader, SocketId, StateFlags},
};
use netlink_sys::Socket;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::{TcpListener, TcpStream},
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
};
use tonic::transport::server::Connected;

/// The netlink family for socket diagnostics.
const NETLINK_SOCK_DIAG: i32 = 4;

/// A connection with its permits: one for the overall limit, and one for the limit on unprivileged
/// users.
pub(crate) struct Connection {
    stream: TcpStream,
    _permit: OwnedSemaphorePermit,
    _untrusted_permit: Option<OwnedSemaphorePermit>,
}

/// Returns a stream of accepted connections. At the limit, new ones wait in the listen backlog.
pub(crate) fn connections(
    listener: TcpListener,
    limit: usize,
) -> impl Stream<Item = io::Result<Connection>> {
    let permits = Arc::new(Semaphore::new(limit));
    futures_util::stream::unfold((listener, permits), |(listener, permits)| async move {
        let permit = Arc::clone(&permits).acquire_owned().await.ok()?;
        let (stream, _) = smr_listener::accept(&listener).await;
        Some((
            Ok(Connection { stream, _permit: permit, _untrusted_permit: None }),
            (listener, permits),
        ))
    })
}

/// Splits local connections into two streams: those of root and this process's user, and all
/// others. The second is limited to `max_untrusted` connections and closes the excess, so that other users
/// cannot lock root out.
///
/// The returned future drives both streams and ends when the first is dropped.
pub(crate) fn split_by_user(
    connections: impl Stream<Item = io::Result<Connection>>,
    max_untrusted: usize,
) -> (impl Future<Output = ()>, [BoxStream<'static, io::Result<Connection>>; 2]) {
    let (trusted, trusted_rx) = mpsc::channel(1);
    let (other, other_rx) = mpsc::channel(1);
    let permits = Arc::new(Semaphore::new(max_untrusted));
    let dispatch = async move {
        let mut connections = std::pin::pin!(connections);
        loop {
            let next = tokio::select! {
                next = connections.next() => next,
                () = trusted.closed() => return,
            };
            let Some(Ok(mut connection)) = next else { return };
            let addresses = (connection.stream.peer_addr(), connection.stream.local_addr());
            let (Ok(client), Ok(server)) = addresses else { continue };
            let user = user(client, server)
                .inspect_err(
                    |error| tracing::warn!(%error, "cannot determine the user of an etcd client"),
                )
                .unwrap_or_default();
            let is_trusted = user.is_some_and(|user| user == 0 || user == own_user());
            tracing::debug!(%client, ?user, is_trusted, "etcd client connected");
            let to = if is_trusted {
                &trusted
            } else {
                let Ok(permit) = Arc::clone(&permits).try_acquire_owned() else { continue };
                connection = Connection { _untrusted_permit: Some(permit), ..connection };
                &other
            };
            if to.send(Ok(connection)).await.is_err() {
                return;
            }
        }
    };
    let streams = [trusted_rx, other_rx].map(|receiver| {
        let next = |mut receiver: mpsc::Receiver<_>| async move {
            receiver.recv().await.map(|connection| (connection, receiver))
        };
        futures_util::stream::unfold(receiver, next).boxed()
    });
    (dispatch, streams)
}

fn own_user() -> u32 {
    rustix::process::geteuid().as_raw()
}

/// Returns the user of the local process at the other end of a connection. A closed socket gives
/// `None`, because the kernel lists it as root's regardless of its owner.
fn user(client: SocketAddr, server: SocketAddr) -> io::Result<Option<u32>> {
    let Some(found) = socket(client, server)? else {
        // A kernel without socket diagnostics also reports "not found". Tell the cases apart by
        // looking up our own socket, which exists.
        return match socket(server, client)? {
            Some(_) => Ok(None),
            None => Err(io::Error::other(
                "the kernel did not report the socket's owner; the `tcp_diag` module is required",
            )),
        };
    };
    let is_open = found.state == TCP_ESTABLISHED && found.inode != 0;
    Ok(is_open.then_some(found.uid))
}

/// Looks up a local socket by its local and remote address, through netlink.
fn socket(from: SocketAddr, to: SocketAddr) -> io::Result<Option<InetResponseHeader>> {
    let (source, destination) = (from.ip().to_canonical(), to.ip().to_canonical());
    let mut header = NetlinkHeader::default();
    header.flags = NLM_F_REQUEST;
    let request = SockDiagMessage::InetRequest(InetRequest {
        family: if source.is_ipv4() { AF_INET } else { AF_INET6 },
        protocol: IPPROTO_TCP,
        extensions: ExtensionFlags::empty(),
        states: StateFlags::all(),
        socket_id: SocketId {
            source_port: from.port(),
            destination_port: to.port(),
            source_address: source,
            destination_address: destination,
            interface_id: 0,
            // Match any socket with these addresses.
            cookie: [0xff; 8],
        },
    });
    let mut request = NetlinkMessage::new(header, request.into());
    request.finalize();
    let mut bytes = vec![0; request.buffer_len()];
    request.serialize(&mut bytes);
    // The kernel answers before `send` returns.
    let socket = Socket::new(NETLINK_SOCK_DIAG)?;
    socket.bind_auto()?;
    socket.connect(&netlink_sys::SocketAddr::new(0, 0))?;
    socket.send(&bytes, 0)?;
    let (answer, _) = socket.recv_from_full()?;
    match NetlinkMessage::deserialize(&answer).map_err(io::Error::other)?.payload {
        NetlinkPayload::InnerMessage(SockDiagMessage::InetResponse(found)) => {
            Ok(Some(found.header))
        }
        NetlinkPayload::Error(error) if error.to_io().kind() == io::ErrorKind::NotFound => Ok(None),
        NetlinkPayload::Error(error) => Err(error.to_io()),
        _ => Ok(None),
    }
}

impl Connected for Connection {
    type ConnectInfo = ();

    fn connect_info(&self) {}
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_kernel_reports_the_user_of_a_connection() {
        for address in ["127.0.0.1:0", "[::1]:0", "[::ffff:127.0.0.1]:0"] {
            let Ok(listener) = TcpListener::bind(address).await else { continue };
            let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
            let ends = (client.local_addr().unwrap(), client.peer_addr().unwrap());
            assert_eq!(user(ends.0, ends.1).unwrap(), Some(own_user()), "{address}");
            let _ours = listener.accept().await.unwrap();
            // The owner of a closed socket is unknown.
            drop(client);
            assert_eq!(user(ends.0, ends.1).unwrap(), None, "{address}");
        }
        let nobody = "127.0.0.1:1".parse().unwrap();
        assert!(user(nobody, nobody).is_err(), "not even the server's end is known");
    }
}
