//! The send path: encrypts packets from the kernel and sends them in batches.

use std::{
    hash::{BuildHasher as _, RandomState},
    net::SocketAddr,
    sync::Arc,
    time::Instant,
};

use boringtun::noise::TunnResult;

use super::{
    data_plane::{DataPlane, DatagramSink},
    fragment::Fragmenter,
    identity::Session,
    peer::{HANDSHAKE_BUFFER_LEN, Peer, State},
    split::Segments,
    status::DropReason,
    table::Table,
    udp::MAX_UDP_PAYLOAD,
};

/// The bytes that encryption adds to a packet.
const ENCRYPTION_OVERHEAD: usize = 32;
/// The minimum output buffer that boringtun requires, whatever it writes.
const MIN_OUTPUT_LEN: usize = 148;

/// A batch of datagrams for one endpoint, sent with one system call.
pub(super) struct Outbound {
    buffer: Box<[u8]>,
    length: usize,
    segment_len: usize,
    datagrams: usize,
    to: Option<SocketAddr>,
    /// The maximum number of datagrams in a batch.
    max_datagrams: usize,
    fragmenter: Fragmenter,
}

impl Outbound {
    pub(super) fn new(segments: usize) -> Self {
        Self {
            buffer: vec![0; MAX_UDP_PAYLOAD + MIN_OUTPUT_LEN + ENCRYPTION_OVERHEAD]
                .into_boxed_slice(),
            length: 0,
            segment_len: 0,
            datagrams: 0,
            to: None,
            max_datagrams: segments.max(1),
            fragmenter: Fragmenter::new(RandomState::new().hash_one(()) as u32),
        }
    }

    /// Encrypts the packets of one read and sends full batches. [`Self::flush`] sends the rest.
    pub(super) fn encrypt_packets(
        &mut self,
        plane: &DataPlane,
        table: &Table,
        segments: &mut Segments<'_>,
        now: Instant,
        out: &mut impl DatagramSink,
    ) {
        let drop_all = |segments: &Segments<'_>, reason| {
            let count = segments.remaining() as u64;
            plane.drops.add(reason, count);
            count
        };
        let Some(to) = segments.destination() else {
            drop_all(segments, DropReason::Unreadable);
            return;
        };
        let Some(peer) = table.route_packet(to, segments.packet()) else {
            drop_all(segments, DropReason::NoPeer);
            return;
        };
        let mut state = peer.state.lock();
        let Some(endpoint) = state.endpoint else {
            drop(state);
            peer.traffic.dropped(drop_all(segments, DropReason::NoEndpoint));
            return;
        };
        let max_packet = state.config.max_packet;
        let Some(session) = state.send_session_mut() else {
            while let Some(packet) = segments.next_segment() {
                let fragments = self.fragmenter.split(packet, max_packet);
                for packet in whole_or_fragments(packet, fragments.as_deref()) {
                    queue_for_session(plane, peer, &mut state, packet, now, out);
                }
            }
            return;
        };
        let (mut count, mut bytes) = (0, 0);
        while let Some(packet) = segments.next_segment() {
            let fragments = self.fragmenter.split(packet, max_packet);
            for packet in whole_or_fragments(packet, fragments.as_deref()) {
                bytes += self.encrypt_packet(session, endpoint, packet, out);
                count += 1;
            }
        }
        state.liveness.sent_data(now);
        drop(state);
        peer.traffic.sent(count, bytes);
    }

    /// Encrypts one packet and appends it to the batch. Returns its length on the wire.
    fn encrypt_packet(
        &mut self,
        session: &mut Session,
        endpoint: SocketAddr,
        packet: &[u8],
        out: &mut impl DatagramSink,
    ) -> u64 {
        let length = packet.len() + ENCRYPTION_OVERHEAD;
        let fits = self.to == Some(endpoint)
            && self.datagrams < self.max_datagrams
            && length <= self.segment_len
            && self.length + length <= MAX_UDP_PAYLOAD;
        if !fits {
            self.flush(out);
            self.to = Some(endpoint);
            self.segment_len = length;
        }
        let spare = &mut self.buffer[self.length..];
        match session.tunn.encapsulate(packet, spare) {
            TunnResult::WriteToNetwork(datagram) => {
                let length = datagram.len();
                self.length += length;
                self.datagrams += 1;
                if length < self.segment_len {
                    // Only the last datagram of a batch may be shorter.
                    self.flush(out);
                }
                length as u64
            }
            _ => 0,
        }
    }

    /// Sends the pending batch.
    pub(super) fn flush(&mut self, out: &mut impl DatagramSink) {
        if let Some(to) = self.to.take()
            && self.length > 0
        {
            out.send(to, &self.buffer[..self.length], self.segment_len);
        }
        self.length = 0;
        self.datagrams = 0;
        self.segment_len = 0;
    }
}

fn whole_or_fragments<'p>(
    packet: &'p [u8],
    fragments: Option<&'p [Vec<u8>]>,
) -> impl Iterator<Item = &'p [u8]> {
    let whole = fragments.is_none().then_some(packet);
    whole.into_iter().chain(fragments.into_iter().flatten().map(Vec::as_slice))
}

/// Queues a packet for a peer without a session, and initiates a handshake unless one is in
/// progress.
fn queue_for_session(
    plane: &DataPlane,
    peer: &Arc<Peer>,
    state: &mut State,
    packet: &[u8],
    now: Instant,
    out: &mut impl DatagramSink,
) {
    let evicted = state.enqueue(packet);
    if evicted > 0 {
        plane.drops.add(DropReason::QueueFull, evicted);
        peer.traffic.dropped(evicted);
    }
    if state.liveness.is_handshaking() {
        return;
    }
    let mut message = [0; HANDSHAKE_BUFFER_LEN];
    if let Some((to, length)) = state.initiate(now, &mut message) {
        peer.traffic.sent(1, length as u64);
        out.send(to, &message[..length], length);
    }
}
