//! Tests of the client against a fake server.
#![allow(clippy::unwrap_used, reason = "in tests a panic with its place is what is wanted")]

mod fake;

use std::time::Duration;

use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use smr_client::{Client, Error, ExecOutput, LogSource, Options};
use smr_model::{Kind, ObjectKey};
use smr_wire::{
    ApplyQuery, Code, EventQuery, ExecControl, ExecQuery, LogQuery, ReplicaQuery, StreamItem,
};
use tokio_tungstenite::tungstenite::Message;

use self::fake::{Fake, World, ok, stream};

#[tokio::test]
async fn a_list_is_requested_and_parsed() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        assert_eq!(request.line, "GET /api/v1/replicas?group=a%26b");
        ok(r#"{"revision":7,"items":[]}"#)
    })
    .await;
    let query = ReplicaQuery { group: Some("a&b".into()), name: None };
    let list = world.client(fake.port).replicas(&query).await.unwrap();
    assert_eq!((list.revision, list.items.len()), (7, 0));
}

#[tokio::test]
async fn an_apply_sends_the_documents_and_a_refusal_keeps_its_details() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        assert_eq!(request.line, "POST /api/v1/apply?source=web.yaml&dry_run=true");
        assert_eq!(request.body, "kind: nonsense");
        fake::answer(
            422,
            r#"{"error":{"code":"invalid","message":"1 mistake","details":[{"line":1,"message":"unknown kind"}]}}"#,
        )
    })
    .await;
    let query =
        ApplyQuery { source: Some("web.yaml".into()), dry_run: true, ..ApplyQuery::default() };
    let err = world.client(fake.port).apply(&query, "kind: nonsense".into()).await.unwrap_err();
    let Error::Api(err) = err else { panic!("{err:?}") };
    assert_eq!((err.code, err.details[0].line), (Code::Invalid, 1));
}

#[tokio::test]
async fn a_server_that_is_not_the_control_api_is_reported_as_such() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        if request.line.contains("version") {
            ok("<html>")
        } else {
            fake::answer(502, "bad gateway\n")
        }
    })
    .await;
    let client = world.client(fake.port);
    let err = client.version().await.unwrap_err();
    assert_eq!(
        err.to_string(),
        "invalid control API response from `/api/v1/version`: unexpected body, \
         expected value at line 1 column 1"
    );
    let err = client.nodes().await.unwrap_err();
    assert_eq!(
        err.to_string(),
        "invalid control API response from `/api/v1/nodes`: status 502, `bad gateway`"
    );
    assert!(!err.is_unreachable());
}

#[tokio::test]
async fn no_listener_is_reported_as_unreachable() {
    let world = World::new();
    let port = fake::unused_port();
    let err = world.client(port).nodes().await.unwrap_err();
    assert!(matches!(err, Error::Unreachable { .. }), "{err:?}");
    assert_eq!(err.to_string(), format!("cannot reach the cluster at `https://localhost:{port}`"));
    let cause = std::error::Error::source(&err).unwrap().to_string();
    assert!(cause.contains("onnection refused"), "{cause}");
}

#[tokio::test]
async fn certificates_of_another_cluster_are_a_tls_error_in_both_directions() {
    let (ours, theirs) = (World::new(), World::new());
    let fake = Fake::start(&theirs, |_| ok("{}")).await;
    let err = ours.client(fake.port).connect().await.unwrap_err();
    assert!(matches!(err, Error::Tls { .. }), "{err:?}");
    assert!(err.is_unreachable());
    // A client that trusts the server but presents a certificate from another CA.
    let err = theirs.client_with_certificate_of(&ours, fake.port).connect().await.unwrap_err();
    assert!(matches!(err, Error::Tls { .. }), "{err:?}");
}

#[tokio::test]
async fn requests_side_by_side_and_in_a_row_share_one_connection() {
    let world = World::new();
    let fake = Fake::start(&world, |_| ok("{}")).await;
    let client = world.client(fake.port);

    for _ in 0..2 {
        futures_util::future::try_join_all((0..20).map(|_| client.connect())).await.unwrap();
    }
    assert_eq!(fake.connections(), 1);
}

#[tokio::test]
async fn no_response_is_a_timeout_and_the_next_request_connects_again() {
    let world = World::new();
    let fake = Fake::start(&world, |_| fake::never()).await;
    let options = Options { response: Duration::from_millis(100), ..Options::default() };
    let client = world.client_with(fake.port, options);

    // A timeout during the handshake leaves that connection to the next request.
    for _ in 0..100 {
        let err = client.nodes().await.unwrap_err();
        assert!(matches!(err, Error::Timeout { .. }), "{err:?}");
        if fake.connections() > 1 {
            return;
        }
    }
    panic!("the client stays with a silent connection");
}

#[tokio::test]
async fn events_are_streamed_and_a_disconnect_is_detected() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        assert_eq!(request.line, "GET /api/v1/events?from=3&follow=true");
        stream(&["{\"progress\":3}\n{\"prog", "ress\":4}\n"], true)
    })
    .await;
    let query = EventQuery { from: Some(3), ..EventQuery::default() };
    let mut events = world.client(fake.port).follow_events(&query).await.unwrap();
    for revision in [3, 4] {
        let item = events.next().await.unwrap().unwrap();
        assert_eq!(item, StreamItem::Progress(revision));
    }
    let err = events.next().await.unwrap().unwrap_err();
    assert!(matches!(err, Error::Lost { .. }), "{err:?}");
    assert!(events.next().await.is_none());
}

