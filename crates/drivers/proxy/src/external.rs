//! Connects to targets outside the cluster.

use std::{
    io,
    net::{IpAddr, SocketAddr, ToSocketAddrs as _},
    sync::Arc,
    time::Duration,
};

use tokio::{net::TcpStream, sync::Semaphore, time::timeout};

/// The connect timeout for each resolved address except the last.
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);

/// The maximum number of concurrent lookups of one name. Each blocks a thread and cannot be
/// cancelled.
pub(crate) const MAX_LOOKUPS: usize = 4;

/// Connects to `HOST:PORT`.
///
/// An IP address in a route is validated when the route is applied, but a host name can later
/// resolve to anything. Resolved addresses of the node's loopback services or a cloud's metadata
/// service are therefore skipped. If no address remains, fails with `PermissionDenied`.
pub(crate) async fn connect(target: &str, lookups: &Arc<Semaphore>) -> io::Result<TcpStream> {
    if let Ok(address) = target.parse::<SocketAddr>() {
        return TcpStream::connect(address).await;
    }
    let permit = Arc::clone(lookups).acquire_owned().await.map_err(io::Error::other)?;
    let target = target.to_owned();
    let lookup = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        target.to_socket_addrs()
    });
    let addresses: Vec<_> = lookup.await??.filter(|address| !is_local(address.ip())).collect();
    let (last, others) = addresses.split_last().ok_or(io::ErrorKind::PermissionDenied)?;
    for address in others {
        if let Ok(Ok(stream)) = timeout(ATTEMPT_TIMEOUT, TcpStream::connect(address)).await {
            return Ok(stream);
        }
    }
    TcpStream::connect(last).await
}

fn is_local(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(it) => it.is_loopback() || it.is_link_local() || it.octets()[0] == 0,
        IpAddr::V6(it) => it.is_loopback() || it.is_unicast_link_local() || it.is_unspecified(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_and_link_local_addresses_are_local_in_every_notation() {
        for local in
            ["127.0.0.2", "0.0.0.0", "169.254.1.1", "::1", "::", "fe80::1", "::ffff:7f00:1"]
        {
            assert!(is_local(local.parse().unwrap()), "{local}");
        }
        for remote in ["192.168.1.20", "203.0.113.9", "fd00::20"] {
            assert!(!is_local(remote.parse().unwrap()), "{remote}");
        }
    }
}
