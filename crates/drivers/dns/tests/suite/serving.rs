//! Tests of changing listen addresses, zone replacement, access control and TCP connections.

use std::{
    collections::BTreeSet,
    net::{SocketAddr, UdpSocket as StdSocket},
    time::Duration,
};

use crate::support::{
    PATIENCE, ask, question, receive_tcp, send_tcp, serve, summarize, until, zone,
};
use hickory_proto::op::ResponseCode;
use smr_dns::{ListenError, Options, Server};
use tokio::{io::AsyncReadExt, net::TcpStream, time::timeout};

const WEB: &str = "cluster.shop-web-1.private.";

fn one(address: SocketAddr) -> BTreeSet<SocketAddr> {
    [address].into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_comes_from_the_previous_zone() {
    let (server, address) = serve(|_| {});
    for revision in 2..=200_u8 {
        server.set_zone(zone(u64::from(revision), [10, 10, 0, revision]));
        let answer = summarize(&ask(address, WEB).await).1;
        assert_eq!(answer, [(format!("10.10.0.{revision}"), 5)]);
    }
    assert_eq!(server.stats().revision, 200);
    server.stop().await;
}

#[tokio::test]
async fn listen_addresses_are_added_and_removed_at_runtime() {
    let (server, first) = serve(|_| {});
    let second: SocketAddr = "127.0.0.2:0".parse().unwrap();
    let both: BTreeSet<_> = ["127.0.0.1:0".parse().unwrap(), second].into();
    assert!(server.listen(&both).is_empty());
    assert!(server.listening().contains(&first), "what stays is not touched");
    let added = *server.listening().iter().find(|it| **it != first).unwrap();
    assert_eq!(summarize(&ask(added, WEB).await).1.len(), 1);
    server.listen(&one(second));
    until("it is free", || StdSocket::bind(first).is_ok()).await;
    assert_eq!(summarize(&ask(added, WEB).await).1.len(), 1);
    let stats = server.stats();
    assert_eq!(stats.listening, [added]);
    server.stop().await;
    assert!(StdSocket::bind(added).is_ok());
}

#[tokio::test]
async fn both_families_are_served_by_the_same_threads() {
    let (server, four) = serve(|it| it.workers = 1);
    let both: BTreeSet<_> =
        ["127.0.0.1:0".parse().unwrap(), "[::1]:0".parse().unwrap()].into_iter().collect();
    if !server.listen(&both).is_empty() {
        smr_testkit::skip("needs IPv6");
        return;
    }
    let six = *server.listening().iter().find(|it| it.is_ipv6()).unwrap();
    for address in [four, six, six, four, six, four, four] {
        assert_eq!(summarize(&ask(address, WEB).await).1.len(), 1, "{address}");
    }
}

#[tokio::test]
async fn a_bind_failure_is_explained() {
    let (server, first) = serve(|_| {});
    let holder = StdSocket::bind("127.0.0.1:0").unwrap();
    let taken = holder.local_addr().unwrap();
    let wildcard: SocketAddr = "0.0.0.0:5300".parse().unwrap();
    let elsewhere: SocketAddr = "192.0.2.1:5300".parse().unwrap();
    let well: SocketAddr = "127.0.0.3:0".parse().unwrap();
    let errors = server.listen(&[taken, wildcard, elsewhere, well].into());
    let text: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(errors.len(), 3, "{text:?}");
    for error in &errors {
        match error {
            ListenError::InUse { address, .. } => assert_eq!(*address, taken),
            ListenError::Wildcard { address } => assert_eq!(*address, wildcard),
            ListenError::NotLocal { address, .. } => assert_eq!(*address, elsewhere),
            other => panic!("{other}"),
        }
    }
    assert_eq!(server.listening().len(), 1, "the good one is there");
    drop(holder);
    assert!(server.listen(&one(taken)).is_empty());
    // A second server fails instead of silently sharing the port.
    let (second, _) = serve(|_| {});
    assert!(matches!(second.listen(&one(taken)).as_slice(), [ListenError::InUse { .. }]));
    assert_ne!(first, taken);
}

#[tokio::test]
async fn unknown_clients_are_refused_until_they_are_allowed() {
    // Find a non-loopback address of this host, which is also the source of its own packets.
    let listed = std::process::Command::new("hostname").arg("--all-ip-addresses").output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    let Some(own) =
        listed.split_whitespace().find_map(|word| word.parse::<std::net::Ipv4Addr>().ok())
    else {
        return smr_testkit::skip("needs an address other than loopback");
    };
    let server = Server::start(Options::new(zone(1, [10, 10, 0, 1]))).unwrap();
    assert!(server.listen(&one((own, 0).into())).is_empty());
    let address = *server.listening().first().unwrap();
    let answer = ask(address, WEB).await;
    assert_eq!(summarize(&answer), (ResponseCode::Refused, vec![]));
    assert!(answer.queries.is_empty(), "no longer than the question");
    let mut stream = TcpStream::connect(address).await.unwrap();
    assert!(matches!(timeout(PATIENCE, stream.read_u8()).await, Ok(Err(_))));
    server.allow(&[format!("{own}/32").parse().unwrap()]);
    assert_eq!(summarize(&ask(address, WEB).await).1.len(), 1);
    assert_eq!(server.stats().refused, 2);
}

#[tokio::test]
async fn a_connection_carries_many_queries_and_closes_when_idle() {
    let (server, address) = serve(|it| {
        it.tcp.idle = Duration::from_millis(200);
        it.tcp.per_client = 2;
    });
    let mut stream = TcpStream::connect(address).await.unwrap();
    let questions: Vec<_> = (0..40).map(|_| question(WEB)).collect();
    for question in &questions {
        send_tcp(&mut stream, question).await;
    }
    let mut ids: Vec<u16> = questions.iter().map(|it| it.metadata.id).collect();
    let mut answered = Vec::new();
    for _ in &questions {
        answered.push(receive_tcp(&mut stream).await.metadata.id);
    }
    ids.sort_unstable();
    answered.sort_unstable();
    assert_eq!(ids, answered);
    let ended = timeout(PATIENCE, stream.read_u8()).await.unwrap();
    assert!(ended.is_err(), "idle");
    let mut streams = Vec::new();
    for _ in 0..2 {
        let mut stream = TcpStream::connect(address).await.unwrap();
        send_tcp(&mut stream, &question(WEB)).await;
        receive_tcp(&mut stream).await;
        streams.push(stream);
    }
    let mut third = TcpStream::connect(address).await.unwrap();
    assert!(timeout(PATIENCE, third.read_u8()).await.unwrap().is_err(), "two are enough");
    assert_eq!(server.stats().tcp, 42);
}
