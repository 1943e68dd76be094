//! The receive path: decrypts and checks datagrams and coalesces them for the kernel.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use boringtun::noise::{
    Packet, TunnResult, errors::WireGuardError, handshake::parse_handshake_anon,
};

use super::{
    PublicKey,
    data_plane::{DataPlane, DatagramSink},
    gro::Gro,
    identity::Identity,
    peer::{HANDSHAKE_BUFFER_LEN, Peer, State},
    status::DropReason,
    table::Table,
};

const DATA_MESSAGE_TYPE: u32 = 4;
/// The length of a data message's unencrypted header.
const DATA_HEADER_LEN: usize = 16;
/// The minimum length of a data message: header and authentication tag.
const MIN_DATA_LEN: usize = 32;
/// The maximum message counter of a session (WireGuard whitepaper, section 6.1). boringtun adds to
/// the counter without checking for overflow, so larger values are rejected first.
const REJECT_AFTER_MESSAGES: u64 = u64::MAX - (1 << 13);

/// The state of one receiving thread.
pub(super) struct Inbound {
    pub(super) gro: Gro,
    reply: Box<[u8; HANDSHAKE_BUFFER_LEN]>,
}

/// The type of a message, as far as it can be determined without a key.
enum MessageKind {
    /// A data message with its 24-bit session index.
    Data(u32),
    Handshake,
    Malformed,
}

impl MessageKind {
    fn from_datagram(datagram: &[u8]) -> Self {
        let Some(kind) = u32_at(datagram, 0) else { return Self::Malformed };
        match (kind, u32_at(datagram, 4)) {
            (DATA_MESSAGE_TYPE, Some(index)) if datagram.len() >= MIN_DATA_LEN => {
                Self::Data(index >> 8)
            }
            (1..=3, _) => Self::Handshake,
            _ => Self::Malformed,
        }
    }
}

fn u32_at(datagram: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_le_bytes(datagram.get(at..at + 4)?.try_into().ok()?))
}

impl Inbound {
    /// Creates the state. `udp` is whether the kernel accepts coalesced UDP datagrams.
    pub(super) fn new(udp: bool) -> Self {
        Self { gro: Gro::new(udp), reply: Box::new([0; HANDSHAKE_BUFFER_LEN]) }
    }

