//! The UDP side: sockets on one port, with segmentation offload.

use std::{
    io::{self, IoSliceMut},
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    time::{Duration, Instant},
};

use nix::sys::socket::{setsockopt, sockopt::Ipv6DontFrag};
use parking_lot::RwLock;
use quinn_udp::{RecvMeta, Transmit, UdpSockRef, UdpSocketState};
use rustix::{
    io::Errno,
    net::sockopt::{
        Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery, set_ip_mtu_discover, set_ipv6_mtu_discover,
    },
};
use socket2::{Domain, Protocol, Socket, Type};

use super::{
    Error,
    status::{DropReason, Drops},
    wake::{Signal, wait},
};

/// The kernel's send and receive buffer size per socket: 16 ms at 4 Gbit/s.
const SOCKET_BUFFER_BYTES: usize = 8 << 20;
/// The maximum UDP payload over IPv4.
pub(super) const MAX_UDP_PAYLOAD: usize = 65_507;
/// How long to wait for a closing socket to release the port.
const BIND_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a send waits for buffer space before dropping; also the interval between bind attempts.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// A socket and the offload capabilities detected for it.
pub(super) struct Udp {
    socket: Socket,
    state: RwLock<UdpSocketState>,
    v6: bool,
    offload: bool,
}

impl Udp {
    /// Binds `sockets` sockets to `port`. The kernel always delivers a remote address to the same
    /// socket, so threads do not reorder datagrams. Without `offload`, each datagram is sent
    /// separately.
    pub(super) fn bind(
        port: u16,
        sockets: usize,
        offload: bool,
    ) -> Result<(Vec<Self>, u16), Error> {
        let failed = |source| Error::Listen { port, source };
        // Bind the first socket without `SO_REUSEPORT`, which would hide that the port is in use,
        // and enable it afterwards.
        let first = Self::open_with_retry(port).map_err(failed)?;
        let port = first.port().map_err(failed)?;
        let mut all = vec![first];
        if sockets > 1 {
            all[0].socket.set_reuse_port(true).map_err(failed)?;
            for _ in 1..sockets {
                all.push(Self::open(port, true).map_err(failed)?);
            }
        }
        for udp in &mut all {
            udp.offload = offload;
        }
        Ok((all, port))
    }

    /// Binds the port, retrying briefly. A closed socket can survive in a forked child until that
    /// calls `exec`, and there is no event to wait for.
    fn open_with_retry(port: u16) -> io::Result<Self> {
        let start = Instant::now();
        loop {
            match Self::open(port, false) {
                Err(error)
                    if error.kind() == io::ErrorKind::AddrInUse
                        && start.elapsed() < BIND_TIMEOUT =>
                {
                    std::thread::sleep(RETRY_DELAY);
                }
                other => return other,
            }
        }
    }

