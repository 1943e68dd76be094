//! Measures the memory that the node's proxy needs for idle WebSockets over TLS.
//!
//! This process holds both ends of each WebSocket. It has no TLS library, so a second HAProxy in
//! the client's namespace encrypts the connections.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream},
    sync::mpsc::{self, Receiver},
    thread,
};

use anyhow::{Context, Result, anyhow, ensure};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use smr_integration::{Rig, cpu, figures::table, in_network, wait};

use super::Proxy;
use crate::{
    bench::traffic::{PATIENCE, Server, command},
    run::output,
};

/// The route and the container port of the WebSocket server.
pub(super) const HOST: &str = "websockets.test";
pub(super) const PORT: u16 = 7000;

/// The number of WebSockets for which the growth is stated.
const TARGET_COUNT: usize = 10_000;

/// The open file limit in `packaging/smr.service`.
const FILE_LIMIT: u64 = 65_536;

/// The proxy limits the connections per client, so they come from these host numbers.
const SOURCES: std::ops::Range<u32> = 110..118;

/// The address of the TLS tunnel in the client's namespace.
const TUNNEL: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 7001);

/// Number of threads that open WebSockets.
const OPENERS: usize = 32;

/// The client's key is the example of RFC 6455, so the server's answer is a constant.
const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";
const KEY: &str = "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
const ACCEPT: &str = "Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n";

/// An empty ping with a mask of zeros, and its answer.
const PING: [u8; 6] = [0x89, 0x80, 0, 0, 0, 0];
const PONG: [u8; 2] = [0x8a, 0];

/// Raises the open file limit of this process and its future children. Returns how many WebSockets
/// fit within it.
pub(super) fn raise_file_limit() -> Result<usize> {
    let hard = getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX);
    let set = |limit: u64| {
        let limits = Rlimit { current: Some(limit), maximum: Some(limit.max(hard)) };
        setrlimit(Resource::Nofile, limits).map(|()| limit)
    };
    // Raising the hard limit needs `CAP_SYS_RESOURCE`, which root in a container often lacks.
    let limit = set(FILE_LIMIT).or_else(|_| set(hard)).context("raise the open file limit")?;
    // The proxy accepts as many connections as a quarter of its limit.
    Ok(TARGET_COUNT.min(limit as usize / 5))
}

/// Prints the proxy's memory with `count` WebSockets. `client` and `replica` are processes in the
/// network namespaces of the two ends.
pub(super) fn measure(
    rig: &Rig,
    client: u32,
    replica: u32,
    proxy: &Proxy,
    count: usize,
) -> Result<()> {
    let accepted = serve(in_network(replica, || TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)))?);
    let _tunnel = start_tunnel(rig, client, proxy, count)?;
    // The first one also waits for the tunnel, and for the route's certificate.
    wait("the first WebSocket", PATIENCE, || {
        in_network(client, upgrade).map_err(|error| format!("{error:#}"))
    })?;
    accepted.recv_timeout(PATIENCE)??;

    let before = cpu::resident_bytes(proxy.pid)? as f64 / 1e6;
    let client_ends = open(client, count).context("open WebSockets")?;
    let server_ends = (0..count).map(|_| accepted.recv_timeout(PATIENCE)?);
    let server_ends = server_ends.collect::<Result<Vec<_>>>()?;
    // This proves that all are still open, and touches buffers that are allocated lazily.
    send_to_all(&client_ends, &server_ends, &PING).context("send pings")?;
    send_to_all(&server_ends, &client_ends, &PONG).context("answer pings")?;
    let after = cpu::resident_bytes(proxy.pid)? as f64 / 1e6;

    let growth = (after - before) * TARGET_COUNT as f64 / count as f64;
    println!();
    table(
        &["resident memory", "MB"],
        &[
            vec!["before".to_owned(), format!("{before:.1}")],
            vec![format!("with {count} WebSockets"), format!("{after:.1}")],
            vec![format!("growth per {TARGET_COUNT}"), format!("{growth:.1}")],
        ],
    );
    if count < TARGET_COUNT {
        println!("\nthe growth is extrapolated; raise `ulimit -Hn` to {FILE_LIMIT} to open all");
    }
    println!();
    Ok(())
}