    /// Processes one batch from one address: datagrams of `stride` bytes, of which the last may be
    /// shorter. Inner packets are collected in [`Self::gro`]; `write` receives those that must be
    /// flushed immediately.
    #[expect(
        clippy::too_many_arguments,
        reason = "the hot path borrows each part of its state separately"
    )]
    pub(super) fn handle_datagrams(
        &mut self,
        plane: &DataPlane,
        table: &Table,
        from: SocketAddr,
        buffer: &[u8],
        stride: usize,
        now: Instant,
        out: &mut impl DatagramSink,
        write: &mut impl FnMut(&[u8]),
    ) {
        let mut rest = buffer;
        let next_len = |rest: &[u8]| stride.clamp(1, rest.len().max(1)).min(rest.len());
        while !rest.is_empty() {
            let datagram = &rest[..next_len(rest)];
            match MessageKind::from_datagram(datagram) {
                MessageKind::Data(index) => {
                    let Some(peer) = table.by_index(index) else {
                        plane.drops.count(DropReason::UnknownSession);
                        rest = &rest[datagram.len()..];
                        continue;
                    };
                    let mut batch = DataBatch::new(plane, table, peer, index);
                    let mut state = peer.state.lock();
                    while !rest.is_empty() {
                        let datagram = &rest[..next_len(rest)];
                        if !matches!(MessageKind::from_datagram(datagram), MessageKind::Data(other) if other == index)
                        {
                            break;
                        }
                        rest = &rest[datagram.len()..];
                        batch.handle_datagram(&mut state, &mut self.gro, datagram, write);
                    }
                    batch.finish(&mut state, from, now, out);
                }
                MessageKind::Handshake => {
                    rest = &rest[datagram.len()..];
                    self.handle_handshake(plane, table, from, datagram, now, out);
                }
                MessageKind::Malformed => {
                    rest = &rest[datagram.len()..];
                    plane.drops.count(DropReason::Malformed);
                }
            }
        }
    }

    /// Handles a handshake message: verifies that it is addressed to us, applies the rate limit,
    /// and finds the peer.
    fn handle_handshake(
        &mut self,
        plane: &DataPlane,
        table: &Table,
        from: SocketAddr,
        datagram: &[u8],
        now: Instant,
        out: &mut impl DatagramSink,
    ) {
        let from_ip = super::udp::canonical(from).ip();
        let identities = plane.identities();
        for identity in identities.iter() {
            let reply = &mut self.reply[..];
            match identity.limiter.verify_packet(Some(from_ip), datagram, reply) {
                Ok(packet) => {
                    let Some(target) = HandshakeTarget::from_packet(table, identity, &packet)
                    else {
                        continue;
                    };
                    self.process_handshake(plane, target, from, datagram, now, out);
                    return;
                }
                Err(TunnResult::WriteToNetwork(cookie)) => {
                    out.send(from, cookie, cookie.len());
                    plane.drops.count(DropReason::RateLimited);
                    return;
                }
                Err(TunnResult::Err(WireGuardError::InvalidMac)) => {}
                Err(_) => {
                    plane.drops.count(DropReason::Malformed);
                    return;
                }
            }
        }
        plane.drops.count(DropReason::UnknownPeer);
    }

    /// Passes a handshake message to its session.
    fn process_handshake(
        &mut self,
        plane: &DataPlane,
        target: HandshakeTarget<'_>,
        from: SocketAddr,
        datagram: &[u8],
        now: Instant,
        out: &mut impl DatagramSink,
    ) {
        let HandshakeTarget { peer, index, kind } = target;
        let mut state = peer.state.lock();
        let Some(session) = state.session(index) else {
            plane.drops.count(DropReason::UnknownSession);
            return;
        };
        match session.tunn.decapsulate(None, datagram, &mut self.reply[..]) {
            TunnResult::WriteToNetwork(reply) => {
                peer.traffic.received(1, datagram.len() as u64);
                peer.traffic.sent(1, reply.len() as u64);
                out.send(from, reply, reply.len());
                let established = kind == HandshakeKind::Response;
                match session.tunn.stats() {
                    (.., Some(millis)) if established => {
                        state.liveness.set_round_trip(Duration::from_millis(millis.into()));
                    }
                    _ => state.liveness.responded(now),
                }

                let current = state.current.index == index;
                state.handshake = Some(SystemTime::now());
                state.liveness.sent_other(now);
                plane.record_received(peer, &mut state, from, now, established && current);
                if established {
                    state.flush_queue(now, &peer.traffic, |to, datagram| {
                        out.send(to, datagram, datagram.len());
                    });
                }
            }
            // A cookie reply: retry soon, with the cookie.
            TunnResult::Done => {
                peer.traffic.received(1, datagram.len() as u64);
                state.liveness.request_handshake();
            }
            _ => {
                peer.traffic.dropped(1);
                plane.drops.count(DropReason::NotAuthentic);
            }
        }
    }
}

/// Kinds of handshake messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandshakeKind {
    Initiation,
    Response,
    Cookie,
}

/// The peer and session that a handshake message belongs to.
struct HandshakeTarget<'a> {
    peer: &'a Arc<Peer>,
    index: u32,
    kind: HandshakeKind,
}

impl<'a> HandshakeTarget<'a> {
    fn from_packet(
        table: &'a Table,
        identity: &Arc<Identity>,
        packet: &Packet<'_>,
    ) -> Option<Self> {
        let (index, kind) = match packet {
            Packet::HandshakeInit(init) => {
                let half =
                    parse_handshake_anon(&identity.secret, &identity.x25519_public, init).ok()?;
                let peer = table.by_key(&PublicKey::new(half.peer_static_public))?;
                let index = peer.state.lock().session_index(identity)?;
                return Some(Self { peer, index, kind: HandshakeKind::Initiation });
            }
            Packet::HandshakeResponse(response) => {
                (response.receiver_idx >> 8, HandshakeKind::Response)
            }
            Packet::PacketCookieReply(cookie) => (cookie.receiver_idx >> 8, HandshakeKind::Cookie),
            Packet::PacketData(_) => return None,
        };
        Some(Self { peer: table.by_index(index)?, index, kind })
    }
}

/// A run of consecutive data messages of one session.
struct DataBatch<'a> {
    plane: &'a DataPlane,
    table: &'a Table,
    peer: &'a Arc<Peer>,
    index: u32,
    /// The last inner source address that was verified to belong to the peer.
    source: Option<IpAddr>,
    packets: u64,
    bytes: u64,
    /// Whether it has the first message after a handshake.
    begins_session: bool,
}

