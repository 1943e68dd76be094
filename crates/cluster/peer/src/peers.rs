//! The client side: all calls from this node to others.

use std::{collections::BTreeMap, net::IpAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri};
use hyper::body::Incoming;
use smr_pki::RevocationList;
use smr_store::{Member, NotSent, Rpc, RpcKind, Transport, TransportError};
use tokio::{runtime::Handle, sync::watch, time::Instant};

pub use self::proxy::Download;
pub use crate::body::ImageStream;
use crate::{
    Body, EnrolAnswer, EnrolRequest, PeerError, PeerStats, Ping, Pong, ProbeResult, Refusal,
    RegisterRequest, Run, body,
    connection::Connection,
    dial::{ClientTls, OverlayAddresses},
    protocol,
};

mod address_book;
mod images;
mod proxy;
mod worker;

use address_book::{AddressBook, Peer};

/// Maximum size of a response that is read into memory.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Assumed minimum network throughput: 4 MB/s.
const BYTES_PER_MICROSECOND: u64 = 4;

/// Size from which appends use the snapshot connection, so that they do not delay heartbeats.
const LARGE_APPEND_BYTES: usize = 64 << 10;

/// Assumed minimum throughput for large appends: 32 KB/s.
const MIN_BYTES_PER_MILLI: u64 = 32;

/// Timeouts by type of call. Each grows with the round trip to the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timeouts {
    /// Connecting over TCP. The TLS handshake then gets twice as long.
    pub connect: Duration,
    /// Votes: about one election timeout.
    pub raft: Duration,
    /// Appends, forwarded writes and read index requests.
    pub forward: Duration,
    /// One chunk of a snapshot.
    pub snapshot: Duration,
    /// [`Peers::reach`]. A ping gets three times as long, since its caller judges by silence.
    pub ping: Duration,
    /// [`Peers::probe`], including the other node's own attempt.
    pub probe: Duration,
    /// Certificate renewal.
    pub enrol: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self {
            // Long enough for one retransmitted SYN.
            connect: Duration::from_secs(2),
            raft: Duration::from_secs(1),
            forward: Duration::from_secs(10),
            snapshot: Duration::from_secs(60),
            ping: Duration::from_secs(1),
            probe: Duration::from_secs(3),
            enrol: Duration::from_secs(15),
        }
    }
}

/// This node's identity and connection settings.
#[derive(Clone)]
pub struct PeersConfig {
    /// Id of the cluster.
    pub cluster: String,
    /// Id of this node.
    pub id: u64,
    /// TLS configurations.
    pub tls: ClientTls,
    /// Timeouts of calls.
    pub timeouts: Timeouts,
    /// The current run of this node; `None` for tools that run alongside the node.
    pub run: Option<Run>,
}

/// Another node's claim that this node must stop, because it was removed or is a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemovalClaim {
    /// The node that makes the claim.
    pub claimant: u64,
    /// [`Refusal::Removed`], [`Refusal::Outlived`], [`Refusal::Revoked`] or [`Refusal::Copy`].
    pub refusal: Refusal,
    /// The explanation.
    pub text: String,
}

/// The client for all other nodes. Clones share their state.
#[derive(Clone)]
pub struct Peers {
    inner: Arc<Inner>,
}

struct Inner {
    id: u64,
    cluster: HeaderValue,
    sender: HeaderValue,
    run: Option<HeaderValue>,
    version: HeaderValue,
    timeouts: Timeouts,
    /// Precomputed URIs of the store RPCs.
    uris: [(RpcKind, Uri); RpcKind::ALL.len()],
    book: AddressBook,
    removals: watch::Sender<BTreeMap<u64, RemovalClaim>>,
}

impl Peers {
    /// Creates the client, without connecting.
    ///
    /// # Panics
    /// If the cluster ID or the run is not printable ASCII.
    pub fn new(config: PeersConfig) -> Self {
        Self::with_consensus_runtime(config, None)
    }

