//! The retry schedule after a failed fetch.

use smr_model::ReasonCode;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use super::support::Fixture;

/// Starts a server that answers every request with this status and headers, and returns its URL.
async fn failing_host(head: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/app", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|it| !it.is_empty())) {}
            let answer = format!("HTTP/1.1 {head}\r\ncontent-length: 0\r\n\r\n");
            let _ = lines.get_mut().write_all(answer.as_bytes()).await;
        }
    });
    url
}

#[tokio::test(flavor = "multi_thread")]
async fn a_busy_host_is_retried_soon_or_as_it_requests() {
    let Some(it) = Fixture::new().await else { return };
    for (name, head, code, seconds) in [
        ("busy", "502 Bad Gateway", ReasonCode::Unreachable, 2..10),
        ("limited", "429 Too Many Requests\r\nretry-after: 900", ReasonCode::Unreachable, 900..901),
        ("locked", "401 Unauthorized", ReasonCode::Unauthorized, 10..11),
    ] {
        let url = failing_host(head).await;
        let meta = format!("{{group: g, name: {name}}}");
        it.apply(&format!("kind: gitops\nmeta: {meta}\nspec: {{repoURL: '{url}'}}\n")).await;
        it.wait("the fetch to fail", || it.status(name).failures > 0).await;
        let status = it.status(name);
        assert_eq!(status.reason.unwrap().code, code);
        let pause = status.next_poll.unwrap().duration_since(status.since).as_secs();
        assert!(seconds.contains(&pause), "{name}: {pause} s");
    }
}
