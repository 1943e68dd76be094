//! Fuzz tests: no input causes a panic or memory growth, and hickory can parse the responses.

use std::{
    net::SocketAddr,
    sync::{Arc, LazyLock},
};

use hickory_proto::op::Message;
use proptest::prelude::*;
use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::{
    CacheOptions, ForwardOptions, Replica, TcpOptions, ZoneBuilder,
    access::Access,
    forward::Forwarder,
    reply::Reply,
    server::handler::{FastOutcome, QueryHandler, ServerState, Transport},
    slow_path::{self, SlowPathOutcome},
    stats::Counters,
    wire::{self, Query, Scan},
};

static ANSWERING: LazyLock<QueryHandler> = LazyLock::new(answering);

/// Returns a server without sockets.
fn answering() -> QueryHandler {
    let mut builder = ZoneBuilder::new("private").unwrap();
    for index in 1..60_u8 {
        builder.replica(&Replica {
            network: "c",
            group: "g",
            name: "n",
            replica: &format!("g-n-{index}"),
            addresses: &[std::net::Ipv4Addr::new(10, 0, 0, index).into()],
            ports: &[],
            revision: "1",
        });
    }
    let (zone, access) = (builder.build(), Access::new(&[]));
    let client = Arc::new(crate::ClientContainer::new("g", ["c"]).unwrap());
    let clients = [(std::net::IpAddr::from([127, 0, 0, 1]), client)].into();
    let view = ServerState {
        zone,
        access,
        cluster_only: std::collections::HashSet::new(),
        clients,
        search: Arc::default(),
    };
    let (tasks, stop) = (TaskTracker::new(), CancellationToken::new());
    let forward = ForwardOptions::default();
    let forwarder = Forwarder::new(CacheOptions::default(), forward.clone(), tasks, stop);
    QueryHandler::new(view, Arc::new(forwarder), forward, TcpOptions::default())
}

/// Generates valid queries, to be corrupted.
fn query() -> impl Strategy<Value = Vec<u8>> {
    let name = prop_oneof![
        Just(b"\x01c\x01g\x01n\x07private\0".to_vec()),
        Just(b"\x01C\x05g-n-3\x07PRIVATE\0".to_vec()),
        Just(b"\x01x\x07private\0".to_vec()),
        Just(b"\x07example\x03com\0".to_vec()),
        Just(b"\x01N\0".to_vec()),
        Just(b"\x05tasks\x01n\0".to_vec()),
        Just(vec![0]),
    ];
    let kind = prop_oneof![Just(1_u16), Just(28), Just(33), Just(255), Just(252), any::<u16>()];
    let opt = prop_oneof![
        Just(Vec::new()),
        Just(vec![0, 0, 41, 4, 208, 0, 0, 0x80, 0, 0, 0]),
        Just(vec![0, 0, 41, 255, 255, 0, 1, 0, 0, 0, 4, 0, 10, 0, 0]),
    ];
    (any::<u16>(), name, kind, opt).prop_map(|(id, name, kind, opt)| {
        let [high, low] = id.to_be_bytes();
        let count = u8::from(!opt.is_empty());
        let head = [high, low, 1, 0, 0, 1, 0, 0, 0, 0, 0, count];
        [head.as_slice(), &name, &kind.to_be_bytes(), &[0, 1], &opt].concat()
    })
}

/// Corrupts messages by changing, truncating or inserting bytes.
fn damaged(valid: impl Strategy<Value = Vec<u8>>) -> impl Strategy<Value = Vec<u8>> {
    let changes = proptest::collection::vec((any::<u16>(), any::<u8>(), 0..4_u8), 0..6);
    (valid, changes).prop_map(|(mut bytes, changes)| {
        for (at, value, mutation) in changes {
            if bytes.is_empty() {
                break;
            }
            let at = usize::from(at) % bytes.len();
            match mutation {
                0 => bytes.truncate(at),
                1 => bytes.insert(at, value),
                2 => bytes[at] ^= 1 << (value & 7),
                _ => bytes[at] = value,
            }
        }
        bytes
    })
}

/// Runs a message through all paths that need no upstream.
fn feed(handler: &QueryHandler, packet: &[u8], transport: Transport) {
    let source: SocketAddr = "127.0.0.1:1000".parse().unwrap();
    let mut out = Vec::new();
    let view = handler.view();
    let counters = Counters::default();
    let fast = handler.answer_fast(&view, &counters, packet, source, transport, (0, 0), &mut out);
    if fast == FastOutcome::Deferred {
        if !matches!(wire::scan(packet), Scan::Unusual) {
            return;
        }
        match slow_path::normalize(packet) {
            SlowPathOutcome::Rejected(answer) => out = answer,
            SlowPathOutcome::Normalized(plain) => {
                assert!(matches!(wire::scan(&plain), Scan::Query(_)));
                return;
            }
        }
    }
    if fast != FastOutcome::Ignored {
        assert_eq!(out[..2], packet[..2], "a response always has the ID of its query");
        assert_ne!(out[2] & 0x80, 0, "a response always has the QR bit set");
        let limit = if transport == Transport::Udp { 1232 } else { 65535 };
        assert!(out.len() <= limit);
        // Opcodes and types that hickory does not know are still echoed.
        if packet[2] & 0x78 == 0 {
            Message::from_vec(&out).unwrap();
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4000))]

    #[test]
    fn malformed_queries_do_not_panic(packet in damaged(query())) {
        feed(&ANSWERING, &packet, Transport::Udp);
        feed(&ANSWERING, &packet, Transport::Tcp);
    }

    #[test]
    fn random_bytes_do_no_harm(packet in proptest::collection::vec(any::<u8>(), 0..600)) {
        feed(&ANSWERING, &packet, Transport::Udp);
        let query = Query::new(u16::from_be_bytes([1, 2]), b"\x01a\0", 1);
        let _ = Reply::parse(&packet, &query);
    }

    #[test]
    fn malformed_upstream_answers_are_cached_whole_or_not_at_all(
        packet in damaged(proptest::collection::vec(any::<u8>(), 0..64).prop_map(|tail| {
            let head = [1, 2, 0x81, 0x80, 0, 1, 0, 1, 0, 0, 0, 1];
            let question = [1, b'a', 0, 0, 1, 0, 1];
            let answer = [0xc0, 12, 0, 1, 0, 1, 0, 0, 1, 0, 0, tail.len() as u8];
            let opt = [0, 0, 41, 4, 208, 0, 0, 0, 0, 0, 0];
            [head.as_slice(), &question, &answer, &tail, &opt].concat()
        }))
    ) {
        let query = Query::new(0x0102, b"\x01a\0", 1);
        if let Ok(reply) = Reply::parse(&packet, &query) {
            let cache = crate::cache::Cache::new(CacheOptions::default());
            let mut asked = vec![0; 12];
            asked.extend([1, b'A', 0, 0, 1, 0, 1]);
            let mut out = Vec::new();
            let limit = 512;
            cache.insert(query.key(), reply, 0).write(&mut out, &asked, &query, 5000, limit);
            prop_assert!(out.len() <= limit && out[12..19] == asked[12..19]);
        }
    }
}