    fn open(port: u16, shared: bool) -> io::Result<Self> {
        // Use a dual-stack socket unless the host has no IPv6.
        match Self::open_as(SocketAddr::from((Ipv6Addr::UNSPECIFIED, port)), shared) {
            Ok(udp) => Ok(udp),
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => Err(error),
            Err(_) => Self::open_as(SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)), shared),
        }
    }

    fn open_as(address: SocketAddr, shared: bool) -> io::Result<Self> {
        let v6 = address.is_ipv6();
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        if v6 {
            socket.set_only_v6(false)?;
        }
        socket.set_reuse_port(shared)?;
        socket.bind(&address.into())?;
        // Exceeding the system-wide limit needs `CAP_NET_ADMIN`; without it, the size is capped.
        if rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BUFFER_BYTES)
            .is_err()
        {
            socket.set_recv_buffer_size(SOCKET_BUFFER_BYTES)?;
        }
        socket.set_send_buffer_size(SOCKET_BUFFER_BYTES)?;
        let state = RwLock::new(prepare(&socket, v6)?);
        Ok(Self { socket, state, v6, offload: true })
    }

    pub(super) fn port(&self) -> io::Result<u16> {
        let address = self.socket.local_addr()?.as_socket();
        Ok(address.map_or(0, |address| address.port()))
    }

    /// Returns the socket to poll.
    pub(super) fn socket(&self) -> &Socket {
        &self.socket
    }

    /// Returns how many equal-sized datagrams fit into one call of [`Self::send`].
    pub(super) fn max_segments(&self) -> usize {
        if self.offload { self.state.read().max_gso_segments() } else { 1 }
    }

    /// Re-enables segmentation offload. A single failure disables it, but the path that caused the
    /// failure may have recovered.
    pub(super) fn retry_offload(&self) {
        if self.offload
            && self.max_segments() == 1
            && let Ok(state) = prepare(&self.socket, self.v6)
        {
            *self.state.write() = state;
        }
    }

    /// Reads the available datagrams.
    pub(super) fn receive(
        &self,
        buffers: &mut [IoSliceMut<'_>],
        meta: &mut [RecvMeta],
    ) -> io::Result<usize> {
        self.state.read().recv(UdpSockRef::from(&self.socket), buffers, meta)
    }

    /// Sends `datagrams`, each `segment` bytes long except the last, which may be shorter. Waits
    /// briefly if the socket buffer is full.
    pub(super) fn send(
        &self,
        to: SocketAddr,
        datagrams: &[u8],
        segment: usize,
        stop: &Signal,
        drops: &Drops,
    ) {
        let is_batch = datagrams.len() > segment;
        if is_batch && self.max_segments() == 1 {
            for datagram in datagrams.chunks(segment) {
                self.send_one(to, datagram, None, stop, drops);
            }
            return;
        }
        self.send_one(to, datagrams, is_batch.then_some(segment), stop, drops);
    }

    fn send_one(
        &self,
        to: SocketAddr,
        contents: &[u8],
        segment_size: Option<usize>,
        stop: &Signal,
        drops: &Drops,
    ) {
        let transmit = Transmit {
            destination: self.mapped(to),
            ecn: None,
            contents,
            segment_size,
            src_ip: None,
        };
        for _ in 0..3 {
            match self.state.read().try_send(UdpSockRef::from(&self.socket), &transmit) {
                Ok(()) => return,
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if wait(stop, Some((&self.socket, true)), Some(RETRY_DELAY)).is_err() {
                        break;
                    }
                }
                Err(error) => {
                    // Offload may just have been disabled, or the path MTU is smaller than a
                    // segment. Send the datagrams separately, so that the kernel can fragment each.
                    let is_too_long = Errno::from_io_error(&error) == Some(Errno::MSGSIZE);
                    if let Some(segment) =
                        segment_size.filter(|_| is_too_long || self.max_segments() == 1)
                    {
                        for datagram in contents.chunks(segment) {
                            self.send_one(to, datagram, None, stop, drops);
                        }
                        return;
                    }
                    break;
                }
            }
        }
        let packets = segment_size.map_or(1, |segment| contents.len().div_ceil(segment));
        drops.add(DropReason::SendFailed, packets as u64);
    }

    fn mapped(&self, address: SocketAddr) -> SocketAddr {
        match address.ip() {
            IpAddr::V4(ip) if self.v6 => (ip.to_ipv6_mapped(), address.port()).into(),
            _ => address,
        }
    }
}

/// Configures a socket and detects its offload capabilities.
///
/// Fragmentation is allowed, as in kernel WireGuard: the path MTU may be smaller than that of the
/// first link, and the routers' ICMP errors do not always arrive.
fn prepare(socket: &Socket, v6: bool) -> io::Result<UdpSocketState> {
    let state = UdpSocketState::new(UdpSockRef::from(socket))?;
    set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DONT)?;
    if v6 {
        set_ipv6_mtu_discover(socket, Ipv6PathMtuDiscovery::WANT)?;
        setsockopt(socket, Ipv6DontFrag, &false)?;
    }
    Ok(state)
}

/// Converts an IPv4-mapped IPv6 address to plain IPv4.
pub(super) fn canonical(address: SocketAddr) -> SocketAddr {
    match address {
        SocketAddr::V6(v6) => match v6.ip().to_ipv4_mapped() {
            Some(ip) => (ip, v6.port()).into(),
            None => address,
        },
        SocketAddr::V4(_) => address,
    }
}
