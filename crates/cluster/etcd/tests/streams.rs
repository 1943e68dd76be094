//! Watch behavior that is slow to reproduce against a real etcd (progress, fragments, limits), and
//! a node without a quorum.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{net::SocketAddr, time::Duration};

use smr_etcd::{
    Etcd, Limits, Options,
    proto::etcdserverpb::{
        LeaseGrantRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, WatchCancelRequest,
        WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse, kv_client::KvClient,
        lease_client::LeaseClient, request_op::Request, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
};
use smr_store::Store;
use tokio::{sync::mpsc, time::timeout};
use tonic::{
    Code, Request as Call, Streaming,
    transport::{Channel, Endpoint},
};

const ROOT: &[u8] = b"/coreos.com/network/";

async fn store(bootstrap: bool) -> (Store, tempfile::TempDir) {
    let dir = tempfile::tempdir().unwrap();
    let mut options = smr_store::Options::new(dir.path().join("store"));
    options.bootstrap = bootstrap;
    options.propose_timeout = Duration::from_secs(3);
    (Store::open(options).await.unwrap(), dir)
}

fn options(store: &Store) -> Options {
    Options::new("127.0.0.1:0".parse().unwrap(), store.clone())
}

async fn connect(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// One stream of watches.
struct Stream {
    requests: mpsc::Sender<WatchRequest>,
    answers: Streaming<WatchResponse>,
}

impl Stream {
    async fn open(channel: &Channel) -> Self {
        let (requests, receiver) = mpsc::channel(16);
        let stream =
            futures_util::stream::unfold(receiver, |mut receiver: mpsc::Receiver<_>| async {
                receiver.recv().await.map(|request| (request, receiver))
            });
        let mut client = WatchClient::new(channel.clone());
        let answers = client.watch(stream).await.unwrap().into_inner();
        Self { requests, answers }
    }

    async fn ask(&mut self, request: RequestUnion) {
        let request_union = Some(request);
        self.requests.send(WatchRequest { request_union }).await.unwrap();
    }

    async fn create(&mut self, change: impl FnOnce(&mut WatchCreateRequest)) -> WatchResponse {
        let mut request = WatchCreateRequest {
            key: ROOT.into(),
            range_end: b"/coreos.com/network0".as_slice().into(),
            ..WatchCreateRequest::default()
        };
        change(&mut request);
        self.ask(RequestUnion::CreateRequest(request)).await;
        let answer = self.next().await;
        assert!(answer.created);
        answer
    }

    async fn next(&mut self) -> WatchResponse {
        timeout(Duration::from_secs(10), self.answers.message()).await.unwrap().unwrap().unwrap()
    }
}

#[tokio::test]
async fn progress_is_sent_after_all_earlier_events() {
    let (store, _dir) = store(true).await;
    let options = options(&store).progress_interval(Duration::from_millis(100));
    let etcd = Etcd::start(options).await.unwrap();
    let mut stream = Stream::open(&connect(etcd.address()).await).await;
    stream.create(|_| {}).await;
    for round in 0..50 {
        store.put("/coreos.com/network/a", format!("{round}")).await.unwrap();
        let written = store.put("/smr/test", "hidden").await.unwrap() as i64;
        stream.ask(RequestUnion::ProgressRequest(WatchProgressRequest {})).await;
        let event = stream.next().await;
        assert_eq!(event.events.len(), 1);
        let progress = stream.next().await;
        assert_eq!((progress.watch_id, progress.events.len()), (-1, 0));
        assert_eq!(progress.header.unwrap().revision, written);
    }
    // Only a watch that requested progress notifications gets them.
    let quiet = stream.create(|request| request.progress_notify = true).await;
    for _ in 0..2 {
        let reported = stream.next().await;
        assert_eq!((reported.watch_id, reported.events.len()), (quiet.watch_id, 0));
        assert_eq!(reported.header.unwrap().revision, store.revision() as i64);
    }
    etcd.stop().await;
}

#[tokio::test]
async fn large_revisions_are_fragmented_on_request() {
    let (store, _dir) = store(true).await;
    let etcd = Etcd::start(options(&store)).await.unwrap();
    let mut stream = Stream::open(&connect(etcd.address()).await).await;
    let whole = stream.create(|_| {}).await.watch_id;
    let pieces = stream.create(|request| request.fragment = true).await.watch_id;
    let txn = (0..4).fold(smr_store::Txn::new(), |txn, n| {
        txn.then(smr_store::Op::put(format!("/coreos.com/network/{n}"), vec![b'x'; 500_000]))
    });
    store.txn(txn).await.unwrap();
    let mut reported = Vec::new();
    for _ in 0..3 {
        let answer = stream.next().await;
        reported.push((answer.watch_id, answer.fragment, answer.events.len()));
    }
    reported.sort_unstable_by_key(|(id, last, _)| (*id, !last));
    assert_eq!(reported, [(whole, false, 4), (pieces, true, 3), (pieces, false, 1)]);
    etcd.stop().await;
}

#[tokio::test]
async fn watches_are_named_cancelled_and_refused() {
    let (store, _dir) = store(true).await;
    let mut limits = Limits::default();
    limits.watches = 2;
    let etcd = Etcd::start(options(&store).limits(limits)).await.unwrap();
    let mut stream = Stream::open(&connect(etcd.address()).await).await;
    assert_eq!(stream.create(|request| request.watch_id = 7).await.watch_id, 7);
    let twice = stream.create(|request| request.watch_id = 7).await;
    assert!(twice.canceled && twice.cancel_reason.contains("duplicate watch ID"), "{twice:?}");
    assert!(stream.create(|request| request.range_end = b"/".as_slice().into()).await.canceled);
    assert_eq!(stream.create(|_| {}).await.watch_id, 0);
    let many = stream.create(|_| {}).await;
    assert!(many.canceled && many.cancel_reason.contains("too many watches"), "{many:?}");
    for watch_id in [5, 7] {
        stream.ask(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })).await;
    }
    // Cancelling an unknown watch produces no response.
    let cancelled = stream.next().await;
    assert!(cancelled.canceled && cancelled.watch_id == 7);
    assert_eq!(stream.create(|request| request.watch_id = 7).await.watch_id, 7);
    store.put("/coreos.com/network/a", "1").await.unwrap();
    let mut reported = [stream.next().await.watch_id, stream.next().await.watch_id];
    reported.sort_unstable();
    assert_eq!(reported, [0, 7]);
    etcd.stop().await;
}

