//! Behind a load balancer: health checks, the PROXY protocol and idle connections.

use http::Request;
use smr_proxy::{HEALTH_PATH, Health, Options};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};

use crate::{limits::skip, support::*};

pub(crate) fn trust_loopback(options: &mut Options) {
    options.trusted = vec!["127.0.0.0/8".parse().unwrap()];
}

/// Sends a PROXY header and a request with a forged address in one packet. Returns the response.
async fn ask_after(running: &Running, header: &[u8]) -> String {
    let request = "GET / HTTP/1.0\r\nhost: shop.test\r\nx-forwarded-for: 10.6.6.6\r\n\r\n";
    let mut stream = TcpStream::connect(running.http).await.unwrap();
    stream.write_all(&[header, request.as_bytes()].concat()).await.unwrap();
    read_rest(&mut stream).await
}

fn v2(command: u8, family: u8, payload: &[u8]) -> Vec<u8> {
    [&b"\r\n\r\n\0\r\nQUIT\n"[..], &[command, family, 0, payload.len() as u8], payload].concat()
}

#[tokio::test]
async fn the_health_path_answers_for_any_or_no_host() {
    let running = start(vec![route("shop.test", &[echo("web").await])]).await;
    for (health, status, text) in [
        (Health::Drained, 503, "drained"),
        (Health::Isolated, 503, "isolated"),
        (Health::Ready, 200, "ok"),
    ] {
        running.proxy.set_health(health);
        for host in ["shop.test", "127.0.0.1"] {
            running.ask(get(host, HEALTH_PATH)).await.assert(status, text);
        }
        let mut haproxy = running.raw(&format!("OPTIONS {HEALTH_PATH} HTTP/1.0\r\n\r\n")).await;
        assert!(read_head(&mut haproxy).await.starts_with(&format!("HTTP/1.0 {status}")));
        assert_eq!(running.ask(get("shop.test", "/")).await.header("backend"), "web");
    }
}

#[tokio::test]
async fn a_stopping_node_fails_its_checks_but_serves_until_the_balancer_has_noticed() {
    let routes = vec![route("shop.test", &[echo("web").await])];
    let running = start_with(routes, |it| it.limits.balancer_wait = NEVER).await;
    for _ in 0..2 {
        running.ask(Request::get(HEALTH_PATH)).await.assert(200, "ok");
    }
    let mut leaving = std::pin::pin!(running.proxy.leave_load_balancers());
    for _ in 0..3 {
        assert!(futures_util::poll!(&mut leaving).is_pending());
        running.ask(Request::get(HEALTH_PATH)).await.assert(503, "stopping");
        let answer = running.ask(get("shop.test", "/")).await;
        assert_eq!((answer.status, answer.header("connection")), (200, "close"));
    }
    soon(leaving).await;
}

#[tokio::test]
async fn a_proxy_header_names_the_client_who_does_not_inherit_the_trust() {
    let routes = vec![route("shop.test", &[echo("web").await])];
    let running = start_with(routes.clone(), trust_loopback).await;
    let v1 = b"PROXY TCP4 203.0.113.7 192.0.2.1 4000 80\r\n".to_vec();
    let with_extension = [203, 0, 113, 7, 192, 0, 2, 1, 15, 160, 0, 80, 4, 0, 1, 0];
    let ipv6 = [&[0; 15][..], &[7], &[0; 20]].concat();
    for (header, chain) in [
        (v1.clone(), "203.0.113.7"),
        (b"PROXY TCP6 2001:db8::7 ::1 4000 80\r\n".to_vec(), "2001:db8::7"),
        (v2(0x21, 0x11, &with_extension), "203.0.113.7"),
        (v2(0x21, 0x21, &ipv6), "::7"),
        // The health checks of AWS have addresses and extensions although they are `LOCAL`.
        (v2(0x20, 0x11, &with_extension), "10.6.6.6, 127.0.0.1"),
        (b"PROXY UNKNOWN\r\n".to_vec(), "10.6.6.6, 127.0.0.1"),
        (Vec::new(), "10.6.6.6, 127.0.0.1"),
    ] {
        let response = ask_after(&running, &header).await;
        assert!(response.contains(&format!("seen-x-forwarded-for: {chain}\r\n")), "{response}");
    }
    let too_long = format!("PROXY UNKNOWN {}\r\n", "x".repeat(100)).into_bytes();
    let bad_address = b"PROXY TCP4 x y 1 2\r\n".to_vec();
    for header in [too_long, bad_address, v2(0x21, 0x11, &[1; 4]), v2(0x31, 0, &[])] {
        assert_eq!(ask_after(&running, &header).await, "");
    }
    assert!(!ask_after(&start(routes).await, &v1).await.contains("203.0.113.7"));
}

#[tokio::test]
async fn the_clients_of_a_tcp_balancer_have_separate_limits() {
    let running = start_with(Vec::new(), |it| {
        trust_loopback(it);
        it.limits.max_connections_per_client = 1;
    })
    .await;
    let from = |client| format!("PROXY TCP4 203.0.113.{client} 192.0.2.1 4000 80\r\n{GET}");
    let mut first = running.raw(&from(1)).await;
    read_head(&mut first).await;
    read_head(&mut running.raw(&from(2)).await).await;
    assert!(read_rest(&mut running.raw(&from(1)).await).await.starts_with("HTTP/1.1 429"));
}

#[tokio::test]
async fn the_idle_connection_of_a_trusted_balancer_lasts_over_ten_minutes() {
    let running = start_with(Vec::new(), |it| {
        trust_loopback(it);
        it.limits = smr_proxy::Limits::default();
    })
    .await;
    let mut balancer = running.raw(GET).await;
    read_until(&mut balancer, "</html>\n").await;
    skip(601).await;
    // A new connection is served only after the expired timers.
    running.ask(get("shop.test", "/")).await.assert(404, "no site");
    write(&mut balancer, GET).await;
    read_head(&mut balancer).await;
}
