//! Ports for servers that cannot be given a bound socket.

use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixDatagram},
    },
};

use anyhow::{Context, Result};

/// Below the ephemeral ports, which the kernel may give to any other socket before the server has
/// bound its port.
const PORTS: Range<u16> = 20_000..28_000;

/// Returns a port that is free for TCP and UDP, and that no other test gets while this process runs.
pub fn free_port() -> Result<u16> {
    let port = PORTS.into_iter().find(|port| reserve(*port).is_ok());
    port.with_context(|| format!("all ports in {PORTS:?} are in use"))
}

fn reserve(port: u16) -> std::io::Result<()> {
    // An abstract socket is a lock in the port's network namespace that ends with the process.
    let name = SocketAddr::from_abstract_name(format!("smr-test-port-{port}"))?;
    let lock = UnixDatagram::bind_addr(&name)?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))?;
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;
    std::mem::forget(lock);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_given_once_although_nothing_has_bound_it() {
        assert_ne!(free_port().unwrap(), free_port().unwrap());
    }
}
