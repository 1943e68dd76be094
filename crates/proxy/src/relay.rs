//! Forwards a published port in the process, for clients whose packets the kernel cannot translate:
//! those on loopback, IPv6 clients of IPv4 containers, and all if the PROXY protocol is used.

mod budget;
mod proxy_protocol;
mod tcp;
mod udp;

use std::{
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use ipnet::IpNet;
use nix::errno::Errno;
use ring::digest::{Context, SHA256};
use socket2::{Domain, Socket, Type};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub use proxy_protocol::ProxyProtocol;

use self::budget::Budget;
use crate::{Backend, options::descriptor_limit};

/// The limit on TCP connections, and separately on UDP sessions, of all relays together. It keeps
/// clients from using up the file descriptors of the node.
fn max_total() -> usize {
    (descriptor_limit() / 10).min(65_536)
}

static TCP_CONNECTIONS: LazyLock<Arc<Budget>> =
    LazyLock::new(|| Budget::new(max_total(), max_total() / 4));
static UDP_SESSIONS: LazyLock<Arc<Budget>> =
    LazyLock::new(|| Budget::new(max_total(), max_total().min(udp::MAX_SESSIONS) / 4));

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
    pub backends: Vec<Backend>,
    /// The networks that may connect; all when empty. Loopback is not exempt.
    pub allow: Vec<IpNet>,
    /// Sends all connections from one address to the same backend, on every node.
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
        let mut candidates = self.backends.iter().filter(|it| !failed.contains(&it.address));
        let chosen = if self.has_affinity {
            // Rendezvous hashing: removing a backend moves only its own clients.
            candidates.max_by_key(|backend| affinity_score(client, backend))
        } else {
            candidates.nth(turn.checked_rem(candidates.clone().count())?)
        };
        chosen.map(|backend| backend.address)
    }
}

/// All nodes and versions must compute the same score. So the hash is fixed, and covers the ID of
/// the backend, whose address differs between nodes and changes when it is recreated.
fn affinity_score(client: IpAddr, backend: &Backend) -> u64 {
    let client = match client {
        IpAddr::V4(client) => client.to_ipv6_mapped(),
        IpAddr::V6(client) => client,
    };
    let mut hash = Context::new(&SHA256);
    hash.update(&client.octets());
    hash.update(backend.id.as_bytes());
    hash.finish().as_ref()[..8].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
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

    fn with_affinity(ip: [u8; 4]) -> RelayConfig {
        let backend = |port| Backend { address: (ip, port).into(), id: format!("web-{port}") };
        let backends = (1..=5).map(backend).collect();
        RelayConfig { backends, has_affinity: true, ..RelayConfig::default() }
    }

    #[test]
    fn affinity_is_the_same_on_all_nodes_and_in_all_versions() {
        for config in [[127, 0, 0, 1], [127, 0, 0, 2]].map(with_affinity) {
            let choose = |last| config.choose([192, 0, 2, last].into(), 0, &[]).unwrap().port();
            assert_eq!((1..=8).map(choose).collect::<Vec<_>>(), [3, 5, 1, 3, 3, 4, 1, 4]);
        }
    }

    proptest! {
        #[test]
        fn with_affinity_only_the_clients_of_a_removed_backend_move(
            client: IpAddr,
            removed in 0..5_usize,
            turn: usize,
        ) {
            let mut config = with_affinity([127, 0, 0, 1]);
            let before = config.choose(client, 0, &[]);
            let removed = config.backends.swap_remove(removed).address;
            prop_assert_eq!(config.choose(client, turn, &[]) == before, before != Some(removed));
        }
    }
}
