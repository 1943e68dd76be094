//! The configuration of a device and its peers.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use ipnet::IpNet;
use zeroize::Zeroizing;

use super::{PrivateKey, PublicKey};

/// Options for starting a device.
#[derive(Debug, Clone)]
pub struct DeviceOptions {
    /// The name of the TUN interface, which the device creates.
    pub interface: String,
    /// UDP port, on all addresses of the host; 0 lets the kernel choose.
    pub port: u16,
    /// This node's private key.
    pub key: PrivateKey,
    /// The maximum inner packet size in bytes. Outer headers add 60 bytes with IPv4 and 80 with
    /// IPv6.
    pub mtu: u16,
    /// The number of decryption threads, each with its own socket; 0 means one per core, up to
    /// four. With more than two, half as many additional threads encrypt bulk traffic.
    pub workers: usize,
    /// Whether to use UDP segmentation offload when sending. Some network cards drop segments.
    pub offload: bool,
    /// The directory of the UAPI socket for `wg show`; `None` disables the socket.
    pub uapi: Option<PathBuf>,
    /// Whether the interface, with its addresses and routes, outlives the process. Packets sent in
    /// the meantime are then dropped instead of taking another route. The next start reuses the
    /// interface; it remains until it is deleted.
    pub persist: bool,
    /// How long a key is accepted after [`Device::rotate`](super::Device::rotate) replaced it.
    pub grace: Duration,
}

impl DeviceOptions {
    /// Returns the default options: port 51820, MTU 1420, a socket for `wg show`, and a grace
    /// period of three minutes.
    pub fn new(interface: impl Into<String>, key: PrivateKey) -> Self {
        Self {
            interface: interface.into(),
            port: 51820,
            key,
            mtu: 1420,
            workers: 0,
            offload: true,
            uapi: Some(PathBuf::from("/run/wireguard")),
            persist: false,
            grace: Duration::from_secs(180),
        }
    }
}

/// The desired configuration of a peer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerConfig {
    /// The peer's public key.
    pub key: PublicKey,
    /// The configured endpoint, if known. The source of authenticated packets overrides it until
    /// this value changes. Both are tried while the peer does not reply.
    pub endpoint: Option<SocketAddr>,
    /// The inner addresses that are routed to the peer and accepted from it.
    pub allowed_ips: Vec<IpNet>,
    /// The idle time in seconds after which a keepalive is sent.
    pub keepalive: Option<u16>,
    /// The size above which a packet is sent as IP fragments inside the tunnel.
    pub max_packet: Option<u16>,
    /// Symmetric key mixed into the handshake.
    pub preshared: Option<Preshared>,
    /// The primary key of the same peer, if this entry is for its second key during rotation.
    /// Packets from that entry's allowed IPs are accepted from this one too.
    pub primary_key: Option<PublicKey>,
}

/// A preshared key of two peers. It is zeroized on drop and redacted in debug output.
#[derive(Clone, PartialEq, Eq)]
pub struct Preshared(Zeroizing<[u8; 32]>);

impl Preshared {
    /// Creates a key from raw bytes.
    pub fn new(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    pub(super) fn bytes(&self) -> [u8; 32] {
        *self.0
    }
}

impl std::fmt::Debug for Preshared {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("Preshared(..)")
    }
}
