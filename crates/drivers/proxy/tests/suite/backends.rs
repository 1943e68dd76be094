//! Balancing, pooling, retries, and changes of the backends.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst},
    },
};

use http::Request;
use smr_proxy::{BackendProtocol, BasicAuth, Route};
use tokio::net::TcpStream;

use crate::support::*;

/// Returns a backend that closes each connection after reading a request, and counts them.
async fn crashing() -> (SocketAddr, Arc<AtomicUsize>) {
    let (listener, address) = listen().await;
    let count = Arc::new(AtomicUsize::new(0));
    let requests = Arc::clone(&count);
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            read_head(&mut stream).await;
            requests.fetch_add(1, SeqCst);
        }
    });
    (address, count)
}

/// Returns a client whose request has reached the proxy: hyper reads it with the previous request.
async fn waiting_client(running: &Running) -> TcpStream {
    let mut client = running.raw(&format!("GET / HTTP/1.1\r\nhost: unknown\r\n\r\n{GET}")).await;
    read_until(&mut client, "</html>\n").await;
    client
}

#[tokio::test]
async fn connections_are_reused_across_clients_and_tables() {
    let web = route("shop.test", &[echo("web").await]);
    for web in [web.clone(), Route { protocol: BackendProtocol::H2c, ..web }] {
        let running = start(vec![web.clone()]).await;
        let first = running.ask(get("shop.test", "/")).await;
        running.proxy.set_routes(vec![route("other.test", &[]), web.clone()]);
        let second = running.ask(get("shop.test", "/")).await;
        assert_eq!(first.header("seen-peer"), second.header("seen-peer"));
        assert_eq!(
            second.header("seen-line").ends_with("HTTP/2.0"),
            web.protocol == BackendProtocol::H2c
        );
    }
}

#[tokio::test]
async fn the_less_busy_backend_gets_the_request() {
    let (listener, busy) = listen().await;
    let running = start(vec![route("shop.test", &[busy])]).await;
    let _client = running.raw(GET).await;
    let mut held = accept(&listener).await;
    read_head(&mut held).await;
    running.proxy.set_routes(vec![route("shop.test", &[busy, echo("idle").await])]);
    for _ in 0..20 {
        assert_eq!(running.ask(get("shop.test", "/")).await.header("backend"), "idle");
    }
}

#[tokio::test]
async fn a_post_moves_on_from_backends_that_refuse_or_ignore_connections() {
    let (_socket, refuses) = refusing();
    // With a full accept queue, the kernel drops further SYNs.
    let (socket, ignores) = refusing();
    let _listener = socket.listen(0).unwrap();
    let _queued = TcpStream::connect(ignores).await.unwrap();
    let routes = vec![route("shop.test", &[refuses, ignores, echo("web").await])];
    let running = start_with(routes, |it| it.limits.connect_timeout = SHORT).await;
    for _ in 0..20 {
        let sent = running.send(get("shop.test", "/").method("POST"), full("order"));
        answer(sent).await.assert(200, "order");
    }
}

#[tokio::test]
async fn only_safe_requests_without_a_body_are_repeated() {
    for (method, body, attempts) in [("GET", "", 3), ("GET", "x", 1), ("POST", "", 1)] {
        let (address, count) = crashing().await;
        let running = start(vec![route("shop.test", &[address])]).await;
        let sent = running.send(get("shop.test", "/").method(method), full(body));
        answer(sent).await.assert(502, "closed the connection");
        assert_eq!(count.load(SeqCst), attempts, "{method} {body}");
    }
}

#[tokio::test]
async fn a_repeated_request_goes_to_another_backend() {
    let running = start(vec![route("shop.test", &[crashing().await.0, echo("web").await])]).await;
    for _ in 0..40 {
        let seen = running.ask(get("shop.test", "/a").header("accept", "b")).await;
        assert_eq!(
            (seen.header("seen-line"), seen.header("seen-accept")),
            ("GET /a HTTP/1.1", "b")
        );
    }
}

#[tokio::test]
async fn a_post_does_not_use_a_connection_that_the_backend_closed() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    for _ in 0..2 {
        let sent = running.send(get("shop.test", "/").method("POST"), full("order"));
        let mut backend = accept(&listener).await;
        read_until(&mut backend, "order").await;
        write(&mut backend, OK).await;
        answer(sent).await.assert(200, "ok");
        tokio::io::AsyncWriteExt::shutdown(&mut backend).await.unwrap();
        read_rest(&mut backend).await;
    }
}

#[tokio::test]
async fn a_request_waits_for_a_replica_and_for_it_to_listen() {
    let running = start(vec![route("shop.test", &[])]).await;
    let mut client = waiting_client(&running).await;
    let (socket, address) = refusing();
    running.proxy.set_routes(vec![route("shop.test", &[address])]);
    // This round trip lets the waiting request make its first attempt.
    running.ask(get("unknown", "/")).await;
    serve_echo(socket.listen(8).unwrap(), "late");
    assert!(read_head(&mut client).await.contains("backend: late"));
}

#[tokio::test]
async fn a_waiting_request_follows_its_route_to_a_renamed_service() {
    let running = start(vec![route("shop.test", &[])]).await;
    let mut client = waiting_client(&running).await;
    let object = "containers/shop/api".to_owned();
    running.proxy.set_routes(vec![Route { object, ..route("shop.test", &[echo("api").await]) }]);
    assert!(read_head(&mut client).await.contains("backend: api"));
}

