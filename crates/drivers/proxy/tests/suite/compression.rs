//! `compress`.

use std::io::Write as _;

use flate2::write::GzDecoder;
use http::Response;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use smr_proxy::Route;
use tokio::net::TcpStream;

use crate::support::*;

const GZIP: (&str, &str) = ("accept-encoding", "br, GZIP;q=0.5");
const TEXT: &str = "200 OK\r\ncontent-type: text/html; charset=utf-8";

/// Returns the response whose backend has sent this status and these headers, and that backend's socket.
async fn begin(headers: &[(&str, &str)], head: &str) -> (Response<Incoming>, TcpStream) {
    let (listener, address) = listen().await;
    let running = start(vec![Route { compress: true, ..route("shop.test", &[address]) }]).await;
    let request =
        headers.iter().fold(get("shop.test", "/"), |it, (name, value)| it.header(*name, *value));
    let sent = running.send(request, full(""));
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    write(&mut backend, &format!("HTTP/1.1 {head}\r\n\r\n")).await;
    (sent.await.unwrap(), backend)
}

#[tokio::test]
async fn each_part_arrives_before_the_backend_sends_the_next() {
    let (mut response, mut backend) =
        begin(&[GZIP], &format!("{TEXT}\r\netag: \"a\"\r\ncontent-length: 40005")).await;
    assert_eq!(
        ["content-encoding", "vary", "etag"].map(|it| &response.headers()[it]),
        ["gzip", "Accept-Encoding", "\"a-smr-gzip\""]
    );
    let (mut decoder, mut sent) = (GzDecoder::new(Vec::new()), String::new());
    for part in ["first".to_owned(), "more".repeat(10_000)] {
        write(&mut backend, &part).await;
        sent += &part;
        while decoder.get_ref().len() < sent.len() {
            decoder
                .write_all(soon(response.frame()).await.unwrap().unwrap().data_ref().unwrap())
                .unwrap();
            decoder.flush().unwrap();
        }
    }
    decoder.write_all(&soon(response.collect()).await.unwrap().to_bytes()).unwrap();
    assert_eq!(decoder.finish().unwrap(), sent.as_bytes());
}

#[tokio::test]
async fn a_truncated_body_does_not_look_complete() {
    let (response, backend) = begin(&[GZIP], &format!("{TEXT}\r\ncontent-length: 5000")).await;
    drop(backend);
    assert!(soon(response.collect()).await.is_err());
}

#[tokio::test]
async fn streams_ranges_and_unsuitable_bodies_pass_unchanged() {
    let range = [GZIP, ("range", "bytes=0-4999")];
    for (headers, head) in [
        (&[GZIP][..], "200 OK\r\ncontent-type: text/event-stream"),
        (&[GZIP], "200 OK\r\ncontent-type: image/png"),
        (&[GZIP], &format!("{TEXT}\r\ncontent-length: 1023")),
        (&[GZIP], &format!("{TEXT}\r\ncontent-encoding: br")),
        (&[GZIP], &format!("{TEXT}\r\ncache-control: public, no-transform")),
        (&range, "206 Partial\r\ncontent-type: text/plain\r\ncontent-range: bytes 0-4999/9000"),
        (&range, TEXT),
        (&[("accept-encoding", "*, gzip; q=0")], TEXT),
        (&[], TEXT),
    ] {
        let (mut response, mut backend) = begin(headers, head).await;
        write(&mut backend, "data").await;
        assert_eq!(
            soon(response.frame()).await.unwrap().unwrap().data_ref().unwrap(),
            "data",
            "{head}"
        );
    }
}

#[tokio::test]
async fn the_backend_gets_its_own_tags_in_conditions() {
    let running =
        start(vec![Route { compress: true, ..route("shop.test", &[echo("web").await]) }]).await;
    for name in ["if-match", "if-none-match"] {
        let page = running.ask(get("shop.test", "/").header(name, "\"a-smr-gzip\", \"b\"")).await;
        assert_eq!(page.header(&format!("seen-{name}")), "\"a\", \"b\"");
    }

    let (cached, _backend) =
        begin(&[GZIP, ("if-none-match", "\"a-smr-gzip\"")], "304 Same\r\netag: \"a\"").await;
    assert_eq!(cached.headers()["etag"], "\"a-smr-gzip\"");
}

#[tokio::test]
async fn head_and_ranges_have_the_headers_of_the_whole_response() {
    let (part, _backend) =
        begin(&[GZIP, ("range", "bytes=0-1")], "206 Part\r\ncontent-type: text/css").await;
    assert_eq!(part.headers()["vary"], "Accept-Encoding");

    let (listener, address) = listen().await;
    serve(listener, async |_, _| {
        Response::builder().header("content-type", "text/css").body(full("a".repeat(2000))).unwrap()
    });
    let running = start(vec![Route { compress: true, ..route("shop.test", &[address]) }]).await;
    let head = running.ask(get("shop.test", "/").method("HEAD").header(GZIP.0, GZIP.1)).await;
    assert_eq!(["content-encoding", "content-length"].map(|it| head.header(it)), ["gzip", ""]);
}
