//! Limits unfinished handshakes per client address, so that one client cannot use up the global
//! limit.

use std::{
    collections::HashMap,
    net::{IpAddr, Ipv6Addr},
    sync::{Arc, Mutex, PoisonError},
};

use tokio::sync::{Semaphore, SemaphorePermit};

/// The addresses with unfinished handshakes.
pub(crate) struct HandshakeLimit {
    /// The maximum number of concurrent handshakes per address.
    limit: usize,
    /// The maximum number of additional connections per address that may wait.
    waiting: usize,
    table: Arc<Mutex<Table>>,
}

type Table = HashMap<IpAddr, Entry>;

struct Entry {
    permits: Arc<Semaphore>,
    /// The number of connections that are handshaking or waiting.
    count: usize,
}

/// A connection's slot in its address's quota, released on drop.
pub(crate) struct HandshakeSlot {
    network: IpAddr,
    permits: Arc<Semaphore>,
    table: Arc<Mutex<Table>>,
}

impl HandshakeLimit {
    pub(crate) fn new(limit: usize, waiting: usize) -> Self {
        Self { limit: limit.max(1), waiting, table: Arc::default() }
    }

    /// Reserves a slot. Returns `None` if too many connections from this address are already
    /// waiting.
    pub(crate) fn reserve(&self, address: IpAddr) -> Option<HandshakeSlot> {
        let network = limit_key(address);
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || Entry { permits: Arc::new(Semaphore::new(self.limit)), count: 0 };
        let entry = table.entry(network).or_insert_with(new);
        if entry.count >= self.limit.saturating_add(self.waiting) {
            return None;
        }
        entry.count += 1;
        let permits = Arc::clone(&entry.permits);
        Some(HandshakeSlot { network, permits, table: Arc::clone(&self.table) })
    }
}

impl HandshakeSlot {
    /// Waits until this connection may start its handshake.
    pub(crate) async fn acquire(&self) -> Option<SemaphorePermit<'_>> {
        self.permits.acquire().await.ok()
    }
}

impl Drop for HandshakeSlot {
    fn drop(&mut self) {
        let mut table = self.table.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(entry) = table.get_mut(&self.network) {
            entry.count -= 1;
            if entry.count == 0 {
                table.remove(&self.network);
            }
        }
    }
}

/// Returns the key that limits apply to: the IPv4 address, or the IPv6 /64, which is what one
/// subscriber gets.
pub fn limit_key(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => {
            let [a, b, c, d, ..] = v6.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn handshakes_are_limited_per_address() {
        let addresses = HandshakeLimit::new(2, 6);
        let here: IpAddr = "2001:db8::1".parse().unwrap();
        let beside: IpAddr = "2001:db8::2:0:0:1".parse().unwrap();
        let elsewhere: IpAddr = "2001:db8:0:1::1".parse().unwrap();
        let places: Vec<HandshakeSlot> = (0..8).map(|_| addresses.reserve(here).unwrap()).collect();
        assert!(addresses.reserve(here).is_none());
        assert!(addresses.reserve(beside).is_none(), "the same network");
        assert!(addresses.reserve(elsewhere).is_some());
        let turns = [places[0].acquire().await, places[1].acquire().await];
        assert!(places[2].acquire().now_or_never().is_none(), "two at a time");
        drop(turns);
        assert!(places[2].acquire().now_or_never().is_some());
        drop(places);
        assert!(addresses.table.lock().unwrap().is_empty());
        assert!(addresses.reserve(here).is_some());
    }
}
