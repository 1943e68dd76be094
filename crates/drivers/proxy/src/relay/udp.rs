//! Relays UDP datagrams.
//!
//! Each client gets a session with its own socket to a backend, which identifies the client of a
//! reply. Datagrams that a socket cannot take at once are dropped, as a router would.

use std::{
    cell::RefCell,
    collections::HashMap,
    future::poll_fn,
    io::{self, IoSlice, IoSliceMut},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    os::fd::AsRawFd as _,
    sync::Arc,
    task::Poll,
    time::Duration,
};

use nix::{
    libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo},
    sys::socket::{
        ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg,
        setsockopt, sockopt,
    },
};
use parking_lot::{Mutex, RwLock};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::{
    io::Interest,
    net::UdpSocket,
    time::{Instant, timeout_at},
};
use tokio_util::task::AbortOnDropHandle;

use super::{
    Balancer, UDP_SESSIONS,
    budget::{Budget, Exhausted, Permit},
};
use crate::atomic_instant::AtomicInstant;

/// A session ends after this time without a datagram in either direction.
const SESSION_TIMEOUT: Duration = Duration::from_secs(120);

/// The maximum number of sessions on one socket.
pub(super) const MAX_SESSIONS: usize = 4096;

thread_local! {
    /// Holds the largest datagram. It belongs to the thread, so that idle ports need no buffer.
    static BUFFER: RefCell<Vec<u8>> = RefCell::new(vec![0; 65_536]);
}

/// A client and the local address that it sends to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Flow {
    client: SocketAddr,
    local: IpAddr,
}

struct Session {
    backend: SocketAddr,
    link: Arc<Link>,
    _replies: AbortOnDropHandle<()>,
    _permit: Permit,
}

/// The socket of a session, connected to its backend.
struct Link {
    socket: UdpSocket,
    last_used: AtomicInstant,
}

pub(super) struct Listener {
    /// Absent once the relay is dropped.
    socket: RwLock<Option<UdpSocket>>,
    sessions: Mutex<HashMap<Flow, Session>>,
    max_sessions: usize,
    balancer: Arc<Balancer>,
    budget: Arc<Budget>,
}

impl Listener {
    pub(super) fn new(socket: Socket, is_ipv6: bool, balancer: Arc<Balancer>) -> io::Result<Self> {
        if is_ipv6 {
            setsockopt(&socket, sockopt::Ipv6RecvPacketInfo, &true)?;
        } else {
            setsockopt(&socket, sockopt::Ipv4PacketInfo, &true)?;
        }
        let socket = RwLock::new(Some(UdpSocket::from_std(socket.into())?));
        Ok(Self {
            socket,
            sessions: Mutex::default(),
            max_sessions: MAX_SESSIONS,
            balancer,
            budget: Arc::clone(&UDP_SESSIONS),
        })
    }

    pub(super) fn close(&self) {
        self.socket.write().take();
        self.sessions.lock().clear();
    }

    /// Ends the sessions whose backend was removed or whose client is no longer allowed.
    pub(super) fn end_invalid_sessions(&self) {
        let mut sessions = self.sessions.lock();
        let config = self.balancer.config.borrow();
        sessions.retain(|flow, session| {
            config.backends.iter().any(|backend| backend.address == session.backend)
                && config.allows(flow.client.ip())
        });
    }

    pub(super) async fn run(self: Arc<Self>) {
        let mut control = nix::cmsg_space!(in6_pktinfo);
        while poll_fn(|context| match &*self.socket.read() {
            Some(socket) => socket.poll_recv_ready(context).map(|ready| ready.is_ok()),
            None => Poll::Ready(false),
        })
        .await
        {
            BUFFER.with_borrow_mut(|buffer| {
                // The lock is held while forwarding, so that no session begins after `close`.
                let socket = self.socket.read();
                let Some(socket) = &*socket else { return };
                let received =
                    socket.try_io(Interest::READABLE, || receive(socket, buffer, &mut control));
                if let Ok((flow, length)) = received {
                    self.forward(flow, &buffer[..length]);
                }
            });
        }
    }

