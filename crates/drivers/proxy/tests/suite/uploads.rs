//! Uploads that the backend refuses before it has read them.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use tokio::io::AsyncWriteExt as _;

use crate::support::*;

const REFUSAL: &str = "HTTP/1.1 401 No\r\ncontent-length: 6\r\n\r\nlog in";
const UPLOAD: &str =
    "PUT / HTTP/1.1\r\nhost: shop.test\r\nexpect: 100-continue\r\ncontent-length: 4\r\n\r\n";

/// Closes each connection with the body unread, which resets it.
async fn refusing_backend() -> SocketAddr {
    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            read_head(&mut stream).await;
            write(&mut stream, REFUSAL).await;
        }
    });
    address
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_client_gets_the_answer_of_a_backend_that_closes_at_once() {
    let running = start(vec![route("shop.test", &[refusing_backend().await])]).await;
    let (body, mut http2) = (Bytes::from(vec![0; 4 << 20]), running.http2().await);

    for _ in 0..100 {
        // Many clients read nothing until they have sent all.
        let head =
            format!("PUT / HTTP/1.1\r\nhost: shop.test\r\ncontent-length: {}\r\n\r\n", body.len());
        let mut client = running.raw(&head).await;
        soon(client.write_all(&body)).await.unwrap();
        assert!(read_until(&mut client, "log in").await.starts_with("HTTP/1.1 401"));

        let request = Request::put("http://shop.test/").body(full(body.clone())).unwrap();
        read(soon(http2.send_request(request)).await.unwrap()).await.assert(401, "log in");
    }
}

#[tokio::test]
async fn the_backend_decides_whether_a_client_may_continue() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;

    let mut client = running.raw(UPLOAD).await;
    let mut backend = accept(&listener).await;
    assert!(read_head(&mut backend).await.contains("expect: 100-continue"));
    write(&mut backend, REFUSAL).await;
    let head = read_head(&mut client).await;
    assert!(head.starts_with("HTTP/1.1 401") && head.contains("connection: close"), "{head}");

    // The second backend knows nothing of expectations.
    for interim in ["HTTP/1.1 100 Continue\r\n\r\n", ""] {
        let mut client = running.raw(UPLOAD).await;
        let mut backend = accept(&listener).await;
        read_head(&mut backend).await;
        write(&mut backend, interim).await;
        assert!(read_head(&mut client).await.starts_with("HTTP/1.1 100"));

        write(&mut client, "data").await;
        read_until(&mut backend, "data").await;
        write(&mut backend, "HTTP/1.1 201 Created\r\nconnection: close\r\n\r\n").await;
        assert!(read_head(&mut client).await.starts_with("HTTP/1.1 201"));
    }
}
