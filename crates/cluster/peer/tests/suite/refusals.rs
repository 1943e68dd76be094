//! Rejected callers and the errors they get.

use std::{
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use http::Request;
use http_body_util::{BodyExt as _, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use jiff::Timestamp;
use rustls::pki_types::ServerName;
use smr_peer::{
    EnrolRequest, Limits, Listener, ListenerConfig, Membership, PeerError, Refusal,
    RegisterRequest, Run, Timeouts,
};
use smr_pki::{Role, Subject};
use smr_store::RpcKind;

use crate::fixture::{CLUSTER, Cluster, HOUR, Plan, call, knock, peers, ping, run_of};

#[tokio::test]
async fn a_user_is_refused_in_the_handshake() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let user = Subject::user("kim", Role::Admin).unwrap();
    let material = cluster.material(&user, Timestamp::now());
    let peers = peers(1, &material, CLUSTER, Timeouts::default());
    let error = knock(&peers, &node).await.unwrap_err();
    assert!(matches!(error, PeerError::Rejected { .. }), "{}", error.report());
}

#[tokio::test]
async fn a_user_that_passes_the_handshake_is_refused_with_a_message() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    // The control API's TLS configuration accepts certificates of any role.
    let server = cluster.member(2).server_config().unwrap();
    let config = ListenerConfig {
        addresses: vec![SocketAddr::from((Ipv4Addr::LOCALHOST, 0))],
        tls: Arc::new(move || server.clone()),
        limits: Limits::default(),
        api: None,
    };
    let listener = Listener::start(config, node.peers.clone(), node.service.clone()).unwrap();
    let user = Subject::user("kim", Role::Admin).unwrap();
    let material = cluster.material(&user, Timestamp::now());
    let peers = peers(1, &material, CLUSTER, Timeouts::default());
    let error = call(&peers, 2, listener.addresses()[0], RpcKind::Vote, "").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "node `2` rejected the request: the certificate of `kim` has the role `admin`; this port \
         is for nodes only, use the control API"
    );
}

#[tokio::test]
async fn another_node_at_the_address_is_noticed() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    let error = call(&peers, 3, node.address(), RpcKind::Vote, "").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        format!(
            "expected node `3` at `{}`, but found node `2`; correct the address",
            node.address()
        )
    );
}

#[tokio::test]
async fn a_node_of_another_ca_is_rejected() {
    let (ours, theirs) = (Cluster::new(), Cluster::new());
    let node = theirs.node(2);
    let error = knock(&ours.peers(1), &node).await.unwrap_err();
    assert!(matches!(error, PeerError::Unreachable { .. }), "{}", error.report());
}

#[tokio::test]
async fn a_sender_that_does_not_match_its_certificate_is_refused() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = peers(1, &cluster.member(4), CLUSTER, Timeouts::default());
    check(
        &knock(&peers, &node).await.unwrap_err(),
        Refusal::Node,
        "the certificate belongs to node `4`, but the request claims to be from node `1`",
    );
}

#[tokio::test]
async fn a_node_of_another_cluster_is_refused() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = peers(1, &cluster.member(1), "beef", Timeouts::default());
    check(
        &knock(&peers, &node).await.unwrap_err(),
        Refusal::Cluster,
        "node `2` belongs to cluster `c0ffee`, not to `beef`; correct the address",
    );
}

#[tokio::test]
async fn a_revoked_peer_receives_nothing_more_on_an_open_connection() {
    let cluster = Cluster::new();
    let subject = Subject::member("node-2", 2, &[], &[]).unwrap();
    let credentials = cluster.authority.issue(&subject, HOUR, Timestamp::now()).unwrap();
    let node = cluster.node(2);
    let material = cluster.member(2);
    material.reload(&credentials).unwrap();
    let (_, server) = smr_peer::tls(&material).unwrap();
    let config = ListenerConfig {
        addresses: vec![SocketAddr::from((Ipv4Addr::LOCALHOST, 0))],
        tls: server,
        limits: Limits::default(),
        api: None,
    };
    let listener = Listener::start(config, node.peers.clone(), node.service.clone()).unwrap();
    let (address, peers) = (listener.addresses()[0], cluster.peers(1));
    peers.set_revocation_list(cluster.revoked.clone());
    call(&peers, 2, address, RpcKind::AppendEntries, "secret").await.unwrap();

    cluster.revoked.revoke(&credentials.identity().serial);
    let error = call(&peers, 2, address, RpcKind::AppendEntries, "secret").await.unwrap_err();
    assert!(matches!(error, PeerError::Unreachable { .. }), "{}", error.report());
    assert!(error.report().contains("Revoked"), "{}", error.report());
    assert!(!peers.stats()[0].connected);
}

