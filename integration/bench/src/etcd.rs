//! etcd members as child processes, and the two API calls that the benchmarks need.

use std::{
    fs,
    net::TcpListener,
    path::Path,
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::Context;
use http::uri::PathAndQuery;
use prost::Message;
use smr_integration::CurrentProgram;
use tonic::{
    Request,
    client::Grpc,
    transport::{Certificate, Channel, ClientTlsConfig, Identity},
};
use tonic_prost::ProstCodec;

/// The timeout for a new cluster to accept writes.
const START: Duration = Duration::from_secs(30);

/// Mutual TLS for clients and between members, as the store has it.
const TLS_FLAGS: &str = "--client-cert-auth --cert-file=own.pem --key-file=own.key --trusted-ca-file=ca.pem \
    --peer-client-cert-auth --peer-cert-file=own.pem --peer-key-file=own.key --peer-trusted-ca-file=ca.pem";

/// `etcdserverpb.PutRequest`, the fields used here.
#[derive(Clone, PartialEq, Message)]
pub struct PutRequest {
    /// Key to write.
    #[prost(bytes = "vec", tag = "1")]
    pub key: Vec<u8>,
    /// New value.
    #[prost(bytes = "vec", tag = "2")]
    pub value: Vec<u8>,
}

/// `etcdserverpb.PutResponse`; its content is ignored.
#[derive(Clone, PartialEq, Message)]
pub struct PutResponse {}

/// `etcdserverpb.StatusRequest`.
#[derive(Clone, PartialEq, Message)]
struct StatusRequest {}

/// `etcdserverpb.StatusResponse`, the fields used here.
#[derive(Clone, PartialEq, Message)]
struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    header: Option<Header>,
    #[prost(uint64, tag = "4")]
    leader: u64,
}

/// `etcdserverpb.ResponseHeader`, the fields used here.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(uint64, tag = "2")]
    member_id: u64,
}

/// Running etcd members, killed on drop.
#[derive(Debug)]
pub struct Etcd {
    children: Vec<Child>,
    channels: Vec<Channel>,
}

impl Etcd {
    /// Starts `members` members with their data under `dir`, and waits until each accepts writes.
    pub async fn start(dir: &Path, members: usize) -> anyhow::Result<Self> {
        let program = CurrentProgram::ETCD.program()?;
        let tls = create_certificates(dir)?;
        let ports = free_ports(2 * members)?;
        let url = |port: u16| format!("https://127.0.0.1:{port}");
        let (clients, peers) = ports.split_at(members);
        let initial: Vec<String> =
            peers.iter().enumerate().map(|(i, port)| format!("m{i}={}", url(*port))).collect();
        let mut etcd = Self { children: Vec::new(), channels: Vec::new() };
        for (i, (client, peer)) in clients.iter().zip(peers).enumerate() {
            let (client, peer) = (url(*client), url(*peer));
            let child = Command::new(&program)
                .current_dir(dir)
                .args(TLS_FLAGS.split(' '))
                .args(["--name", &format!("m{i}"), "--data-dir"])
                .arg(format!("m{i}"))
                .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
                .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
                .args(["--initial-cluster", &initial.join(",")])
                .args(["--quota-backend-bytes", "8000000000"])
                .stdin(Stdio::null())
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .spawn()
                .context("cannot run `etcd`")?;
            etcd.children.push(child);
            etcd.channels
                .push(Channel::from_shared(client)?.tls_config(tls.clone())?.connect_lazy());
        }
        let deadline = Instant::now() + START;
        for member in 0..members {
            let putter = etcd.putter(member);
            while let Err(error) = putter.put(b"warm".to_vec(), b"up".to_vec()).await {
                anyhow::ensure!(Instant::now() < deadline, "etcd does not take writes: {error}");
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        Ok(etcd)
    }

    /// Returns a writer for the member with this 0-based index. Clones share one connection.
    pub fn putter(&self, member: usize) -> Putter {
        Putter(Grpc::new(self.channels[member].clone()))
    }

    /// Returns the 0-based index of the leader.
    pub async fn leader(&self) -> anyhow::Result<usize> {
        for (number, channel) in self.channels.iter().enumerate() {
            let mut grpc = Grpc::new(channel.clone());
            grpc.ready().await?;
            let path = PathAndQuery::from_static("/etcdserverpb.Maintenance/Status");
            let codec: ProstCodec<StatusRequest, StatusResponse> = ProstCodec::default();
            let answer = grpc.unary(Request::new(StatusRequest {}), path, codec).await?;
            let status = answer.into_inner();
            if status.header.is_some_and(|header| header.member_id == status.leader) {
                return Ok(number);
            }
        }
        anyhow::bail!("no member of etcd says that it leads")
    }

    /// Returns the PIDs of the members.
    pub fn pids(&self) -> Vec<u32> {
        self.children.iter().map(Child::id).collect()
    }
}

/// Writes a CA and one certificate for all, and returns a client's settings.
fn create_certificates(dir: &Path) -> anyhow::Result<ClientTlsConfig> {
    const SCRIPT: &str =
        "new='openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
        $new -subj /CN=ca -keyout ca.key -out ca.pem
        $new -subj /CN=own -keyout own.key -out own.pem -CA ca.pem -CAkey ca.key \
            -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE";
    fs::create_dir_all(dir)?;
    let output = Command::new("sh").args(["-ec", SCRIPT]).current_dir(dir).output()?;
    anyhow::ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |name| fs::read(dir.join(name));
    Ok(ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(read("ca.pem")?))
        .identity(Identity::from_pem(read("own.pem")?, read("own.key")?)))
}

impl Drop for Etcd {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// A client that writes keys to etcd.
#[derive(Debug, Clone)]
pub struct Putter(Grpc<Channel>);

impl Putter {
    /// Writes one key and waits for the acknowledgement.
    pub async fn put(&self, key: Vec<u8>, value: Vec<u8>) -> anyhow::Result<()> {
        let mut grpc = self.0.clone();
        grpc.ready().await?;
        let path = PathAndQuery::from_static("/etcdserverpb.KV/Put");
        let codec: ProstCodec<PutRequest, PutResponse> = ProstCodec::default();
        grpc.unary(Request::new(PutRequest { key, value }), path, codec).await?;
        Ok(())
    }
}

/// Returns `count` distinct free local ports.
pub fn free_ports(count: usize) -> anyhow::Result<Vec<u16>> {
    // Keep all listeners open until the end, so that no port is returned twice.
    let held: Vec<TcpListener> =
        (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
    held.iter().map(|listener| Ok(listener.local_addr()?.port())).collect()
}
