//! Bulk transfers arrive intact and are encrypted on the wire.

use std::{
    collections::BTreeMap,
    fs,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    time::{Duration, Instant},
};

use smr_integration::Rig;

use super::{
    query::ask,
    support::{MARKER, address, eventually, form, pid},
};

/// Payload bytes per datagram.
const CHUNK: usize = 1200;
/// Maximum number of datagrams in flight.
const WINDOW: usize = 128;

/// Generates incompressible, non-repeating data with the marker every 16 KiB.
fn data(bytes: usize) -> Vec<u8> {
    let mut state = 0x9e37_79b9_7f4a_7c15_u64;
    let mut made = Vec::with_capacity(bytes + 8);
    while made.len() < bytes {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        made.extend(state.to_le_bytes());
        if made.len().is_multiple_of(1 << 14) {
            made.extend(MARKER.as_bytes());
            made.resize(made.len().next_multiple_of(8), b'~');
        }
    }
    made.truncate(bytes);
    made
}

fn sum(data: &[u8]) -> u64 {
    data.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Returns whether a frame must not be on the wire: it contains the marker, or is not WireGuard,
/// node-to-node or link-level traffic.
fn suspicious(frame: &[u8]) -> bool {
    let Some(ip) = frame.get(14..).filter(|_| frame.get(12..14) == Some(&[0x08, 0x00])) else {
        return has_marker(frame);
    };
    let header = usize::from(ip.first().copied().unwrap_or_default() & 0x0f) * 4;
    let port = |at: usize| {
        let bytes = ip.get(header + at..header + at + 2).unwrap_or(&[0, 0]);
        u16::from_be_bytes([bytes[0], bytes[1]])
    };
    let ports = [port(0), port(2)];
    let expected = match ip.get(9) {
        // Fragments have no ports, so they count as suspicious.
        Some(17) => ports == [51820, 51820],
        Some(6) => ports.iter().any(|port| [1443, 9212].contains(port)),
        _ => false,
    };
    let of_containers = ip.get(12..14) == Some(&[10, 10]) || ip.get(16..18) == Some(&[10, 10]);
    !expected || of_containers || has_marker(frame)
}

fn has_marker(frame: &[u8]) -> bool {
    let mut rest = frame;
    while let Some(at) = rest.iter().position(|byte| *byte == b'~') {
        rest = &rest[at..];
        if rest.starts_with(MARKER.as_bytes()) {
            return true;
        }
        rest = &rest[1..];
    }
    false
}

/// Downloads from a web server on another host, verifies the checksum, and returns the rate in
/// MB/s.
fn by_tcp(rig: &Rig, by: u32, name: &str, file: &str, bytes: usize, wanted: &str) -> f64 {
    let begun = Instant::now();
    let limit = 300_usize;
    let get = format!("set -o pipefail; timeout {limit} wget -qO- http://{name}/{file} | md5sum");
    let got = eventually(rig, by, &format!("shop-web-{by}"), &get);
    let took = begun.elapsed().as_secs_f64();
    assert_eq!(got.split_whitespace().next(), Some(wanted), "`{name}`");
    bytes as f64 / 1e6 / took
}

/// Sends `bytes` over UDP from the network namespace of process `from` to `to` in that of process
/// `at`, with acknowledgements and retransmission.
fn by_udp(from: u32, at: u32, to: Ipv4Addr, bytes: Vec<u8>) -> (Vec<u8>, usize, Duration) {
    const PORT: u16 = 7100;
    let (total, chunks) = (bytes.len(), bytes.len().div_ceil(CHUNK));
    let (reported, ready) = std::sync::mpsc::channel();
    let receiver = super::support::inside(at, move || {
        let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).unwrap();
        socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
        reported.send(()).unwrap();
        let mut whole = vec![0; total];
        let mut have = vec![false; chunks];
        let mut missing = chunks;
        let mut buffer = [0; 2048];
        // Final acknowledgements may be lost, so continue until the sender signals completion.
        loop {
            let (length, back) = socket.recv_from(&mut buffer).unwrap();
            let index = u32::from_be_bytes(buffer[..4].try_into().unwrap()) as usize;
            if index >= chunks {
                assert_eq!(missing, 0);
                return whole;
            }
            if !have[index] {
                have[index] = true;
                missing -= 1;
                whole[index * CHUNK..][..length - 4].copy_from_slice(&buffer[4..length]);
            }
            socket.send_to(&buffer[..4], back).unwrap();
        }
    });
    ready.recv().unwrap();
    let sender = super::support::inside(from, move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.connect((to, PORT)).unwrap();
        socket.set_read_timeout(Some(Duration::from_millis(5))).unwrap();
        let begun = Instant::now();
        let (mut next, mut again) = (0, 0);
        let mut flying: BTreeMap<usize, Instant> = BTreeMap::new();
        let mut buffer = [0; 64];
        let send = |index: usize| {
            let mut packet = u32::try_from(index).unwrap().to_be_bytes().to_vec();
            packet.extend(bytes.chunks(CHUNK).nth(index).unwrap());
            socket.send(&packet).unwrap();
        };
        while next < chunks || !flying.is_empty() {
            while flying.len() < WINDOW && next < chunks {
                send(next);
                flying.insert(next, Instant::now());
                next += 1;
            }
            if let Ok(4) = socket.recv(&mut buffer) {
                let index = u32::from_be_bytes(buffer[..4].try_into().unwrap()) as usize;
                flying.remove(&index);
            }
            let late = Duration::from_millis(100);
            let late: Vec<usize> = flying
                .iter()
                .filter(|(_, sent)| sent.elapsed() > late)
                .map(|(index, _)| *index)
                .collect();
            for index in late {
                again += 1;
                send(index);
                flying.insert(index, Instant::now());
            }
        }
        let took = begun.elapsed();
        for _ in 0..50 {
            // Send it only once: the receiver stops listening afterwards.
            let _ = socket.send(&u32::MAX.to_be_bytes());
        }
        (again, took)
    });
    let (again, took) = sender.join().unwrap();
    (receiver.join().unwrap(), again, took)
}