    /// Like [`new`](Self::new), but the connections for consensus and pings run on `consensus`, and
    /// so do those that a [`crate::Listener`] accepts. They work while all other threads are busy.
    pub fn with_consensus_runtime(config: PeersConfig, consensus: Option<Handle>) -> Self {
        let (major, minor) = protocol::PROTOCOL;
        let text = |value: String| {
            HeaderValue::try_from(value).expect("ids and versions are printable ASCII")
        };
        Self {
            inner: Arc::new(Inner {
                id: config.id,
                cluster: text(config.cluster),
                sender: text(config.id.to_string()),
                run: config.run.map(|run| text(run.header())),
                version: text(format!("{major}.{minor}")),
                timeouts: config.timeouts,
                uris: RpcKind::ALL.map(|kind| (kind, uri(&protocol::path(kind)))),
                book: AddressBook::new(config.tls, config.timeouts.connect, consensus),
                removals: watch::Sender::new(BTreeMap::new()),
            }),
        }
    }

    /// Returns the runtime for consensus and pings: their own, or else the current one.
    pub fn consensus_runtime(&self) -> Handle {
        self.inner.book.consensus.clone().unwrap_or_else(Handle::current)
    }

    /// Returns the ID of this node.
    pub fn id(&self) -> u64 {
        self.inner.id
    }

    /// Returns the ID of the cluster.
    pub fn cluster(&self) -> &str {
        self.inner.cluster.to_str().unwrap_or_default()
    }

    /// Sets the members and their addresses (`host:port`) from the member records, and forgets all
    /// other nodes. The store also supplies addresses; whichever source changed most recently wins.
    pub fn set_members(&self, members: BTreeMap<u64, String>) {
        self.inner.book.set_members(members.into_iter().filter(|(id, _)| *id != self.inner.id));
    }

    /// Sets the revocation list for open connections, which are dropped once their peer's
    /// certificate is on it. Handshakes use the list in [`PeersConfig::tls`] instead. Only the
    /// first call has an effect.
    pub fn set_revocation_list(&self, revoked: RevocationList) {
        let _ = self.inner.book.revoked.set(revoked);
    }

    /// Sets the addresses that are tried if a node's own one does not answer. Only the first call has an effect.
    pub fn set_overlay_addresses(&self, addresses: OverlayAddresses) {
        let _ = self.inner.book.overlay.set(addresses);
    }

    /// Connects to a node, and returns its overlay address if only that has answered.
    pub async fn overlay_route(&self, id: u64) -> Result<Option<IpAddr>, PeerError> {
        let peer = self.inner.book.find(id)?;
        if self.inner.book.overlay.get().is_none_or(|all| !all.borrow().contains_key(&id)) {
            return Ok(None);
        }
        peer.proxied.overlay_address(&peer.target).await
    }

    /// Returns the time that a caller adds to a deadline of its own for a request to this node.
    pub fn allowance(&self, id: u64) -> Duration {
        self.inner.book.find(id).map(|peer| peer.counters.allowance()).unwrap_or_default()
    }

    /// Returns the address at which a node is dialed.
    pub fn address(&self, id: u64) -> Option<String> {
        Some(self.inner.book.find(id).ok()?.target.address.clone())
    }

    /// Records that a node is up, so that the next call connects without waiting for the backoff.
    /// [`crate::Listener`] calls this automatically when a node connects.
    pub fn heard_from(&self, id: u64) {
        if let Ok(peer) = self.inner.book.find(id) {
            peer.counters.record_contact();
            for connection in
                [&peer.raft, &peer.snapshot, &peer.api, &peer.downloads, &peer.proxied]
            {
                connection.reset_backoff();
            }
        }
    }

    /// Records a request on an existing inbound connection. This does not cancel the backoff: it
    /// says nothing new about the outbound path.
    pub(crate) fn record_contact(&self, id: u64) {
        if let Ok(peer) = self.inner.book.find(id) {
            peer.counters.record_contact();
        }
    }

    /// Subscribes to the claims that this node was removed or is a copy, by claimant ID. A removal
    /// claim is withdrawn when that member answers a later request. The caller must verify the
    /// claims: a claimant may itself be the copy.
    pub fn removals(&self) -> watch::Receiver<BTreeMap<u64, RemovalClaim>> {
        self.inner.removals.subscribe()
    }

    /// Dismisses a member's claim that turned out to be wrong. It is recorded again if it is
    /// repeated.
    pub fn dismiss_removal(&self, claimant: u64) {
        self.inner.withdraw_removal(claimant);
    }

