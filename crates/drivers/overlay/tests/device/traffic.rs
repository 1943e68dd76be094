//! Tests that packets arrive intact and only from authorized senders.

use std::{
    net::{SocketAddr, UdpSocket},
    sync::mpsc,
    time::Duration,
};

use smr_overlay::device::{DeviceOptions, DropReason, Event, PrivateKey};

use crate::lab::{Lab, Node, Space, transfer};

#[test]
fn two_nodes_talk_over_both_families() {
    let Some(lab) = Lab::new() else { return };
    let (mut a, b) = lab.pair();
    let peer = b.key();
    a.event(Duration::from_secs(3), |event| *event == Event::Alive { peer });
    assert!(lab.a.ping("10.88.2.1"));
    assert!(lab.b.ping("fd88:1::1"));
    transfer(&lab.a, &lab.b, "10.88.2.1", 20 << 20);
    transfer(&lab.b, &lab.a, "fd88:1::1", 20 << 20);
    let status = a.device.status();
    let seen = &status.peers[0];
    assert_eq!(seen.endpoint, Some("10.99.0.2:51820".parse().unwrap()));
    assert!(seen.latest_handshake.is_some() && seen.alive == Some(true));
    assert!(seen.tx_bytes > 20 << 20 && seen.rx_bytes > 20 << 20);
    // A complete transfer in 1420-byte datagrams needs more packets than this in each direction.
    assert!(seen.tx_packets > 14_000 && seen.rx_packets > 14_000);
    a.device.stop();
    assert!(!lab.b.ping("10.88.1.1"));
}

#[test]
fn datagrams_of_all_lengths_arrive_as_they_were() {
    let Some(lab) = Lab::new() else { return };
    let (_a, _b) = lab.pair();
    let lengths: Vec<usize> =
        (0..400).map(|at| [64, 64, 1, 1392, 1392, 1392, 700, 0, 2000][at % 9]).collect();
    let server = lab.b.enter(|| UdpSocket::bind("10.88.2.1:9999").unwrap()).join().unwrap();
    server.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
    let expected = lengths.clone();
    let (take, taken) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        let mut buffer = [0; 4096];
        for (at, length) in expected.iter().enumerate() {
            let (got, from) = server.recv_from(&mut buffer).unwrap();
            assert_eq!(got, *length, "datagram {at}");
            assert!(buffer[..got].iter().all(|&byte| byte == at as u8), "datagram {at}");
            assert_eq!(from.ip(), SocketAddr::from(([10, 88, 1, 1], 0)).ip());
            if at % 40 == 39 {
                take.send(()).unwrap();
            }
        }
    });
    let client = lab.a.enter(|| UdpSocket::bind("10.88.1.1:0").unwrap()).join().unwrap();
    for (at, length) in lengths.iter().enumerate() {
        client.send_to(&vec![at as u8; *length], "10.88.2.1:9999").unwrap();
        if at % 40 == 39 {
            // Send no more than the socket buffer holds.
            taken.recv().unwrap();
        }
    }
    reader.join().unwrap();
}

#[test]
fn a_transfer_without_offload_is_intact_too() {
    let Some(lab) = Lab::new() else { return };
    let start = |space: &Space, number| {
        let options = DeviceOptions::new(&space.interface, PrivateKey::generate());
        Node::start_as(space, number, DeviceOptions { offload: false, uapi: None, ..options })
    };
    let (a, b) = (start(&lab.a, 1), start(&lab.b, 2));
    a.device.apply(&[b.peer()]);
    b.device.apply(&[a.peer()]);
    lab.a.until_ping("10.88.2.1", Duration::from_secs(5));
    transfer(&lab.a, &lab.b, "10.88.2.1", 4 << 20);
}

#[test]
fn packets_with_a_spoofed_source_are_dropped() {
    let Some(lab) = Lab::new() else { return };
    let (a, b) = lab.pair();
    lab.a.ip(&format!("addr add 10.88.7.7/32 dev {}", a.device.interface()));
    let mut ping = lab.a.command("ping");
    let ping = ping.args(["-n", "-c", "1", "-W", "0.5", "-I", "10.88.7.7", "10.88.2.1"]);
    assert!(!ping.output().unwrap().status.success());
    let drops = b.device.status().drops;
    assert!(drops.contains(&(DropReason::WrongSource, 1)), "{drops:?}");
    assert!(lab.a.ping("10.88.2.1"));
}

#[test]
fn unroutable_packets_are_counted() {
    let Some(lab) = Lab::new() else { return };
    let a = Node::start(&lab.a, 1);
    assert!(!lab.a.ping("10.88.9.1"));
    let drops = a.device.status().drops;
    assert!(
        drops.iter().any(|(reason, count)| *reason == DropReason::NoPeer && *count > 0),
        "{drops:?}"
    );
}

#[test]
fn garbage_from_the_network_does_no_harm() {
    let Some(lab) = Lab::new() else { return };
    let (a, b) = lab.pair();
    let noise = lab.a.enter(|| UdpSocket::bind("10.99.0.1:0").unwrap()).join().unwrap();
    let mut state = 1_u32;
    for length in (0..3000).cycle().take(30_000) {
        let mut datagram: Vec<u8> = (0..length % 1500)
            .map(|_| {
                state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (state >> 24) as u8
            })
            .collect();
        if datagram.len() > 8 && length % 3 != 0 {
            // Make the message look as valid as is possible without a key.
            let kind = (length % 5) as u8;
            datagram[..8].copy_from_slice(&[kind, 0, 0, 0, (length % 7) as u8, 1, 0, 0]);
        }
        let _ = noise.send_to(&datagram, "10.99.0.2:51820");
    }
    assert!(lab.a.ping("10.88.2.1"));
    let status = b.device.status();
    assert_eq!(status.peers[0].endpoint, Some("10.99.0.1:51820".parse().unwrap()));
    assert!(
        status.drops.contains(&(DropReason::RateLimited, 0)),
        "without our key nothing costs anything"
    );
    transfer(&lab.a, &lab.b, "10.88.2.1", 1 << 20);
    drop((a, b));
}
