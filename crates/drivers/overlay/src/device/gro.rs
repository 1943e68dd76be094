//! Generic receive offload: coalesces the decrypted packets of a flow, so that up to 64 KiB take
//! one system call and one pass through the kernel's network stack.
//!
//! TCP segments are coalesced if they are consecutive and match in everything but the length of the
//! last one. UDP datagrams are coalesced if they have the same length (the last may be shorter).
//! Packets within a flow are never reordered.
//!
//! Most packets continue the flow that grew last, so they are decrypted directly into their final
//! position. The new headers temporarily overwrite the end of the existing payload, which is saved
//! and restored.

use std::collections::VecDeque;

use tun_rs::{
    VIRTIO_NET_HDR_GSO_TCPV4, VIRTIO_NET_HDR_GSO_TCPV6, VIRTIO_NET_HDR_GSO_UDP_L4,
    VIRTIO_NET_HDR_LEN, VirtioNetHdr,
};

use super::{checksum, flow::Flow};

/// The kernel's `VIRTIO_NET_HDR_GSO_NONE`: a single packet that needs no segmentation.
const GSO_NONE: u8 = 0;
/// The kernel's `VIRTIO_NET_HDR_F_NEEDS_CSUM`: the checksum covers only the pseudo-header.
const NEEDS_CHECKSUM: u8 = 1;
/// The number of slots, each holding a growing flow or a packet waiting to be written.
const SLOT_COUNT: usize = 16;
/// The maximum number of coalesced datagrams, equal to the kernel's `UDP_GRO_CNT_MAX`.
const MAX_DATAGRAMS: usize = 64;
/// The maximum length of an IP packet.
const MAX_PACKET_LEN: usize = 65_535;
/// The maximum header length of a packet that can be coalesced: IPv6 plus TCP with all options.
const MAX_HEADER_LEN: usize = 100;
/// The size of a slot's buffer: one packet plus the extra space that decryption needs.
const SLOT_BUFFER_LEN: usize = VIRTIO_NET_HDR_LEN + MAX_PACKET_LEN + 64;

/// Buffers in which decrypted packets are coalesced.
pub(super) struct Gro {
    slots: Vec<Slot>,
    /// Slots in use, oldest first.
    order: VecDeque<usize>,
    free: Vec<usize>,
    /// The slot that receives the next packet, unless that is expected to continue another slot.
    next: usize,
    /// The slot that was last appended to.
    growing: Option<usize>,
    udp: bool,
}

struct Slot {
    buffer: Box<[u8]>,
    /// The length of the packet, which starts after the space for the virtio header.
    length: usize,
    flow: Option<Flow>,
    /// Whether more packets may be appended.
    open: bool,
    /// Whether the checksum has been verified, which is required before appending.
    checked: bool,
    packets: usize,
}

impl Slot {
    fn new() -> Self {
        let buffer = vec![0; SLOT_BUFFER_LEN].into_boxed_slice();
        Self { buffer, length: 0, flow: None, open: false, checked: false, packets: 0 }
    }

    fn packet(&self) -> &[u8] {
        &self.buffer[VIRTIO_NET_HDR_LEN..VIRTIO_NET_HDR_LEN + self.length]
    }

    /// Returns the offset and header length at which to decrypt the next packet so that its payload
    /// follows the existing one, if `size` bytes fit there.
    fn in_place_offset(&self, size: usize) -> Option<(usize, usize)> {
        let header = self.flow.as_ref()?.header_len();
        let start = VIRTIO_NET_HDR_LEN + self.length - header;
        let fits = self.open
            && self.checked
            && header <= MAX_HEADER_LEN
            && self.length >= 2 * header
            && start + size <= self.buffer.len();
        fits.then_some((start, header))
    }

    /// Returns whether `packet`, parsed as `flow`, continues this slot's packet and has a valid
    /// checksum. The end of the slot's payload is not read, so it may be overwritten.
    fn accepts(&self, flow: &Flow, packet: &[u8]) -> bool {
        let Some(head) = &self.flow else { return false };
        self.open
            && (flow.is_tcp() || self.packets < MAX_DATAGRAMS)
            && self.length + flow.segment_len() <= MAX_PACKET_LEN
            && head.continues(self.packet(), flow, packet)
            && flow.has_valid_checksum(packet)
    }

