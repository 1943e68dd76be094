//! WireGuard key rotation: automatic, on request, on all nodes at once, and interrupted by kills. A
//! connection between containers survives all of it.

use std::{
    collections::BTreeMap,
    fs::File,
    io::{BufRead as _, BufReader, Write as _},
    net::{Ipv4Addr, TcpListener, TcpStream},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread::JoinHandle,
    time::{Duration, Instant, SystemTime},
};

use serde_json::Value;
use smr_integration::{Cluster, Rig, time_allowance, wait};

use super::support::{LIMIT, Pinger, form, inside, pid, probe, status};

const PORT: u16 = 9100;
/// The longest allowed stall of a connection while no node is killed.
const UNNOTICED: Duration = Duration::from_millis(500);

/// A continuous stream of numbered lines between two containers, one every 5 ms. None may be lost.
struct Lines {
    arrivals: mpsc::Receiver<Instant>,
    last: Instant,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Lines {
    fn start(from: u32, to: u32, at: Ipv4Addr) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let (reported, ready) = mpsc::channel();
        let (arrived, arrivals) = mpsc::channel();
        let sink = inside(to, move || {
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
        let source = inside(from, move || {
            let mut stream = TcpStream::connect((at, PORT)).unwrap();
            stream.set_nodelay(true).unwrap();
            for number in 0_u64.. {
                if ended.load(Ordering::Relaxed) {
                    return;
                }
                writeln!(stream, "{number}").unwrap();
                smr_integration::pace(Duration::from_millis(5));
            }
        });
        let last = arrivals.recv_timeout(LIMIT).unwrap();
        Self { arrivals, last, stop, threads: vec![source, sink] }
    }

    /// Waits until everything sent so far has arrived, and returns the longest stall.
    fn pause(&mut self) -> Duration {
        let (mut longest, now) = (Duration::ZERO, Instant::now());
        wait("lines", LIMIT, || {
            for at in self.arrivals.try_iter() {
                longest = longest.max(at - self.last);
                self.last = at;
            }
            if self.last > now { Ok(longest) } else { Err("none".to_owned()) }
        })
        .unwrap()
    }

    fn end(self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads {
            thread.join().unwrap();
        }
    }
}

/// Returns the public keys that the nodes report.
fn keys(cluster: &Cluster<'_>) -> BTreeMap<u32, String> {
    (1..=3).map(|host| (host, key(cluster, host))).collect()
}

/// Returns a node's public key, which it reports once it has a subnet.
fn key(cluster: &Cluster<'_>, host: u32) -> String {
    wait(&format!("host {host} to have a key"), LIMIT, || {
        let status = status(cluster, host);
        let key = status["publicKey"].as_str().map(str::to_owned);
        key.ok_or_else(|| status.to_string())
    })
    .unwrap()
}

/// Waits until the node has completed and persisted a rotation away from `former`. Returns the new
/// key.
fn wait_changed(cluster: &Cluster<'_>, host: u32, former: &str) -> String {
    let key = wait(&format!("host {host} to have another key"), 2 * LIMIT, || {
        let text = cluster[host].ok(&["net", "status", "--output", "json"]);
        let text = text.map_err(|error| format!("{error:#}"))?;
        let status: Value = serde_json::from_str(&text).unwrap();
        // Both fields are reported from the node's first step after a start.
        let is_done = status["keyMade"].is_string() && status["keyChange"].is_null();
        let key = status["publicKey"].as_str().unwrap_or(former);
        if key != former && is_done { Ok(key.to_owned()) } else { Err(status.to_string()) }
    })
    .unwrap();
    assert!(!cluster[host].data_dir().join("overlay.key.next").exists());
    key
}

fn signal(pid: u32, name: &str) {
    let sent = Command::new("kill").args([&format!("-{name}"), &pid.to_string()]).status();
    assert!(sent.unwrap().success());
}

#[test]
fn keys_rotate_during_an_open_stream() {
    let Some(rig) = Rig::require(3) else { return };
    let mut cluster = form(&rig);
    // Use unmanaged containers, which are not rescheduled while a node is down.
    let ends = [1, 2, 3].map(|host| probe(&rig, host));
    let process = |host| pid(&rig, host, "probe");
    let mut lines = Lines::start(process(1), process(2), ends[1]);
    let pinger = Pinger::start(process(3), ends[0]);
    pinger.back(Instant::now());

    // All at once.
    let (before, begun) = (keys(&cluster), Instant::now());
    lines.pause();
    let reported = cluster[1].ok(&["net", "rotate-key", "--all"]).unwrap();
    assert_eq!(reported.lines().count(), 3, "{reported}");
    for host in 1..=3 {
        wait_changed(&cluster, host, &before[&host]);
    }
    let (pause, silence) = (lines.pause(), pinger.longest(begun));
    eprintln!("all three keys changed: longest pause {pause:?}, of echoes {silence:?}");
    assert!(pause.max(silence) <= time_allowance(UNNOTICED), "{pause:?} {silence:?}");
    let events = cluster[3].ok(&["events", "--past"]).unwrap();
    assert!(events.matches("key_rotated").count() >= 3, "{events}");
    let text = cluster[1].ok(&["net", "status"]).unwrap();
    assert!(text.contains(" old, next rotation in "), "{text}");

    // Kill either the rotating node or one of its peers at various moments.
    for (round, delay) in [0, 5, 15, 40, 100, 300, 1000, 2100].into_iter().enumerate() {
        let former = key(&cluster, 2);
        cluster[1].ok(&["net", "rotate-key", "n2"]).unwrap();
        smr_integration::pace(Duration::from_millis(delay));
        let killed = if round % 4 == 3 { 1 } else { 2 };
        cluster.node(killed).kill().unwrap();
        cluster.node(killed).restart().unwrap();
        wait_changed(&cluster, 2, &former);
        eprintln!("n{killed} killed {delay} ms after: longest pause {:?}", lines.pause());
    }

    // A rotation waits for a peer that is alive but unresponsive, but not for one that is down.
    let former = key(&cluster, 2);
    let third = cluster.node(3).pid();
    signal(third, "STOP");
    cluster[1].ok(&["net", "rotate-key", "n2"]).unwrap();
    wait_changed(&cluster, 2, &former);
    signal(third, "CONT");
    cluster.wait_ready().unwrap();
    pinger.back(Instant::now());
    lines.pause();

    // A key is rotated automatically once it is old enough.
    let former = key(&cluster, 3);
    cluster.node(3).stop().unwrap();
    let file = File::options().append(true).open(cluster[3].data_dir().join("overlay.key"));
    let old = SystemTime::now() - Duration::from_secs(40 * 86_400);
    file.unwrap().set_modified(old).unwrap();
    cluster.node(3).restart().unwrap();
    wait_changed(&cluster, 3, &former);
    lines.pause();
    pinger.back(Instant::now());
    lines.end();
}
