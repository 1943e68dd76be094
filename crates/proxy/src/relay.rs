//! Forwards a published port in the process, for clients whose packets the kernel cannot translate:
//! those on loopback, IPv6 clients of IPv4 containers, and all if the PROXY protocol is used.

mod proxy_protocol;
mod tcp;
mod udp;

use std::{
    fmt,
    hash::{DefaultHasher, Hash as _, Hasher as _},
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use ipnet::IpNet;
use nix::errno::Errno;
use socket2::{Domain, Socket, Type};
use tokio::sync::{Semaphore, watch};
use tokio_util::task::AbortOnDropHandle;

pub use proxy_protocol::ProxyProtocol;

use crate::options::descriptor_limit;

/// The limit on TCP connections, and separately on UDP sessions, of all relays together. It keeps
/// clients from using up the file descriptors of the node.
fn new_budget() -> Semaphore {
    Semaphore::new((descriptor_limit() / 10).min(65_536))
}

static TCP_CONNECTIONS: LazyLock<Semaphore> = LazyLock::new(new_budget);
static UDP_SESSIONS: LazyLock<Semaphore> = LazyLock::new(new_budget);

/// The transport protocol of a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Transport {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
}

/// Where a relay sends its clients.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RelayConfig {
    /// The ready replicas. While there is none, connections wait and datagrams are dropped.
    pub backends: Vec<SocketAddr>,
    /// The networks that may connect; all when empty. Loopback is not exempt.
    pub allow: Vec<IpNet>,
    /// Sends all connections from one address to the same backend.
    pub has_affinity: bool,
    /// The header that begins each TCP connection. It does not apply to UDP.
    pub proxy_protocol: Option<ProxyProtocol>,
}

impl RelayConfig {
    fn allows(&self, client: IpAddr) -> bool {
        self.allow.is_empty() || self.allow.iter().any(|network| network.contains(&client))
    }

    /// Returns the backend for a client, other than those that `failed`. Without affinity, backends
    /// take turns.
    fn choose(&self, client: IpAddr, turn: usize, failed: &[SocketAddr]) -> Option<SocketAddr> {
        let mut candidates = self.backends.iter().copied().filter(|it| !failed.contains(it));
        if self.has_affinity {
            // Rendezvous hashing: removing a backend moves only its own clients.
            return candidates.max_by_key(|backend| {
                let mut hasher = DefaultHasher::new();
                (client, backend).hash(&mut hasher);
                hasher.finish()
            });
        }
        candidates.nth(turn.checked_rem(candidates.clone().count())?)
    }
}

/// The state that the sockets of a relay share.
#[derive(Default)]
struct Balancer {
    config: watch::Sender<RelayConfig>,
    turn: AtomicUsize,
}

impl Balancer {
    fn next_turn(&self) -> usize {
        self.turn.fetch_add(1, Relaxed)
    }
}

enum Listener {
    Tcp(Arc<tcp::Listener>),
    Udp(Arc<udp::Listener>),
}

/// A bound port that forwards to backends.
///
/// Dropping it frees the port at once. Open TCP connections continue.
pub struct Relay {
    port: u16,
    balancer: Arc<Balancer>,
    listeners: Vec<(Listener, AbortOnDropHandle<()>)>,
}

impl Relay {
    /// Binds `port` on all IPv4 and IPv6 addresses, without backends. A host without IPv6 is served
    /// on IPv4 only. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Of kind [`io::ErrorKind::AddrInUse`] if another socket has the port.
    pub fn bind(transport: Transport, port: u16) -> io::Result<Self> {
        let mut relay = Self { port, balancer: Arc::default(), listeners: Vec::with_capacity(2) };
        relay.listen(transport, Ipv4Addr::UNSPECIFIED.into())?;
        match relay.listen(transport, Ipv6Addr::UNSPECIFIED.into()) {
            Err(error) if !is_ipv6_missing(&error) => Err(error),
            _ => Ok(relay),
        }
    }

    fn listen(&mut self, transport: Transport, ip: IpAddr) -> io::Result<()> {
        let address = SocketAddr::new(ip, self.port);
        let kind = if transport == Transport::Tcp { Type::STREAM } else { Type::DGRAM };
        let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
        if ip.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        // TCP must not wait for `TIME_WAIT`. For UDP, the option would let others share the port.
        socket.set_reuse_address(transport == Transport::Tcp)?;
        socket.bind(&address.into())?;
        self.port = socket.local_addr()?.as_socket().map_or(self.port, |bound| bound.port());
        let balancer = Arc::clone(&self.balancer);
        let (listener, task) = match transport {
            Transport::Tcp => {
                let listener = Arc::new(tcp::Listener::new(socket, balancer)?);
                (Listener::Tcp(Arc::clone(&listener)), tokio::spawn(listener.run()))
            }
            Transport::Udp => {
                let listener = Arc::new(udp::Listener::new(socket, ip.is_ipv6(), balancer)?);
                (Listener::Udp(Arc::clone(&listener)), tokio::spawn(listener.run()))
            }
        };
        self.listeners.push((listener, AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Returns the bound port, which the kernel chose if 0 was requested.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Replaces the configuration. Open TCP connections continue. UDP clients of a removed backend
    /// move to another one with their next datagram.
    pub fn set(&self, config: RelayConfig) {
        if *self.balancer.config.borrow() == config {
            return;
        }
        self.balancer.config.send_replace(config);
        for (listener, _) in &self.listeners {
            if let Listener::Udp(listener) = listener {
                listener.end_invalid_sessions();
            }
        }
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        // An aborted task ends later, but the caller may bind the port again right away.
        for (listener, _) in &self.listeners {
            match listener {
                Listener::Tcp(listener) => listener.close(),
                Listener::Udp(listener) => listener.close(),
            }
        }
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Relay").field("port", &self.port).finish_non_exhaustive()
    }
}

fn is_ipv6_missing(error: &io::Error) -> bool {
    let errno = error.raw_os_error().map(Errno::from_raw);
    matches!(errno, Some(Errno::EAFNOSUPPORT | Errno::EADDRNOTAVAIL))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn with_affinity_only_the_clients_of_a_removed_backend_move(
            client: IpAddr,
            removed in 0..5_usize,
            turn: usize,
        ) {
            let backends = (1..=5).map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect();
            let mut config = RelayConfig { backends, has_affinity: true, ..RelayConfig::default() };
            let before = config.choose(client, 0, &[]);
            let removed = config.backends.swap_remove(removed);
            prop_assert_eq!(config.choose(client, turn, &[]) == before, before != Some(removed));
        }
    }
}
