//! Certificates that are revoked or expire during a connection, and unauthenticated clients that
//! exhaust connection slots.

use std::{sync::Arc, time::Duration};

use crate::support::{Lab, lab, lab_with, user};
use futures_util::StreamExt as _;
use smr_client::{Client, Error, ExecOutput};
use smr_pki::{Alpn, Role, client_config};
use smr_wire::{
    ApiError, ApplyQuery, Code, EventQuery, ExecQuery, LogQuery, ObjectQuery, RevokeRequest,
    WatchQuery, routes,
};
use tokio::{io::AsyncReadExt as _, net::TcpStream};

/// Maximum time for a stream to end after its caller loses access.
const SOON: Duration = Duration::from_secs(2);

/// Waits for a stream to end, which must be with an API error.
async fn last<T>(stream: impl futures_util::Stream<Item = Result<T, Error>> + Unpin) -> ApiError {
    last_within(SOON, stream).await
}

async fn last_within<T>(
    time: Duration,
    mut stream: impl futures_util::Stream<Item = Result<T, Error>> + Unpin,
) -> ApiError {
    let ended = async {
        loop {
            match stream.next().await.expect("an error comes before the end") {
                Ok(_) => {}
                Err(Error::Api(error)) => return *error,
                Err(other) => panic!("{other}"),
            }
        }
    };
    tokio::time::timeout(time, ended).await.expect("the stream ends")
}

