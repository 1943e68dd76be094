//! Requests in flight at a replica that leaves, or whose node is lost.

use std::net::SocketAddr;

use futures_util::{FutureExt as _, poll};
use smr_proxy::Outage;
use tokio::net::{TcpListener, TcpStream};

use crate::{
    streams::{UPGRADE, accept_upgrade},
    support::*,
};

const POST: &str = "POST / HTTP/1.1\r\nhost: shop.test\r\ncontent-length: 0\r\n\r\n";
const CHUNKED: &str = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n";

/// Sends a request, and returns the client's and the backend's connection once it has arrived.
async fn begin(running: &Running, listener: &TcpListener, request: &str) -> (TcpStream, TcpStream) {
    let client = running.raw(request).await;
    let mut backend = accept(listener).await;
    read_head(&mut backend).await;
    (client, backend)
}

fn abandon(running: &Running, address: SocketAddr, outage: Outage) {
    running.proxy.abandon_replicas(|it| (it == address).then_some(outage));
}

#[tokio::test]
async fn a_get_leaves_an_unreachable_node_and_a_post_waits_for_it() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let (mut reader, _silent) = begin(&running, &listener, GET).await;
    let (mut writer, mut backend) = begin(&running, &listener, POST).await;
    running.proxy.set_routes(vec![route("shop.test", &[echo("other").await])]);
    abandon(&running, address, Outage::Unreachable);
    assert!(read_head(&mut reader).await.contains("backend: other"));
    write(&mut backend, OK).await;
    assert!(read_until(&mut writer, "\r\n\r\nok").await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn posts_streams_and_websockets_end_with_their_node() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let (mut writer, _silent) = begin(&running, &listener, POST).await;
    let (mut stream, mut streaming) = begin(&running, &listener, GET).await;
    write(&mut streaming, CHUNKED).await;
    read_head(&mut stream).await;
    let mut websocket = running.raw(UPGRADE).await;
    let _upgraded = accept_upgrade(&listener).await;
    read_until(&mut websocket, "hello").await;

    running.proxy.set_routes(vec![route("shop.test", &[echo("other").await])]);
    abandon(&running, address, Outage::Lost);
    assert!(read_head(&mut writer).await.starts_with("HTTP/1.1 502"));
    assert_eq!(read_rest(&mut stream).await, "", "the stream must not look complete");
    assert_eq!(read_rest(&mut websocket).await, "");
}

#[tokio::test]
async fn a_leaving_replica_is_awaited_to_the_end_of_a_response() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let (mut client, mut backend) = begin(&running, &listener, POST).await;
    running.proxy.set_routes(Vec::new());
    assert!(running.proxy.wait_for_requests("another").now_or_never().is_some());
    let id = format!("web-{address}");
    let mut ended = std::pin::pin!(running.proxy.wait_for_requests(&id));
    assert!(poll!(&mut ended).is_pending());
    write(&mut backend, OK.trim_end_matches('k')).await;
    read_head(&mut client).await;
    assert!(poll!(&mut ended).is_pending());
    write(&mut backend, "k").await;
    soon(ended).await;
}

#[tokio::test]
async fn streams_and_websockets_do_not_hold_a_leaving_replica() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let events = GET.replace("\r\n\r\n", "\r\naccept: text/event-stream\r\n\r\n");
    let _without_first_event = begin(&running, &listener, &events).await;
    let (mut stream, mut streaming) = begin(&running, &listener, GET).await;
    write(&mut streaming, CHUNKED).await;
    read_head(&mut stream).await;
    let mut websocket = running.raw(UPGRADE).await;
    let _upgraded = accept_upgrade(&listener).await;
    read_until(&mut websocket, "hello").await;
    running.proxy.set_routes(Vec::new());
    assert!(running.proxy.wait_for_requests(&format!("web-{address}")).now_or_never().is_some());
}

#[tokio::test]
async fn leaving_a_stalled_body_counts_as_a_failure_unless_it_is_a_stream() {
    for (framing, failed) in
        [("content-length: 9\r\n\r\nab", 1), ("transfer-encoding: chunked\r\n\r\n2\r\nab\r\n", 0)]
    {
        let (listener, address) = listen().await;
        let running = start(vec![route("shop.test", &[address])]).await;
        let mut client = running.raw(GET).await;
        let mut backend = accept(&listener).await;
        read_head(&mut backend).await;
        write(&mut backend, &format!("HTTP/1.1 200 OK\r\n{framing}")).await;
        read_head(&mut client).await;
        read_until(&mut client, "ab").await;

        tokio::time::pause();
        tokio::time::advance(std::time::Duration::from_secs(3)).await;
        tokio::time::resume();
        drop(client);
        read_rest(&mut backend).await;

        let outcomes = running.proxy.take_outcomes().remove(0);
        assert_eq!((outcomes.failed, outcomes.served), (failed, 1 - failed), "{framing}");
    }
}

#[tokio::test]
async fn a_probe_requests_the_first_page_and_is_not_counted() {
    let (listener, address) = listen().await;
    let site = route("shop.test", &[address]);
    let (object, name) = (site.object.clone(), format!("{}{}", site.host, site.path));
    let running = start(vec![site]).await;

    for (status, fails) in [(500, true), (404, false)] {
        let backend = async {
            let mut backend = accept(&listener).await;
            assert!(read_head(&mut backend).await.starts_with("GET / HTTP/1.1"));
            let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n");
            write(&mut backend, &response).await;
        };
        assert_eq!(tokio::join!(running.proxy.probe_fails(&object, &name), backend).0, fails);
    }
    assert_eq!(running.proxy.take_outcomes(), []);
}
