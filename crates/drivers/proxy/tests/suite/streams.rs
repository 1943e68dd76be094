//! Streamed bodies, gRPC, upgrades, and what happens to them at shutdown.

use http::{HeaderMap, Request, Response};
use http_body_util::BodyExt as _;
use hyper::body::Frame;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{TcpListener, TcpStream},
};

use crate::support::*;

pub(crate) const UPGRADE: &str =
    "GET / HTTP/1.1\r\nhost: shop.test\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";
const SWITCH: &str = "HTTP/1.1 101 Switching\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n";

/// Accepts an upgrade, and sends `hello` in the same segment.
pub(crate) async fn accept_upgrade(listener: &TcpListener) -> TcpStream {
    let mut backend = accept(listener).await;
    let head = read_head(&mut backend).await;
    assert!(head.contains("upgrade: websocket") && head.contains("connection: Upgrade"), "{head}");
    write(&mut backend, &format!("{SWITCH}hello")).await;
    backend
}

#[tokio::test]
async fn bodies_pass_in_both_directions_before_they_end() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let head = "POST / HTTP/1.1\r\nhost: shop.test\r\ntransfer-encoding: chunked\r\n\r\n";
    let mut client = running.raw(&format!("{head}4\r\nping\r\n")).await;
    let mut backend = accept(&listener).await;
    read_until(&mut backend, "ping\r\n").await;
    write(&mut backend, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n").await;
    read_head(&mut client).await;
    write(&mut backend, "4\r\npong\r\n").await;
    read_until(&mut client, "pong\r\n").await;
    write(&mut client, "0\r\n\r\n").await;
    read_until(&mut backend, "0\r\n\r\n").await;

    // The backend learns at once that nobody reads its stream any more.
    drop(client);
    assert_eq!(read_rest(&mut backend).await, "");
}

#[tokio::test]
async fn a_truncated_body_does_not_look_complete() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let mut client = running.raw(GET).await;
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n4\r\npart\r\n").await;
    read_until(&mut client, "part\r\n").await;
    drop(backend);
    assert_eq!(read_rest(&mut client).await, "");

    let (frames, body) = channel();
    frames.send(Frame::data("part".into())).unwrap();
    let mut sender = running.http2().await;
    let response = sender.send_request(Request::post("http://shop.test/").body(body).unwrap());
    let mut backend = accept(&listener).await;
    read_until(&mut backend, "part\r\n").await;
    drop(response);
    assert_eq!(read_rest(&mut backend).await, "");
}

#[tokio::test]
async fn grpc_streams_over_http2_with_trailers() {
    let (listener, address) = listen().await;
    serve(listener, |request, _| async move {
        assert_eq!(request.version(), http::Version::HTTP_2);
        assert_eq!(request.headers()["te"], "trailers");
        assert_eq!(request.uri(), "http://shop.test/shop.Orders/Watch");
        Response::new(request.into_body().map_err(|error| panic!("{error}")).boxed())
    });
    let running = start(vec![route("shop.test", &[address])]).await;
    let (frames, body) = channel();
    let request = Request::post("http://shop.test/shop.Orders/Watch")
        .header("content-type", "application/grpc")
        .header("te", "trailers");
    let response = running.http2().await.send_request(request.body(body).unwrap());
    let mut body = soon(response).await.unwrap().into_body();
    for message in ["one", "two"] {
        frames.send(Frame::data(message.into())).unwrap();
        assert_eq!(soon(body.frame()).await.unwrap().unwrap().into_data().unwrap(), message);
    }
    let trailers = HeaderMap::from_iter([("grpc-status".parse().unwrap(), 5.into())]);
    frames.send(Frame::trailers(trailers.clone())).unwrap();
    assert_eq!(soon(body.collect()).await.unwrap().trailers(), Some(&trailers));
}

