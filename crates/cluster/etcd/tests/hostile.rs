//! Arbitrary client input must cause no panic or memory growth, and the next client must be served.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{net::SocketAddr, time::Duration};

use proptest::{
    collection::vec,
    prelude::*,
    test_runner::{Config, TestRunner},
};
use smr_etcd::{
    Etcd, Options,
    proto::etcdserverpb::{
        CompactionRequest, Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
        LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, RequestOp,
        TxnRequest, WatchCancelRequest, WatchCreateRequest, WatchProgressRequest, WatchRequest,
        compare::TargetUnion, kv_client::KvClient, lease_client::LeaseClient, request_op::Request,
        watch_client::WatchClient, watch_request::RequestUnion,
    },
};
use smr_store::Store;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::{
    Code,
    transport::{Channel, Endpoint},
};

struct Server {
    etcd: Etcd,
    store: Store,
    _dir: tempfile::TempDir,
}

async fn server() -> Server {
    let dir = tempfile::tempdir().unwrap();
    let store = Store::open(smr_store::Options::new(dir.path().join("store"))).await.unwrap();
    store.put("/smr/token/1", "hidden").await.unwrap();
    let options = Options::new("127.0.0.1:0".parse().unwrap(), store.clone());
    Server { etcd: Etcd::start(options).await.unwrap(), store, _dir: dir }
}

async fn connect(address: SocketAddr) -> Channel {
    Endpoint::from_shared(format!("http://{address}")).unwrap().connect().await.unwrap()
}

/// Asserts that the server responds and exposes no hidden keys.
async fn is_well(server: &Server) {
    let mut kv = KvClient::new(connect(server.etcd.address()).await);
    let all = RangeRequest {
        key: b"\0".as_slice().into(),
        range_end: b"\0".as_slice().into(),
        ..RangeRequest::default()
    };
    let answer = timeout(Duration::from_secs(20), kv.range(all)).await.unwrap().unwrap();
    for kv in answer.into_inner().kvs {
        assert!(kv.key.starts_with(b"/coreos.com/network/"), "{:?}", kv.key);
    }
    assert!(server.store.get("/smr/token/1").unwrap().is_some());
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    prop_oneof![
        4 => "/coreos.com/network/[ab/é]{0,3}".prop_map(String::into_bytes),
        2 => vec(any::<u8>(), 0..24),
        1 => Just(b"\0".to_vec()),
        1 => "/smr/[a-z/]{0,8}".prop_map(String::into_bytes),
        1 => "/[a-z]{1,3}/v1/kind/custom/[a-z]{0,3}/?[a-z]{0,3}".prop_map(String::into_bytes),
        1 => Just([b"/coreos.com/network/".as_slice(), &[b'x'; 9000]].concat()),
    ]
}

fn number() -> impl Strategy<Value = i64> {
    prop_oneof![4 => -2..12i64, 1 => Just(i64::MAX), 1 => Just(i64::MIN), 1 => any::<i64>()]
}

fn range() -> impl Strategy<Value = RangeRequest> {
    let flags = (any::<bool>(), any::<bool>(), any::<bool>());
    let numbers = (number(), number(), number(), number(), number(), number());
    (key(), key(), numbers, -1..6i32, -1..8i32, flags).prop_map(
        |(key, range_end, numbers, sort_order, sort_target, flags)| RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            limit: numbers.0,
            revision: numbers.1,
            sort_order,
            sort_target,
            serializable: flags.0,
            keys_only: flags.1,
            count_only: flags.2,
            min_mod_revision: numbers.2,
            max_mod_revision: numbers.3,
            min_create_revision: numbers.4,
            max_create_revision: numbers.5,
        },
    )
}

fn put() -> impl Strategy<Value = PutRequest> {
    let value = prop_oneof![vec(any::<u8>(), 0..16), Just(vec![7; 1_700_000])];
    (key(), value, number(), any::<(bool, bool, bool)>()).prop_map(|(key, value, lease, flags)| {
        PutRequest {
            key: key.into(),
            value: value.into(),
            lease,
            prev_kv: flags.0,
            ignore_value: flags.1,
            ignore_lease: flags.2,
        }
    })
}

fn delete() -> impl Strategy<Value = DeleteRangeRequest> {
    (key(), key(), any::<bool>()).prop_map(|(key, range_end, prev_kv)| DeleteRangeRequest {
        key: key.into(),
        range_end: range_end.into(),
        prev_kv,
    })
}

