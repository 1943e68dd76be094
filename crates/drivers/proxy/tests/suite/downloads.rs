//! The memory that slow downloads cost, and the speed of a fast one beside them.

#![expect(clippy::print_stdout, reason = "the figures are a result")]

use std::{
    convert::Infallible,
    io::{BufRead as _, BufReader},
    net::SocketAddr,
    process::{Child, Command, Stdio},
    sync::LazyLock,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use http::{Request, Response};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::{
    body::{Frame, Incoming},
    client::conn::{http1, http2},
};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use rustls::version::TLS13;
use tokio::{io::AsyncReadExt as _, net::TcpSocket};

use crate::{
    support::*,
    tls::{client, issue, ready, secure},
};

const DOWNLOADS: usize = 2000;
const MAX_GROWTH: u64 = 200 << 20;
const FILE_BYTES: usize = 64 << 20;
/// Keeps the kernel from buffering megabytes for each of the test's own sockets.
const SOCKET_BYTES: u32 = 16 << 10;

/// Makes the test's process the proxy, for the slow and the fast backend in its value.
const BACKENDS: &str = "SMR_TEST_BACKENDS";

/// Random, so that compressed downloads stay large.
static BLOCK: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut random = fastrand::Rng::with_seed(1);
    (0..64 << 10).map(|_| random.u8(..)).collect()
});

/// Starts a backend that answers every request with a large file.
fn backend(send_buffer: Option<u32>) -> SocketAddr {
    let (socket, address) = refusing();
    if let Some(size) = send_buffer {
        socket.set_send_buffer_size(size).unwrap();
    }
    serve(socket.listen(1024).unwrap(), |_, _| async {
        let block = |_| Ok::<_, Infallible>(Frame::data(Bytes::from_static(&BLOCK)));
        let body = StreamBody::new(stream::iter((0..FILE_BYTES / BLOCK.len()).map(block)));
        let response = Response::builder()
            .header("content-length", FILE_BYTES)
            .header("content-type", "text/plain");
        response.body(Body::new(body)).unwrap()
    });
    address
}

/// Runs the proxy until standard input ends.
async fn run_proxy(backends: &str) {
    let routes = ["slow.test", "fast.test"].into_iter().zip(backends.split(' '));
    let routes = routes.map(|(host, address)| secure(route(host, &[address.parse().unwrap()])));
    let routes = routes.map(|it| smr_proxy::Route { compress: it.host == "slow.test", ..it });
    let running = start_with(routes.collect(), |it| {
        it.limits.max_connections = 2 * DOWNLOADS;
        it.limits.max_connections_per_client = 2 * DOWNLOADS;
        it.limits.send_timeout = NEVER;
    })
    .await;
    let key = issue("test");
    running.proxy.set_certificates([ready("slow.test", &key), ready("fast.test", &key)].into());
    println!("proxy={}", running.https);
    let _ = tokio::io::stdin().read_u8().await;
}

/// The proxy in a process of its own, so that its memory can be told from that of its clients.
struct ProxyProcess {
    child: Child,
    address: SocketAddr,
}

impl ProxyProcess {
    fn start() -> Self {
        let backends = format!("{} {}", backend(Some(SOCKET_BYTES)), backend(None));
        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["--nocapture", "downloads::slow_downloads"]).env(BACKENDS, backends);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(child.stdout.as_mut().unwrap()).lines();
        let address = lines.find_map(|line| line.unwrap().split_once("proxy=")?.1.parse().ok());
        Self { child, address: address.unwrap() }
    }

    fn peak_memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<u64>().unwrap() << 10
    }

    /// Begins a download on a new TLS connection.
    async fn download(&self, host: &'static str, protocol: &str) -> Response<Incoming> {
        let socket = TcpSocket::new_v4().unwrap();
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        let mut http1 = http1::Builder::new();
        if host == "slow.test" {
            socket.set_recv_buffer_size(SOCKET_BYTES).unwrap();
            http2.initial_stream_window_size(SOCKET_BYTES);
            http1.max_buf_size(SOCKET_BYTES as usize);
        }
        let stream = socket.connect(self.address).await.unwrap();
        stream.set_nodelay(true).unwrap();
        let stream = client(&TLS13, protocol).connect(host.try_into().unwrap(), stream).await;
        let stream = TokioIo::new(stream.unwrap());
        let request = Request::get(format!("https://{host}/"))
            .header("accept-encoding", "gzip")
            .body(full(""))
            .unwrap();
        let response = if protocol == "h2" {
            let (mut sender, driver) = http2.handshake(stream).await.unwrap();
            tokio::spawn(driver);
            sender.send_request(request).await.unwrap()
        } else {
            let (mut sender, driver) = http1.handshake(stream).await.unwrap();
            tokio::spawn(driver);
            sender.send_request(request).await.unwrap()
        };
        assert_eq!(response.status(), 200);
        response
    }

    /// Returns how long a whole download takes over HTTP/1.1 and over HTTP/2.
    async fn time_fast_downloads(&self) -> Vec<Duration> {
        let mut times = Vec::new();
        for protocol in ["http/1.1", "h2"] {
            let started = Instant::now();
            receive(&mut self.download("fast.test", protocol).await, FILE_BYTES).await;
            times.push(started.elapsed());
        }
        times
    }
}

impl Drop for ProxyProcess {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads at least `bytes` more of a body.
async fn receive(body: &mut Response<Incoming>, mut bytes: usize) {
    while bytes > 0 {
        let frame = soon(body.frame()).await.unwrap().unwrap();
        bytes = bytes.saturating_sub(frame.data_ref().unwrap().len());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_downloads_are_all_served_in_little_memory() {
    if let Ok(backends) = std::env::var(BACKENDS) {
        return run_proxy(&backends).await;
    }
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }).unwrap();
    let proxy = ProxyProcess::start();
    let (alone, before) = (proxy.time_fast_downloads().await, proxy.peak_memory());
    let protocols = ["http/1.1", "h2"].into_iter().cycle().take(DOWNLOADS);
    let opening = stream::iter(protocols).map(|it| proxy.download("slow.test", it));
    let mut downloads: Vec<_> = opening.buffer_unordered(8).collect().await;
    assert_eq!(
        downloads.iter().filter(|it| it.headers().contains_key("content-encoding")).count(),
        64
    );
    // Each download continues, and none has been dropped to save memory.
    stream::iter(&mut downloads).for_each_concurrent(64, |it| receive(it, 96 << 10)).await;
    let beside = proxy.time_fast_downloads().await;
    let growth = proxy.peak_memory() - before;
    println!("{DOWNLOADS} slow downloads add {} MiB", growth >> 20);
    println!("64 MiB over HTTP/1.1 and HTTP/2 take {alone:?} alone, and {beside:?} beside them");
    assert!(growth <= MAX_GROWTH, "{} MiB more", growth >> 20);
}