#[tokio::test]
async fn a_waiting_request_does_not_get_past_a_new_password() {
    let running = start(vec![route("shop.test", &[])]).await;
    let mut client = waiting_client(&running).await;
    let auth =
        Some(BasicAuth { user: "ann".into(), password: "secret".into(), ..BasicAuth::default() });
    running.proxy.set_routes(vec![Route { auth, ..route("shop.test", &[echo("web").await]) }]);
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 503"));
}

#[tokio::test]
async fn without_a_backend_the_operator_is_told_why_once() {
    let (_socket, address) = refusing();
    let routes = vec![route("none.test", &[]), route("refuses.test", &[address])];
    let running = start_with(routes, |it| it.limits.backend_wait = SHORT).await;
    running.assert_unavailable("none.test", "no replica is ready").await;
    running.ask(get("none.test", "/")).await.assert(503, "");
    running.assert_unavailable("refuses.test", "refuses connections").await;
}

#[tokio::test]
async fn a_removed_backend_finishes_its_requests_and_loses_its_connections() {
    let (listener, old) = listen().await;
    let running = start(vec![route("shop.test", &[old])]).await;
    let slow = running.send(get("shop.test", "/"), full(""));
    let mut busy = accept(&listener).await;
    read_head(&mut busy).await;
    let quick = running.send(get("shop.test", "/"), full(""));
    let mut idle = accept(&listener).await;
    read_head(&mut idle).await;
    write(&mut idle, OK).await;
    answer(quick).await.assert(200, "ok");

    running.proxy.set_routes(vec![route("shop.test", &[echo("new").await])]);
    assert_eq!(read_rest(&mut idle).await, "");
    assert_eq!(running.ask(get("shop.test", "/")).await.header("backend"), "new");
    write(&mut busy, OK).await;
    answer(slow).await.assert(200, "ok");
    assert_eq!(read_rest(&mut busy).await, "");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_request_is_lost_while_backends_are_replaced() {
    let backends = [echo("a").await, echo("b").await, echo("c").await];
    let running = start(vec![route("shop.test", &backends[..1])]).await;
    let is_done = Arc::new(AtomicBool::new(false));
    let mut clients = Vec::new();
    for _ in 0..8 {
        let (mut sender, is_done) = (running.http2().await, Arc::clone(&is_done));
        clients.push(tokio::spawn(async move {
            while !is_done.load(SeqCst) {
                let request = Request::post("http://shop.test/").body(full("order")).unwrap();
                read(soon(sender.send_request(request)).await.unwrap()).await.assert(200, "order");
            }
        }));
    }
    for round in 0..120 {
        let web = route("shop.test", &[backends[round % 3]]);
        let protocol = if round % 2 == 0 { BackendProtocol::H2c } else { BackendProtocol::Http };
        running.proxy.set_routes(vec![Route { protocol, ..web }]);
        let seen = running.ask(get("shop.test", "/")).await;
        assert_eq!(seen.header("backend"), ["a", "b", "c"][round % 3]);
    }
    is_done.store(true, SeqCst);
    for client in clients {
        client.await.unwrap();
    }
}

#[tokio::test]
async fn a_sticky_cookie_works_on_every_node_until_its_replica_is_removed() {
    let backends = [echo("0").await, echo("1").await];
    let sticky = |backends| vec![Route { is_sticky: true, ..route("shop.test", backends) }];
    let (one, other) = (start(sticky(&backends)).await, start(sticky(&backends)).await);
    let first = one.ask(get("shop.test", "/")).await;
    let cookie = first.header("set-cookie").split(';').next().unwrap();
    let request = || get("shop.test", "/").header("cookie", format!("a=1; {cookie}"));
    let mut seen = BTreeSet::new();
    for _ in 0..40 {
        let again = other.ask(request()).await;
        assert_eq!(
            (again.header("backend"), again.header("set-cookie")),
            (first.header("backend"), "")
        );
        seen.insert(other.ask(get("shop.test", "/")).await.header("backend").to_owned());
    }
    assert_eq!(seen.len(), 2);

    let remaining = usize::from(first.header("backend") == "0");
    other.proxy.set_routes(sticky(&backends[remaining..=remaining]));
    let moved = other.ask(request()).await;
    assert_eq!(moved.header("backend"), remaining.to_string());
    assert!(moved.header("set-cookie").starts_with("smr_replica="));
}

fn staff() -> Option<BasicAuth> {
    Some(BasicAuth { user: "ann".into(), password: "secret".into(), ..BasicAuth::default() })
}

#[tokio::test]
async fn requests_reach_both_releases_of_a_route_and_no_other_object() {
    let old = route("shop.test", &[echo("old").await]);
    let new = route("shop.test", &[echo("new").await]);
    let other = Route { object: "other".into(), ..route("shop.test", &[echo("other").await]) };
    let running = start(vec![old, new, other]).await;

    let mut reached = BTreeSet::new();
    for _ in 0..50 {
        reached.insert(running.ask(get("shop.test", "/")).await.header("backend").to_owned());
    }
    assert_eq!(Vec::from_iter(reached), ["new", "old"]);
}

#[tokio::test]
async fn a_waiting_request_does_not_pass_a_path_that_has_become_protected() {
    let running = start(vec![route("shop.test", &[])]).await;
    let requests =
        "GET / HTTP/1.1\r\nhost: unknown\r\n\r\nGET /admin HTTP/1.1\r\nhost: shop.test\r\n\r\n";
    let mut client = running.raw(requests).await;
    read_until(&mut client, "</html>\n").await;
    let web = route("shop.test", &[echo("old").await]);
    let admin = Route { path: "/admin".into(), auth: staff(), ..web.clone() };
    running.proxy.set_routes(vec![web, admin]);
    let head = read_head(&mut client).await;
    assert!(!head.contains(" 200 "), "{head}");
}
