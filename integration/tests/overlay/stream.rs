//! A connection between containers survives restarts of their nodes.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    time::{Duration, Instant},
};

use smr_integration::{Rig, time_allowance, wait};

use super::support::{LIMIT, MARKER, address, eventually, form, inside, pid};

const PORT: u16 = 9000;
const PROMISED: Duration = Duration::from_secs(2);

#[test]
fn a_node_that_restarts_without_a_quorum_carries_traffic() {
    let Some(rig) = Rig::require(2) else { return };
    let mut cluster = form(&rig);
    let fetch = format!("timeout 3 wget -qO- http://{}/", address(&rig, 1, "shop-web-1"));
    assert!(eventually(&rig, 2, "shop-web-2", &fetch).contains(MARKER));
    cluster.node(2).stop().unwrap();
    // Cut node 2 off from the cluster, but not from the overlay.
    for chain in ["INPUT", "OUTPUT"] {
        let rule = ["-I", chain, "-p", "tcp", "--dport", "9212", "-j", "DROP"];
        assert!(rig[2].command("iptables").args(rule).status().unwrap().success());
    }
    cluster.node(2).spawn().unwrap();
    assert!(eventually(&rig, 2, "shop-web-2", &fetch).contains(MARKER));
}

#[test]
fn an_open_stream_survives_restarts_of_either_node() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    let (to, stop) = (address(&rig, 2, "shop-web-2"), Arc::new(AtomicBool::new(false)));
    let (reported, ready) = mpsc::channel();
    let (arrived, arrivals) = mpsc::channel();
    let sink = inside(pid(&rig, 2, "shop-web-2"), move || {
        let listener = TcpListener::bind(("0.0.0.0", PORT)).unwrap();
        reported.send(()).unwrap();
        let (stream, _) = listener.accept().unwrap();
        for (number, line) in BufReader::new(stream).lines().enumerate() {
            assert_eq!(line.unwrap(), number.to_string(), "nothing is lost");
            arrived.send(Instant::now()).unwrap();
        }
    });
    ready.recv().unwrap();
    let ended = Arc::clone(&stop);
    let source = inside(pid(&rig, 1, "shop-web-1"), move || {
        let mut stream = TcpStream::connect((to, PORT)).unwrap();
        stream.set_nodelay(true).unwrap();
        for number in 0_u64.. {
            if ended.load(Ordering::Relaxed) {
                return;
            }
            writeln!(stream, "{number}").unwrap();
            smr_integration::pace(Duration::from_millis(5));
        }
    });
    let mut last = arrivals.recv_timeout(LIMIT).unwrap();
    let mut worst = Duration::ZERO;
    // Restart both ends, gracefully and by killing.
    for (host, kill) in [(1, false), (2, false), (1, true), (2, true), (3, false)] {
        let before = arrivals.try_iter().last().unwrap_or(last);
        last = before;
        let begun = Instant::now();
        if kill {
            cluster.node(host).kill().unwrap();
        }
        cluster.node(host).restart().unwrap();
        let started = begun.elapsed();
        let mut longest = Duration::ZERO;
        let deadline = Instant::now() + Duration::from_secs(1);
        wait("lines after the restart", LIMIT, || {
            for at in arrivals.try_iter() {
                longest = longest.max(at - last);
                last = at;
            }
            if last > deadline { Ok(()) } else { Err("none".to_owned()) }
        })
        .unwrap();
        let how = if kill { "killed and started" } else { "restarted" };
        eprintln!(
            "node {host} {how} in {:.2} s: longest pause {:.2} s",
            started.as_secs_f64(),
            longest.as_secs_f64()
        );
        worst = worst.max(longest);
    }
    stop.store(true, Ordering::Relaxed);
    source.join().unwrap();
    sink.join().unwrap();
    assert!(worst <= time_allowance(PROMISED), "the stream paused for {worst:?}");
}
