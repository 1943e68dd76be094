//! Responses that pebble does not give: renewal information, rate limits and oversized bodies.

use std::time::Duration;

use jiff::Timestamp;
use smr_acme::{Account, Error, Server};
use smr_pki::{ExposeSecret as _, PrivateKey, WebAuthority, WebCertificate};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

/// Serves `respond(base URL, path)`, which returns the status with any headers, and the body.
async fn serve(respond: fn(&str, &str) -> (&'static str, String)) -> Server {
    let (day, now) = (Duration::from_hours(24), Timestamp::now());
    let (authority, key) =
        (WebAuthority::create(day, now).unwrap(), PrivateKey::generate().unwrap());
    let (chain, key) = (authority.issue("127.0.0.1", &key, day, now).unwrap(), key.to_pem());
    let web =
        WebCertificate::from_pem((chain.as_bytes(), ""), (key.expose_secret().as_bytes(), ""));
    let acceptor = tokio_rustls::TlsAcceptor::from(web.unwrap().server_config());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let base = format!("https://{}", listener.local_addr().unwrap());
    let server = Server::new(&format!("{base}/dir"), Some(&authority.certificate_pem())).unwrap();
    tokio::spawn(async move {
        loop {
            let stream = acceptor.accept(listener.accept().await.unwrap().0).await.unwrap();
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let (status, body) = respond(&base, head.split(' ').nth(1).unwrap());
            let length = body.len();
            let response = format!(
                "HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
            );
            // The client hangs up on an oversized body.
            let _ = stream.write_all(response.as_bytes()).await;
            let _ = stream.shutdown().await;
        }
    });
    server
}

#[tokio::test]
async fn the_renewal_window_is_read_if_the_ca_offers_one() {
    let server = serve(|base, path| {
        let window = |end| {
            format!(r#"{{"suggestedWindow":{{"start":"2027-01-02T00:00:00Z","end":"{end}"}}}}"#)
        };
        match path {
            "/dir" => ("200 OK", format!(r#"{{"renewalInfo":"{base}/ari/"}}"#)),
            "/ari/a.b" => ("200 OK", window("2027-01-03T00:00:00Z")),
            _ => ("200 OK", window("2027-01-01T00:00:00Z")),
        }
    })
    .await;
    let window = server.renewal_window("a.b").await.unwrap().unwrap();
    assert_eq!(window.end.duration_since(window.start).as_hours(), 24);
    assert!(matches!(server.renewal_window("a.c").await, Err(Error::Protocol(_))));
    let without = serve(|_, _| ("200 OK", "{}".to_owned())).await;
    assert_eq!(without.renewal_window("a.b").await.unwrap(), None);
}

#[tokio::test]
async fn a_rate_limit_has_its_delay_and_a_printable_reason() {
    let problem = |_: &str, _: &str| {
        let body =
            r#"{"type":"urn:ietf:params:acme:error:rateLimited","detail":"too\u001b\nmany"}"#;
        ("429 Too Many Requests\r\nretry-after: 7200", body.to_owned())
    };
    let error = Account::create(&serve(problem).await, "", None).await.unwrap_err();
    assert_eq!(error.to_string(), "refused by the CA: too  many");
    assert_eq!(error.retry_after(), Some(Duration::from_hours(2)));
    assert!(error.is_transient());
}

#[tokio::test]
async fn redirects_and_oversized_bodies_are_errors() {
    let redirect = serve(|_, _| ("302 Found\r\nlocation: /other", String::new())).await;
    let error = Account::create(&redirect, "", None).await.unwrap_err();
    assert!(matches!(error, Error::Refused { status: 302, .. }), "{error:?}");
    let oversized = serve(|_, _| ("200 OK", format!("{{}}{}", " ".repeat(1 << 20)))).await;
    assert!(matches!(oversized.renewal_window("a.b").await, Err(Error::Protocol(_))));
}
