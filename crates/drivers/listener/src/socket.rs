//! Binds listening sockets.

use std::{
    io,
    net::{Ipv6Addr, SocketAddr},
};

use socket2::{Domain, Protocol, Socket, Type};
use tokio::net::TcpListener;

use crate::{Error, PortHolder};

/// The listen backlog.
const BACKLOG: i32 = 1024;

/// Two hosts with jumbo frames would agree on segments that the path between their networks may drop without a word,
/// and hang in the TLS handshake. The listener's limit applies to both directions. The headers take 40 or 60 bytes.
const PATH_MTU: u32 = 1500;

/// Listens on all given addresses. On a machine without IPv6, `[::]` is skipped if there is another
/// address.
///
/// # Errors
/// If an address cannot be bound. No socket stays open in that case.
pub fn bind(addresses: &[SocketAddr]) -> Result<Vec<TcpListener>, Error> {
    let mut listeners = Vec::with_capacity(addresses.len());
    let mut skipped = None;
    for address in addresses {
        match listen(*address) {
            Ok(listener) => listeners.push(listener),
            Err(source) if address.ip() == Ipv6Addr::UNSPECIFIED && is_no_ipv6(&source) => {
                tracing::info!(%address, "this machine has no IPv6, listening without it");
                skipped = Some(failure(*address, source));
            }
            Err(source) => return Err(failure(*address, source)),
        }
    }
    if listeners.is_empty() {
        return Err(skipped.unwrap_or(Error::NoAddress));
    }
    Ok(listeners)
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    if address.is_ipv6() {
        // IPv4 gets its own socket, so do not depend on the `bindv6only` sysctl.
        socket.set_only_v6(true)?;
    }
    // A restart must not wait for old connections to leave `TIME_WAIT`.
    socket.set_reuse_address(true)?;
    if !address.ip().is_loopback() {
        socket.set_tcp_mss(if address.is_ipv6() { PATH_MTU - 60 } else { PATH_MTU - 40 })?;
    }
    socket.set_nonblocking(true)?;
    socket.bind(&address.into())?;
    socket.listen(BACKLOG)?;
    TcpListener::from_std(socket.into())
}

fn is_no_ipv6(error: &io::Error) -> bool {
    const EAFNOSUPPORT: i32 = 97;
    error.kind() == io::ErrorKind::AddrNotAvailable || error.raw_os_error() == Some(EAFNOSUPPORT)
}

fn failure(address: SocketAddr, source: io::Error) -> Error {
    match source.kind() {
        io::ErrorKind::AddrInUse => {
            Error::InUse { address, holder: PortHolder::find_tcp(address.port()), source }
        }
        io::ErrorKind::PermissionDenied => Error::NotAllowed { address, source },
        _ => Error::Listen { address, source },
    }
}
