//! Tests of `CryptoWorkers`: several threads encrypt without reordering a peer's packets.

use std::{
    collections::HashMap,
    net::SocketAddr,
    sync::{Arc, Mutex},
    thread,
    time::Instant,
};

use tun_rs::VIRTIO_NET_HDR_LEN;

use super::{Host, Wire, datagram, exchange};
use crate::device::{
    crypto_workers::{self, CryptoWorkers},
    data_plane::DatagramSink,
};

/// The counters of data messages, by destination.
#[derive(Clone, Default)]
struct Counters(Arc<Mutex<HashMap<SocketAddr, Vec<u64>>>>);

impl DatagramSink for Counters {
    fn send(&mut self, to: SocketAddr, datagrams: &[u8], segment: usize) {
        let mut all = self.0.lock().unwrap();
        for datagram in datagrams.chunks(segment) {
            let counter = u64::from_le_bytes(datagram[8..16].try_into().unwrap());
            all.entry(to).or_default().push(counter);
        }
    }
}

#[test]
fn packets_of_a_peer_leave_in_order_whichever_thread_encrypts_them() {
    let now = Instant::now();
    let mut a = Host::new(1);
    let mut others: Vec<Host> = (2..8).map(Host::new).collect();
    a.plane.apply(&others.iter().map(Host::peer).collect::<Vec<_>>());
    for other in &mut others {
        other.plane.apply(&[a.peer()]);
        let wire = a.send(&[datagram(1, other.number, b"first")], now);
        exchange(&mut a, other, wire, Wire::default(), now);
    }
    let out = Counters::default();
    let (lanes, works) = CryptoWorkers::new(3);
    let plane = Arc::new(a.plane);
    let threads: Vec<_> = works
        .into_iter()
        .map(|work| {
            let (plane, mut out) = (Arc::clone(&plane), out.clone());
            thread::spawn(move || work.run(&plane, 64, &mut out).unwrap())
        })
        .collect();
    let table = plane.table();
    let mut buffer = vec![0; crypto_workers::MAX_READ_BYTES].into_boxed_slice();
    let numbers: Vec<u8> = others.iter().map(|other| other.number).collect();
    for round in 0..4000 {
        let to = numbers[round * 7 % numbers.len()];
        let packet = datagram(1, to, &vec![round as u8; round % 1300]);
        let length = VIRTIO_NET_HDR_LEN + packet.len();
        buffer[..VIRTIO_NET_HDR_LEN].fill(0);
        buffer[VIRTIO_NET_HDR_LEN..length].copy_from_slice(&packet);
        let peer = table.route([10, 88, to, 1].into()).unwrap().number;
        buffer = lanes.dispatch(peer, buffer, length);
    }
    drop(lanes);
    for thread in threads {
        thread.join().unwrap();
    }
    let all = out.0.lock().unwrap();
    assert_eq!(all.len(), numbers.len());
    assert_eq!(all.values().map(Vec::len).sum::<usize>(), 4000);
    for (to, counters) in all.iter() {
        assert!(counters.is_sorted(), "{to}");
    }
}