    fn forward(self: &Arc<Self>, flow: Flow, datagram: &[u8]) {
        let mut sessions = self.sessions.lock();
        let mut failed = None;
        if let Some(session) = sessions.get(&flow) {
            match session.link.send(datagram) {
                // The backend rejected an earlier datagram, and this one was not sent.
                Err(error) if is_unreachable(&error) => failed = Some(session.backend),
                _ => return,
            }
            sessions.remove(&flow);
        }
        let backend = {
            let config = self.balancer.config.borrow();
            let (client, turn) = (flow.client.ip(), self.balancer.next_turn());
            let other = config.choose(client, turn, failed.as_slice());
            other.or_else(|| config.choose(client, turn, &[])).filter(|_| config.allows(client))
        };
        let Some(backend) = backend else { return };
        let Some(permit) = self.make_room(&mut sessions, flow.client.ip()) else { return };
        match Link::connect(backend).and_then(|link| link.send(datagram).map(|()| Arc::new(link))) {
            Ok(link) => {
                let replies =
                    tokio::spawn(Arc::clone(self).return_replies(flow, Arc::clone(&link)));
                let replies = AbortOnDropHandle::new(replies);
                sessions
                    .insert(flow, Session { backend, link, _replies: replies, _permit: permit });
            }
            Err(error) => tracing::debug!(%backend, %error, "cannot relay a datagram"),
        }
    }

    /// Returns the permit for a new session. A client at its limit displaces only its own sessions.
    fn make_room(&self, sessions: &mut HashMap<Flow, Session>, client: IpAddr) -> Option<Permit> {
        match self.budget.acquire(client) {
            Ok(permit) => {
                if sessions.len() >= self.max_sessions {
                    end_oldest(sessions, |_| true);
                }
                return Some(permit);
            }
            Err(Exhausted::Client) => {
                let key = smr_listener::limit_key(client);
                end_oldest(sessions, |flow| smr_listener::limit_key(flow.client.ip()) == key);
            }
            Err(Exhausted::Total) => end_oldest(sessions, |_| true),
        }
        self.budget.acquire(client).ok()
    }

    /// Sends the backend's datagrams to the client until the session expires.
    async fn return_replies(self: Arc<Self>, flow: Flow, link: Arc<Link>) {
        loop {
            let deadline = link.last_used.get() + SESSION_TIMEOUT;
            if deadline <= Instant::now() {
                break;
            }
            let readable = poll_fn(|context| link.socket.poll_recv_ready(context));
            match timeout_at(deadline, readable).await {
                Ok(Ok(())) => BUFFER.with_borrow_mut(|buffer| {
                    let Ok(length) = link.socket.try_recv(buffer) else { return };
                    link.last_used.set(Instant::now());
                    if let Some(socket) = &*self.socket.read()
                        && let Err(error) = reply(socket, flow, &buffer[..length])
                    {
                        tracing::debug!(client = %flow.client, %error, "cannot relay a reply");
                    }
                }),
                Ok(Err(_)) => break,
                Err(_) => {}
            }
        }
        let mut sessions = self.sessions.lock();
        if sessions.get(&flow).is_some_and(|session| Arc::ptr_eq(&session.link, &link)) {
            sessions.remove(&flow);
        }
    }
}

impl Link {
    fn connect(backend: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(backend), Type::DGRAM.nonblocking(), None)?;
        socket.connect(&backend.into())?;
        Ok(Self { socket: UdpSocket::from_std(socket.into())?, last_used: AtomicInstant::now() })
    }

    fn send(&self, datagram: &[u8]) -> io::Result<()> {
        self.last_used.set(Instant::now());
        // Tokio's `try_send` fails until the runtime has seen a new socket become writable.
        SockRef::from(&self.socket).send(datagram).map(drop)
    }
}

fn is_unreachable(error: &io::Error) -> bool {
    use io::ErrorKind::{ConnectionRefused, HostUnreachable, NetworkUnreachable};
    matches!(error.kind(), ConnectionRefused | HostUnreachable | NetworkUnreachable)
}

