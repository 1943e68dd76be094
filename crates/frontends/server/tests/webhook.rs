//! The webhook port's responses to Git servers and to unauthenticated clients.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

// This file is a test binary of its own, because it measures the memory of its process.
#[path = "suite/support/mod.rs"]
#[allow(dead_code, reason = "the suite uses the rest")]
mod support;

use std::{net::SocketAddr, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::hmac;
use smr_control::Actor;
use smr_pki::Role;
use smr_server::{Telemetry, start_webhook_with_timeout};
use support::{Lab, lab};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
};

/// A signing token as GitLab generates them; the key is `secret`.
const SECRET: &str = "whsec_c2VjcmV0";
const APP_REFRESHED: &str = r#"{"refreshed":["gitops/g/app"]}"#;
const LIMIT: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(600);

/// Starts a webhook port with this request timeout, and two repositories.
async fn port(lab: &Lab, time: Duration) -> Telemetry {
    let object = |name: &str| {
        format!(
            "kind: gitops\nmeta: {{group: g, name: {name}}}\nspec: {{repoURL: 'https://host/{name}.git'}}\n"
        )
    };
    let admin = Actor { name: "kim".to_owned(), role: Role::Admin };
    let text = format!("{}---\n{}", object("app"), object("other"));
    lab.control.objects().apply(&text, "test.yaml", false, &admin).await.unwrap();
    let address = "127.0.0.1:0".parse().unwrap();
    start_webhook_with_timeout(address, SECRET, lab.control.clone(), time).await.unwrap()
}

fn request(length: usize, signature: &str) -> String {
    format!(
        "POST / HTTP/1.1\r\nHost: node\r\nContent-Length: {length}\r\nX-Hub-Signature-256: sha256={signature}\r\n\r\n"
    )
}

/// Sends a push containing this text and returns the response.
async fn push(address: SocketAddr, text: &str) -> String {
    let body = format!(
        r#"{{"commits": ["{text}"], "repository": {{"clone_url": "https://host/app.git"}}}}"#
    );
    let signature = hex::encode(sign(SECRET, &body));
    post(address, &format!("X-Hub-Signature-256: sha256={signature}"), &body).await
}

fn sign(key: &str, text: &str) -> hmac::Tag {
    hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes()), text.as_bytes())
}

async fn post(address: SocketAddr, headers: &str, body: &str) -> String {
    let length = body.len();
    let head =
        format!("POST / HTTP/1.1\r\nHost: node\r\nContent-Length: {length}\r\n{headers}\r\n\r\n");
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(head.as_bytes()).await.unwrap();
    stream.write_all(body.as_bytes()).await.unwrap();
    let mut answer = String::new();
    tokio::time::timeout(LIMIT, stream.read_to_string(&mut answer)).await.unwrap().unwrap();
    answer
}

#[tokio::test]
async fn pushes_of_every_size_are_accepted() {
    let lab = lab().await;
    let port = port(&lab, LONG).await;
    let small = push(port.address(), "one").await;
    assert!(small.ends_with(APP_REFRESHED), "{small}");
    let large = push(port.address(), &"x".repeat(20 << 20)).await;
    assert!(large.ends_with(r#"{"refreshed":["gitops/g/app","gitops/g/other"]}"#), "{large}");
    let larger = push(port.address(), &"x".repeat(26 << 20)).await;
    assert!(larger.starts_with("HTTP/1.1 413"), "{larger}");
}

#[tokio::test]
async fn unauthenticated_clients_exhaust_neither_connections_nor_memory() {
    let lab = lab().await;
    let port = port(&lab, Duration::from_secs(3)).await;
    let before = memory();
    let part = vec![b'x'; 1 << 20];
    let mut strangers = Vec::new();
    // Open more connections than there are slots, and finish none of the requests.
    for _ in 0..40 {
        let mut stream = TcpStream::connect(port.address()).await.unwrap();
        stream.write_all(request(24 << 20, &"00".repeat(32)).as_bytes()).await.unwrap();
        strangers.push(stream);
    }
    for stream in &mut strangers[..16] {
        for _ in 0..16 {
            // The server closes connections that take too long.
            if stream.write_all(&part).await.is_err() {
                break;
            }
        }
    }
    let answer = push(port.address(), "one").await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let grown = memory().saturating_sub(before);
    assert!(grown < 128 << 10, "{grown} KiB more");
}

/// Returns this process's peak resident memory in KiB.
fn memory() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

#[tokio::test]
async fn only_http_1_is_supported() {
    let lab = lab().await;
    let port = port(&lab, LONG).await;
    let mut stream = TcpStream::connect(port.address()).await.unwrap();
    stream.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    let read = stream.read_to_end(&mut answer);
    let _ = tokio::time::timeout(LIMIT, read).await.unwrap();
    let answer = String::from_utf8_lossy(&answer);
    assert!(answer.is_empty() || answer.starts_with("HTTP/1.1 4"), "{answer}");
}

#[tokio::test]
async fn a_signature_of_gitlab_is_accepted_while_it_is_recent() {
    let lab = lab().await;
    let port = port(&lab, LONG).await;
    let body = r#"{"project": {"git_http_url": "https://host/app.git"}}"#;
    let headers = |key: &str, age: i64| {
        let time = jiff::Timestamp::now().as_second() - age;
        let tag = BASE64_STANDARD.encode(sign(key, &format!("id-1.{time}.{body}")));
        format!(
            "webhook-id: id-1\r\nwebhook-timestamp: {time}\r\nwebhook-signature: v1,AAAA v1,{tag}"
        )
    };
    let good = headers("secret", 0);
    for accepted in [good.clone(), format!("{good}\r\nX-Gitlab-Token: previous")] {
        let answer = post(port.address(), &accepted, body).await;
        assert!(answer.ends_with(APP_REFRESHED), "{answer}");
    }
    for (refused, body, reason) in [
        (headers("other", 0), body, "not signed"),
        (good.replace("id-1", "id-2"), body, "not signed"),
        (good, "{}", "not signed"),
        (headers("secret", 600), body, "clock"),
        (headers("secret", -600), body, "clock"),
    ] {
        let answer = post(port.address(), &refused, body).await;
        assert!(answer.starts_with("HTTP/1.1 401") && answer.contains(reason), "{answer}");
    }
}

#[tokio::test]
async fn pushes_of_bitbucket_are_accepted() {
    let lab = lab().await;
    let port = port(&lab, LONG).await;
    for body in [
        r#"{"repository": {"links": {"html": {"href": "https://host/app"}}}}"#,
        r#"{"repository": {"links": {"clone": [{"href": "ssh://git@host:7999/app.git"}]}}}"#,
    ] {
        let header = format!("X-Hub-Signature: sha256={}", hex::encode(sign(SECRET, body)));
        let answer = post(port.address(), &header, body).await;
        assert!(answer.ends_with(APP_REFRESHED), "{answer}");
    }
}

#[tokio::test]
async fn addresses_match_in_any_case_and_a_mismatch_is_explained() {
    let lab = lab().await;
    let port = port(&lab, LONG).await;
    let push = async |url: &str| {
        let body = format!(r#"{{"project": {{"web_url": "{url}"}}}}"#);
        post(port.address(), &format!("X-Gitlab-Token: {SECRET}"), &body).await
    };
    let answer = push("https://host/App").await;
    assert!(answer.ends_with(APP_REFRESHED), "{answer}");
    let answer = push("https://kim:hunter2@host/renamed").await;
    assert!(answer.contains(r#""refreshed":[]"#) && answer.contains("`host/renamed`"), "{answer}");
}
