//! Segmenting coalesced packets, as the kernel does, yields the original packets.

use proptest::prelude::*;

use tun_rs::{VIRTIO_NET_HDR_LEN, VirtioNetHdr, gso_split};

use crate::device::{checksum, gro::Gro, split::Segments};

/// The parameters of a generated packet.
#[derive(Debug, Clone)]
struct Made {
    flow: u8,
    length: usize,
    v6: bool,
    tcp: bool,
    push: bool,
    options: bool,
    /// Selects a property that prevents coalescing.
    odd: u8,
}

fn made() -> impl Strategy<Value = Made> {
    let length = prop_oneof![4 => Just(1000_usize), 1 => Just(1360), 2 => 0_usize..1400];
    let odd = prop_oneof![12 => Just(0_u8), 1 => 1..7_u8];
    (0..3_u8, length, any::<bool>(), any::<bool>(), prop::bool::weighted(0.1), any::<bool>(), odd)
        .prop_map(|(flow, length, v6, tcp, push, options, odd)| Made {
            flow,
            length,
            v6: v6 && flow == 0,
            tcp: tcp || flow == 1,
            push,
            options: options && flow == 2,
            odd,
        })
}

/// Builds the packets, with TCP sequence numbers per flow.
fn packets(made: &[Made]) -> Vec<Vec<u8>> {
    let mut sequences = std::collections::HashMap::new();
    made.iter()
        .enumerate()
        .map(|(at, made)| {
            let key = (made.flow, made.v6, made.options);
            let sequence: &mut u32 = sequences.entry(key).or_insert(u32::MAX - 5000);
            let packet = packet(made, *sequence, at as u8);
            if made.tcp {
                *sequence = sequence.wrapping_add(made.length as u32);
            }
            packet
        })
        .collect()
}

fn packet(made: &Made, sequence: u32, fill: u8) -> Vec<u8> {
    let header = match (made.tcp, made.options) {
        (true, true) => 32,
        (true, false) => 20,
        (false, _) => 8,
    };
    let (ip, total) = (if made.v6 { 40 } else { 20 }, header + made.length);
    let protocol = if made.tcp { 6 } else { 17 };
    let mut packet = vec![0; ip];
    if made.v6 {
        packet[0] = 0x60;
        packet[4..6].copy_from_slice(&(total as u16).to_be_bytes());
        packet[6] = protocol;
        packet[7] = if made.odd == 1 { 63 } else { 64 };
        packet[23] = made.flow;
        packet[39] = 1;
    } else {
        packet[0] = 0x45;
        packet[2..4].copy_from_slice(&((ip + total) as u16).to_be_bytes());
        packet[6] = 0x40;
        packet[8] = if made.odd == 1 { 63 } else { 64 };
        packet[9] = protocol;
        packet[12..20].copy_from_slice(&[10, 1, 0, made.flow, 10, 2, 0, 1]);
        let sum = checksum::fold(checksum::add(&packet, 0));
        packet[10..12].copy_from_slice(&[!sum[0], !sum[1]]);
    }
    let start = packet.len();
    packet.extend([0x12, made.flow, 0x34, 0x56]);
    if made.tcp {
        packet.extend(sequence.wrapping_add(u32::from(made.odd == 2)).to_be_bytes());
        packet.extend([0, 0, 0, 9 + u8::from(made.odd == 3)]);
        let flags = 16 | if made.push { 8 } else { 0 } | u8::from(made.odd == 4);
        packet.extend([(header as u8 / 4) << 4, flags, 1, 0, 0, 0, 0, 0]);
        packet.resize(start + header, u8::from(made.odd != 5));
    } else {
        packet.extend((total as u16).to_be_bytes());
        packet.extend([0, 0]);
    }
    packet.resize(start + total, fill);
    let addresses = if made.v6 { &packet[8..40] } else { &packet[12..20] };
    let pseudo = checksum::pseudo_header(addresses, protocol, total);
    let sum = checksum::fold(checksum::add(&packet[start..], pseudo));
    let at = start + if made.tcp { 16 } else { 6 };
    let mut sum = [!sum[0], !sum[1]];
    if sum == [0, 0] && !made.tcp {
        sum = [0xff, 0xff];
    }
    if made.odd == 6 {
        sum[0] ^= 1;
    }
    packet[at..at + 2].copy_from_slice(&sum);
    packet
}

/// Segments a packet written to the kernel, using the send path's code.
fn apart(written: &[u8]) -> Vec<Vec<u8>> {
    all(Segments::from_read(&mut written.to_vec()).unwrap())
}

fn all(mut pieces: Segments<'_>) -> Vec<Vec<u8>> {
    let output = pieces.remaining();
    let mut all = Vec::new();
    while let Some(piece) = pieces.next_segment() {
        all.push(piece.to_vec());
    }
    assert_eq!((all.len(), pieces.remaining()), (output, 0));
    all
}