#[tokio::test]
async fn long_http2_streams_do_not_block_further_requests() {
    let (listener, address) = listen().await;
    serve(listener, |request, _| async move {
        Response::new(request.into_body().map_err(|error| panic!("{error}")).boxed())
    });
    let web = smr_proxy::Route {
        protocol: smr_proxy::BackendProtocol::H2c,
        ..route("shop.test", &[address])
    };
    let running = start(vec![web]).await;
    let mut open = Vec::new();
    // The backend allows 200 streams on a connection.
    for _ in 0..3 {
        let mut sender = running.http2().await;
        for _ in 0..70 {
            let (frames, body) = channel();
            let request = Request::post("http://shop.test/").body(body).unwrap();
            open.push((frames, soon(sender.send_request(request)).await.unwrap()));
        }
    }
    assert!(open.iter().all(|(_, response)| response.status() == 200));
}

#[tokio::test]
async fn a_websocket_outlives_its_route_and_carries_bulk_data() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let mut client = running.raw(UPGRADE).await;
    let mut backend = accept_upgrade(&listener).await;
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 101"));
    assert_eq!(read_until(&mut client, "hello").await, "hello");
    running.proxy.set_routes(Vec::new());

    let sent: Vec<u8> = (0..251).cycle().take(8 << 20).collect();
    let mut received = Vec::new();
    let sending = async {
        client.write_all(&sent).await.unwrap();
        client.shutdown().await.unwrap();
    };
    soon(async { tokio::join!(sending, backend.read_to_end(&mut received)).1.unwrap() }).await;
    assert!(received == sent);
    write(&mut backend, "bye").await;
    drop(backend);
    assert_eq!(read_rest(&mut client).await, "bye");
}

#[tokio::test]
async fn a_backend_cannot_switch_to_a_protocol_that_was_not_forwarded() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let mut client = running.raw(&UPGRADE.replace("websocket", "h2c")).await;
    let mut backend = accept(&listener).await;
    assert!(!read_head(&mut backend).await.contains("h2c"));
    write(&mut backend, SWITCH).await;
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 502"));
}

#[tokio::test]
async fn shutdown_closes_idle_connections_and_lets_requests_finish() {
    let (listener, address) = listen().await;
    let routes = vec![route("shop.test", &[address]), route("echo.test", &[echo("web").await])];
    let running = start(routes).await;
    let mut silent = running.raw("").await;
    let mut idle = running.raw(&GET.replace("shop", "echo")).await;
    read_head(&mut idle).await;
    let mut http1 = running.raw(GET).await;
    let mut first = accept(&listener).await;
    let mut sender = running.http2().await;
    let http2 = sender.send_request(Request::get("http://shop.test/").body(full("")).unwrap());
    let mut second = accept(&listener).await;

    running.shutdown.cancel();
    assert_eq!(read_rest(&mut idle).await + &read_rest(&mut silent).await, "");
    assert!(!running.task.is_finished());
    for backend in [&mut first, &mut second] {
        read_head(backend).await;
        write(backend, OK).await;
    }
    let response = read_rest(&mut http1).await;
    assert!(response.contains("connection: close") && response.ends_with("ok"), "{response}");
    read(soon(http2).await.unwrap()).await.assert(200, "ok");
    soon(running.task).await.unwrap();
}

#[tokio::test]
async fn shutdown_ends_streams_after_the_grace_period() {
    let (listener, address) = listen().await;
    let routes = vec![route("shop.test", &[address])];
    let running = start_with(routes, |it| it.limits.shutdown_grace = SHORT).await;
    let mut client = running.raw(UPGRADE).await;
    let mut websocket = accept_upgrade(&listener).await;
    read_until(&mut client, "hello").await;
    let mut sender = running.http2().await;
    let _pending = sender.send_request(Request::get("http://shop.test/").body(full("")).unwrap());
    let mut request = accept(&listener).await;
    read_head(&mut request).await;

    running.shutdown.cancel();
    soon(running.task).await.unwrap();
    for stream in [&mut client, &mut websocket, &mut request] {
        assert_eq!(read_rest(stream).await, "");
    }
}
