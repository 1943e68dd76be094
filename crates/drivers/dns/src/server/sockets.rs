//! Sockets on one address: several for UDP, one for TCP.

use std::{
    io,
    net::{SocketAddr, TcpListener, UdpSocket},
    time::Duration,
};

use nix::sys::socket::{setsockopt, sockopt};
use socket2::{Domain, Protocol, SockRef, Socket, Type};

/// The receive buffer size, large enough to absorb bursts.
const RECV_BUFFER_BYTES: usize = 4 << 20;

/// The TCP listen backlog.
const BACKLOG: i32 = 256;

/// The number of attempts to find an ephemeral port that is free for both UDP and TCP.
const MAX_BIND_ATTEMPTS: usize = 16;

/// How long a response may wait for space in the send buffer.
const SEND_TIMEOUT: Duration = Duration::from_millis(200);

/// The sockets bound to one address.
#[derive(Debug)]
pub(super) struct BoundSockets {
    pub(super) address: SocketAddr,
    pub(super) udp: Vec<UdpSocket>,
    pub(super) tcp: TcpListener,
}

/// Binds `count` sockets for UDP and one for TCP.
pub(super) fn bind(requested: SocketAddr, count: usize) -> io::Result<BoundSockets> {
    let mut attempt = 0;
    loop {
        let udp = bind_udp(requested, count)?;
        let address = udp[0].local_addr()?;
        attempt += 1;
        match bind_tcp(address) {
            Ok(tcp) => return Ok(BoundSockets { address, udp, tcp }),
            Err(error) if requested.port() != 0 || attempt == MAX_BIND_ATTEMPTS => {
                return Err(error);
            }
            Err(_) => {}
        }
    }
}

/// Binds `count` UDP sockets. The first is bound without `SO_REUSEPORT`, to detect another process
/// on the port even if that would share it.
fn bind_udp(requested: SocketAddr, count: usize) -> io::Result<Vec<UdpSocket>> {
    let make = || Socket::new(Domain::for_address(requested), Type::DGRAM, Some(Protocol::UDP));
    let first = make()?;
    first.bind(&requested.into())?;
    first.set_reuse_port(true)?;
    let address: SocketAddr = UdpSocket::from(first.try_clone()?).local_addr()?;
    let mut sockets = vec![first];
    for _ in 1..count {
        let socket = make()?;
        socket.set_reuse_port(true)?;
        socket.bind(&address.into())?;
        sockets.push(socket);
    }
    for socket in &sockets {
        grow_recv_buffer(socket);
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
    }
    Ok(sockets.into_iter().map(UdpSocket::from).collect())
}

fn grow_recv_buffer(socket: &Socket) {
    // Exceed the system limit if permitted; otherwise the size is capped.
    if setsockopt(socket, sockopt::RcvBufForce, &RECV_BUFFER_BYTES).is_err()
        && let Err(error) = SockRef::from(socket).set_recv_buffer_size(RECV_BUFFER_BYTES)
    {
        tracing::debug!(%error, "cannot increase the receive buffer size");
    }
}

fn bind_tcp(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    // Allow binding while a previous server's connections are still closing.
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