#[tokio::test]
async fn log_streams_are_demultiplexed() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        assert_eq!(request.line, "GET /api/v1/replicas/a/a-b-1/logs?tail=5");
        stream(&["\u{1}\0\0\0\0\0\0\u{2}hi\u{2}\0\0\0\0\0\0\u{1}", "!"], false)
    })
    .await;
    let query = LogQuery { tail: Some(5), ..LogQuery::default() };
    let log = world.client(fake.port).logs("a", "a-b-1", &query).await.unwrap();
    let chunks: Vec<_> = log.map(|chunk| chunk.unwrap()).collect().await;
    assert_eq!(chunks.len(), 2);
    assert_eq!((chunks[0].source, &chunks[0].bytes[..]), (LogSource::Stdout, &b"hi"[..]));
    assert_eq!((chunks[1].source, &chunks[1].bytes[..]), (LogSource::Stderr, &b"!"[..]));
}

#[tokio::test]
async fn a_node_before_the_previous_release_is_refused_and_gets_no_write() {
    let world = World::new();
    let key = ObjectKey::new(Kind::Secret, "a", "b");

    for (version, code, writes) in [("0.1.0", Code::Conflict, 0), ("0.99.0", Code::NotFound, 1)] {
        let (seen, lines) = std::sync::mpsc::channel();
        let fake = Fake::start(&world, move |request| {
            seen.send(request.line.clone()).unwrap();
            match request.line.as_str() {
                "GET /api/v1/version" => ok(&format!(r#"{{"version":"{version}","node":"n1"}}"#)),
                _ => fake::answer(404, r#"{"error":{"code":"not_found","message":"no"}}"#),
            }
        })
        .await;
        let client = world.client(fake.port).with_version_check();

        assert_eq!(client.delete(&key).await.unwrap_err().code(), Some(code));
        assert_eq!(client.object(&key, false).await.unwrap_err().code(), Some(code));
        assert_eq!(client.version().await.unwrap().version, version);
        assert_eq!(lines.try_iter().filter(|line| !line.starts_with("GET")).count(), writes);
    }
}

#[tokio::test]
async fn a_missing_object_is_not_found() {
    let world = World::new();
    let fake = Fake::start(&world, |_| {
        fake::answer(404, r#"{"error":{"code":"not_found","message":"no such object"}}"#)
    })
    .await;
    let key = ObjectKey::new(Kind::Secret, "a", "b");
    let err = world.client(fake.port).object(&key, false).await.unwrap_err();
    assert_eq!(err.code(), Some(Code::NotFound));
}

#[tokio::test]
async fn a_command_gets_input_and_its_exit_code_comes_back() {
    let world = World::new();
    let fake = Fake::start_websocket(&world, |mut socket| async move {
        let input = socket.next().await.unwrap().unwrap();
        let resize = socket.next().await.unwrap().unwrap();
        assert_eq!(resize, Message::text(r#"{"resize":{"width":80,"height":24}}"#));
        let end = socket.next().await.unwrap().unwrap();
        assert_eq!(end, Message::binary(Bytes::new()));
        let echo = [&[1], &input.into_data()[..]].concat();
        socket.send(Message::binary(echo)).await.unwrap();
        socket.send(Message::binary(vec![2, b'!'])).await.unwrap();
        let exit = serde_json::to_string(&ExecControl::Exit(42)).unwrap();
        socket.send(Message::text(exit)).await.unwrap();
    })
    .await;
    let query = ExecQuery { command: "[\"cat\"]".into(), stdin: true, ..ExecQuery::default() };
    let exec = world.client(fake.port).exec("a", "a-b-1", &query).await.unwrap();
    let (mut input, output) = exec.split();
    input.write(Bytes::from_static(b"hello")).await.unwrap();
    input.resize(80, 24).await.unwrap();
    input.end().await.unwrap();
    let output: Vec<_> = output.map(|item| item.unwrap()).collect().await;
    assert_eq!(
        output,
        [
            ExecOutput::Bytes(LogSource::Stdout, Bytes::from_static(b"hello")),
            ExecOutput::Bytes(LogSource::Stderr, Bytes::from_static(b"!")),
            ExecOutput::Exit(42)
        ]
    );
    assert_eq!(fake.connections(), 1);
}

#[tokio::test]
async fn a_refused_command_reports_the_reason() {
    let world = World::new();
    let fake = Fake::start(&world, |request| {
        assert!(request.line.starts_with("CONNECT /api/v1/replicas/a/a-b-1/exec?command=%5B%5D"));
        fake::answer(
            403,
            r#"{"error":{"code":"forbidden","message":"viewers cannot run commands"}}"#,
        )
    })
    .await;
    let query = ExecQuery { command: "[]".into(), ..ExecQuery::default() };
    let err = world.client(fake.port).exec("a", "a-b-1", &query).await.err().unwrap();
    assert_eq!(err.to_string(), "viewers cannot run commands");
    assert_eq!(err.code(), Some(Code::Forbidden));
}

/// Compile-time check that a client can be cloned and shared between threads.
const _: fn() = || {
    fn shared<T: Clone + Send + Sync>() {}
    shared::<Client>();
};