async fn shut_out(lab: &Lab, client: &Client, serial: &str) {
    let mut watch = client.watch(&WatchQuery::default()).await.unwrap();
    watch.next().await.unwrap().unwrap();
    let events = client.follow_events(&EventQuery::default()).await.unwrap();
    let follow = LogQuery { follow: true, ..LogQuery::default() };
    let logs = client.logs("g", "g-web-1", &follow).await.unwrap();
    let query = ExecQuery { command: r#"["cat"]"#.to_owned(), stdin: true, ..ExecQuery::default() };
    let (mut input, mut output) = client.exec("g", "g-web-1", &query).await.unwrap().split();
    input.write("abc".into()).await.unwrap();
    assert!(matches!(output.next().await, Some(Ok(ExecOutput::Bytes(..)))));
    // This connection is kept for the next request.
    client.version().await.unwrap();

    let admin = lab.api(Role::Admin);
    let request = RevokeRequest { reason: "lost".to_owned() };
    assert_eq!(admin.revoke(serial, &request).await.unwrap().revoked.len(), 1);
    lab.follow_revocations();
    let Error::Api(refused) = client.version().await.unwrap_err() else {
        panic!("the connection is open still")
    };
    assert_eq!(refused.code, Code::Unauthenticated);
    let message = format!("the certificate of `kim` with serial `{serial}` is revoked");
    assert_eq!(refused.message, message);
    let (watch, events, logs, output) =
        tokio::join!(last(watch), last(events), last(logs), last(output));
    for error in [watch, events, logs, output] {
        assert_eq!((error.code, &error.message), (Code::Unauthenticated, &message));
    }
}

/// Returns an in-process client, like the one the dashboard has for each user.
fn within(lab: &Lab, role: Role) -> (Client, String) {
    let (api, user) = (lab.server.in_process().clone(), lab.user(role));
    let identity = user.identity().clone();
    let serial = identity.serial.clone();
    let connect = Arc::new(move || api.connect(identity.clone()));
    let options = smr_client::Options::default();
    (Client::in_process("https://node-1", connect, options).unwrap(), serial)
}

#[tokio::test]
async fn in_process_requests_pass_the_same_checks() {
    let lab = lab().await;
    let (viewer, _) = within(&lab, Role::Viewer);
    assert_eq!(viewer.objects(&ObjectQuery::default()).await.unwrap().items.len(), 0);
    let yaml = "kind: configuration\nmeta: {group: g, name: c}\nspec: {data: {k: v}}\n";
    let refused = viewer.apply(&ApplyQuery::default(), yaml.to_owned()).await.unwrap_err();
    assert_eq!(
        refused.to_string(),
        "role `viewer` of `kim` is not allowed to apply YAML or JSON documents"
    );
    let query = ExecQuery { command: r#"["cat"]"#.to_owned(), ..ExecQuery::default() };
    let refused = viewer.exec("g", "g-web-1", &query).await.err().unwrap();
    assert_eq!(refused.code(), Some(Code::Forbidden));
    let (operator, serial) = within(&lab, Role::Operator);
    operator.apply(&ApplyQuery::default(), yaml.to_owned()).await.unwrap();
    shut_out(&lab, &operator, &serial).await;
}

#[tokio::test]
async fn revocation_closes_open_connections() {
    let lab = lab().await;
    let credentials = lab.user(Role::Operator);
    let client = lab.api_with(&credentials);
    shut_out(&lab, &client, &credentials.identity().serial).await;
    // A new connection fails in the TLS handshake.
    assert!(lab.api_with(&credentials).version().await.unwrap_err().is_unreachable());
}

#[tokio::test]
async fn certificate_expiry_ends_its_streams() {
    let lab = lab().await;
    let client = lab.api_with(&user(&lab.authority, Role::Viewer, Duration::from_secs(3)));
    let watch = client.watch(&WatchQuery::default()).await.unwrap();
    client.version().await.unwrap();
    let error = last_within(Duration::from_secs(3) + SOON, watch).await;
    assert_eq!(error.code, Code::Unauthenticated);
    assert_eq!(error.message, "the certificate of `kim` has expired");
    assert_eq!(client.version().await.unwrap_err().code(), Some(Code::Unauthenticated));
}

#[tokio::test]
async fn a_slow_request_is_not_executed_if_its_user_was_revoked_meanwhile() {
    let lab = lab().await;
    let credentials = lab.user(Role::Admin);
    let tls = client_config(&credentials, Alpn::Http1).unwrap();
    let client = reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap();
    // Open a connection that the client will reuse.
    client.get(lab.url(routes::CONNECT)).send().await.unwrap().text().await.unwrap();
    let (sender, receiver) = tokio::sync::mpsc::channel::<&'static str>(1);
    let pieces = futures_util::stream::unfold(receiver, |mut receiver| async move {
        let piece = receiver.recv().await?;
        Some((Ok::<_, std::io::Error>(piece), receiver))
    });
    let body = reqwest::Body::wrap_stream(pieces);
    let asked = tokio::spawn(client.post(lab.url(routes::APPLY)).body(body).send());
    sender.send("kind: configuration\nmeta: {group: g, name: a}\n").await.unwrap();
    // The second chunk is accepted only once the first has been sent.
    sender.send("spec: {data: {k: v}}\n").await.unwrap();
    let before = lab.control.revision();
    lab.revoked.revoke(&credentials.identity().serial);
    drop(sender);
    assert_eq!(asked.await.unwrap().unwrap().status(), 401);
    assert_eq!(lab.control.revision(), before);
}

#[tokio::test]
async fn unauthenticated_connections_from_one_address_do_not_block_others() {
    let lab = lab_with(|config| {
        config.handshakes = 4;
        config.handshakes_per_address = 2;
        config.handshake_timeout = Duration::from_mins(5);
    })
    .await;
    let mut silent = Vec::new();
    for _ in 0..8 {
        silent.push(TcpStream::connect(lab.address).await.unwrap());
    }
    // Two handshakes are in progress and six are waiting, so further connections are closed.
    let mut one_more = TcpStream::connect(lab.address).await.unwrap();
    let closed = one_more.read(&mut [0]).await;
    assert!(closed.is_err() || closed.unwrap() == 0);
    let tls = client_config(&lab.user(Role::Viewer), Alpn::Http1).unwrap();
    let elsewhere = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .local_address("127.0.0.2".parse::<std::net::IpAddr>().unwrap());
    let elsewhere = elsewhere.build().unwrap();
    let answered = elsewhere.get(lab.url(routes::CONNECT)).send().await.unwrap();
    assert_eq!(answered.status(), 200);
    // A waiting connection is served once the others close.
    let tls = client_config(&lab.user(Role::Viewer), Alpn::Http1).unwrap();
    let here = reqwest::Client::builder().tls_backend_preconfigured(tls).build().unwrap();
    drop(silent);
    let answered = async {
        loop {
            if let Ok(answer) = here.get(lab.url(routes::CONNECT)).send().await {
                return answer;
            }
        }
    };
    let answered = tokio::time::timeout(Duration::from_secs(20), answered).await.unwrap();
    assert_eq!(answered.status(), 200);
}