#[tokio::test]
async fn a_stream_ends_when_the_server_stops() {
    let (store, _dir) = store(true).await;
    let etcd = Etcd::start(options(&store)).await.unwrap();
    let mut stream = Stream::open(&connect(etcd.address()).await).await;
    stream.create(|_| {}).await;
    let began = std::time::Instant::now();
    etcd.stop().await;
    assert!(began.elapsed() < Duration::from_secs(2));
    let ended = timeout(Duration::from_secs(5), stream.answers.message()).await.unwrap();
    assert_eq!(ended.unwrap_err().code(), Code::Unavailable);
}

#[tokio::test]
async fn a_stopped_server_releases_its_address() {
    let (store, _dir) = store(true).await;
    let mut options = options(&store);
    for _ in 0..5 {
        let etcd = Etcd::start(options.clone()).await.unwrap();
        options.listen = etcd.address();
        let mut kv = KvClient::new(connect(etcd.address()).await);
        let all = RangeRequest { key: ROOT.into(), ..RangeRequest::default() };
        assert_eq!(kv.range(all).await.unwrap().into_inner().count, 0);
        drop(kv);
        etcd.stop().await;
    }
}

/// A client that requires a leader is served as soon as writes succeed, even though the leadership
/// notification comes later.
#[tokio::test]
async fn require_leader_requests_are_served_as_soon_as_writes_succeed() {
    for _ in 0..20 {
        let (store, _dir) = store(true).await;
        let etcd = Etcd::start(options(&store)).await.unwrap();
        let mut kv = KvClient::new(connect(etcd.address()).await);
        store.put("/coreos.com/network/a", "1").await.unwrap();
        let mut call = Call::new(RangeRequest { key: ROOT.into(), ..RangeRequest::default() });
        call.metadata_mut().insert("hasleader", "true".parse().unwrap());
        kv.range(call).await.unwrap();
    }
}

#[tokio::test]
async fn without_a_quorum_only_serializable_reads_are_answered() {
    // A member that never joined a cluster has no leader.
    let (store, _dir) = store(false).await;
    let etcd = Etcd::start(options(&store)).await.unwrap();
    let channel = connect(etcd.address()).await;
    let mut kv = KvClient::new(channel.clone());
    let read =
        |serializable| RangeRequest { key: ROOT.into(), serializable, ..RangeRequest::default() };
    assert_eq!(kv.range(read(true)).await.unwrap().into_inner().count, 0);
    let ops = vec![RequestOp { request: Some(Request::RequestRange(read(true))) }];
    let txn = TxnRequest { success: ops, ..TxnRequest::default() };
    assert!(kv.txn(txn).await.unwrap().into_inner().succeeded);

    let put =
        PutRequest { key: b"/coreos.com/network/a".as_slice().into(), ..PutRequest::default() };
    let mut lease = LeaseClient::new(channel.clone());
    for refused in [
        kv.range(read(false)).await.unwrap_err(),
        kv.put(put).await.unwrap_err(),
        lease.lease_grant(LeaseGrantRequest { id: 0, ttl: 60 }).await.unwrap_err(),
    ] {
        assert_eq!(refused.code(), Code::Unavailable);
        let known = ["etcdserver: no leader", "etcdserver: request timed out"];
        assert!(known.contains(&refused.message()), "{refused:?}");
    }
    // A client that requires a leader fails at once.
    let mut request = Call::new(read(true));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    assert_eq!(kv.range(request).await.unwrap_err().message(), "etcdserver: no leader");
    etcd.stop().await;
}

#[tokio::test]
async fn unsupported_calls_return_unimplemented() {
    let (store, _dir) = store(true).await;
    let etcd = Etcd::start(options(&store)).await.unwrap();
    let channel = connect(etcd.address()).await;
    for path in [
        "/etcdserverpb.Maintenance/Snapshot",
        "/etcdserverpb.KV/RangeStream",
        "/v3lockpb.Lock/Lock",
    ] {
        let mut grpc = tonic::client::Grpc::new(channel.clone());
        grpc.ready().await.unwrap();
        let codec =
            tonic_prost::ProstCodec::<WatchProgressRequest, WatchProgressRequest>::default();
        let call = Call::new(WatchProgressRequest {});
        let refused = grpc.unary(call, path.parse().unwrap(), codec).await.unwrap_err();
        assert_eq!(refused.code(), Code::Unimplemented, "{path}");
    }
    etcd.stop().await;
}
