//! What is stored and retried after a server outside has failed.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use smr_control::{LookupFailure, Registries};
use smr_model::{ReasonCode, RegistryAuth};
use smr_wire::GitopsState;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
};

use super::support::Fixture;

/// Starts a server that answers every request with this status, headers and body, and returns its URL.
async fn failing_host(head: &'static str, body: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/app", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while lines.next_line().await.is_ok_and(|line| line.is_some_and(|it| !it.is_empty())) {}
            let answer = format!("HTTP/1.1 {head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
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
        let url = failing_host(head, "").await;
        let meta = format!("{{group: g, name: {name}}}");
        it.apply(&format!("kind: gitops\nmeta: {meta}\nspec: {{repoURL: '{url}'}}\n")).await;
        it.wait("the fetch to fail", || it.status(name).failures > 0).await;
        let status = it.status(name);
        assert_eq!(status.reason.unwrap().code, code);
        let pause = status.next_poll.unwrap().duration_since(status.since).as_secs();
        assert!(seconds.contains(&pause), "{name}: {pause} s");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_text_of_a_server_that_got_a_password_is_not_stored() {
    let Some(it) = Fixture::new().await else { return };
    it.apply(
        "kind: httpauth\nmeta: {group: g, name: login}\nspec: {username: ci, password: s3cret}\n",
    )
    .await;
    let git = "200 OK\r\ncontent-type: application/x-git-upload-pack-advertisement";
    let git = failing_host(git, "001e# service=git-upload-pack\n00000012ERR old s3cret").await;
    let registry =
        failing_host("403 Forbidden", r#"{"errors": [{"message": "old s3cret"}]}"#).await;

    for (name, url, cause) in [
        ("git", git, "reported an error"),
        ("pack", registry.replace("http:", "oci:"), "denied access"),
    ] {
        let spec =
            format!("{{repoURL: '{url}', revision: main, httpAuthRef: {{group: g, name: login}}}}");
        it.apply(&format!("kind: gitops\nmeta: {{group: g, name: {name}}}\nspec: {spec}\n")).await;
        it.wait("the fetch to fail", || it.status(name).failures > 0).await;
        let message = it.status(name).reason.unwrap().message;
        assert!(message.contains(cause) && !message.contains("s3cret"), "{message}");
    }
}

/// A registry for images that answers only while it is up.
struct ImageRegistry {
    is_up: AtomicBool,
}

impl Registries for ImageRegistry {
    fn digest(
        &self,
        _: String,
        _: Option<RegistryAuth>,
    ) -> Pin<Box<dyn Future<Output = Result<(String, Vec<String>), LookupFailure>> + Send>> {
        let answer = self.is_up.load(Ordering::SeqCst).then(|| ("sha256:1".to_owned(), Vec::new()));
        Box::pin(async { answer.ok_or_else(|| LookupFailure::unanswered("over the limit")) })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_whose_image_gets_no_digest_is_reported_and_retried() {
    let Some(it) = Fixture::new().await else { return };
    let registry = Arc::new(ImageRegistry { is_up: AtomicBool::new(false) });
    it.control.images().set_registries(registry.clone());
    let web = "kind: containers\nmeta: {group: g, name: web}\nspec: {image: web, tag: '1', pullPolicy: Always}\n";
    let repository = it.server.repository("app").unwrap();
    repository.commit("Add web", &[("web.yaml", web)]).unwrap();

    let spec =
        format!("{{repoURL: 'file://{}', automaticSync: true}}", repository.bare().display());
    it.apply(&format!("kind: gitops\nmeta: {{group: g, name: app}}\nspec: {spec}\n")).await;
    it.wait("the report", || it.status("app").reason.is_some()).await;
    let status = it.status("app");
    assert!(status.reason.unwrap().message.ends_with("over the limit") && status.synced.is_none());

    registry.is_up.store(true, Ordering::SeqCst);
    it.wait("the retry", || it.status("app").state == GitopsState::InSync).await;
}
