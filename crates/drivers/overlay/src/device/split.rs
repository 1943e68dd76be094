//! Segments a large (GSO) packet from the kernel into wire-sized packets.
//!
//! The payload is not copied. Each segment's headers are written directly before its payload, over
//! the end of the previous segment, which has already been consumed.

use std::{io, net::IpAddr};

use tun_rs::{
    VIRTIO_NET_HDR_GSO_TCPV4, VIRTIO_NET_HDR_GSO_TCPV6, VIRTIO_NET_HDR_GSO_UDP_L4,
    VIRTIO_NET_HDR_LEN, VirtioNetHdr,
};

use super::{checksum, table::destination};

/// `VIRTIO_NET_HDR_F_NEEDS_CSUM` of the kernel.
const NEEDS_CHECKSUM: u8 = 1;
/// The kernel's `VIRTIO_NET_HDR_GSO_ECN`: a flag on the GSO type for TCP with congestion
/// notification.
const GSO_ECN: u8 = 0x80;
/// The maximum header length, including IPv6 extension headers.
const MAX_HEADER_LEN: usize = 256;
/// TCP flags that are kept only on the first (CWR) or the last (FIN, PSH) segment.
const CWR: u8 = 128;
const FIN_PSH: u8 = 1 | 8;

/// A cursor over the packets in one read from the interface.
pub(super) struct Segments<'a> {
    packet: &'a mut [u8],
    destination: Option<IpAddr>,
    /// The offset of the next segment's payload; 0 for a packet that is not segmented.
    offset: usize,
    number: usize,
    layout: Option<SegmentLayout>,
}

/// The parameters for segmenting a packet.
struct SegmentLayout {
    headers: [u8; MAX_HEADER_LEN],
    /// The length of all headers (`length`), and of those before TCP or UDP (`ip`).
    header_len: usize,
    ip_header_len: usize,
    tcp: bool,
    v6: bool,
    /// The payload size of every segment except the last.
    segment: usize,
    sequence: u32,
    id: u16,
}

impl<'a> Segments<'a> {
    /// Parses one read from the interface, including its virtio header.
    pub(super) fn from_read(read: &'a mut [u8]) -> io::Result<Self> {
        let header = VirtioNetHdr::decode(read)?;
        let packet = &mut read[VIRTIO_NET_HDR_LEN..];
        if header.gso_type == 0 {
            if header.flags & NEEDS_CHECKSUM != 0 {
                let start = usize::from(header.csum_start);
                finish_checksum(packet, start, start + usize::from(header.csum_offset))?;
            }
            return Ok(Self::unsegmented(packet));
        }
        let layout = SegmentLayout::new(header, packet)?;
        let destination = destination(packet);
        Ok(Self { packet, destination, offset: layout.header_len, number: 0, layout: Some(layout) })
    }

    /// Wraps a packet that needs no segmentation.
    pub(super) fn unsegmented(packet: &'a mut [u8]) -> Self {
        let destination = destination(packet);
        Self { packet, destination, offset: 0, number: 0, layout: None }
    }

    /// Returns the destination of all segments, if this is an IP packet.
    pub(super) const fn destination(&self) -> Option<IpAddr> {
        self.destination
    }

    /// Returns the unsegmented packet. Its headers are valid only until the first segment is taken.
    pub(super) fn packet(&self) -> &[u8] {
        self.packet
    }

    /// Returns the next packet.
    pub(super) fn next_segment(&mut self) -> Option<&[u8]> {
        let end = self.packet.len();
        if self.offset >= end {
            return None;
        }
        let Some(layout) = &self.layout else {
            self.offset = end;
            return Some(&*self.packet);
        };
        let from = self.offset - layout.header_len;
        let to = end.min(self.offset + layout.segment);
        let segment = &mut self.packet[from..to];
        layout.write_headers(segment, self.number, to == end);
        self.offset = to;
        self.number += 1;
        Some(segment)
    }

    /// Returns the number of remaining packets.
    pub(super) fn remaining(&self) -> usize {
        let rest = self.packet.len() - self.offset.min(self.packet.len());
        match &self.layout {
            Some(layout) => rest.div_ceil(layout.segment),
            None => usize::from(rest > 0),
        }
    }
}