#[tokio::test]
async fn an_impostor_at_the_address_cannot_claim_that_a_node_was_removed() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let stranger = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut hello = [0; 5];
        stream.read_exact(&mut hello).await.unwrap();
        // A plaintext fatal alert: certificate_revoked.
        stream.write_all(&[21, 3, 3, 0, 2, 2, 44]).await.unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let peers = Cluster::new().peers(1);
    let error = call(&peers, 2, address, RpcKind::Vote, "").await.unwrap_err();
    assert!(matches!(error, PeerError::Unreachable { .. }), "{}", error.report());
    assert!(error.report().contains("CertificateRevoked"), "{}", error.report());
    assert!(peers.removals().borrow().is_empty());
    stranger.await.unwrap();
}

#[tokio::test]
async fn unauthenticated_connections_from_one_address_do_not_block_others() {
    let cluster = Cluster::new();
    let limits = Limits { handshakes_per_address: 2, ..Limits::default() };
    let node = cluster
        .node_with(Plan { limits, ..Plan::new(2) }, |_, rpc| Box::pin(async move { Ok(rpc.body) }));
    let open = || tokio::net::TcpStream::connect(node.address());
    let mut idle = [open().await.unwrap(), open().await.unwrap()];
    // The first two connections wait for a handshake; further ones are closed at once.
    let mut third = open().await.unwrap();
    let mut buffer = [0; 1];
    let closed = tokio::io::AsyncReadExt::read(&mut third, &mut buffer).await;
    assert!(matches!(closed, Ok(0) | Err(_)), "{closed:?}");
    let waits = tokio::io::AsyncReadExt::read(&mut idle[0], &mut buffer);
    assert!(futures_util::FutureExt::now_or_never(waits).is_none());
    let own = tokio::net::TcpSocket::new_v4().unwrap();
    own.bind("127.0.0.2:0".parse().unwrap()).unwrap();
    let mut elsewhere = own.connect(node.address()).await.unwrap();
    // A plaintext client from another address is accepted and gets a TLS alert.
    tokio::io::AsyncWriteExt::write_all(&mut elsewhere, b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let alert = tokio::io::AsyncReadExt::read(&mut elsewhere, &mut buffer).await;
    assert_eq!((alert.unwrap(), buffer), (1, [21]));
}

#[tokio::test]
async fn a_certificate_that_is_revoked_is_refused_in_the_handshake() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let material = cluster.member(1);
    let subject = Subject::member("node-1", 1, &[], &[]).unwrap();
    let credentials = cluster.authority.issue(&subject, HOUR, Timestamp::now()).unwrap();
    material.reload(&credentials).unwrap();
    cluster.revoked.revoke(&credentials.identity().serial);
    let peers = peers(1, &material, CLUSTER, Timeouts::default());
    let error = knock(&peers, &node).await.unwrap_err();
    assert!(matches!(error, PeerError::Rejected { alert, .. } if alert.is_revoked()), "{error}");
    // The next call gets the cached error instead of reconnecting.
    assert_eq!(knock(&peers, &node).await.unwrap_err().to_string(), error.to_string());

    // A new certificate takes effect at once.
    material.reload(&cluster.authority.issue(&subject, HOUR, Timestamp::now()).unwrap()).unwrap();
    peers.heard_from(2);
    knock(&peers, &node).await.unwrap();
}

#[tokio::test]
async fn a_certificate_that_is_revoked_is_refused_on_an_open_connection() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    knock(&peers, &node).await.unwrap();
    *node.service.membership.lock().unwrap() = Membership::Revoked("ask for another".to_owned());
    check(&knock(&peers, &node).await.unwrap_err(), Refusal::Revoked, "ask for another");
    let reported = peers.removals().borrow()[&2].clone();
    assert_eq!((reported.claimant, reported.refusal), (2, Refusal::Revoked));
    assert!(reported.text.ends_with("as revoked: ask for another"), "{}", reported.text);
}