fn compare() -> impl Strategy<Value = Compare> {
    let union = prop_oneof![
        Just(None),
        number().prop_map(|n| Some(TargetUnion::Version(n))),
        number().prop_map(|n| Some(TargetUnion::ModRevision(n))),
        number().prop_map(|n| Some(TargetUnion::Lease(n))),
        vec(any::<u8>(), 0..4).prop_map(|value| Some(TargetUnion::Value(value.into()))),
    ];
    (key(), key(), -1..6i32, -1..7i32, union).prop_map(
        |(key, range_end, result, target, target_union)| Compare {
            key: key.into(),
            range_end: range_end.into(),
            result,
            target,
            target_union,
        },
    )
}

fn txn() -> impl Strategy<Value = TxnRequest> {
    let op = prop_oneof![
        Just(None),
        range().prop_map(|request| Some(Request::RequestRange(request))),
        put().prop_map(|request| Some(Request::RequestPut(request))),
        delete().prop_map(|request| Some(Request::RequestDeleteRange(request))),
    ];
    let flat = (vec(compare(), 0..3), vec(op.clone(), 0..3), vec(op, 0..3));
    let flat = flat.prop_map(|(compare, success, failure)| {
        let ops = |ops: Vec<_>| ops.into_iter().map(|request| RequestOp { request }).collect();
        TxnRequest { compare, success: ops(success), failure: ops(failure) }
    });
    flat.prop_recursive(40, 60, 2, |inside| {
        (inside.clone(), inside).prop_map(|(mut txn, inside)| {
            txn.success.push(RequestOp { request: Some(Request::RequestTxn(inside)) });
            txn
        })
    })
}

fn watch() -> impl Strategy<Value = WatchRequest> {
    let create = (key(), key(), number(), number(), any::<[bool; 3]>(), vec(-1..4i32, 0..3));
    let union = prop_oneof![
        6 => create.prop_map(|(key, range_end, start_revision, watch_id, flags, filters)| {
            Some(RequestUnion::CreateRequest(WatchCreateRequest {
                key: key.into(),
                range_end: range_end.into(),
                start_revision,
                progress_notify: flags[0],
                filters,
                prev_kv: flags[1],
                watch_id,
                fragment: flags[2],
            }))
        }),
        2 => number().prop_map(|watch_id| Some(RequestUnion::CancelRequest(WatchCancelRequest { watch_id }))),
        1 => Just(Some(RequestUnion::ProgressRequest(WatchProgressRequest {}))),
        1 => Just(None),
    ];
    union.prop_map(|request_union| WatchRequest { request_union })
}

#[derive(Debug, Clone)]
enum Call {
    Range(RangeRequest),
    Put(PutRequest),
    Delete(DeleteRangeRequest),
    Txn(TxnRequest),
    Compact(i64),
    Grant(i64, i64),
    Revoke(i64),
    TimeToLive(i64),
    KeepAlive(Vec<i64>),
    Watch(Vec<WatchRequest>),
}

fn call() -> impl Strategy<Value = Call> {
    prop_oneof![
        4 => range().prop_map(Call::Range),
        2 => put().prop_map(Call::Put),
        2 => delete().prop_map(Call::Delete),
        4 => txn().prop_map(Call::Txn),
        1 => number().prop_map(Call::Compact),
        1 => (number(), number()).prop_map(|(id, ttl)| Call::Grant(id, ttl)),
        1 => number().prop_map(Call::Revoke),
        1 => number().prop_map(Call::TimeToLive),
        1 => vec(number(), 0..4).prop_map(Call::KeepAlive),
        2 => vec(watch(), 0..8).prop_map(Call::Watch),
    ]
}

async fn make(channel: &Channel, call: Call) -> Result<(), tonic::Status> {
    let mut kv = KvClient::new(channel.clone());
    let mut lease = LeaseClient::new(channel.clone());
    match call {
        Call::Range(request) => kv.range(request).await.map(|_| ()),
        Call::Put(request) => kv.put(request).await.map(|_| ()),
        Call::Delete(request) => kv.delete_range(request).await.map(|_| ()),
        Call::Txn(request) => kv.txn(request).await.map(|_| ()),
        Call::Compact(revision) => {
            kv.compact(CompactionRequest { revision, physical: false }).await.map(|_| ())
        }
        Call::Grant(id, ttl) => lease.lease_grant(LeaseGrantRequest { ttl, id }).await.map(|_| ()),
        Call::Revoke(id) => lease.lease_revoke(LeaseRevokeRequest { id }).await.map(|_| ()),
        Call::TimeToLive(id) => {
            let request = LeaseTimeToLiveRequest { id, keys: true };
            lease.lease_time_to_live(request).await.map(|_| ())
        }
        Call::KeepAlive(ids) => {
            let ids = ids.into_iter().map(|id| LeaseKeepAliveRequest { id });
            let stream = futures_util::stream::iter(ids.collect::<Vec<_>>());
            let mut answers = lease.lease_keep_alive(stream).await?.into_inner();
            while answers.message().await?.is_some() {}
            Ok(())
        }
        Call::Watch(requests) => {
            let mut client = WatchClient::new(channel.clone());
            let stream = futures_util::stream::iter(requests);
            let mut answers = client.watch(stream).await?.into_inner();
            while answers.message().await?.is_some() {}
            Ok(())
        }
    }
}

