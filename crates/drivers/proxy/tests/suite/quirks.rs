//! Unusual but legal messages, and those that a proxy is expected to repair.

use http::{Request, Response};
use smr_proxy::Target;
use tokio::sync::mpsc;

use crate::{limits::skip, support::*};

#[tokio::test]
async fn the_proxys_own_pages_have_no_body_for_head() {
    let running = start(Vec::new()).await;
    let mut sender = running.http2().await;
    let page = ask_http2(&mut sender, Request::get("http://shop.test/")).await;
    let head = ask_http2(&mut sender, Request::head("http://shop.test/")).await;
    assert_eq!((head.status, head.text.as_str()), (404, ""));
    assert_eq!(head.header("content-length"), page.text.len().to_string());
}

#[tokio::test]
async fn many_folded_and_padded_response_headers_are_passed_on() {
    let (listener, address) = listen().await;
    let running = start(vec![route("shop.test", &[address])]).await;
    let mut client = running.raw(GET).await;
    let mut backend = accept(&listener).await;
    read_head(&mut backend).await;
    let cookies = "set-cookie: a=b\r\n".repeat(110);
    let odd = "folded: one\r\n two\r\npadded : three\r\ncontent-length: 0\r\n\r\n";
    write(&mut backend, &format!("HTTP/1.1 200 OK\r\n{cookies}{odd}")).await;
    let head = read_head(&mut client).await;
    assert!(
        head.contains(&cookies) && head.contains("folded: one two\r\npadded: three\r\n"),
        "{head}"
    );
}

#[tokio::test]
async fn header_names_keep_their_case_and_are_capitalized_for_a_target() {
    let (listener, address) = listen().await;
    let running = start(vec![route_to("shop.test", Target::External(address.to_string()))]).await;
    let mut client = running.raw(&GET.replace("\r\n\r\n", "\r\nSOAPAction: a\r\n\r\n")).await;
    let mut backend = accept(&listener).await;
    let head = read_head(&mut backend).await;
    assert!(head.contains("SOAPAction: a") && head.contains("X-Forwarded-For: "), "{head}");
    write(&mut backend, "HTTP/1.1 204 No Content\r\nETag: b\r\n\r\n").await;
    assert!(read_head(&mut client).await.contains("ETag: b"));
}

#[tokio::test]
async fn a_silent_grpc_stream_has_no_default_timeout() {
    let (listener, address) = listen().await;
    let (arrivals, mut arrived) = mpsc::unbounded_channel();
    serve(listener, move |_, _| {
        let (respond, may_respond) = tokio::sync::oneshot::channel::<()>();
        arrivals.send(respond).unwrap();
        async move {
            let _ = may_respond.await;
            Response::new(full("event"))
        }
    });
    let running = start(vec![route("shop.test", &[address])]).await;
    let watch = get("shop.test", "/").method("POST").header("content-type", "application/grpc");
    let mut plain = running.raw(GET).await;
    let _never = soon(arrived.recv()).await;
    let mut sender = running.http2().await;
    let watching = sender.send_request(watch.uri("http://shop.test/").body(full("")).unwrap());
    let respond = soon(arrived.recv()).await;
    skip(61).await;
    assert!(read_head(&mut plain).await.starts_with("HTTP/1.1 504"));
    drop(respond);
    read(soon(watching).await.unwrap()).await.assert(200, "event");
}
