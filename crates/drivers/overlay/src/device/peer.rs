//! The state of one peer: sessions, endpoint and liveness.

use std::{
    collections::VecDeque,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Instant, SystemTime},
};

use boringtun::noise::TunnResult;
use parking_lot::Mutex;
use smr_mesh::is_transit_range;

use super::{
    PeerConfig, PeerStatus, PublicKey,
    identity::{Identity, Session},
    liveness::Liveness,
};

/// The maximum number of bytes queued while waiting for a handshake.
const QUEUE_BYTES: usize = 24 << 10;
/// The maximum number of packets queued while waiting for a handshake.
const QUEUE_PACKETS: usize = 128;
/// A buffer size that fits any handshake message.
pub(super) const HANDSHAKE_BUFFER_LEN: usize = 256;

/// A peer. Its mutable state is behind one lock, which is held for a whole batch of packets.
pub(super) struct Peer {
    pub(super) key: PublicKey,
    /// A number that is stable for the lifetime of the peer.
    pub(super) number: usize,
    pub(super) traffic: Traffic,
    pub(super) state: Mutex<State>,
}

/// A peer's counters, updated without its lock.
#[derive(Default)]
pub(super) struct Traffic {
    rx_bytes: AtomicU64,
    tx_bytes: AtomicU64,
    rx_packets: AtomicU64,
    tx_packets: AtomicU64,
    dropped: AtomicU64,
}

impl Traffic {
    pub(super) fn received(&self, packets: u64, bytes: u64) {
        self.rx_packets.fetch_add(packets, Relaxed);
        self.rx_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn sent(&self, packets: u64, bytes: u64) {
        self.tx_packets.fetch_add(packets, Relaxed);
        self.tx_bytes.fetch_add(bytes, Relaxed);
    }

    pub(super) fn dropped(&self, packets: u64) {
        self.dropped.fetch_add(packets, Relaxed);
    }
}

/// The state protected by a peer's lock.
pub(super) struct State {
    pub(super) config: PeerConfig,
    /// The last seen endpoint, or else the configured one.
    pub(super) endpoint: Option<SocketAddr>,
    /// The session under the node's current key.
    pub(super) current: Session,
    /// The session under the node's other accepted key.
    pub(super) previous: Option<Session>,
    pub(super) liveness: Liveness,
    pub(super) handshake: Option<SystemTime>,
    queue: VecDeque<Vec<u8>>,
    queued_bytes: usize,
}

impl Peer {
    pub(super) fn new(config: PeerConfig, identity: &Arc<Identity>, index: u32) -> Self {
        let current = identity.session(&config.key, config.preshared.as_ref(), index);
        Self {
            key: config.key,
            number: index as usize,
            traffic: Traffic::default(),
            state: Mutex::new(State {
                endpoint: config.endpoint,
                current,
                previous: None,
                liveness: Liveness::new(index),
                handshake: None,
                queue: VecDeque::new(),
                queued_bytes: 0,
                config,
            }),
        }
    }

    pub(super) fn status(&self, now: Instant) -> PeerStatus {
        let state = self.state.lock();
        let session = state.send_session().unwrap_or(&state.current);
        let (_, _, _, lost, _) = session.tunn.stats();
        let networks = state.config.allowed_ips.iter();
        PeerStatus {
            key: self.key,
            primary_key: state.config.primary_key,
            endpoint: state.endpoint,
            allowed_ips: networks.filter(|it| !is_transit_range(it)).copied().collect(),
            keepalive: state.config.keepalive,
            latest_handshake: state.handshake,
            silent_for: state.liveness.silent_for(now),
            alive: state.liveness.alive(),
            rx_bytes: self.traffic.rx_bytes.load(Relaxed),
            tx_bytes: self.traffic.tx_bytes.load(Relaxed),
            rx_packets: self.traffic.rx_packets.load(Relaxed),
            tx_packets: self.traffic.tx_packets.load(Relaxed),
            loss: lost.clamp(0.0, 1.0),
            round_trip: state.liveness.round_trip(),
            queued: state.queue.len(),
            dropped: self.traffic.dropped.load(Relaxed),
        }
    }
}

impl State {
    /// Returns the session with this index.
    pub(super) fn session(&mut self, index: u32) -> Option<&mut Session> {
        if self.current.index == index {
            return Some(&mut self.current);
        }
        self.previous.as_mut().filter(|session| session.index == index)
    }