#[test]
fn any_request_is_answered() {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let server = runtime.block_on(server());
    let channel = runtime.block_on(connect(server.etcd.address()));
    let config = Config { cases: 1500, failure_persistence: None, ..Config::default() };
    let outcome = TestRunner::new(config).run(&call(), |call| {
        let answered = runtime
            .block_on(async { timeout(Duration::from_secs(20), make(&channel, call)).await });
        match answered {
            Err(_) => prop_assert!(false, "no answer"),
            Ok(Err(status)) => {
                // A panic would show as a stream that was reset.
                let code = status.code();
                prop_assert!(!matches!(code, Code::Unknown | Code::Internal), "{status:?}");
            }
            Ok(Ok(())) => {}
        }
        Ok(())
    });
    outcome.unwrap();
    runtime.block_on(is_well(&server));
}

/// Returns the resident memory of this process in MiB.
fn resident() -> u64 {
    let text = std::fs::read_to_string("/proc/self/statm").unwrap();
    let pages: u64 = text.split(' ').nth(1).unwrap().parse().unwrap();
    pages * 4096 / (1024 * 1024)
}

struct Random(u64);

impl Random {
    fn bytes(&mut self, most: u64) -> Vec<u8> {
        let count = self.next() % most;
        (0..count).map(|_| self.next() as u8).collect()
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d) >> 11
    }
}

/// Generates client input: random bytes, or HTTP/2 frames with random contents.
fn noise(random: &mut Random) -> Vec<u8> {
    let mut bytes = Vec::new();
    if !random.next().is_multiple_of(4) {
        bytes.extend_from_slice(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n");
        bytes.extend_from_slice(&[0, 0, 0, 4, 0, 0, 0, 0, 0]);
        for _ in 0..random.next() % 12 {
            let payload = random.bytes(200);
            let length = (payload.len() as u32).to_be_bytes();
            bytes.extend_from_slice(&length[1..]);
            bytes.push((random.next() % 11) as u8);
            bytes.push(random.next() as u8);
            bytes.extend_from_slice(&((random.next() % 9) as u32).to_be_bytes());
            bytes.extend_from_slice(&payload);
        }
    }
    bytes.extend_from_slice(&random.bytes(400));
    bytes
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn random_bytes_on_the_socket_do_no_harm() {
    let server = server().await;
    let mut random = Random(0x5eed);
    let mut warm = 0;
    for round in 0..3000 {
        let mut stream = TcpStream::connect(server.etcd.address()).await.unwrap();
        let bytes = noise(&mut random);
        // The server may close the connection at any point.
        let _ = stream.write_all(&bytes).await;
        if random.next().is_multiple_of(2) {
            let _ = stream.shutdown().await;
            let mut answer = Vec::new();
            let reading = stream.read_to_end(&mut answer);
            let _ = timeout(Duration::from_millis(200), reading).await;
        }
        if round == 500 {
            warm = resident();
        }
    }
    is_well(&server).await;
    let grown = resident().saturating_sub(warm);
    assert!(grown < 32, "grew by {grown} MiB");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_that_does_not_read_its_watches_costs_no_memory() {
    let server = server().await;
    let channel = connect(server.etcd.address()).await;
    let mut client = WatchClient::new(channel);
    let create = || WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(WatchCreateRequest {
            key: b"/coreos.com/network/".as_slice().into(),
            range_end: b"/coreos.com/network0".as_slice().into(),
            prev_kv: true,
            ..WatchCreateRequest::default()
        })),
    };
    let requests: Vec<_> = (0..100).map(|_| create()).collect();
    let endless = futures_util::StreamExt::chain(
        futures_util::stream::iter(requests),
        futures_util::stream::pending(),
    );
    let answers = client.watch(endless).await.unwrap();
    for n in 0..200 {
        server.store.put(format!("/coreos.com/network/{n}"), vec![1; 1000]).await.unwrap();
    }
    let warm = resident();
    for n in 0..3000 {
        server.store.put(format!("/coreos.com/network/{}", n % 10), vec![2; 10_000]).await.unwrap();
    }
    // 100 watches with 3000 events of 20 kB each would be 6 GB.
    let grown = resident().saturating_sub(warm);
    assert!(grown < 160, "grew by {grown} MiB");
    drop(answers);
    is_well(&server).await;
}