impl SegmentLayout {
    fn new(header: VirtioNetHdr, packet: &[u8]) -> io::Result<Self> {
        let v6 = packet.first().is_some_and(|byte| byte >> 4 == 6);
        let ip = usize::from(header.csum_start);
        let (tcp, offset) = match (header.gso_type & !GSO_ECN, header.gso_type & GSO_ECN) {
            (VIRTIO_NET_HDR_GSO_TCPV4, _) if !v6 => (true, 16),
            (VIRTIO_NET_HDR_GSO_TCPV6, _) if v6 => (true, 16),
            (VIRTIO_NET_HDR_GSO_UDP_L4, 0) => (false, 6),
            _ => return Err(invalid("unexpected packet offload type")),
        };
        let min_ip_len = if v6 { 40 } else { 20 };
        if usize::from(header.csum_offset) != offset || ip < min_ip_len || header.gso_size == 0 {
            return Err(invalid("the packet does not match its header"));
        }
        // Do not trust `hdr_len`: for forwarded packets it may cover the whole first segment.
        let transport = match packet.get(ip + 12) {
            Some(byte) if tcp => usize::from(byte >> 4) * 4,
            _ => 8,
        };
        let (length, segment) = (ip + transport, usize::from(header.gso_size));
        if tcp && transport < 20 {
            return Err(invalid("the TCP header is too short"));
        }
        let longest = length + segment.min(packet.len().saturating_sub(length));
        if length > MAX_HEADER_LEN || longest > usize::from(u16::MAX) {
            return Err(invalid("the packet exceeds the maximum length"));
        }
        let mut headers = [0; MAX_HEADER_LEN];
        headers[..length].copy_from_slice(packet.get(..length).ok_or_else(too_short)?);
        let word = |at: usize| {
            u32::from_be_bytes([headers[at], headers[at + 1], headers[at + 2], headers[at + 3]])
        };
        let sequence = word(ip + 4);
        let id = u16::from_be_bytes([headers[4], headers[5]]);
        Ok(Self { headers, header_len: length, ip_header_len: ip, tcp, v6, segment, sequence, id })
    }

    /// Writes the headers of segment `number` in front of its payload.
    fn write_headers(&self, packet: &mut [u8], number: usize, last: bool) {
        let (ip, total) = (self.ip_header_len, packet.len());
        packet[..self.header_len].copy_from_slice(&self.headers[..self.header_len]);
        if self.v6 {
            packet[4..6].copy_from_slice(&((total - 40) as u16).to_be_bytes());
        } else {
            packet[2..4].copy_from_slice(&(total as u16).to_be_bytes());
            packet[4..6].copy_from_slice(&self.id.wrapping_add(number as u16).to_be_bytes());
            packet[10..12].fill(0);
            let sum = checksum::fold(checksum::add(&packet[..ip], 0));
            packet[10..12].copy_from_slice(&[!sum[0], !sum[1]]);
        }
        let field = if self.tcp {
            let sequence = self.sequence.wrapping_add((number * self.segment) as u32);
            packet[ip + 4..ip + 8].copy_from_slice(&sequence.to_be_bytes());
            if number > 0 {
                packet[ip + 13] &= !CWR;
            }
            if !last {
                packet[ip + 13] &= !FIN_PSH;
            }
            ip + 16
        } else {
            packet[ip + 4..ip + 6].copy_from_slice(&((total - ip) as u16).to_be_bytes());
            ip + 6
        };
        packet[field..field + 2].fill(0);
        let addresses = if self.v6 { 8..40 } else { 12..20 };
        let protocol = if self.tcp { 6 } else { 17 };
        let pseudo = checksum::pseudo_header(&packet[addresses], protocol, total - ip);
        let sum = checksum::fold(checksum::add(&packet[ip..], pseudo));
        let mut sum = [!sum[0], !sum[1]];
        if sum == [0, 0] && !self.tcp {
            sum = [0xff, 0xff];
        }
        packet[field..field + 2].copy_from_slice(&sum);
    }
}

/// Completes a checksum that the kernel left to the device: its field holds the sum of the pseudo header.
fn finish_checksum(packet: &mut [u8], start: usize, field: usize) -> io::Result<()> {
    if field < start || field + 2 > packet.len() {
        return Err(too_short());
    }
    let sum = checksum::fold(checksum::add(&packet[start..], 0));
    let mut sum = [!sum[0], !sum[1]];
    if sum == [0, 0] {
        // In UDP, zero means "no checksum"; for other protocols the two values are equivalent.
        sum = [0xff, 0xff];
    }
    packet[field..field + 2].copy_from_slice(&sum);
    Ok(())
}

fn too_short() -> io::Error {
    invalid("the packet is shorter than its header says")
}

fn invalid(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}
