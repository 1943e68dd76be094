//! Device status: counters, handshakes and events.

use std::{
    net::SocketAddr,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, SystemTime},
};

use ipnet::IpNet;

use super::PublicKey;

/// A snapshot of a device.
#[derive(Debug, Clone)]
pub struct DeviceStatus {
    /// The interface name.
    pub interface: String,
    /// The UDP listen port.
    pub port: u16,
    /// The current public key.
    pub public_key: PublicKey,
    /// The other key that is accepted during rotation.
    pub previous_key: Option<PublicKey>,
    /// The peers, sorted by key.
    pub peers: Vec<PeerStatus>,
    /// Whether all threads are running. They exit early only if the interface is deleted; the
    /// device must then be restarted.
    pub healthy: bool,
    /// Dropped packets by reason.
    pub drops: Vec<(DropReason, u64)>,
}

/// A snapshot of a peer.
#[derive(Debug, Clone)]
pub struct PeerStatus {
    /// The peer's public key.
    pub key: PublicKey,
    /// The primary key of the same peer, if this entry is for its second key during rotation.
    pub primary_key: Option<PublicKey>,
    /// The source of the last authenticated packet, or else the configured endpoint.
    pub endpoint: Option<SocketAddr>,
    /// The inner addresses that belong to the peer, without transit ranges.
    pub allowed_ips: Vec<IpNet>,
    /// Seconds between keepalives.
    pub keepalive: Option<u16>,
    /// The time of the last handshake.
    pub latest_handshake: Option<SystemTime>,
    /// The time since the last authenticated packet.
    pub silent_for: Option<Duration>,
    /// Whether the peer replies; `None` until that is known.
    pub alive: Option<bool>,
    /// Bytes of UDP payload received.
    pub rx_bytes: u64,
    /// Bytes of UDP payload sent.
    pub tx_bytes: u64,
    /// Datagrams received.
    pub rx_packets: u64,
    /// Datagrams sent.
    pub tx_packets: u64,
    /// The fraction of the peer's packets that were lost, from 0 to 1, estimated from their
    /// counters.
    pub loss: f32,
    /// How long the last handshake took.
    pub round_trip: Option<Duration>,
    /// The number of packets waiting for a handshake.
    pub queued: usize,
    /// The number of dropped packets from or to the peer.
    pub dropped: u64,
}

/// An event that the owner of the device may react to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A peer's authenticated packets now come from a different address.
    Roamed {
        /// The peer.
        peer: PublicKey,
        /// The new endpoint.
        endpoint: SocketAddr,
    },
    /// A peer replied for the first time, or after being silent.
    Alive {
        /// The peer.
        peer: PublicKey,
    },
    /// A peer has stopped replying.
    Silent {
        /// The peer.
        peer: PublicKey,
    },
}

/// The reason a packet was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(usize)]
pub enum DropReason {
    /// Outbound: the destination is in no peer's allowed IPs.
    NoPeer,
    /// Outbound: the peer's endpoint is unknown.
    NoEndpoint,
    /// Outbound: the queue of a peer without a session is full, or was discarded when the peer was
    /// given up.
    QueueFull,
    /// Outbound: the kernel rejected the datagram.
    SendFailed,
    /// Inbound: not a WireGuard message.
    Malformed,
    /// Inbound: the session does not exist.
    UnknownSession,
    /// Inbound: a handshake that is not addressed to this node, or comes from an unknown key.
    UnknownPeer,
    /// Inbound: a handshake above the rate limit; a cookie was sent.
    RateLimited,
    /// Inbound: authentication failed, or the packet is a replay.
    NotAuthentic,
    /// Inbound: the inner source address does not belong to the peer.
    WrongSource,
    /// Inbound: the kernel rejected the inner packet.
    TunFailed,
    /// Outbound: not an IP packet, or one that cannot be segmented.
    Unreadable,
}

impl DropReason {
    /// All reasons.
    pub const ALL: [Self; 12] = [
        Self::NoPeer,
        Self::NoEndpoint,
        Self::QueueFull,
        Self::SendFailed,
        Self::Malformed,
        Self::UnknownSession,
        Self::UnknownPeer,
        Self::RateLimited,
        Self::NotAuthentic,
        Self::WrongSource,
        Self::TunFailed,
        Self::Unreadable,
    ];

    /// Returns the reason as a metrics label.
    pub const fn label(self) -> &'static str {
        match self {
            Self::NoPeer => "no_peer",
            Self::NoEndpoint => "no_endpoint",
            Self::QueueFull => "queue_full",
            Self::SendFailed => "send_failed",
            Self::Malformed => "malformed",
            Self::UnknownSession => "unknown_session",
            Self::UnknownPeer => "stranger",
            Self::RateLimited => "rate_limited",
            Self::NotAuthentic => "not_authentic",
            Self::WrongSource => "wrong_source",
            Self::TunFailed => "tun_failed",
            Self::Unreadable => "unreadable",
        }
    }
}

/// A device's drop counters, shared by all threads.
#[derive(Debug, Default)]
pub(super) struct Drops([AtomicU64; DropReason::ALL.len()]);

impl Drops {
    pub(super) fn count(&self, reason: DropReason) {
        self.add(reason, 1);
    }

    pub(super) fn add(&self, reason: DropReason, packets: u64) {
        self.0[reason as usize].fetch_add(packets, Relaxed);
    }

    pub(super) fn read(&self) -> Vec<(DropReason, u64)> {
        DropReason::ALL
            .iter()
            .map(|&reason| (reason, self.0[reason as usize].load(Relaxed)))
            .collect()
    }
}
