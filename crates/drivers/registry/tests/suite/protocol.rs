//! Registry behavior that the real registry in the other tests lacks.

use smr_registry::{CredentialFiles, Digest, Error, Version};

use crate::support::{Canned, client};

#[tokio::test]
async fn a_token_is_fetched_where_the_registry_says_and_used_again() {
    let registry = Canned::start(|own, request, authorization| {
        let challenge = format!(
            "WWW-Authenticate: Bearer realm=\"http://{own}/token\",service=\"r\",scope=\"repository:a/b:pull\"\r\n"
        );
        match (request, authorization) {
            ("GET /token?service=r&scope=repository%3Aa%2Fb%3Apull", "Basic bWU6eA==") => {
                (200, String::new(), r#"{"token":"t0ken"}"#.to_owned())
            }
            (path, "Bearer t0ken") if path.starts_with("GET /v2/a/b/tags/list?n=1000") => {
                let next = "Link: </v2/a/b/tags/list?n=1000&last=1>; rel=\"next\"\r\n";
                if path.contains("last=") {
                    (200, String::new(), r#"{"tags":["2"]}"#.to_owned())
                } else {
                    (200, next.to_owned(), r#"{"tags":["1"]}"#.to_owned())
                }
            }
            _ => (401, challenge, String::new()),
        }
    })
    .await;
    let tags = client(&registry.name, Some("x")).tags("a/b").await.unwrap();
    assert_eq!(tags, ["1", "2"], "the list goes on where the registry says");
    assert_eq!(registry.asked.lock().unwrap().len(), 4, "the second part needs no new token");
    let refused = client(&registry.name, Some("y")).tags("a/b").await;
    assert!(matches!(refused, Err(Error::Unauthorized { .. })), "{refused:?}");
}

#[tokio::test]
async fn an_endless_list_of_tags_is_cut_off() {
    for (page, tags, requests) in [(r#"{"tags":["1","2"]}"#, 5, 3), (r#"{"tags":[]}"#, 0, 100)] {
        let next = "Link: <?last=2>; rel=\"next\"\r\n";
        let registry = Canned::start(move |_, _, _| (200, next.to_owned(), page.to_owned())).await;
        let (found, has_more) = client(&registry.name, None).first_tags("a/b", 5).await.unwrap();
        assert_eq!(
            (found.len(), has_more, registry.asked.lock().unwrap().len()),
            (tags, true, requests)
        );
    }
}

#[tokio::test]
async fn passwords_are_not_sent_without_encryption_to_others() {
    let token = |_: &str, _: &str, _: &str| (200, String::new(), r#"{"token":"t"}"#.to_owned());
    let other = Canned::start_at("127.0.0.2", token).await;
    let realm = format!("WWW-Authenticate: Bearer realm=\"http://{}/token\"\r\n", other.name);
    let registry = Canned::start(move |_, _, _| (401, realm.clone(), String::new())).await;
    let refused = client(&registry.name, Some("x")).ping().await;
    assert!(matches!(refused, Err(Error::Redirect { .. })), "{refused:?}");
    assert!(other.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn redirections_are_followed_only_where_the_registry_is() {
    let other = Canned::start_at("127.0.0.2", |_, _, _| (200, String::new(), String::new())).await;
    let elsewhere = format!("Location: http://{}/v2/\r\n", other.name);
    let registry = Canned::start(move |own, request, _| match request {
        "GET /v2/" => (307, format!("Location: http://{own}/there\r\n"), String::new()),
        "GET /there" => (200, String::new(), String::new()),
        _ => (307, elsewhere.clone(), String::new()),
    })
    .await;
    let client = client(&registry.name, Some("x"));
    client.ping().await.unwrap();
    let refused = client.tags("a/b").await;
    assert!(matches!(refused, Err(Error::Redirect { .. })), "{refused:?}");
    assert!(other.asked.lock().unwrap().is_empty());
}

#[tokio::test]
async fn a_list_of_signatures_is_taken_from_registries_that_have_one() {
    let subject = Digest::compute(b"a");
    let registry = Canned::start(|_, request, _| {
        let digest = Digest::compute(b"a");
        assert_eq!(request, format!("GET /v2/a/b/referrers/{digest}?artifactType=y"));
        let entry = |kind| {
            format!(r#"{{"mediaType":"m","digest":"{digest}","size":1,"artifactType":"{kind}"}}"#)
        };
        let list = format!(r#"{{"manifests":[{},{}]}}"#, entry("x"), entry("y"));
        (200, "Content-Type: application/vnd.oci.image.index.v1+json\r\n".to_owned(), list)
    })
    .await;
    let found = client(&registry.name, None).referrers("a/b", &subject, "y").await.unwrap();
    assert_eq!(found.len(), 1);
}

#[tokio::test]
async fn oversized_and_malformed_responses_are_rejected() {
    let registry = Canned::start(|_, request, _| match request {
        "GET /v2/a/b/manifests/large" => (200, String::new(), " ".repeat((4 << 20) + 1)),
        "GET /v2/a/b/manifests/broken" => (503, String::new(), String::new()),
        "GET /v2/a/b/tags/list?n=1000" => (200, String::new(), "<html>".to_owned()),
        _ => (404, String::new(), String::new()),
    })
    .await;
    let client = client(&registry.name, None);
    let manifest =
        async |tag: &str| client.manifest("a/b", &Version::Tag(tag.to_owned())).await.unwrap_err();
    assert!(matches!(manifest("large").await, Error::TooLarge { .. }));
    assert!(matches!(manifest("broken").await, Error::Busy { status: 503, .. }));
    assert!(matches!(manifest("none").await, Error::NotFound { .. }));
    assert!(matches!(client.tags("a/b").await, Err(Error::Protocol { .. })));
    assert!(matches!(client.ping().await, Err(Error::Protocol { .. })));
}

#[tokio::test]
async fn a_registry_that_is_gone_is_told_apart_from_one_that_refuses() {
    let registry = Canned::start(|_, _, _| (403, String::new(), String::new())).await;
    let refused = client(&registry.name, None).ping().await.unwrap_err();
    assert!(matches!(refused, Error::Forbidden { .. }) && !refused.is_unreachable());
    // A port that is bound but not listening.
    let silent = tokio::net::TcpSocket::new_v4().unwrap();
    silent.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let name = silent.local_addr().unwrap().to_string();
    let gone = client(&name, None).ping().await.unwrap_err();
    assert!(matches!(gone, Error::Unreachable { .. }) && gone.is_unreachable(), "{gone:?}");
}

#[tokio::test]
async fn signatures_on_later_pages_are_found_and_the_pages_have_a_limit() {
    let registry = Canned::start(|_, request, _| {
        let page = request.split_once("page=").map_or(1, |(_, page)| page.parse::<u32>().unwrap());
        let (digest, kind) = (Digest::compute(b"a"), if page == 3 { "signature" } else { "sbom" });
        let entry = format!(r#""mediaType":"m","digest":"{digest}","size":1"#);
        let list = format!(r#"{{"manifests":[{{{entry},"artifactType":"{kind}"}}]}}"#);
        let link = format!("Link: <?page={}>; rel=\"next\"\r\n", page + 1);
        (200, format!("Content-Type: application/vnd.oci.image.index.v1+json\r\n{link}"), list)
    })
    .await;
    let found =
        client(&registry.name, None).referrers("a/b", &Digest::compute(b"a"), "signature").await;
    assert_eq!(found.unwrap().len(), 1);
    assert_eq!(registry.asked.lock().unwrap().len(), 100);
}

#[tokio::test]
async fn an_upload_begins_with_a_content_length() {
    let registry = Canned::start(|_, request, _| match request.split(' ').next() {
        Some("POST") => (202, "Location: /upload\r\n".to_owned(), String::new()),
        Some("PUT") => (201, String::new(), String::new()),
        _ => (404, String::new(), String::new()),
    })
    .await;
    assert!(client(&registry.name, None).push_blob("a/b", "blob".into()).await.unwrap());
}

#[tokio::test]
async fn an_identity_token_is_not_mistaken_for_an_empty_password() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("config.json");
    let config = r#"{"auths": {
        "token.example.com": {"auth": "bWU6", "identitytoken": "s3cret"},
        "both.example.com": {"auth": "bWU6eA==", "identitytoken": "s3cret"}
    }}"#;
    std::fs::write(&path, config).unwrap();
    let files = CredentialFiles { auth_file: None, docker: Some(path) };
    let error = files.find("token.example.com").await.unwrap_err().to_string();
    assert!(error.contains("identity token") && !error.contains("s3cret"), "{error}");
    assert_eq!(files.find("both.example.com").await.unwrap().unwrap().username, "me");
}