#[tokio::test]
async fn a_removed_node_learns_that_it_has_to_stop() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    let mut removals = peers.removals();
    let text = "node `1` was removed on Monday; join again with an empty data directory";
    *node.service.membership.lock().unwrap() = Membership::Removed(text.to_owned());
    let error = knock(&peers, &node).await.unwrap_err();
    assert!(matches!(error, PeerError::Removed { target: 2, .. }));
    assert_eq!(error.to_string(), format!("node `2` reports that this node must stop: {text}"));
    let reported = removals.wait_for(|output| !output.is_empty()).await.unwrap()[&2].clone();
    assert_eq!(
        (reported.claimant, reported.refusal, reported.text.as_str()),
        (2, Refusal::Removed, text)
    );

    // A member that answers again has withdrawn its claim.
    *node.service.membership.lock().unwrap() = Membership::Member;
    knock(&peers, &node).await.unwrap();
    assert!(peers.removals().borrow().is_empty());
}

#[tokio::test]
async fn a_clone_learns_that_it_has_to_stop_and_the_original_continues() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let run = |instance: &str| Run { epoch: 4, instance: instance.to_owned() };
    let peers = |instance| run_of(1, &cluster.member(1), run(instance));
    let (original, copy) = (peers("the original"), peers("a copy"));
    knock(&original, &node).await.unwrap();
    let error = knock(&copy, &node).await.unwrap_err();
    assert_eq!(error.to_string(), "node `2` reports that this node must stop: epoch 4");
    let reported = copy.removals().borrow()[&2].clone();
    assert_eq!((reported.claimant, reported.refusal), (2, Refusal::Copy));
    knock(&original, &node).await.unwrap();
    assert!(original.removals().borrow().is_empty());
}

#[tokio::test]
async fn a_node_is_registered_by_another_or_rejected_with_a_reason() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    peers.set_members([(2, node.address().to_string())].into());
    let register = async |peer: &str| {
        let run = Run { epoch: 4, instance: "x".to_owned() };
        let request = RegisterRequest { run, peer: peer.to_owned(), api: String::new() };
        peers.register(2, &request).await
    };
    register("192.0.2.7:9212").await.unwrap();
    let error = register("").await.unwrap_err();
    assert_eq!(error.to_string(), "the request failed on node `2`: there is no leader");
    assert!(peers.removals().borrow().is_empty());
    register("taken").await.unwrap_err();
    let reported = peers.removals().borrow()[&2].clone();
    assert_eq!(
        (reported.refusal, reported.text.as_str()),
        (Refusal::Copy, "the original of 1 runs")
    );
}

#[tokio::test]
async fn a_permanently_removed_node_keeps_no_connection() {
    let cluster = Cluster::new();
    let mut plan = Plan::new(2);
    plan.limits.handshake_timeout = std::time::Duration::from_millis(100);
    plan.limits.handshakes_per_address = 1;
    let node = cluster.node_with(plan, |_, _| Box::pin(std::future::ready(Ok(Vec::new()))));
    *node.service.membership.lock().unwrap() = Membership::Removed("gone".to_owned());
    let (peers, others) = (cluster.peers(1), cluster.peers(3));
    knock(&peers, &node).await.unwrap_err();
    // While connected, it counts against the limit for unauthenticated clients.
    assert!(matches!(knock(&others, &node).await, Err(PeerError::Unreachable { .. })));
    let ended = async {
        while knock(&others, &node)
            .await
            .is_err_and(|error| !matches!(error, PeerError::Removed { .. }))
        {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(HOUR, ended).await.unwrap();
}

#[tokio::test]
async fn an_unknown_node_is_refused_and_may_try_again() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let peers = cluster.peers(1);
    *node.service.membership.lock().unwrap() = Membership::Unknown;
    let text = "node `2` does not recognize node `1` as a member";
    check(&knock(&peers, &node).await.unwrap_err(), Refusal::Unknown, text);
    *node.service.membership.lock().unwrap() = Membership::Member;
    knock(&peers, &node).await.unwrap();
}

#[tokio::test]
async fn an_expired_certificate_is_valid_for_renewal_only() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let material = cluster.member_since(1, Timestamp::now() - HOUR * 3);
    let peers = peers(1, &material, CLUSTER, Timeouts::default());
    let error = knock(&peers, &node).await.unwrap_err();
    assert!(matches!(error, PeerError::Refused { refusal: Refusal::Expired, .. }), "{error}");
    assert!(peers.ping(2, &ping()).await.is_err());
    let request = EnrolRequest { request: "again".to_owned() };
    assert_eq!(peers.enrol(2, &request).await.unwrap().certificate, "for node-1: again");

    // The open connection still uses the old certificate; the next one uses the new one.
    let subject = Subject::member("node-1", 1, &[], &[]).unwrap();
    let renewed = cluster.authority.issue(&subject, HOUR, Timestamp::now()).unwrap();
    material.reload(&renewed).unwrap();
    knock(&peers, &node).await.unwrap_err();
    knock(&peers, &node).await.unwrap();
}

