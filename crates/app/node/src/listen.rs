//! The addresses that a listener binds.

use std::net::SocketAddr;

/// Returns the addresses to bind. `[::]` also implies `0.0.0.0`. IPv6 addresses are skipped on a
/// host without IPv6, so that the defaults work there.
pub(crate) fn bind_addresses(configured: &[SocketAddr]) -> Vec<SocketAddr> {
    let has_ipv6 = std::fs::read("/proc/net/if_inet6").is_ok_and(|list| !list.is_empty());
    let mut addresses = Vec::new();
    for &address in configured {
        if address.is_ipv4() || has_ipv6 {
            addresses.push(address);
        } else {
            tracing::warn!(%address, "skipping the address: this host has no IPv6");
        }
        if address.is_ipv6() && address.ip().is_unspecified() {
            addresses.push(SocketAddr::from(([0, 0, 0, 0], address.port())));
        }
    }
    addresses
}
