//! Measures the memory use per peer. It is the only test in its binary, because it measures the
//! whole process. It needs root.

#![allow(clippy::unwrap_used, reason = "in tests a panic with its place is what is wanted")]

use std::{
    fs::File,
    net::{SocketAddr, UdpSocket},
    os::fd::AsFd,
    process::{self, Command},
    thread,
};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use smr_overlay::device::{Device, DeviceOptions, PeerConfig, PrivateKey};

const PEERS: usize = 200;

#[test]
fn a_peer_costs_less_than_64_kib_even_if_packets_wait_for_it() {
    if !smr_testkit::require_root() {
        return;
    }
    let space = Space(format!("smrm{}", process::id()));
    ip(&format!("netns add {}", space.0));
    let file = File::open(format!("/run/netns/{}", space.0)).unwrap();
    let test = thread::spawn(move || {
        move_into_link_name_space(file.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
        measure();
    });
    test.join().unwrap();
}

fn measure() {
    let options =
        DeviceOptions { uapi: None, port: 0, ..DeviceOptions::new("smr0", PrivateKey::generate()) };
    let device = Device::start(options).unwrap();
    ip("addr add 10.88.0.1/16 dev smr0");
    let socket = UdpSocket::bind("10.88.0.1:0").unwrap();
    let everybody = |socket: &UdpSocket| {
        for at in 1..=PEERS {
            let to = SocketAddr::from(([10, 88, at as u8, 1], 9));
            socket.send_to(&[at as u8; 1300], to).unwrap();
        }
    };
    // Warm up the fixed buffers before measuring.
    everybody(&socket);
    let before = resident();
    let peers: Vec<_> = (1..=PEERS).map(peer).collect();
    device.apply(&peers);
    let mut rounds = 0;
    while device.status().peers.iter().any(|peer| peer.queued < 15) {
        everybody(&socket);
        rounds += 1;
        assert!(rounds < 10_000, "packets do not wait");
    }
    for _ in 0..100 {
        everybody(&socket);
    }
    let each = resident().saturating_sub(before) / PEERS as u64;
    assert!(each < 64 << 10, "{each} bytes for a peer");
    device.stop();
}

fn peer(at: usize) -> PeerConfig {
    PeerConfig {
        key: PrivateKey::generate().public(),
        endpoint: Some(SocketAddr::from(([127, 0, 0, 1], 1000 + at as u16))),
        allowed_ips: vec![format!("10.88.{at}.0/24").parse().unwrap()],
        keepalive: Some(25),
        max_packet: None,
        preshared: None,
        primary_key: None,
    }
}

struct Space(String);

impl Drop for Space {
    fn drop(&mut self) {
        let _ = Command::new("ip").args(["netns", "del", &self.0]).status();
    }
}

fn ip(words: &str) {
    let status = Command::new("ip").args(words.split_whitespace()).status().unwrap();
    assert!(status.success(), "ip {words}");
}

/// Returns the resident memory of this process, in bytes.
fn resident() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = text.split_whitespace().nth(1).unwrap().parse().unwrap();
    pages * 4096
}