#[tokio::test]
async fn a_message_that_is_too_large_is_refused() {
    let cluster = Cluster::new();
    let limits = Limits { message_bytes: 1000, ..Limits::default() };
    let node = cluster
        .node_with(Plan { limits, ..Plan::new(2) }, |_, rpc| Box::pin(async move { Ok(rpc.body) }));
    let peers = cluster.peers(1);
    let large = call(&peers, 2, node.address(), RpcKind::Propose, vec![0; 1001]).await;
    let text = "the message is larger than 1000 bytes";
    check(&large.unwrap_err(), Refusal::Message, text);
    call(&peers, 2, node.address(), RpcKind::Propose, vec![0; 1000]).await.unwrap();
}

/// Sends what no node of this version would: another version, an unknown path and garbage.
#[tokio::test]
async fn unsupported_versions_and_unknown_paths_are_refused() {
    let cluster = Cluster::new();
    let node = cluster.node(2);
    let (tls, _) = smr_peer::tls(&cluster.member(1)).unwrap();
    let mut config = tls(2).unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let stream = tokio::net::TcpStream::connect(node.address()).await.unwrap();
    let name = ServerName::try_from("127.0.0.1").unwrap();
    let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
    let stream = TokioIo::new(connector.connect(name, stream).await.unwrap());
    let (sender, connection) =
        hyper::client::conn::http2::handshake(TokioExecutor::new(), stream).await.unwrap();
    tokio::spawn(connection);
    let ask = |version: &'static str, path: &'static str| {
        let mut sender = sender.clone();
        async move {
            let request = Request::post(format!("https://node{path}"))
                .header("smr-protocol", version)
                .header("smr-cluster", CLUSTER)
                .header("smr-node", "1")
                .header("smr-target", "2")
                .body(Empty::<bytes::Bytes>::new())
                .unwrap();
            let response = sender.send_request(request).await.unwrap();
            let status = response.status().as_u16();
            let text = response.into_body().collect().await.unwrap().to_bytes();
            (status, String::from_utf8(text.to_vec()).unwrap())
        }
    };
    let previous = smr_model::PREVIOUS_LEVEL;
    for (version, stored, is_admitted) in [
        ("1.0", Some(previous - 1), false),
        ("1.7", Some(previous), false),
        ("1.999", Some(previous - 1), true),
        ("1.0", Some(previous), true),
        ("1.0", Some(previous + 1), true),
        ("1.0", None, true),
    ] {
        *node.service.stored_level.lock().unwrap() = stored;
        let (status, text) = ask(version, "/peer/v1/alive").await;
        assert_eq!(status, if is_admitted { 200 } else { 505 }, "{version} {stored:?}");
        assert_eq!(text.contains("is older than smr"), !is_admitted, "{text}");
    }
    let level = smr_peer::PROTOCOL.1;
    for version in ["2.0", "0.9", "", "new"] {
        let (status, text) = ask(version, "/peer/v1/alive").await;
        assert_eq!(status, 505);
        assert_eq!(
            text,
            format!(
                "node `2` uses peer protocol version 1.{level} and does not support version \
                 `{version}`; upgrade the older node"
            )
        );
    }
    for path in ["/", "/peer/v1/raft/nonsense", "/peer/v2/ping", "/apis"] {
        let text = format!("unknown peer API path `{path}`; upgrade the older node");
        assert_eq!(ask("1.0", path).await, (404, text));
    }
    assert_eq!(ask("1.0", "/peer/v1/ping").await.0, 400);
    assert_eq!(ask("1.0", "/peer/v1/probe/x").await.0, 400);
    assert_eq!(ask("1.0", "/api/v1/ps").await, (404, "this node has no control API".to_owned()));
}

#[track_caller]
fn check(error: &PeerError, expected: Refusal, expected_text: &str) {
    let PeerError::Refused { refusal, text, .. } = error else {
        panic!("not refused, but: {}", error.report());
    };
    assert_eq!((*refusal, text.as_str()), (expected, expected_text));
}