    /// Returns statistics for every member and every node that has been called, sorted by ID.
    pub fn stats(&self) -> Vec<PeerStats> {
        self.inner.book.all().iter().map(|peer| peer.stats()).collect()
    }

    /// Returns the IDs of the other members that are not restricted workers.
    pub fn managers(&self) -> Vec<u64> {
        let all = self.inner.book.all().into_iter().map(|peer| peer.target.id);
        all.filter(|id| !self.is_worker(*id)).collect()
    }

    /// Returns whether a member is a restricted worker.
    pub fn is_worker(&self, id: u64) -> bool {
        self.inner.book.is_worker(id)
    }

    /// Sends the leader's health check to `target`.
    pub async fn ping(&self, target: u64, ping: &Ping) -> Result<Pong, PeerError> {
        let body = encode(ping);
        let bytes = self.post(target, protocol::PING, body, self.inner.timeouts.ping * 3).await?;
        decode(target, &bytes, "a pong")
    }

    /// Checks whether this node can reach `target`, to answer another node's probe.
    pub async fn reach(&self, target: u64) -> ProbeResult {
        self.reset_backoff(target);
        let started = Instant::now();
        let result = self.post(target, protocol::ALIVE, Vec::new(), self.inner.timeouts.ping).await;
        let micros = u64::try_from(started.elapsed().as_micros()).unwrap_or(u64::MAX);
        match result {
            Ok(_) => ProbeResult { reachable: true, message: String::new(), micros },
            Err(error) => ProbeResult { reachable: false, message: error.report(), micros },
        }
    }

    /// Asks node `via` whether it can reach node `target`.
    pub async fn probe(&self, via: u64, target: u64) -> Result<ProbeResult, PeerError> {
        let path = format!("{}{target}", protocol::PROBE);
        let bytes = self.post(via, &path, Vec::new(), self.inner.timeouts.probe).await?;
        decode(via, &bytes, "a probe result")
    }

    /// Waits briefly until the DNS answers and rules of node `target` reflect at least `revision`, and
    /// returns the revision they reflect.
    pub async fn wait_for_dns_revision(
        &self,
        target: u64,
        revision: u64,
    ) -> Result<u64, PeerError> {
        let path = format!("{}{revision}", protocol::ZONE);
        let bytes = self.post(target, &path, Vec::new(), self.inner.timeouts.probe).await?;
        decode(target, &bytes, "a revision")
    }

    /// Waits about a second for the requests that the proxy of node `target` has open at a withdrawn
    /// container of the replica with this name. Returns whether they have ended.
    pub async fn wait_for_requests(&self, target: u64, replica: &str) -> Result<bool, PeerError> {
        let (body, deadline) = (encode(&replica), self.inner.timeouts.probe);
        let bytes = self.post(target, protocol::REQUESTS, body, deadline).await?;
        decode(target, &bytes, "a boolean")
    }

    /// Asks node `via` for a new certificate. Works with an expired one, too.
    pub async fn enrol(&self, via: u64, request: &EnrolRequest) -> Result<EnrolAnswer, PeerError> {
        let body = encode(request);
        let bytes = self.post(via, protocol::ENROL, body, self.inner.timeouts.enrol).await?;
        decode(via, &bytes, "a certificate")
    }

    /// Asks node `via` to record this node's addresses in the cluster.
    pub async fn register(&self, via: u64, request: &RegisterRequest) -> Result<(), PeerError> {
        let body = encode(request);
        let deadline = self.inner.timeouts.enrol;
        self.post(via, protocol::REGISTER, body, deadline).await.map(drop)
    }

    /// Cancels the backoff, so that an earlier failure does not produce a false result.
    fn reset_backoff(&self, target: u64) {
        if let Ok(peer) = self.inner.book.find(target) {
            peer.raft.reset_backoff();
        }
    }

    async fn post(
        &self,
        target: u64,
        path: &str,
        body: Vec<u8>,
        deadline: Duration,
    ) -> Result<Vec<u8>, PeerError> {
        let peer = self.inner.book.find(target)?;
        let measure_rtt = matches!(path, protocol::PING | protocol::ALIVE);
        self.inner.exchange(&peer, &peer.raft, uri(path), body, deadline, measure_rtt).await
    }
}

