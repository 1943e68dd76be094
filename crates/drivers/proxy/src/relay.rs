//! Forwards a published port in the process, for clients whose packets the kernel cannot translate:
//! those on loopback, IPv6 clients of IPv4 containers, and all if the PROXY protocol is used.

mod addresses;
mod budget;
mod proxy_protocol;
mod tcp;
mod udp;

use std::{
    collections::BTreeMap,
    fmt, io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use ipnet::IpNet;
use nix::errno::Errno;
use parking_lot::Mutex;
use ring::digest::{Context, SHA256};
use socket2::{Domain, Socket, Type};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

pub use proxy_protocol::ProxyProtocol;

use self::budget::Budget;
use crate::{Backend, options::descriptor_limit};

/// How often a relay that is bound to single addresses looks for new ones.
const ADDRESS_POLL_INTERVAL: Duration = Duration::from_secs(5);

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
    /// The networks whose backends will never answer again.
    lost: watch::Sender<Vec<IpNet>>,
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

/// A socket and the task that serves it. Dropping it frees the address at once.
struct BoundSocket {
    port: u16,
    listener: Listener,
    _task: AbortOnDropHandle<()>,
}

impl BoundSocket {
    fn new(
        transport: Transport,
        address: SocketAddr,
        balancer: &Arc<Balancer>,
    ) -> io::Result<Self> {
        let kind = if transport == Transport::Tcp { Type::STREAM } else { Type::DGRAM };
        let socket = Socket::new(Domain::for_address(address), kind.nonblocking(), None)?;
        if address.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        // TCP must not wait for `TIME_WAIT`. For UDP, the option would let others share the port.
        socket.set_reuse_address(transport == Transport::Tcp)?;
        socket.bind(&address.into())?;
        let port = socket.local_addr()?.as_socket().unwrap_or(address).port();
        let balancer = Arc::clone(balancer);
        let (listener, task) = match transport {
            Transport::Tcp => {
                let listener = Arc::new(tcp::Listener::new(socket, balancer)?);
                (Listener::Tcp(Arc::clone(&listener)), tokio::spawn(listener.run()))
            }
            Transport::Udp => {
                let listener = Arc::new(udp::Listener::new(socket, address.is_ipv6(), balancer)?);
                (Listener::Udp(Arc::clone(&listener)), tokio::spawn(listener.run()))
            }
        };
        Ok(Self { port, listener, _task: AbortOnDropHandle::new(task) })
    }
}

impl Drop for BoundSocket {
    fn drop(&mut self) {
        // An aborted task ends later, but the caller may bind the port again right away.
        match &self.listener {
            Listener::Tcp(listener) => listener.close(),
            Listener::Udp(listener) => listener.close(),
        }
    }
}

type Sockets = BTreeMap<IpAddr, BoundSocket>;

/// Binds the port on all of these addresses that can be used, or on none.
fn bind_all(
    transport: Transport,
    mut port: u16,
    addresses: impl IntoIterator<Item = IpAddr>,
    balancer: &Arc<Balancer>,
) -> io::Result<Sockets> {
    let mut sockets = Sockets::new();
    for ip in addresses {
        match BoundSocket::new(transport, SocketAddr::new(ip, port), balancer) {
            Ok(socket) => {
                port = socket.port;
                sockets.insert(ip, socket);
            }
            Err(error) if is_address_missing(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(sockets)
}

/// Binds the port on each address of the host, if other programs use it only on loopback.
fn bind_beside_loopback(
    transport: Transport,
    port: u16,
    balancer: &Arc<Balancer>,
) -> Option<Sockets> {
    let mut sockets = bind_all(transport, port, addresses::external().ok()?, balancer).ok()?;
    // A program can also wait for an address that the host does not have yet, as with keepalived.
    let mut others = addresses::listening(transport, port);
    others.retain(|ip| !sockets.contains_key(ip));
    if sockets.is_empty() || others.is_empty() || !others.iter().all(IpAddr::is_loopback) {
        return None;
    }
    // `localhost` must not lead to different programs over IPv4 and IPv6.
    let localhost = [Ipv4Addr::LOCALHOST.into(), Ipv6Addr::LOCALHOST.into()];
    sockets.extend(bind_all(transport, port, localhost, balancer).unwrap_or_default());
    Some(sockets)
}

/// Keeps one socket on each external address of the host, until the relay is dropped.
async fn follow_addresses(
    transport: Transport,
    port: u16,
    sockets: Arc<Mutex<Option<Sockets>>>,
    balancer: Arc<Balancer>,
) {
    loop {
        tokio::time::sleep(ADDRESS_POLL_INTERVAL).await;
        let Ok(external) = addresses::external() else { continue };
        let mut guard = sockets.lock();
        let Some(sockets) = guard.as_mut() else { return };
        sockets.retain(|ip, _| ip.is_loopback() || external.contains(ip));
        let new: Vec<IpAddr> =
            external.into_iter().filter(|ip| !sockets.contains_key(ip)).collect();
        for ip in new {
            sockets.extend(bind_all(transport, port, [ip], &balancer).unwrap_or_default());
        }
    }
}

/// A bound port that forwards to backends.
///
/// Dropping it frees the port at once. Open TCP connections continue.
pub struct Relay {
    port: u16,
    balancer: Arc<Balancer>,
    /// `None` once the relay is dropped.
    sockets: Arc<Mutex<Option<Sockets>>>,
    _follower: Option<AbortOnDropHandle<()>>,
}

impl Relay {
    /// Binds `port` on all IPv4 and IPv6 addresses, without backends. A host without IPv6 is served
    /// on IPv4 only. A program that has the port only on loopback, such as systemd-resolved, keeps
    /// its address. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// Of kind [`io::ErrorKind::AddrInUse`] if another socket has the port on any other address.
    pub fn bind(transport: Transport, port: u16) -> io::Result<Self> {
        let balancer = Arc::new(Balancer::default());
        let wildcards = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()];
        let (sockets, is_shared) = match bind_all(transport, port, wildcards, &balancer) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && port != 0 => {
                (bind_beside_loopback(transport, port, &balancer).ok_or(error)?, true)
            }
            result => (result?, false),
        };
        let port = sockets.values().next().map_or(port, |socket| socket.port);
        let sockets = Arc::new(Mutex::new(Some(sockets)));
        let follower = is_shared.then(|| {
            let follow =
                follow_addresses(transport, port, Arc::clone(&sockets), Arc::clone(&balancer));
            AbortOnDropHandle::new(tokio::spawn(follow))
        });
        Ok(Self { port, balancer, sockets, _follower: follower })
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
        for socket in self.sockets.lock().iter().flat_map(BTreeMap::values) {
            if let Listener::Udp(listener) = &socket.listener {
                listener.end_invalid_sessions();
            }
        }
    }

    /// Sets the networks of the nodes that have died, and resets the TCP connections to them.
    pub fn set_lost(&self, networks: Vec<IpNet>) {
        self.balancer.lost.send_replace(networks);
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.sockets.lock().take();
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Relay").field("port", &self.port).finish_non_exhaustive()
    }
}

/// Returns whether the host lacks IPv6, or the address is not usable yet.
fn is_address_missing(error: &io::Error) -> bool {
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