    /// Records that the payload of a packet of `flow` now follows the existing payload.
    fn grow(&mut self, flow: &Flow) {
        let Some(head) = &mut self.flow else { return };
        self.length += flow.segment_len();
        self.packets += 1;
        self.open = head.append(&mut self.buffer[VIRTIO_NET_HDR_LEN..], flow, flow.segment_len());
    }
}

impl Gro {
    /// Creates the buffers. `udp` is whether the kernel accepts coalesced UDP datagrams.
    pub(super) fn new(udp: bool) -> Self {
        Self {
            slots: (0..SLOT_COUNT).map(|_| Slot::new()).collect(),
            order: VecDeque::with_capacity(SLOT_COUNT),
            free: (1..SLOT_COUNT).collect(),
            next: 0,
            growing: None,
            udp,
        }
    }

    /// Adds a packet. `fill` writes it to the start of a buffer of at least `size` bytes and
    /// returns its length, or `None` if there is no packet. `write` receives packets that are
    /// flushed to make room.
    pub(super) fn push(
        &mut self,
        size: usize,
        fill: impl FnOnce(&mut [u8]) -> Option<usize>,
        write: impl FnMut(&[u8]),
    ) {
        let expected =
            self.growing.and_then(|at| Some((at, self.slots[at].in_place_offset(size)?)));
        let Some((at, (start, header))) = expected else {
            let spare = &mut self.slots[self.next].buffer[VIRTIO_NET_HDR_LEN..];
            if let Some(length) = fill(spare) {
                self.append_or_queue(length, write);
            }
            return;
        };
        let overlap = start..start + header;
        let mut saved = [0; MAX_HEADER_LEN];
        saved[..header].copy_from_slice(&self.slots[at].buffer[overlap.clone()]);
        let filled = fill(&mut self.slots[at].buffer[start..]);
        let mut appended = false;
        if let Some(length) = filled {
            let slot = &self.slots[at];
            let packet = &slot.buffer[start..start + length];
            let flow = Flow::parse(packet).filter(|flow| {
                slot.flow.as_ref().is_some_and(|head| head.is_same(flow))
                    && slot.accepts(flow, packet)
            });
            if let Some(flow) = flow {
                self.slots[at].grow(&flow);
                appended = true;
            } else if let Ok([slot, next]) = self.slots.get_disjoint_mut([at, self.next]) {
                next.buffer[VIRTIO_NET_HDR_LEN..VIRTIO_NET_HDR_LEN + length]
                    .copy_from_slice(&slot.buffer[start..start + length]);
            }
        }
        self.slots[at].buffer[overlap].copy_from_slice(&saved[..header]);
        if let Some(length) = filled.filter(|_| !appended) {
            self.growing = None;
            self.append_or_queue(length, write);
        }
    }

    /// Appends the `length`-byte packet in the next slot to its flow, or queues it separately.
    fn append_or_queue(&mut self, length: usize, write: impl FnMut(&[u8])) {
        let slot = &mut self.slots[self.next];
        slot.length = length;
        let flow = Flow::parse(slot.packet()).filter(|flow| self.udp || flow.is_tcp());
        if let Some(flow) = flow {
            // Only the flow's most recent packet can be extended; otherwise it is closed.
            let last =
                self.order.iter().rev().copied().find(|&at| {
                    self.slots[at].flow.as_ref().is_some_and(|other| other.is_same(&flow))
                });
            if let Some(at) = last {
                if self.append(at, &flow) {
                    self.growing = Some(at);
                    return;
                }
                self.slots[at].open = false;
            }
        }
        let slot = &mut self.slots[self.next];
        slot.open = flow.as_ref().is_some_and(Flow::may_grow);
        slot.flow = flow;
        slot.checked = false;
        slot.packets = 1;
        self.order.push_back(self.next);
        if self.free.is_empty() {
            self.flush(write);
        }
        self.next = self.free.pop().expect("flushing always frees a slot");
    }