impl<'a> DataBatch<'a> {
    fn new(plane: &'a DataPlane, table: &'a Table, peer: &'a Arc<Peer>, index: u32) -> Self {
        Self {
            plane,
            table,
            peer,
            index,
            source: None,
            packets: 0,
            bytes: 0,
            begins_session: false,
        }
    }

    fn handle_datagram(
        &mut self,
        state: &mut State,
        gro: &mut Gro,
        datagram: &[u8],
        write: &mut impl FnMut(&[u8]),
    ) {
        let primary_key = state.config.primary_key;
        let counter =
            u64::from_le_bytes(datagram[8..16].try_into().expect("the slice has exactly 8 bytes"));
        let Some(session) = state.session(self.index).filter(|_| counter < REJECT_AFTER_MESSAGES)
        else {
            self.plane.drops.count(DropReason::UnknownSession);
            return;
        };
        // boringtun needs room for the tag as well.
        let size = datagram.len() - DATA_HEADER_LEN;
        let decrypt = |buffer: &mut [u8]| match session.tunn.decapsulate(None, datagram, buffer) {
            TunnResult::WriteToTunnelV4(packet, source) => {
                self.accept(datagram, packet, source.into(), primary_key.as_ref())
            }
            TunnResult::WriteToTunnelV6(packet, source) => {
                self.accept(datagram, packet, source.into(), primary_key.as_ref())
            }
            TunnResult::Done => {
                self.record_datagram(datagram);
                None
            }
            TunnResult::Err(WireGuardError::NoCurrentSession | WireGuardError::WrongIndex) => {
                self.plane.drops.count(DropReason::UnknownSession);
                None
            }
            TunnResult::Err(WireGuardError::InvalidPacket) => {
                self.record_datagram(datagram);
                self.record_drop(DropReason::WrongSource);
                None
            }
            TunnResult::Err(_) | TunnResult::WriteToNetwork(_) => {
                self.record_drop(DropReason::NotAuthentic);
                None
            }
        };
        gro.push(size, decrypt, write);
    }

    /// Counts an authenticated datagram. Returns the length of its inner packet if that may be
    /// delivered.
    fn accept(
        &mut self,
        datagram: &[u8],
        packet: &[u8],
        source: IpAddr,
        primary_key: Option<&PublicKey>,
    ) -> Option<usize> {
        self.record_datagram(datagram);
        let min_len = if source.is_ipv4() { 20 } else { 40 };
        if packet.len() < min_len || !self.is_allowed_source(source, packet, primary_key) {
            self.record_drop(DropReason::WrongSource);
            return None;
        }
        Some(packet.len())
    }

    /// Returns whether the peer may use this source address.
    fn is_allowed_source(
        &mut self,
        source: IpAddr,
        packet: &[u8],
        primary_key: Option<&PublicKey>,
    ) -> bool {
        if self.source == Some(source) {
            return true;
        }
        let is_sender =
            |peer: &Arc<Peer>| Arc::ptr_eq(peer, self.peer) || primary_key == Some(&peer.key);
        let Some(owner) = self.table.route(source) else {
            // Not cached: the result depends on the destination too.
            return self.table.forwarder(source, packet).is_some_and(is_sender);
        };
        let is_allowed = is_sender(owner);
        if is_allowed {
            self.source = Some(source);
        }
        is_allowed
    }

    fn record_datagram(&mut self, datagram: &[u8]) {
        self.packets += 1;
        self.bytes += datagram.len() as u64;
        // These bytes are the session's counter.
        self.begins_session |= datagram.get(8..16) == Some(&[0; 8]);
    }

    fn record_drop(&self, reason: DropReason) {
        self.peer.traffic.dropped(1);
        self.plane.drops.count(reason);
    }

    fn finish(
        self,
        state: &mut State,
        from: SocketAddr,
        now: Instant,
        out: &mut impl DatagramSink,
    ) {
        if self.packets == 0 {
            return;
        }
        self.peer.traffic.received(self.packets, self.bytes);
        let current = state.current.index == self.index;
        self.plane.record_received(self.peer, state, from, now, current);
        if self.begins_session {
            state.liveness.confirmed(now);
        }
        if state.has_queue() {
            state.flush_queue(now, &self.peer.traffic, |to, datagram| {
                out.send(to, datagram, datagram.len());
            });
        }
    }
}