/// Ends the least recently used eighth of the selected sessions. DNS clients use a new port for
/// each query, so refusing new sessions would lock them out; a batch avoids a scan for each
/// datagram.
fn end_oldest(sessions: &mut HashMap<Flow, Session>, is_selected: impl Fn(&Flow) -> bool) {
    let selected = sessions.iter().filter(|(flow, _)| is_selected(flow));
    let mut by_age: Vec<_> =
        selected.map(|(flow, session)| (session.link.last_used.get(), *flow)).collect();
    by_age.sort_unstable_by_key(|(last_used, _)| *last_used);
    for (_, flow) in &by_age[..by_age.len().div_ceil(8)] {
        sessions.remove(flow);
    }
}

/// Receives a datagram with the local address that it was sent to.
fn receive(socket: &UdpSocket, buffer: &mut [u8], control: &mut [u8]) -> io::Result<(Flow, usize)> {
    let mut buffers = [IoSliceMut::new(buffer)];
    let flags = MsgFlags::empty();
    let message =
        recvmsg::<SockaddrStorage>(socket.as_raw_fd(), &mut buffers, Some(control), flags)?;
    let local = message.cmsgs()?.find_map(|control| match control {
        ControlMessageOwned::Ipv4PacketInfo(info) => {
            Some(Ipv4Addr::from(info.ipi_spec_dst.s_addr.to_ne_bytes()).into())
        }
        ControlMessageOwned::Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
        _ => None,
    });
    let client = message.address.and_then(|address| {
        let ipv4 = address.as_sockaddr_in().map(|it| SocketAddr::V4((*it).into()));
        ipv4.or_else(|| address.as_sockaddr_in6().map(|it| SocketAddr::V6((*it).into())))
    });
    let (client, local) = client.zip(local).ok_or(io::ErrorKind::InvalidData)?;
    Ok((Flow { client, local }, message.bytes))
}

/// Sends a datagram from the address that the client used. On a host with several addresses, the
/// kernel could choose another one, and the client would discard the reply.
fn reply(socket: &UdpSocket, flow: Flow, datagram: &[u8]) -> nix::Result<usize> {
    let client = SockaddrStorage::from(flow.client);
    let send = |source: ControlMessage<'_>| {
        let buffers = [IoSlice::new(datagram)];
        sendmsg(socket.as_raw_fd(), &buffers, &[source], MsgFlags::empty(), Some(&client))
    };
    match flow.local {
        IpAddr::V4(local) => send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
            ipi_ifindex: 0,
            ipi_spec_dst: in_addr { s_addr: u32::from_ne_bytes(local.octets()) },
            ipi_addr: in_addr { s_addr: 0 },
        })),
        IpAddr::V6(local) => send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
            ipi6_ifindex: 0,
            ipi6_addr: in6_addr { s6_addr: local.octets() },
        })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Backend, RelayConfig};

    fn listener(backend: &UdpSocket) -> Listener {
        let balancer = Arc::new(Balancer::default());
        let backends = vec![Backend { address: backend.local_addr().unwrap(), id: "dns".into() }];
        balancer.config.send_replace(RelayConfig { backends, ..RelayConfig::default() });
        let socket = Socket::new(Domain::IPV4, Type::DGRAM.nonblocking(), None).unwrap();
        Listener::new(socket, false, balancer).unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_at_its_limit_displaces_only_its_own_sessions() {
        let backend = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let listener = Arc::new(Listener { budget: Budget::new(3, 2), ..listener(&backend) });
        // The backend never replies, so nothing is sent to these clients.
        for (last, port) in [(1, 1), (2, 2), (2, 3), (2, 4), (2, 5)] {
            let client = ([192, 0, 2, last], port).into();
            listener.forward(Flow { client, local: Ipv4Addr::LOCALHOST.into() }, b"query");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let mut ports: Vec<_> =
            listener.sessions.lock().keys().map(|it| it.client.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [1, 4, 5]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_table_makes_room_by_ending_the_oldest_sessions() {
        let backend = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let listener = Arc::new(Listener { max_sessions: 16, ..listener(&backend) });
        let local = IpAddr::from(Ipv4Addr::LOCALHOST);
        for port in (1..=16).chain([1, 17]) {
            listener.forward(Flow { client: (local, port).into(), local }, b"query");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        let mut ports: Vec<_> =
            listener.sessions.lock().keys().map(|it| it.client.port()).collect();
        ports.sort_unstable();
        assert_eq!(ports, [1].into_iter().chain(4..=17).collect::<Vec<_>>());
    }
}
