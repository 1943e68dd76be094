//! Limits of size, count and time.

use std::time::Duration;

use http::Request;
use hyper::{body::Frame, client::conn::http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use smr_proxy::{BackendProtocol, Challenges, Route};
use tokio::{io::AsyncWriteExt as _, net::TcpSocket};

use crate::{
    streams::{UPGRADE, accept_upgrade},
    support::*,
};

#[tokio::test]
async fn a_body_over_the_limit_is_refused_with_or_without_a_length() {
    let web = Route { max_body: Some(5), ..route("shop.test", &[echo("web").await]) };
    for web in [web.clone(), Route { protocol: BackendProtocol::H2c, ..web }] {
        let running = start(vec![web]).await;
        let post = || get("shop.test", "/").method("POST");
        answer(running.send(post(), full("12345"))).await.assert(200, "12345");
        answer(running.send(post(), full("123456"))).await.assert(413, "limit");
        let (frames, body) = channel();
        for part in ["123", "456"] {
            frames.send(Frame::data(part.into())).unwrap();
        }
        answer(running.send(post(), body)).await.assert(413, "limit");
    }
}

#[tokio::test]
async fn a_client_that_reads_only_after_its_upload_sees_the_refusal() {
    let running = start(vec![Route { max_body: Some(5), ..route("shop.test", &[]) }]).await;
    let body = vec![0; 16 << 20];
    let head =
        format!("PUT / HTTP/1.1\r\nhost: shop.test\r\ncontent-length: {}\r\n\r\n", body.len());
    let mut client = running.raw(&head).await;
    soon(client.write_all(&body)).await.unwrap();
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 413"));
}

#[tokio::test]
async fn the_timeout_blames_the_side_that_is_silent() {
    let (_listener, address) = listen().await;
    let running =
        start(vec![Route { timeout: Some(SHORT), ..route("shop.test", &[address]) }]).await;
    running.ask(get("shop.test", "/")).await.assert(504, "did not respond");
    let post = || get("shop.test", "/").method("POST");
    answer(running.send(post(), full("all"))).await.assert(504, "did not respond");
    let (_frames, body) = channel();
    answer(running.send(post(), body)).await.assert(408, "did not arrive");
}

/// Moves the clock forward without waiting.
pub(crate) async fn skip(seconds: u64) {
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(seconds)).await;
    tokio::time::resume();
}

#[tokio::test]
async fn no_timeout_ends_a_progressing_upload_a_stream_or_a_websocket() {
    let (listener, address) = listen().await;
    let running = start_with(vec![route("shop.test", &[address])], |it| {
        it.limits = smr_proxy::Limits::default();
    })
    .await;
    let mut websocket = running.raw(UPGRADE).await;
    let mut upgraded = accept_upgrade(&listener).await;
    read_until(&mut websocket, "hello").await;
    let mut client =
        running.raw("PUT / HTTP/1.1\r\nhost: shop.test\r\ncontent-length: 4\r\n\r\n").await;
    let mut backend = accept(&listener).await;
    for part in ["1", "2", "3", "4"] {
        skip(30).await;
        write(&mut client, part).await;
        read_until(&mut backend, &format!("{}{part}", if part == "1" { "\r\n\r\n" } else { "" }))
            .await;
    }
    write(&mut backend, "HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\n").await;
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 200"));
    for _ in 0..3 {
        skip(3600).await;
    }
    write(&mut backend, "late").await;
    read_until(&mut client, "late").await;
    write(&mut upgraded, "late").await;
    read_until(&mut websocket, "late").await;
}

#[tokio::test]
async fn unused_connections_to_a_backend_are_closed() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let sent = running.send(get("shop.test", "/"), full(""));
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, OK).await;
    answer(sent).await.assert(200, "ok");
    skip(31).await;
    assert_eq!(read_rest(&mut backend).await, "");
}

#[tokio::test]
async fn large_headers_and_unknown_codings_are_refused() {
    let running = start(vec![route("shop.test", &[echo("web").await])]).await;
    let with = |size| get("shop.test", "/").header("large", "x".repeat(size));
    assert_eq!(running.ask(with(60_000)).await.status, 200);
    assert_eq!(running.ask(with(66_000)).await.status, 431);
    let head = "PUT / HTTP/1.1\r\nhost: shop.test\r\ntransfer-encoding: gzip, chunked\r\n\r\n";
    assert!(read_head(&mut running.raw(head).await).await.starts_with("HTTP/1.1 501"));
}