impl Transport for Peers {
    fn call(
        &self,
        target: Member,
        rpc: Rpc,
    ) -> BoxFuture<'static, Result<Vec<u8>, TransportError>> {
        let inner = self.inner.clone();
        Box::pin(async move {
            let id = target.id;
            let peer = inner.book.for_store_member(target);
            let deadline = inner.timeout(rpc.kind, rpc.body.len());
            let connection = match rpc.kind {
                RpcKind::InstallSnapshot => &peer.snapshot,
                RpcKind::AppendEntries if rpc.body.len() >= LARGE_APPEND_BYTES => &peer.snapshot,
                _ => &peer.raft,
            };
            let uri = inner.uri(rpc.kind);
            let result = inner
                .exchange(&peer, connection, uri, rpc.body, deadline, measures_rtt(rpc.kind))
                .await;
            result.map_err(|error| {
                let is_unsent = error.is_unsent();
                let source = Box::new(error);
                let source = if is_unsent { Box::new(NotSent(source)) as _ } else { source as _ };
                TransportError { target: id, source }
            })
        })
    }
}

/// Returns whether the RPC measures pure round-trip time, involving no disk or third node.
fn measures_rtt(kind: RpcKind) -> bool {
    matches!(kind, RpcKind::PreVote | RpcKind::Probe)
}

impl Inner {
    /// Returns the timeout of an RPC, which grows with its size.
    fn timeout(&self, kind: RpcKind, bytes: usize) -> Duration {
        let deadline = match kind {
            // The store gives up earlier if the peer stops answering heartbeats.
            RpcKind::AppendEntries if bytes >= LARGE_APPEND_BYTES => {
                let transfer_time = Duration::from_millis(bytes as u64 / MIN_BYTES_PER_MILLI);
                self.timeouts.snapshot + transfer_time
            }
            RpcKind::Vote | RpcKind::PreVote | RpcKind::Probe => self.timeouts.raft,
            RpcKind::AppendEntries
            | RpcKind::Propose
            | RpcKind::ReadIndex
            | RpcKind::TimeoutNow => self.timeouts.forward,
            RpcKind::InstallSnapshot => self.timeouts.snapshot,
        };
        deadline + Duration::from_micros(bytes as u64 / BYTES_PER_MICROSECOND)
    }

    /// Sends one message and returns the response.
    async fn exchange(
        &self,
        peer: &Peer,
        connection: &Arc<Connection>,
        uri: Uri,
        body: Vec<u8>,
        deadline: Duration,
        measure_rtt: bool,
    ) -> Result<Vec<u8>, PeerError> {
        let (started, was_open) = (Instant::now(), connection.is_open());
        let round_trip = async {
            let request = self.request(peer.target.id, uri, body::full(body));
            let response = connection.send(&peer.target, request).await?;
            self.receive(peer.target.id, response).await
        };
        let result =
            match tokio::time::timeout(deadline + peer.counters.allowance(), round_trip).await {
                Ok(result) => result,
                Err(_) => Err(PeerError::TimedOut { target: peer.target.id, after: deadline }),
            };
        match &result {
            Ok(_) => {
                peer.counters.record_response((measure_rtt && was_open).then(|| started.elapsed()));
                self.withdraw_removal(peer.target.id);
            }
            Err(error) => {
                peer.counters.record_failure(error);
                self.note_revocation(error);
                if matches!(error, PeerError::Refused { refusal: Refusal::Expired, .. }) {
                    connection.renew();
                }
            }
        }
        result
    }

    /// Records a revocation alert as a removal claim. A removed node fails in the handshake, where
    /// an alert is the only possible explanation.
    fn note_revocation(&self, error: &PeerError) {
        if let PeerError::Rejected { target, alert } = error
            && alert.is_revoked()
        {
            let text = format!(
                "node `{target}` rejected this node's certificate as revoked: this node was removed from the cluster; \
                 to rejoin as a new node, empty its data directory first"
            );
            self.record_removal_claim(RemovalClaim {
                claimant: *target,
                refusal: Refusal::Revoked,
                text,
            });
        }
    }