    /// Writes the packets that can no longer grow.
    pub(super) fn write_closed(&mut self, mut write: impl FnMut(&[u8])) {
        for _ in 0..self.order.len() {
            let Some(at) = self.order.pop_front() else { break };
            if self.slots[at].open {
                self.order.push_back(at);
            } else {
                self.write(at, &mut write);
            }
        }
    }

    /// Writes all packets.
    pub(super) fn flush(&mut self, mut write: impl FnMut(&[u8])) {
        while let Some(at) = self.order.pop_front() {
            self.write(at, &mut write);
        }
    }

    /// Appends the payload in the next slot to the packet in slot `at`. Returns false if they
    /// cannot be coalesced.
    fn append(&mut self, at: usize, flow: &Flow) -> bool {
        let [target, next] =
            self.slots.get_disjoint_mut([at, self.next]).expect("the next slot is not in use");
        let packet = next.packet();
        if !target.accepts(flow, packet) {
            return false;
        }
        if !target.checked {
            let is_valid = |head: &Flow| head.has_valid_checksum(target.packet());
            if !target.flow.as_ref().is_some_and(is_valid) {
                return false;
            }
            target.checked = true;
        }
        let end = VIRTIO_NET_HDR_LEN + target.length;
        target.buffer[end..end + flow.segment_len()].copy_from_slice(&packet[flow.header_len()..]);
        target.grow(flow);
        true
    }

    fn write(&mut self, at: usize, write: &mut impl FnMut(&[u8])) {
        let slot = &mut self.slots[at];
        let (header, packet) = slot.buffer.split_at_mut(VIRTIO_NET_HDR_LEN);
        let virtio = match &slot.flow {
            Some(flow) if slot.packets > 1 => finish_coalesced(flow, &mut packet[..slot.length]),
            _ => VirtioNetHdr { gso_type: GSO_NONE, ..VirtioNetHdr::default() },
        };
        virtio.encode(header).expect("the buffer reserves space for the header");
        write(&slot.buffer[..VIRTIO_NET_HDR_LEN + slot.length]);
        slot.flow = None;
        slot.open = false;
        self.free.push(at);
    }
}

/// Sets the lengths and checksums of a coalesced packet. Returns the virtio header that tells the
/// kernel how to segment it.
fn finish_coalesced(flow: &Flow, packet: &mut [u8]) -> VirtioNetHdr {
    let ip = flow.ip_header_len();
    let length = packet.len();
    if flow.is_v6() {
        packet[4..6].copy_from_slice(&((length - ip) as u16).to_be_bytes());
    } else {
        packet[2..4].copy_from_slice(&(length as u16).to_be_bytes());
        packet[10..12].fill(0);
        let sum = checksum::fold(checksum::add(&packet[..ip], 0));
        packet[10..12].copy_from_slice(&[!sum[0], !sum[1]]);
    }
    let offset = if flow.is_tcp() {
        16
    } else {
        packet[ip + 4..ip + 6].copy_from_slice(&((length - ip) as u16).to_be_bytes());
        6
    };
    // Store the pseudo-header sum; the kernel completes the checksum.
    let sum = checksum::fold(checksum::pseudo_header(
        flow.addresses(packet),
        flow.protocol(),
        length - ip,
    ));
    packet[ip + offset..ip + offset + 2].copy_from_slice(&sum);
    VirtioNetHdr {
        flags: NEEDS_CHECKSUM,
        gso_type: match (flow.is_tcp(), flow.is_v6()) {
            (true, false) => VIRTIO_NET_HDR_GSO_TCPV4,
            (true, true) => VIRTIO_NET_HDR_GSO_TCPV6,
            (false, _) => VIRTIO_NET_HDR_GSO_UDP_L4,
        },
        hdr_len: flow.header_len() as u16,
        gso_size: flow.segment_len() as u16,
        csum_start: ip as u16,
        csum_offset: offset as u16,
    }
}