#[tokio::test]
async fn clients_that_do_not_finish_their_headers_are_disconnected() {
    let routes = vec![route("shop.test", &[echo("web").await])];
    let running = start_with(routes, |it| it.limits.header_timeout = Duration::from_secs(1)).await;
    let silent = running.raw("").await;
    let handshake = tokio::net::TcpStream::connect(running.https).await.unwrap();
    let first = running.raw("GET / HTTP/1.1\r\n").await;
    let (mut idle, mut second) = (running.raw(GET).await, running.raw(GET).await);
    read_head(&mut idle).await;
    read_head(&mut second).await;
    write(&mut second, "GET / HTTP/1.1\r\n").await;
    for mut stream in [silent, handshake, first, second] {
        assert_eq!(read_rest(&mut stream).await, "");
    }
    write(&mut idle, GET).await;
    assert!(read_head(&mut idle).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn idle_clients_are_disconnected() {
    let running = start_with(Vec::new(), |it| it.limits.idle_timeout = SHORT).await;
    assert!(read_rest(&mut running.raw(GET).await).await.starts_with("HTTP/1.1 404"));
    // This HTTP/2 client does not even acknowledge GOAWAY.
    read_rest(&mut running.raw("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0").await).await;
}

#[tokio::test]
async fn connections_are_limited_for_each_client_and_in_total() {
    let running = start_with(Vec::new(), |it| {
        it.limits.max_connections = 2;
        it.limits.max_connections_per_client = 1;
    })
    .await;
    let connect = async |last: u8| {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, last], 0).into()).unwrap();
        socket.connect(running.http).await.unwrap()
    };
    let mut first = connect(2).await;
    let refused = async |last| {
        let mut stream = connect(last).await;
        write(&mut stream, GET).await;
        read_rest(&mut stream).await
    };
    assert!(refused(2).await.starts_with("HTTP/1.1 429"));
    let mut second = connect(3).await;
    assert!(refused(4).await.starts_with("HTTP/1.1 503"));
    for stream in [&mut first, &mut second] {
        write(stream, "GET / HTTP/1.0\r\nhost: a\r\n\r\n").await;
        assert!(read_rest(stream).await.contains("404"));
    }
    let mut again = connect(2).await;
    write(&mut again, GET).await;
    assert!(read_head(&mut again).await.contains("404"));
}

#[tokio::test]
async fn http2_streams_count_against_the_limit_of_a_client() {
    let (listener, address) = listen().await;
    let routes = vec![route("shop.test", &[address])];
    let running = start_with(routes, |it| it.limits.max_connections_per_client = 1).await;
    let mut sender = running.http2().await;
    let held = sender.send_request(Request::get("http://shop.test/").body(full("")).unwrap());
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    ask_http2(&mut sender, Request::get("http://other.test/")).await.assert(429, "Too many");
    write(&mut backend, OK).await;
    read(soon(held).await.unwrap()).await.assert(200, "ok");
    ask_http2(&mut sender, Request::get("http://other.test/")).await.assert(404, "no site");
}

/// Returns an HTTP/2 client whose flow-control window admits no response data.
async fn with_closed_window(running: &Running) -> http2::SendRequest<Body> {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 2], 0).into()).unwrap();
    let stream = TokioIo::new(socket.connect(running.http).await.unwrap());
    let mut builder = http2::Builder::new(TokioExecutor::new());
    let (sender, driver) = builder.initial_stream_window_size(0).handshake(stream).await.unwrap();
    tokio::spawn(driver);
    sender
}

#[tokio::test]
async fn rejected_requests_do_not_count_against_other_clients() {
    let running = start_with(Vec::new(), |it| {
        it.limits.max_connections = 2;
        it.limits.max_connections_per_client = 1;
    })
    .await;
    let mut sender = with_closed_window(&running).await;
    let mut unread = Vec::new();
    for status in [404, 429, 429] {
        let request = Request::get("http://shop.test/").body(full("")).unwrap();
        let response = soon(sender.send_request(request)).await.unwrap();
        assert_eq!(response.status(), status);
        unread.push(response);
    }
    running.ask(get("shop.test", "/")).await.assert(404, "no site");
}

#[tokio::test]
async fn a_challenge_is_answered_at_the_total_limit_of_requests() {
    let running = start_with(Vec::new(), |it| it.limits.max_connections = 1).await;
    let http = [("token".into(), "answer".into())].into();
    running.proxy.set_challenges(Challenges { http, ..Challenges::default() });
    let mut sender = with_closed_window(&running).await;
    let mut unread = Vec::new();
    for (path, status) in [("/", 404), ("/", 503), ("/.well-known/acme-challenge/token", 200)] {
        let request = Request::get(format!("http://shop.test{path}")).body(full("")).unwrap();
        let response = soon(sender.send_request(request)).await.unwrap();
        assert_eq!(response.status(), status);
        unread.push(response);
    }
}

#[tokio::test]
async fn a_client_that_accepts_no_data_is_disconnected() {
    let (listener, address) = listen().await;
    let routes = vec![route("shop.test", &[address])];
    let running = start_with(routes, |it| it.limits.send_timeout = SHORT).await;
    let head = "HTTP/1.1 200 OK\r\ncontent-length: 1000000000000\r\n\r\nstart";

    let mut sender = with_closed_window(&running).await;
    let _unread = sender.send_request(Request::get("http://shop.test/").body(full("")).unwrap());
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, head).await;
    assert_eq!(read_rest(&mut backend).await, "");

    let _client = running.raw(GET).await;
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, head).await;
    let data = vec![0; 1 << 16];
    soon(async { while backend.write_all(&data).await.is_ok() {} }).await;
}

#[tokio::test]
async fn a_stream_with_a_silent_backend_outlasts_the_send_timeout() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let head = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\nearly";
    let mut client = running.raw(GET).await;
    let mut first = accept(&listener).await;
    let mut sender = running.http2().await;
    let sent = sender.send_request(Request::get("http://shop.test/").body(full("")).unwrap());
    let mut second = accept(&listener).await;
    for backend in [&mut first, &mut second] {
        read_head(backend).await;
        write(backend, head).await;
    }
    read_until(&mut client, "early").await;
    let mut response = soon(sent).await.unwrap();
    soon(http_body_util::BodyExt::frame(response.body_mut())).await.unwrap().unwrap();
    for _ in 0..3 {
        skip(100).await;
    }
    for backend in [&mut first, &mut second] {
        write(backend, "late").await;
    }
    read_until(&mut client, "late").await;
    read(response).await.assert(200, "late");
}
