//! A flood of corrupted queries. It is the only test in its binary, because it measures the
//! process's memory.

#![expect(clippy::unwrap_used, reason = "a test")]

// This file is a test binary of its own, because it measures the memory of its process.
#[path = "suite/support/mod.rs"]
#[allow(dead_code, reason = "the suite uses the rest")]
mod support;

use std::{
    fs,
    net::{SocketAddr, UdpSocket as StdSocket},
    time::Duration,
};

use support::{ask, question, serve, summarize};
use tokio::time::timeout;

const WEB: &str = "cluster.shop-web-1.private.";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes_cause_no_crash_or_memory_growth() {
    let (server, address) = serve(|_| {});
    let socket = StdSocket::bind("127.0.0.1:0").unwrap();
    socket.connect(address).unwrap();
    socket.set_nonblocking(true).unwrap();
    let good = question(WEB).to_vec().unwrap();
    let mut seed = 1_u64;
    let mut next = move || {
        seed ^= seed << 13;
        seed ^= seed >> 7;
        seed ^= seed << 17;
        seed
    };
    let mut flood = |count: usize| {
        let mut buffer = [0; 4096];
        for _ in 0..count {
            let mut packet = good.clone();
            for _ in 0..next() % 5 {
                let at = next() as usize % packet.len();
                packet[at] = next() as u8;
            }
            packet.truncate(next() as usize % (packet.len() + 1) + 1);
            // Packet loss from full buffers is expected.
            let _ = socket.send(&packet);
            while socket.recv(&mut buffer).is_ok() {}
        }
    };
    flood(60_000);
    insist(address).await;
    let before = resident();
    flood(60_000);
    for _ in 0..16 {
        insist(address).await;
    }
    // The backlog has drained, so no query may be lost, whichever thread receives it.
    for _ in 0..32 {
        ask(address, WEB).await;
    }
    let grown = resident().saturating_sub(before);
    assert!(grown < 6 << 20, "grew by {grown} bytes");
    assert!(server.stats().queries > 1000);
}

/// Retries a query until it is answered, because full buffers drop valid queries too.
async fn insist(server: SocketAddr) {
    for _ in 0..20 {
        if let Ok(answer) = timeout(Duration::from_secs(1), ask(server, WEB)).await {
            assert_eq!(summarize(&answer).1.len(), 1);
            return;
        }
    }
    panic!("no answer to 20 questions");
}

/// Returns the resident memory of this process, in bytes.
fn resident() -> usize {
    let text = fs::read_to_string("/proc/self/statm").unwrap();
    text.split(' ').nth(1).unwrap().parse::<usize>().unwrap() * 4096
}
