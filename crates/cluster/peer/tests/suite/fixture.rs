//! A test CA, nodes with certificates, and a fake service that echoes requests.

use std::{
    net::SocketAddr,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use async_trait::async_trait;
use futures_util::{StreamExt as _, future::BoxFuture, stream};
use jiff::Timestamp;
use smr_model::{ImageOffer, ImageQuery, ImageRequest};
use smr_peer::{
    Api, Caller, EnrolAnswer, EnrolRequest, ImageStream, Limits, Listener, ListenerConfig,
    Membership, PeerError, Peers, PeersConfig, Ping, Pong, ProbeResult, RegisterRequest, Run,
    Service, ServiceError, Timeouts,
};
use smr_pki::{Authority, RevocationList, Subject, TlsMaterial};
use smr_store::{Member, NotSent, Rpc, RpcKind, Transport as _};

pub(crate) const HOUR: Duration = Duration::from_hours(1);
pub(crate) const CLUSTER: &str = "c0ffee";

/// Size of the test image, larger than the flow control windows.
pub(crate) const IMAGE: usize = 40 << 20;

type Raft = dyn Fn(u64, Rpc) -> BoxFuture<'static, Result<Vec<u8>, ServiceError>> + Send + Sync;

/// A fake service.
pub(crate) struct Fake {
    pub(crate) membership: Mutex<Membership>,
    pub(crate) stored_level: Mutex<Option<u32>>,
    raft: Box<Raft>,
    /// The client used for probes.
    peers: Mutex<Option<Peers>>,
}

#[async_trait]
impl Service for Fake {
    fn stored_level(&self, _: u64) -> Option<u32> {
        *self.stored_level.lock().unwrap()
    }

    fn membership(&self, _: &Caller, run: Option<&Run>) -> Membership {
        match run {
            Some(run) if run.instance == "a copy" => {
                Membership::Copy(format!("epoch {}", run.epoch))
            }
            _ => self.membership.lock().unwrap().clone(),
        }
    }

    async fn register(
        &self,
        from: &Caller,
        request: RegisterRequest,
    ) -> Result<Membership, ServiceError> {
        match request.peer.as_str() {
            "" => Err(ServiceError("there is no leader".to_owned())),
            "taken" => Ok(Membership::Copy(format!("the original of {} runs", from.id))),
            _ => Ok(Membership::Member),
        }
    }

    async fn raft(&self, from: u64, rpc: Rpc) -> Result<Vec<u8>, ServiceError> {
        (self.raft)(from, rpc).await
    }

    async fn ping(&self, from: u64, ping: Ping) -> Pong {
        let version = "0.1.0".to_owned();
        let applied = ping.term;
        Pong { epoch: from, applied, engine_ready: true, version, ..Pong::default() }
    }

    async fn images(&self, _: u64, question: ImageQuery) -> Result<Vec<ImageOffer>, ServiceError> {
        Ok(vec![ImageOffer { id: question.image, ..ImageOffer::default() }])
    }

    async fn image(&self, _: u64, request: ImageRequest) -> Result<ImageStream, ServiceError> {
        if request.id.is_empty() {
            return Err(ServiceError("there is no such image".to_owned()));
        }
        let piece = bytes::Bytes::from(vec![0; 1 << 20]);
        Ok(stream::repeat(piece).take(IMAGE >> 20).map(Ok).boxed())
    }

    async fn probe(&self, _: u64, target: u64) -> ProbeResult {
        let peers = self.peers.lock().unwrap().clone().unwrap();
        peers.reach(target).await
    }

    async fn enrol(
        &self,
        from: &Caller,
        request: EnrolRequest,
    ) -> Result<EnrolAnswer, ServiceError> {
        if request.request.is_empty() {
            return Err(ServiceError("the request is empty".to_owned()));
        }
        let certificate = format!("for {}: {}", from.identity.name, request.request);
        Ok(EnrolAnswer { certificate, authorities: from.identity.key_id.clone() })
    }
}

/// The cluster's CA and revocation list.
pub(crate) struct Cluster {
    pub(crate) authority: Authority,
    pub(crate) revoked: RevocationList,
}

/// A node that listens.
pub(crate) struct Node {
    pub(crate) listener: Listener,
    pub(crate) service: Arc<Fake>,
    pub(crate) peers: Peers,
    /// Number of handshakes started.
    pub(crate) handshakes: Arc<AtomicUsize>,
}

impl Node {
    pub(crate) fn address(&self) -> SocketAddr {
        self.listener.addresses()[0]
    }

    pub(crate) fn handshakes(&self) -> usize {
        self.handshakes.load(SeqCst)
    }
}

/// Settings of a test node.
pub(crate) struct Plan {
    pub(crate) id: u64,
    pub(crate) port: u16,
    pub(crate) api: Option<Api>,
    pub(crate) limits: Limits,
    pub(crate) consensus: Option<tokio::runtime::Handle>,
}

impl Plan {
    pub(crate) fn new(id: u64) -> Self {
        Self { id, port: 0, api: None, limits: Limits::default(), consensus: None }
    }
}

impl Cluster {
    pub(crate) fn new() -> Self {
        let authority = Authority::create(HOUR * 100, Timestamp::now() - HOUR * 50).unwrap();
        Self { authority, revoked: RevocationList::new() }
    }

    /// Returns TLS material for a member.
    pub(crate) fn member(&self, id: u64) -> TlsMaterial {
        self.member_since(id, Timestamp::now())
    }

    /// Returns TLS material for a member, valid for an hour from `since`.
    pub(crate) fn member_since(&self, id: u64, since: Timestamp) -> TlsMaterial {
        let subject = Subject::member(&format!("node-{id}"), id, &[], &[]).unwrap();
        self.material(&subject, since)
    }

    pub(crate) fn material(&self, subject: &Subject, since: Timestamp) -> TlsMaterial {
        let credentials = self.authority.issue(subject, HOUR, since).unwrap();
        TlsMaterial::new(&credentials).unwrap().with_revocation(self.revoked.clone())
    }

    /// Returns a client for node `id` with its own certificate.
    pub(crate) fn peers(&self, id: u64) -> Peers {
        peers(id, &self.member(id), CLUSTER, Timeouts::default())
    }

    /// Starts a node that answers every message with the sender, the kind and the body.
    pub(crate) fn node(&self, id: u64) -> Node {
        self.node_with(Plan::new(id), |from, rpc| {
            Box::pin(async move {
                let mut answer = format!("{from} {} ", rpc.kind.name()).into_bytes();
                answer.extend(rpc.body);
                Ok(answer)
            })
        })
    }

    pub(crate) fn node_with(
        &self,
        plan: Plan,
        raft: impl Fn(u64, Rpc) -> BoxFuture<'static, Result<Vec<u8>, ServiceError>>
        + Send
        + Sync
        + 'static,
    ) -> Node {
        let material = self.member(plan.id);
        let (tls, server) = smr_peer::tls(&material).unwrap();
        let handshakes = Arc::new(AtomicUsize::new(0));
        let counter = handshakes.clone();
        let (cluster, timeouts) = (CLUSTER.to_owned(), Timeouts::default());
        let settings = PeersConfig { cluster, id: plan.id, tls, timeouts, run: None };
        let peers = Peers::with_consensus_runtime(settings, plan.consensus);
        peers.set_revocation_list(self.revoked.clone());
        let service = Arc::new(Fake {
            membership: Mutex::new(Membership::Member),
            stored_level: Mutex::default(),
            raft: Box::new(raft),
            peers: Mutex::new(Some(peers.clone())),
        });
        let config = ListenerConfig {
            addresses: vec![SocketAddr::from(([127, 0, 0, 1], plan.port))],
            tls: Arc::new(move || {
                counter.fetch_add(1, SeqCst);
                server()
            }),
            limits: plan.limits,
            api: plan.api,
        };
        let listener = Listener::start(config, peers.clone(), service.clone()).unwrap();
        Node { listener, service, peers, handshakes }
    }
}

pub(crate) fn peers(id: u64, material: &TlsMaterial, cluster: &str, deadlines: Timeouts) -> Peers {
    let (tls, _) = smr_peer::tls(material).unwrap();
    Peers::new(PeersConfig { cluster: cluster.to_owned(), id, tls, timeouts: deadlines, run: None })
}

/// Returns a client for a specific run of a node.
pub(crate) fn run_of(id: u64, material: &TlsMaterial, run: Run) -> Peers {
    let (tls, _) = smr_peer::tls(material).unwrap();
    let (cluster, deadlines) = (CLUSTER.to_owned(), Timeouts::default());
    Peers::new(PeersConfig { cluster, id, tls, timeouts: deadlines, run: Some(run) })
}

/// Sends a store RPC and unwraps any error into a `PeerError`.
pub(crate) async fn call(
    peers: &Peers,
    id: u64,
    address: impl ToString,
    kind: RpcKind,
    body: impl Into<Vec<u8>>,
) -> Result<Vec<u8>, PeerError> {
    let target = Member { id, address: address.to_string() };
    let rpc = Rpc { kind, body: body.into() };
    peers.call(target, rpc).await.map_err(|error| {
        assert_eq!(error.target, id);
        match error.source.downcast::<NotSent>() {
            Ok(unsent) => *unsent.0.downcast::<PeerError>().unwrap(),
            Err(other) => {
                let error = *other.downcast::<PeerError>().unwrap();
                assert!(!error.is_unsent(), "{error}");
                error
            }
        }
    })
}

/// Sends a small probe RPC.
pub(crate) async fn knock(peers: &Peers, node: &Node) -> Result<Vec<u8>, PeerError> {
    call(peers, node.peers.id(), node.address(), RpcKind::Probe, "x").await
}

pub(crate) fn ping() -> Ping {
    Ping { restricted: false, announcement: None, leader: 1, term: 7, time: Timestamp::UNIX_EPOCH }
}