    /// Sets the sessions to those for the keys `current` and `other`. Existing sessions are kept;
    /// missing ones are created with an index from `index`.
    pub(super) fn set_identities(
        &mut self,
        current: &Arc<Identity>,
        other: Option<&Arc<Identity>>,
        mut index: impl FnMut() -> u32,
    ) {
        let peer = self.config.key;
        let preshared = self.config.preshared.clone();
        let mut spare: Vec<Session> = self.previous.take().into_iter().collect();
        let mut session = |spare: &mut Vec<Session>, identity: &Arc<Identity>| {
            let kept = spare.iter().position(|it| Arc::ptr_eq(&it.identity, identity));
            match kept {
                Some(at) => spare.swap_remove(at),
                None => identity.session(&peer, preshared.as_ref(), index()),
            }
        };
        if !Arc::ptr_eq(&self.current.identity, current) {
            let session = session(&mut spare, current);
            spare.push(std::mem::replace(&mut self.current, session));
            if !self.current.is_ready() {
                self.liveness.request_handshake();
            }
        }
        self.previous = other.map(|other| session(&mut spare, other));
    }

    /// Returns the index of the session under one of the node's keys.
    pub(super) fn session_index(&self, identity: &Arc<Identity>) -> Option<u32> {
        [Some(&self.current), self.previous.as_ref()]
            .into_iter()
            .flatten()
            .find(|session| Arc::ptr_eq(&session.identity, identity))
            .map(|session| session.index)
    }

    /// Returns an established session to send with, preferring the one under the current key.
    pub(super) fn send_session(&self) -> Option<&Session> {
        if self.current.is_ready() {
            return Some(&self.current);
        }
        self.previous.as_ref().filter(|session| session.is_ready())
    }

    /// Like `sending`, but mutable.
    pub(super) fn send_session_mut(&mut self) -> Option<&mut Session> {
        if self.current.is_ready() {
            return Some(&mut self.current);
        }
        self.previous.as_mut().filter(|session| session.is_ready())
    }

    /// Queues a packet until a session is established. Returns the number of older packets dropped.
    pub(super) fn enqueue(&mut self, packet: &[u8]) -> u64 {
        self.queue.push_back(packet.to_vec());
        self.queued_bytes += packet.len();
        let mut dropped = 0;
        while self.queued_bytes > QUEUE_BYTES || self.queue.len() > QUEUE_PACKETS {
            let Some(packet) = self.queue.pop_front() else { break };
            self.queued_bytes -= packet.len();
            dropped += 1;
        }
        dropped
    }

    /// Drops all queued packets and returns their number.
    pub(super) fn clear_queue(&mut self) -> u64 {
        let dropped = self.queue.len() as u64;
        self.queue = VecDeque::new();
        self.queued_bytes = 0;
        dropped
    }

    /// Returns whether packets are waiting for a handshake.
    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Encrypts and sends the queued packets, if a session is established.
    pub(super) fn flush_queue(
        &mut self,
        now: Instant,
        traffic: &Traffic,
        mut send: impl FnMut(SocketAddr, &[u8]),
    ) {
        let Some(endpoint) = self.endpoint else { return };
        if self.queue.is_empty() || self.send_session().is_none() {
            return;
        }
        let mut queue = std::mem::take(&mut self.queue);
        self.queued_bytes = 0;
        let mut out = vec![0; QUEUE_BYTES + 64];
        for packet in queue.drain(..) {
            let Some(session) = self.send_session_mut() else { return };
            if out.len() < packet.len() + 64 {
                out.resize(packet.len() + 64, 0);
            }
            if let TunnResult::WriteToNetwork(datagram) =
                session.tunn.encapsulate(&packet, &mut out)
            {
                traffic.sent(1, datagram.len() as u64);
                send(endpoint, datagram);
            }
        }
        self.liveness.sent_data(now);
    }

    /// Writes a handshake initiation. Returns its destination and length, or `None` if the endpoint
    /// is unknown or the previous initiation is too recent.
    pub(super) fn initiate(
        &mut self,
        now: Instant,
        out: &mut [u8; HANDSHAKE_BUFFER_LEN],
    ) -> Option<(SocketAddr, usize)> {
        // While the peer does not reply, alternate between the last seen and the configured
        // endpoint.
        let endpoint = match self.config.endpoint {
            Some(configured) if self.liveness.attempts() % 2 == 1 => configured,
            configured => self.endpoint.or(configured)?,
        };
        if !self.liveness.may_initiate(now) {
            return None;
        }
        match self.current.tunn.format_handshake_initiation(out, true) {
            TunnResult::WriteToNetwork(message) => {
                self.liveness.initiated(now);
                Some((endpoint, message.len()))
            }
            _ => None,
        }
    }
}