    fn record_removal_claim(&self, removal: RemovalClaim) {
        // A restricted worker must not be able to stop a manager.
        if self.book.is_worker(removal.claimant) {
            return;
        }
        self.removals.send_if_modified(|known| {
            let changed = known.get(&removal.claimant) != Some(&removal);
            if changed {
                known.insert(removal.claimant, removal);
            }
            changed
        });
    }

    /// Withdraws a member's claim after it answered a request. A claim that this node is a copy is
    /// kept: a copy may be detected only at registration, while heartbeats are still answered.
    fn withdraw_removal(&self, claimant: u64) {
        let can_withdraw = |known: &BTreeMap<u64, RemovalClaim>| {
            known.get(&claimant).is_some_and(|removal| removal.refusal != Refusal::Copy)
        };
        if can_withdraw(&self.removals.borrow()) {
            self.removals
                .send_if_modified(|known| can_withdraw(known) && known.remove(&claimant).is_some());
        }
    }

    fn uri(&self, kind: RpcKind) -> Uri {
        let known = self.uris.iter().find(|(own, _)| *own == kind);
        known.map_or_else(|| uri(&protocol::path(kind)), |(_, uri)| uri.clone())
    }

    fn request(&self, target: u64, uri: Uri, body: Body) -> Request<Body> {
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = uri;
        self.add_peer_headers(target, request.headers_mut());
        request
    }

    /// Adds the headers that identify the sender and the target.
    fn add_peer_headers(&self, target: u64, headers: &mut http::HeaderMap) {
        headers.insert(protocol::VERSION, self.version.clone());
        headers.insert(protocol::CLUSTER, self.cluster.clone());
        headers.insert(protocol::SENDER, self.sender.clone());
        headers.insert(protocol::TARGET, HeaderValue::from(target));
        if let Some(run) = &self.run {
            headers.insert(protocol::RUN, run.clone());
        }
    }

    async fn receive(
        &self,
        target: u64,
        response: Response<Incoming>,
    ) -> Result<Vec<u8>, PeerError> {
        let status = response.status();
        let refusal = refusal(&response);
        let bytes = match body::read(response.into_body(), MAX_RESPONSE_BYTES).await {
            Ok(bytes) => bytes,
            Err(body::ReadError::TooLarge) => {
                return Err(PeerError::BadResponse { target, expected: "within the size limit" });
            }
            Err(body::ReadError::Broken(error)) => {
                return Err(PeerError::Broken { target, source: Arc::new(error) });
            }
        };
        if status == StatusCode::OK {
            return Ok(bytes);
        }
        let text = String::from_utf8_lossy(&bytes).into_owned();
        Err(self.refused(target, refusal, text))
    }

    fn refused(&self, target: u64, refusal: Option<Refusal>, text: String) -> PeerError {
        match refusal {
            Some(refusal @ (Refusal::Removed | Refusal::Outlived | Refusal::Copy)) => {
                self.record_removal_claim(RemovalClaim {
                    claimant: target,
                    refusal,
                    text: text.clone(),
                });
                PeerError::Removed { target, text }
            }
            Some(refusal @ Refusal::Revoked) => {
                let reason =
                    format!("node `{target}` rejected this node's certificate as revoked: {text}");
                self.record_removal_claim(RemovalClaim { claimant: target, refusal, text: reason });
                PeerError::Refused { target, refusal, text }
            }
            Some(refusal) => PeerError::Refused { target, refusal, text },
            None => PeerError::Failed { target, text },
        }
    }
}

/// Builds a URI with a placeholder host, which HTTP/2 requires; the connection determines the real
/// one.
fn uri(path: &str) -> Uri {
    format!("https://node{path}").parse().expect("peer API paths are valid URI paths")
}

fn refusal<B>(response: &Response<B>) -> Option<Refusal> {
    Refusal::parse(response.headers().get(protocol::REFUSAL)?.to_str().ok()?)
}

fn encode(message: &impl serde::Serialize) -> Vec<u8> {
    serde_json::to_vec(message).expect("a peer message always serializes to JSON")
}

fn decode<T: serde::de::DeserializeOwned>(
    target: u64,
    bytes: &[u8],
    expected: &'static str,
) -> Result<T, PeerError> {
    serde_json::from_slice(bytes).map_err(|_| PeerError::BadResponse { target, expected })
}