/// Downloads a large file from one host's web server to another host's container, and verifies its
/// checksum.
pub(crate) fn whole(rig: &Rig, from: u32, by: u32) {
    let megabytes = smr_testkit::size(10_usize, 100);
    let root = format!("/proc/{}/root/www", pid(rig, from, &format!("shop-web-{from}")));
    fs::write(format!("{root}/big"), data(megabytes * 1_000_000)).unwrap();
    let printed = eventually(rig, from, &format!("shop-web-{from}"), "md5sum /www/big");
    let wanted = printed.split_whitespace().next().unwrap();
    let name = format!("cluster.shop-web-{from}.private");
    for _ in 0..smr_testkit::size(1, 3) {
        let rate = by_tcp(rig, by, &name, "big", megabytes * 1_000_000, wanted);
        eprintln!("TCP, {megabytes} MB from {name} to host {by}: {rate:.1} MB/s");
    }
    fs::remove_file(format!("{root}/big")).unwrap();
}

#[test]
fn a_big_transfer_arrives_whole_and_only_wireguard_is_on_the_link() {
    let Some(rig) = Rig::require(3) else { return };
    let _cluster = form(&rig);
    let megabytes = smr_testkit::size(10_usize, 100);
    let lossy = megabytes / 10;
    let whole = data(megabytes * 1_000_000);
    for host in 1..=3 {
        let root = format!("/proc/{}/root/www", pid(&rig, host, &format!("shop-web-{host}")));
        fs::write(format!("{root}/small"), &whole[..lossy * 1_000_000]).unwrap();
        if host == 2 {
            fs::write(format!("{root}/big"), &whole).unwrap();
        }
    }
    let md5 = |file: &str| {
        let printed = eventually(&rig, 2, "shop-web-2", &format!("md5sum /www/{file}"));
        printed.split_whitespace().next().unwrap().to_owned()
    };
    let (big, small) = (md5("big"), md5("small"));
    let capture = rig.capture_if(suspicious).unwrap();

    let name = "cluster.shop-web-2.private";
    let rate = by_tcp(&rig, 1, name, "big", whole.len(), &big);
    eprintln!("TCP, {megabytes} MB from {name}: {rate:.1} MB/s");
    let inside = pid(&rig, 1, "shop-web-1");
    let resolver: SocketAddr = "127.0.0.11:53".parse().unwrap();
    let to = address(&rig, 2, "shop-web-2");
    let asked = move || [name, "cluster.shop.web.private"].map(|name| ask(resolver, name, 7));
    let [one, all] = crate::overlay::support::inside(inside, asked).join().unwrap();
    assert_eq!(one.unwrap().addresses, [to], "the engine's own resolver asks ours");
    // Use each address explicitly: given the shared name, a client would pick the local replica.
    let all: Vec<String> = all.unwrap().addresses.iter().map(Ipv4Addr::to_string).collect();
    assert_eq!(all.len(), 3, "{all:?}");
    let from_all = |what: &str| {
        for address in &all {
            let rate = by_tcp(&rig, 1, address, "small", lossy * 1_000_000, &small);
            eprintln!("TCP, {lossy} MB from {address} of the headless name{what}: {rate:.1} MB/s");
        }
    };
    from_all("");
    let udp = |bytes: usize, what: &str| {
        let part = whole[..bytes].to_vec();
        let wanted = sum(&part);
        let (got, again, took) = by_udp(inside, pid(&rig, 2, "shop-web-2"), to, part);
        assert_eq!(sum(&got), wanted);
        let rate = bytes as f64 / 1e6 / took.as_secs_f64();
        eprintln!("UDP, {} MB{what}: {rate:.1} MB/s, {again} sent again", bytes / 1_000_000);
    };
    udp(megabytes.min(100) * 1_000_000, "");

    for host in 1..=3 {
        rig.drop_packets(host, 10).unwrap();
    }
    let rate = by_tcp(&rig, 1, name, "small", lossy * 1_000_000, &small);
    eprintln!("TCP, {lossy} MB from {name}, 10 % lost: {rate:.1} MB/s");
    if lossy <= 20 {
        from_all(", 10 % lost");
    }
    udp(lossy.min(20) * 1_000_000, ", 10 % lost");
    rig.heal().unwrap();

    let (frames, seen) = capture.end_counted();
    eprintln!("{seen} frames seen");
    assert!(seen > whole.len() as u64 / 65_000, "the capture saw {seen} frames");
    let shown: Vec<String> = frames
        .iter()
        .take(5)
        .map(|frame| format!("{:02x?}", &frame[..frame.len().min(64)]))
        .collect();
    assert!(frames.is_empty(), "{} frames of {seen}: {}", frames.len(), shown.join("\n"));
}