/// Starts an HAProxy that forwards connections from [`TUNNEL`] to the proxy, over TLS.
fn start_tunnel(rig: &Rig, client: u32, proxy: &Proxy, count: usize) -> Result<Server> {
    let mut section = format!("listen tunnel\n bind {TUNNEL}\n balance roundrobin\n");
    for number in SOURCES {
        let source = rig.address_of(number);
        output(command(client, "ip").args(["address", "add", &source, "dev", "eth0"]))?;
        section += &format!(
            " server s{number} {}:{} source {source} ssl verify none sni str({HOST})\n",
            proxy.address, proxy.https_port
        );
    }
    Server::haproxy(client, &rig.dir().join("tunnel.cfg"), count + 256, &section)
}

/// Accepts WebSockets on a thread, and returns their server ends. It runs until the process exits.
fn serve(listener: TcpListener) -> Receiver<Result<TcpStream>> {
    let (sender, receiver) = mpsc::channel();
    let accept = move || {
        let (mut stream, _) = listener.accept()?;
        // The node checks the port of a route with an empty connection.
        while stream.peek(&mut [0]).unwrap_or(0) == 0 {
            (stream, _) = listener.accept()?;
        }
        read_head(&mut stream)?;
        let response = format!("HTTP/1.1 101 Switching Protocols\r\n{UPGRADE}{ACCEPT}\r\n");
        stream.write_all(response.as_bytes())?;
        Ok(stream)
    };
    thread::spawn(move || while sender.send(accept()).is_ok() {});
    receiver
}

/// Opens `count` WebSockets from the network namespace of `client` and returns their client ends.
fn open(client: u32, count: usize) -> Result<Vec<TcpStream>> {
    let share = |first| {
        let ends = (first..count).step_by(OPENERS).map(|_| upgrade());
        in_network(client, || ends.collect::<Result<Vec<_>>>())
    };
    thread::scope(|scope| {
        let threads: Vec<_> = (0..OPENERS).map(|first| scope.spawn(move || share(first))).collect();
        let mut ends = Vec::with_capacity(count);
        for thread in threads {
            ends.extend(thread.join().map_err(|_| anyhow!("a client thread panicked"))??);
        }
        Ok(ends)
    })
}

/// Opens a WebSocket and returns its client end.
fn upgrade() -> Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&TUNNEL, PATIENCE)?;
    stream.write_all(format!("GET / HTTP/1.1\r\nHost: {HOST}\r\n{UPGRADE}{KEY}\r\n").as_bytes())?;
    let head = read_head(&mut stream)?;
    ensure!(head.starts_with("HTTP/1.1 101"), "the upgrade was refused:\n{head}");
    Ok(stream)
}

/// Reads an HTTP request or response up to the end of its headers.
fn read_head(stream: &mut TcpStream) -> Result<String> {
    stream.set_read_timeout(Some(PATIENCE))?;
    let (mut buffer, mut length) = ([0; 4096], 0);
    while !buffer[..length].windows(4).any(|bytes| bytes == b"\r\n\r\n") {
        let read = stream.read(&mut buffer[length..])?;
        ensure!(read > 0, "the headers are incomplete after {length} bytes");
        length += read;
    }
    Ok(String::from_utf8_lossy(&buffer[..length]).into_owned())
}

/// Sends a frame on every sender, and reads one from every receiver.
fn send_to_all(senders: &[TcpStream], receivers: &[TcpStream], frame: &[u8]) -> Result<()> {
    for mut sender in senders {
        sender.write_all(frame)?;
    }
    for mut receiver in receivers {
        receiver.read_exact(&mut vec![0; frame.len()])?;
    }
    Ok(())
}
