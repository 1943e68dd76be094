//! A real etcd and our server, each on free ports and with its own directory.

use std::{
    io::{self, Read, Write},
    net::{SocketAddr, TcpStream},
    process::{Child, Command, Stdio},
    time::Duration,
};

use smr_etcd::{
    Etcd, Options,
    proto::etcdserverpb::{
        kv_client::KvClient, lease_client::LeaseClient, watch_client::WatchClient,
    },
};
use smr_integration::free_port;
use smr_store::Store;
use tempfile::TempDir;
use tonic::transport::{Channel, Endpoint};

/// The timeout for server operations.
const PATIENCE: Duration = Duration::from_secs(20);

/// Creates a temporary directory, in memory if possible, since disk behavior is not under test.
fn directory() -> TempDir {
    tempfile::tempdir_in("/dev/shm").or_else(|_| tempfile::tempdir()).unwrap()
}

/// Clients of one server.
#[derive(Clone)]
pub(crate) struct Clients {
    pub(crate) kv: KvClient<Channel>,
    pub(crate) lease: LeaseClient<Channel>,
    pub(crate) watch: WatchClient<Channel>,
}

impl Clients {
    pub(crate) async fn connect(address: SocketAddr) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let listens = move || {
            smr_integration::wait("the server to listen", PATIENCE, || {
                TcpStream::connect(address).map_err(|error| error.to_string())
            })
        };
        tokio::task::spawn_blocking(listens).await.unwrap().unwrap();
        let channel = endpoint.connect().await.unwrap();
        Self {
            kv: KvClient::new(channel.clone()),
            lease: LeaseClient::new(channel.clone()),
            watch: WatchClient::new(channel),
        }
    }
}

/// Our server with its own store.
pub(crate) struct Ours {
    pub(crate) store: Store,
    pub(crate) etcd: Etcd,
    _dir: TempDir,
}

impl Ours {
    pub(crate) async fn start() -> Self {
        let dir = directory();
        let mut options = smr_store::Options::new(dir.path().join("store"));
        // Disable automatic compaction, as in etcd.
        options.keep_revisions = u64::MAX / 2;
        let store = Store::open(options).await.unwrap();
        let listen = "127.0.0.1:0".parse().unwrap();
        let etcd = Etcd::start(Options::new(listen, store.clone())).await.unwrap();
        Self { store, etcd, _dir: dir }
    }

    pub(crate) async fn clients(&self) -> Clients {
        Clients::connect(self.etcd.address()).await
    }

    pub(crate) async fn stop(self) {
        self.etcd.stop().await;
        self.store.shutdown().await;
    }
}

/// A real etcd, killed on drop.
pub(crate) struct Real {
    child: Child,
    pub(crate) address: SocketAddr,
    _dir: TempDir,
}

impl Real {
    pub(crate) fn start() -> Self {
        let dir = directory();
        let free = || SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()));
        let (address, peer) = (free(), free());
        let (client_url, peer_url) = (format!("http://{address}"), format!("http://{peer}"));
        let child = Command::new(smr_testkit::server("etcd"))
            .arg("--data-dir")
            .arg(dir.path().join("etcd"))
            .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
            .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url])
            .args(["--initial-cluster", &format!("default={peer_url}"), "--log-level", "error"])
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()
            .expect("the Debian package `etcd-server` is installed");
        Self { child, address, _dir: dir }
    }

    pub(crate) async fn clients(&self) -> Clients {
        Clients::connect(self.address).await
    }

    /// Waits until all watches that started at a past revision have caught up. etcd syncs them ten
    /// times a second, and a metric counts the pending ones.
    pub(crate) async fn has_looked_back(&self) {
        let address = self.address;
        let looked = move || {
            smr_integration::wait("the watches of the past", PATIENCE, || {
                let metrics = metrics(address).map_err(|error| error.to_string())?;
                let name = "\netcd_debugging_mvcc_slow_watcher_total ";
                let (_, rest) = metrics.split_once(name).ok_or("no such metric")?;
                if rest.starts_with("0\n") {
                    Ok(())
                } else {
                    Err(rest.lines().next().unwrap_or_default().to_owned())
                }
            })
        };
        tokio::task::spawn_blocking(looked).await.unwrap().unwrap();
    }
}

fn metrics(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let mut metrics = String::new();
    stream.read_to_string(&mut metrics)?;
    Ok(metrics)
}

impl Drop for Real {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