/// Segments the same packet with the library's copying implementation.
fn apart_by_library(pieces: &mut [[u8; 1500]], written: &[u8]) -> Vec<Vec<u8>> {
    let mut header = VirtioNetHdr::decode(written).unwrap();
    let mut packet = written[VIRTIO_NET_HDR_LEN..].to_vec();
    if header.gso_type == 0 {
        return vec![packet];
    }
    let v6 = packet[0] >> 4 == 6;
    let start = usize::from(header.csum_start);
    let transport =
        if header.csum_offset == 6 { 8 } else { u16::from(packet[start + 12] >> 4) * 4 };
    header.hdr_len = header.csum_start + transport;
    let mut sizes = vec![0; pieces.len()];
    let count = gso_split(&mut packet, header, pieces, &mut sizes, 0, v6).unwrap();
    pieces.iter().zip(sizes).take(count).map(|(piece, size)| piece[..size].to_vec()).collect()
}

/// Adds a packet as if it had just been decrypted, including the bytes that decryption leaves after
/// it.
fn take(gro: &mut Gro, packet: &[u8], write: impl FnMut(&[u8])) {
    let fill = |room: &mut [u8]| {
        room[..packet.len()].copy_from_slice(packet);
        room[packet.len()..packet.len() + 16].fill(0xee);
        Some(packet.len())
    };
    gro.push(packet.len() + 16, fill, write);
}

/// Clears the fields that segmentation may change: the IPv4 identification and header checksum.
fn comparable(packet: &[u8]) -> Vec<u8> {
    let mut packet = packet.to_vec();
    if packet[0] >> 4 == 4 {
        packet[4..6].fill(0);
        packet[10..12].fill(0);
    }
    packet
}

fn flow(packet: &[u8]) -> (Vec<u8>, u8) {
    if packet[0] >> 4 == 6 {
        (packet[8..44].to_vec(), packet[6])
    } else {
        (packet[12..24].to_vec(), packet[9])
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn every_flow_comes_out_as_it_went_in(made in prop::collection::vec(made(), 1..120), pauses in prop::collection::vec(0_u8..30, 120)) {
        let sent = packets(&made);
        let mut gro = Gro::new(true);
        let mut written = Vec::new();
        for (packet, pause) in sent.iter().zip(&pauses) {
            take(&mut gro, packet, |packet| written.push(packet.to_vec()));
            match pause {
                0 => gro.flush(|packet| written.push(packet.to_vec())),
                1 => gro.write_closed(|packet| written.push(packet.to_vec())),
                // A packet that fails authentication and leaves garbage in the buffer.
                2 => gro.push(
                    1000,
                    |room| {
                        room[..1000].fill(0xdd);
                        None
                    },
                    |packet| written.push(packet.to_vec()),
                ),
                _ => {}
            }
        }
        gro.flush(|packet| written.push(packet.to_vec()));
        // A coalesced packet cannot have more segments than were generated.
        let mut pieces = vec![[0; 1500]; 120];
        for packet in &written {
            prop_assert_eq!(apart(packet), apart_by_library(&mut pieces, packet));
        }
        let got: Vec<Vec<u8>> = written.iter().flat_map(|packet| apart(packet)).collect();
        prop_assert_eq!(got.len(), sent.len());
        for packet in &sent {
            let of = |all: &[Vec<u8>]| -> Vec<Vec<u8>> {
                all.iter().filter(|other| flow(other) == flow(packet)).map(|other| comparable(other)).collect()
            };
            prop_assert_eq!(of(&got), of(&sent));
        }
    }
}

#[test]
fn a_stream_is_written_in_few_segments() {
    let made =
        Made { flow: 1, length: 1360, v6: false, tcp: true, push: false, options: false, odd: 0 };
    let sent = packets(&vec![made; 96]);
    let mut gro = Gro::new(true);
    let mut pieces = 0;
    for packet in &sent {
        take(&mut gro, packet, |_| pieces += 1);
    }
    gro.flush(|_| pieces += 1);
    assert_eq!(pieces, 2, "48 of them fill 64 KiB");
}

proptest! {
    #[test]
    fn any_bytes_are_segmented_or_rejected(mut bytes in prop::collection::vec(any::<u8>(), 0..200), kind in 0_u8..6, segment in 0_u16..100) {
        if bytes.len() > 10 {
            bytes[1] = kind;
            bytes[4..6].copy_from_slice(&segment.to_ne_bytes());
            bytes[6..10].iter_mut().for_each(|byte| *byte %= 64);
        }
        if let Ok(pieces) = Segments::from_read(&mut bytes) {
            all(pieces);
        }
    }

    #[test]
    fn any_bytes_are_coalesced_or_passed_through(all in prop::collection::vec((prop::collection::vec(any::<u8>(), 20..90), 0_u8..4), 1..40)) {
        let mut gro = Gro::new(true);
        let mut written = 0;
        for (mut packet, kind) in all.clone() {
            let length = packet.len() as u16;
            match kind {
                0 => {}
                1 => packet[0] = 0x60,
                _ => {
                    packet[0] = 0x45;
                    packet[2..4].copy_from_slice(&length.to_be_bytes());
                    packet[6..8].fill(0);
                    packet[9] = if kind == 2 { 6 } else { 17 };
                }
            }
            take(&mut gro, &packet, |_| written += 1);
        }
        gro.flush(|_| written += 1);
        prop_assert!(written <= all.len() && written > 0);
    }
}
