//! Clients that use all that they are allowed take nothing from the cluster or its administrators.

use std::{
    io::{self, Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    thread,
    time::{Duration, Instant},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use smr_integration::{Cluster, Rig, in_network, wait};

use super::routes::User;

/// More connections than any client is allowed.
const MAX_CONNECTIONS: usize = 20_000;
/// The viewer's connections that send requests without a pause.
const BUSY_CONNECTIONS: usize = 32;
/// Twice `cluster.down_after`.
const LOAD_TIME: Duration = Duration::from_secs(10);
const PATIENCE: Duration = Duration::from_secs(30);

const SITE: &str = "kind: containers
meta: {group: g, name: files}
spec:
  image: busybox
  tag: latest
  args: [sh, -c, 'mkdir /www; truncate -s 64M /www/large; exec httpd -f -p 80 -h /www']
  stopSignal: SIGKILL
  readiness: [{tcp: '80'}]
  routes: [{host: files.test, tls: 'off'}]
";

/// Sends a request, and reads no more of the response than its status.
fn status(stream: &mut (impl Read + Write), host: &str, path: &str) -> io::Result<String> {
    stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: {host}\r\n\r\n").as_bytes())?;
    let mut line = [0; 12];
    stream.read_exact(&mut line)?;
    Ok(String::from_utf8_lossy(&line[9..]).into_owned())
}

/// Opens connections until one is refused with 429, and returns the others.
fn open_all<S>(mut open: impl FnMut(usize) -> io::Result<(String, S)>) -> Vec<S> {
    let mut all = Vec::new();
    while all.len() < MAX_CONNECTIONS {
        match open(all.len()).unwrap() {
            (status, _) if status == "429" => return all,
            (status, stream) => {
                assert!(status == "200" || status == "404", "{status}");
                all.push(stream);
            }
        }
    }
    panic!("no connection was refused");
}

fn visit(host: &str) -> io::Result<(String, TcpStream)> {
    let mut stream = TcpStream::connect("127.0.0.1:80")?;
    stream.set_read_timeout(Some(PATIENCE))?;
    Ok((status(&mut stream, host, "/large")?, stream))
}

#[test]
fn a_viewer_and_a_visitor_at_their_limits_get_no_node_marked_down() {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let Some(rig) = Rig::require(3) else { return };
    let cluster = Cluster::form(&rig, "").unwrap();
    let node = &cluster[cluster.leader(1).unwrap() % 3 + 1];
    node.apply(SITE).unwrap();
    wait("the route", PATIENCE, || match in_network(node.pid(), || visit("files.test")) {
        Ok((status, _)) if status == "200" => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .unwrap();

    let viewer = User::create(node, "viewer");
    let mut watches = open_all(|_| {
        let mut stream = viewer.connect()?;
        Ok((status(&mut stream, "localhost", "/api/v1/events?follow=true&new=true")?, stream))
    });
    // The backend starts a process for each download, so most connections stay idle.
    let host = |count| if count < 100 { "files.test" } else { "other.test" };
    let visits = in_network(node.pid(), || open_all(|count| visit(host(count))));
    eprintln!("the viewer has {} connections, the visitor {}", watches.len(), visits.len());
    watches.truncate(watches.len() - BUSY_CONNECTIONS);

    // `{"name":["(?i)[a-z]{50}0", ...]}`
    let patterns: Vec<_> =
        (0..100).map(|it| format!("%22(%3Fi)%5Ba-z%5D%7B50%7D{it}%22")).collect();
    let costly = format!("/containers/json?filters=%7B%22name%22:%5B{}%5D%7D", patterns.join(","));
    let (end, mut times) = (Instant::now() + LOAD_TIME, Vec::new());
    let served = AtomicUsize::new(0);
    thread::scope(|scope| {
        for _ in 0..BUSY_CONNECTIONS {
            scope.spawn(|| {
                while Instant::now() < end {
                    // A connection that has just closed may still count.
                    if viewer.send("GET", &costly, b"").is_ok_and(|it| it.status == 200) {
                        served.fetch_add(1, Relaxed);
                    }
                }
            });
        }
        while Instant::now() < end {
            let started = Instant::now();
            node.ok(&["node", "ls"]).unwrap();
            times.push(started.elapsed());
        }
    });
    let served = served.into_inner();
    eprintln!("the viewer got {served} lists");
    assert!(served > 0);
    times.sort();
    let (median, longest) = (times[times.len() / 2], times[times.len() - 1]);
    eprintln!("`smrctl node ls` took {median:?} in the median, and {longest:?} at most");
    for node in cluster.nodes() {
        assert!(!node.log().contains("node is down"), "{}", node.log());
    }
}
