//! Identifies the flow of a TCP or UDP packet and decides whether another packet can be appended to
//! it.

use super::checksum;

const TCP: u8 = 6;
const UDP: u8 = 17;
/// TCP flags: FIN 1, SYN 2, RST 4, PSH 8, ACK 16, URG 32, ECE 64, CWR 128.
const ACK: u8 = 16;
const PSH: u8 = 8;

/// The flow of a packet and its position in it. Fragments and packets with IP options or extension
/// headers have no flow.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flow {
    /// Source and destination address; IPv4 fills the first eight bytes.
    addresses: [u8; 32],
    ports: [u8; 4],
    v6: bool,
    protocol: u8,
    header_len: usize,
    /// The payload size of every packet except the last.
    segment_len: usize,
    /// Whether the last packet was shorter or had PSH set.
    ended: bool,
    sequence: u32,
    acknowledged: u32,
    flags: u8,
}

impl Flow {
    /// Parses the flow of an IP packet. Returns `None` if the packet can never be coalesced.
    pub(super) fn parse(packet: &[u8]) -> Option<Self> {
        let mut addresses = [0; 32];
        let (v6, ip, protocol) = match packet.first()? >> 4 {
            4 => {
                // Require no options, a matching total length, and no fragmentation.
                if packet.len() < 20
                    || packet[0] != 0x45
                    || usize::from(u16::from_be_bytes([packet[2], packet[3]])) != packet.len()
                    || packet[6] & 0x3f != 0
                    || packet[7] != 0
                {
                    return None;
                }
                addresses[..8].copy_from_slice(&packet[12..20]);
                (false, 20, packet[9])
            }
            6 => {
                if packet.len() < 40
                    || usize::from(u16::from_be_bytes([packet[4], packet[5]])) != packet.len() - 40
                {
                    return None;
                }
                addresses.copy_from_slice(&packet[8..40]);
                (true, 40, packet[6])
            }
            _ => return None,
        };

        let transport = packet.get(ip..)?;
        let ports: [u8; 4] = transport.get(..4)?.try_into().ok()?;
        let mut flow = Self {
            addresses,
            ports,
            v6,
            protocol,
            header_len: 0,
            segment_len: 0,
            ended: false,
            sequence: 0,
            acknowledged: 0,
            flags: 0,
        };

        match protocol {
            TCP if transport.len() >= 20 => {
                let length = usize::from(transport[12] >> 4) * 4;
                if length < 20 || length > transport.len() {
                    return None;
                }
                let word = |at: usize| {
                    u32::from_be_bytes([
                        transport[at],
                        transport[at + 1],
                        transport[at + 2],
                        transport[at + 3],
                    ])
                };
                flow.header_len = ip + length;
                flow.sequence = word(4);
                flow.acknowledged = word(8);
                flow.flags = transport[13];
                flow.ended = flow.flags & PSH != 0;
            }
            UDP if transport.len() >= 8 => {
                let length = usize::from(u16::from_be_bytes([transport[4], transport[5]]));
                // A zero checksum means "no checksum", which a coalesced packet cannot express.
                if length != transport.len() || transport[6..8] == [0, 0] {
                    return None;
                }
                flow.header_len = ip + 8;
            }
            _ => return None,
        }

        flow.segment_len = packet.len() - flow.header_len;
        Some(flow)
    }

    pub(super) const fn is_tcp(&self) -> bool {
        self.protocol == TCP
    }

    pub(super) const fn is_v6(&self) -> bool {
        self.v6
    }

    pub(super) const fn protocol(&self) -> u8 {
        self.protocol
    }

    /// Returns the length of the IP header.
    pub(super) const fn ip_header_len(&self) -> usize {
        if self.v6 { 40 } else { 20 }
    }

    /// Returns the length of all headers.
    pub(super) const fn header_len(&self) -> usize {
        self.header_len
    }

    /// Returns the payload size of every coalesced packet except the last.
    pub(super) const fn segment_len(&self) -> usize {
        self.segment_len
    }

    /// Returns the source and destination address bytes of `packet`.
    pub(super) fn addresses<'a>(&self, packet: &'a [u8]) -> &'a [u8] {
        if self.v6 { &packet[8..40] } else { &packet[12..20] }
    }

    /// Returns whether both flows have the same protocol, addresses and ports.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        self.ports == other.ports
            && self.protocol == other.protocol
            && self.v6 == other.v6
            && self.addresses == other.addresses
    }

    /// Returns whether another packet could be appended.
    pub(super) const fn may_grow(&self) -> bool {
        self.segment_len > 0 && !self.ended && (!self.is_tcp() || self.flags == ACK)
    }

    /// Returns whether `packet`, parsed as `next`, directly follows `own`, the packet coalesced so
    /// far.
    pub(super) fn continues(&self, own: &[u8], next: &Self, packet: &[u8]) -> bool {
        if self.header_len != next.header_len
            || next.segment_len == 0
            || next.segment_len > self.segment_len
        {
            return false;
        }
        let ip = self.ip_header_len();
        let equal = if self.v6 {
            // Class, label and hop limit.
            own[..4] == packet[..4] && own[7] == packet[7]
        } else {
            // Type of service, flags, time to live.
            own[1] == packet[1] && own[6] == packet[6] && own[8] == packet[8]
        };
        if !equal {
            return false;
        }
        if !self.is_tcp() {
            return true;
        }
        let payload = own.len() - self.header_len;
        next.flags | PSH == ACK | PSH
            && next.acknowledged == self.acknowledged
            && next.sequence == self.sequence.wrapping_add(payload as u32)
            && own[ip + 20..self.header_len] == packet[ip + 20..self.header_len]
    }

    /// Records that `payload` bytes of `next` were appended to the packet in `own`. Returns whether
    /// more may follow.
    pub(super) fn append(&mut self, own: &mut [u8], next: &Self, payload: usize) -> bool {
        if self.is_tcp() && next.flags & PSH != 0 {
            own[self.ip_header_len() + 13] |= PSH;
            self.ended = true;
        }
        self.ended |= payload < self.segment_len;
        !self.ended
    }

    /// Returns whether the checksum of a single packet of this flow is valid.
    pub(super) fn has_valid_checksum(&self, packet: &[u8]) -> bool {
        let ip = self.ip_header_len();
        let pseudo =
            checksum::pseudo_header(self.addresses(packet), self.protocol, packet.len() - ip);
        checksum::fold(checksum::add(&packet[ip..], pseudo)) == [0xff, 0xff]
    }
}
