//! Splits a packet that is too large for a narrow link, before it is encrypted.
//!
//! Otherwise the kernel would split the encrypted datagram, and many firewalls drop IP fragments. Inside the tunnel
//! they are ordinary datagrams. "Don't fragment" is ignored, because the overlay has promised its MTU: QUIC and IPv6
//! cannot use smaller packets.

use super::checksum;

/// What every IPv4 host must accept. A peer that claims less must not make us send countless fragments.
const LEAST_LIMIT: usize = 576;

const V4_DONT_FRAGMENT: u16 = 0x4000;
const V4_MORE: u16 = 0x2000;
const V4_OFFSET: u16 = 0x1fff;

const V6_HEADER: usize = 40;
const V6_FRAGMENT: u8 = 44;
const V6_FRAGMENT_HEADER: usize = 8;
/// Hop-by-hop options and routing, which would have to precede the fragment header.
const V6_UNFRAGMENTABLE: [u8; 2] = [0, 43];

/// Makes the fragments of one sending thread.
pub(super) struct Fragmenter {
    next_id: u32,
}

impl Fragmenter {
    pub(super) fn new(first_id: u32) -> Self {
        Self { next_id: first_id }
    }

    /// Returns the fragments of a packet above `limit`, or `None` if it is to be sent as it is.
    pub(super) fn split(&mut self, packet: &[u8], limit: Option<u16>) -> Option<Vec<Vec<u8>>> {
        let limit = usize::from(limit?).max(LEAST_LIMIT);
        if packet.len() <= limit {
            return None;
        }

        self.next_id = self.next_id.wrapping_add(1);
        match packet[0] >> 4 {
            4 => split_v4(packet, limit, self.next_id as u16),
            6 => split_v6(packet, limit, self.next_id),
            _ => None,
        }
    }
}

/// Returns pieces of at most `room` bytes, each with its offset and whether more follow.
fn pieces(payload: &[u8], room: usize) -> impl Iterator<Item = (u16, &[u8], bool)> {
    let size = room / 8 * 8;
    let with_place =
        move |(index, piece)| ((index * size) as u16, piece, (index + 1) * size < payload.len());
    payload.chunks(size).enumerate().map(with_place)
}

fn split_v4(packet: &[u8], limit: usize, id: u16) -> Option<Vec<Vec<u8>>> {
    let header_len = Some(usize::from(packet[0] & 0x0f) * 4).filter(|length| *length >= 20)?;
    let (header, payload) = packet.split_at(header_len);
    let flags = u16::from_be_bytes([header[6], header[7]]);

    let fragment = |(offset, piece, has_more): (u16, &[u8], bool)| {
        let mut fragment = [header, piece].concat();
        let more = if has_more { V4_MORE } else { flags & V4_MORE };
        let place = more | (((flags & V4_OFFSET) + offset / 8) & V4_OFFSET);

        fragment[2..4].copy_from_slice(&((header_len + piece.len()) as u16).to_be_bytes());
        // A sender that forbids fragments need not number its packets.
        if flags & V4_DONT_FRAGMENT != 0 {
            fragment[4..6].copy_from_slice(&id.to_be_bytes());
        }
        fragment[6..8].copy_from_slice(&place.to_be_bytes());

        fragment[10..12].fill(0);
        let sum = checksum::fold(checksum::add(&fragment[..header_len], 0));
        fragment[10..12].copy_from_slice(&sum.map(|byte| !byte));
        fragment
    };
    Some(pieces(payload, limit - header_len).map(fragment).collect())
}

fn split_v6(packet: &[u8], limit: usize, id: u32) -> Option<Vec<Vec<u8>>> {
    let (header, rest) = packet.split_at(V6_HEADER);
    let [a, b, c, d] = id.to_be_bytes();
    let (extension, payload) = match header[6] {
        V6_FRAGMENT => {
            rest.split_first_chunk::<V6_FRAGMENT_HEADER>().map(|(own, payload)| (*own, payload))?
        }
        next if V6_UNFRAGMENTABLE.contains(&next) => return None,
        next => ([next, 0, 0, 0, a, b, c, d], rest),
    };
    let own_place = u16::from_be_bytes([extension[2], extension[3]]);

    let fragment = |(offset, piece, has_more): (u16, &[u8], bool)| {
        let mut fragment = [header, &extension, piece].concat();
        let place = own_place.wrapping_add(offset) | u16::from(has_more);

        fragment[4..6].copy_from_slice(&((V6_FRAGMENT_HEADER + piece.len()) as u16).to_be_bytes());
        fragment[6] = V6_FRAGMENT;
        fragment[V6_HEADER + 2..V6_HEADER + 4].copy_from_slice(&place.to_be_bytes());
        fragment
    };
    Some(pieces(payload, limit - V6_HEADER - V6_FRAGMENT_HEADER).map(fragment).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(header: &[u8], length: usize) -> Vec<u8> {
        header.iter().copied().chain((0..).map(|at: usize| (at % 251) as u8)).take(length).collect()
    }

    /// Splits for 1,300 bytes and the result for 600, as a relay with a narrower link would.
    fn split_twice(packet: &[u8]) -> Vec<Vec<u8>> {
        let mut fragmenter = Fragmenter::new(7);
        let first = fragmenter.split(packet, Some(1300)).unwrap();
        first
            .into_iter()
            .flat_map(|it| fragmenter.split(&it, Some(600)).unwrap_or_else(|| vec![it]))
            .collect()
    }

    #[test]
    fn ipv4_fragments_have_one_id_valid_checksums_and_the_whole_payload() {
        let whole =
            packet(&[0x45, 0, 5, 140, 0, 0, 0x40, 0, 64, 17, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2], 1420);
        let mut payload = Vec::<u8>::new();

        for fragment in split_twice(&whole) {
            let word =
                |at: usize| usize::from(u16::from_be_bytes([fragment[at], fragment[at + 1]]));
            let offset = payload.len();
            payload.extend(&fragment[20..]);

            let more = if payload.len() < 1400 { 0x2000 } else { 0 };
            assert_eq!([word(2), word(4), word(6)], [fragment.len(), 8, more | (offset / 8)]);
            assert!(fragment.len() <= 600);
            assert_eq!(checksum::fold(checksum::add(&fragment[..20], 0)), [0xff; 2]);
        }
        assert_eq!(payload, whole[20..]);
    }

    #[test]
    fn ipv6_fragments_get_one_fragment_header() {
        let whole = packet(&[0x60, 0, 0, 0, 5, 100, 17, 64], 1420);
        let mut payload = Vec::<u8>::new();

        for fragment in split_twice(&whole) {
            let word =
                |at: usize| usize::from(u16::from_be_bytes([fragment[at], fragment[at + 1]]));
            let offset = payload.len();
            payload.extend(&fragment[48..]);

            let place = offset | usize::from(payload.len() < 1380);
            assert_eq!([word(4), word(42), word(46)], [fragment.len() - 40, place, 8]);
            assert_eq!((fragment[6], fragment[40]), (V6_FRAGMENT, 17));
        }
        assert_eq!(payload, whole[40..]);
    }

    #[test]
    fn a_packet_that_fits_stays_whole_and_a_tiny_limit_is_raised() {
        let (mut fragmenter, whole) = (Fragmenter::new(0), packet(&[0x45], 1200));

        assert_eq!(fragmenter.split(&whole, None), None);
        assert_eq!(fragmenter.split(&whole, Some(1200)), None);
        assert_eq!(fragmenter.split(&whole, Some(1)).unwrap().len(), 3);
    }
}
