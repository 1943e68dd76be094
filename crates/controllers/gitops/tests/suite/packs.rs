//! Packs in a real registry, both as the source of a `gitops` object and applied directly.

use std::fs;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use jiff::Timestamp;
use ring::{
    rand::SystemRandom,
    signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair},
};
use serde_json::json;
use smr_registry::{PrivateKey, Pushed};
use smr_wire::{ApplyQuery, GitopsState, GitopsStatus, PackApply};

use super::{
    registry::Registry,
    support::{Fixture, configuration, kim},
};

fn new_key() -> PrivateKey {
    let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
    let der = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new()).unwrap();
    let text = STANDARD.encode(der.as_ref());
    let pem = format!("-----BEGIN PRIVATE KEY-----\n{text}\n-----END PRIVATE KEY-----\n");
    PrivateKey::from_pem(&pem).unwrap()
}

/// Pushes a pack with one configuration that has this value. Reusing a version moves the tag.
async fn push(registry: &Registry, version: &str, value: &str) -> Pushed {
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    fs::create_dir(dir.path().join("definitions")).unwrap();
    write("Pack.yaml", &format!("name: app\nversion: {version}\n"));
    write("definitions/variables.yaml", "more: ''\n");
    write("definitions/a.yaml", &configuration("a", &format!("{value}{{{{ .more }}}}")));
    registry.client().push(&registry.reference("team/app"), dir.path()).await.unwrap()
}

fn object(registry: &Registry, revision: &str, more: &str) -> String {
    format!(
        "kind: gitops\nmeta: {{group: g, name: app}}\nspec:\n  repoURL: oci://{}/team/app\n  revision: '{revision}'\n  \
         automaticSync: true\n{more}",
        registry.name
    )
}

#[track_caller]
fn check(registry: &Registry, status: &GitopsStatus, expected: &str) {
    let reason = status.reason.as_ref();
    let output = reason.map(|it| format!("{}: {}", it.code, it.message)).unwrap_or_default();
    let state = if expected.is_empty() { GitopsState::InSync } else { GitopsState::GitInvalid };
    assert_eq!((output.replace(&registry.name, "HOST").as_str(), status.state), (expected, state));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_pack_is_kept_applied_and_a_tag_that_moves_is_seen() {
    let Some(mut registry) = Registry::start().await else { return };
    let Some(it) = Fixture::new().await else { return };
    let value = async || it.values().await.pop().map(|(_, value)| value).unwrap_or_default();
    let first = push(&registry, "1.0.0", "one").await;
    it.apply(&object(&registry, "1.0.0", "")).await;
    let status = it.refresh("app").await;
    check(&registry, &status, "");
    let synced = status.synced.unwrap().commit;
    assert_eq!(format!("sha256:{}", synced.id), first.digest.as_str());
    assert_eq!((synced.subject.as_str(), value().await.as_str()), ("app 1.0.0", "one"));

    push(&registry, "1.0.0", "two").await;
    let status = it.refresh("app").await;
    check(&registry, &status, "");
    assert_eq!((value().await.as_str(), status.history.len()), ("two", 1));

    // Drift is still corrected while the registry is down.
    registry.stop().await;
    let status = it.refresh("app").await;
    let away = "Unreachable: cannot reach the registry `HOST`: Connection refused (os error 111)";
    check(&registry, &status, away);
    it.apply(&configuration("a", "mine")).await;
    it.wait("the value to be put back", || {
        let object = it.status("app").objects.pop();
        object.is_some_and(|object| object.state == smr_wire::GitopsObjectState::Synced)
    })
    .await;
    it.refresh("app").await;
    assert_eq!(value().await, "two");
    registry.resume().await;
    check(&registry, &it.refresh("app").await, "");

    // A digest pins the pack; variables are set as on the command line.
    it.apply(&object(&registry, first.digest.as_str(), "  set: ['more=-more']\n")).await;
    check(&registry, &it.refresh("app").await, "");
    assert_eq!(value().await, "one-more");
    it.apply(&object(&registry, "2.0.0", "  set: ['more=-more']\n")).await;
    let missing = "NoRevision: `HOST/team/app:2.0.0` was not found in the registry; `smrctl pack ls` lists \
        the available versions";
    check(&registry, &it.refresh("app").await, missing);
    assert_eq!(value().await, "one-more");
    push(&registry, "2.0.0", "three").await;
    check(&registry, &it.refresh("app").await, "");
    assert_eq!(value().await, "three-more");
}

#[tokio::test(flavor = "multi_thread")]
async fn only_packs_that_every_node_trusts_change_anything() {
    let Some(registry) = Registry::start().await else { return };
    let (ours, theirs) = (new_key(), new_key());
    let Some(it) = Fixture::with_keys(vec![ours.public().to_pem()]).await else { return };
    let client = registry.client();
    let sign = async |pack: &Pushed, key: &PrivateKey| {
        client.sign(&pack.reference, key, None, Timestamp::UNIX_EPOCH).await.unwrap()
    };
    let apply = async |pack: &Pushed| {
        let bundle = client.bundle(&pack.reference).await.unwrap();
        let packs = vec![serde_json::to_value(bundle).unwrap()];
        let asked = PackApply { packs, set: vec!["more=!".into()], ..PackApply::default() };
        let applied = it.gitops.apply_packs(asked, &ApplyQuery::default(), &kim()).await;
        applied.map(drop).map_err(|error| error.message.replace(&registry.name, "HOST"))
    };
    let unsigned = "`HOST/team/app:1.0.0` is not signed, but node `node-1` requires a signature \
                    (`packs.require_signature`); sign it with `smrctl pack push REPOSITORY --sign KEY`";
    let pack = push(&registry, "1.0.0", "one").await;
    it.apply(&object(&registry, "1.0.0", "")).await;
    check(&registry, &it.refresh("app").await, &format!("Signature: {unsigned}"));
    assert_eq!(apply(&pack).await.unwrap_err(), unsigned);

    assert!(sign(&pack, &theirs).await);
    let other = format!(
        "`HOST/team/app:1.0.0` is signed only with untrusted keys ({}); node `node-1` trusts the keys in \
         `packs.trusted_keys`",
        theirs.public().fingerprint()
    );
    check(&registry, &it.refresh("app").await, &format!("Signature: {other}"));
    assert_eq!(apply(&pack).await.unwrap_err(), other);
    assert!(it.values().await.is_empty(), "something was applied");

    assert!(sign(&pack, &ours).await);
    check(&registry, &it.refresh("app").await, "");
    assert_eq!(it.values().await, [("a".to_owned(), "one".to_owned())]);

    // A node joins that trusts another key. A pack signed with both keys stays in sync, and the
    // next pack needs both signatures too.
    let node = json!({
        "id": 2, "name": "node-2", "addresses": [], "version": "0", "engine": "", "engineReady": true,
        "startedAt": Timestamp::UNIX_EPOCH, "packKeys": [theirs.public().to_pem()],
    });
    it.control.nodes().put_node(&serde_json::from_value(node).unwrap()).await.unwrap();
    check(&registry, &it.refresh("app").await, "");
    let pack = push(&registry, "1.0.0", "two").await;
    assert!(sign(&pack, &ours).await);
    let status = it.refresh("app").await;
    assert!(status.reason.unwrap().message.contains("node `node-2` trusts"));
    assert!(apply(&pack).await.is_err());
    assert_eq!(it.values().await, [("a".to_owned(), "one".to_owned())]);
    assert!(sign(&pack, &theirs).await);
    check(&registry, &it.refresh("app").await, "");
    apply(&pack).await.unwrap();

    // The registry serves files that differ from the signed ones.
    let pack = push(&registry, "1.0.0", "three").await;
    assert!(sign(&pack, &ours).await && sign(&pack, &theirs).await);
    let manifest = client.inspect(&pack.reference).await.unwrap().manifest;
    let layer = manifest["layers"][0]["digest"].as_str().unwrap();
    let file = registry.blob(layer);
    let whole = fs::read(&file).unwrap();
    let mut altered = whole.clone();
    altered[20] ^= 1;
    fs::write(&file, altered).unwrap();
    let status = it.refresh("app").await;
    let expected = format!(
        "Altered: content from the registry `HOST` does not match its digest `{layer}`; do not use it until \
         it is pushed again"
    );
    check(&registry, &status, &expected);
    fs::write(&file, whole).unwrap();
    check(&registry, &it.refresh("app").await, "");
    assert_eq!(it.values().await, [("a".to_owned(), "three".to_owned())]);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_in_an_applied_pack_change_nothing_and_have_positions() {
    let Some(registry) = Registry::start().await else { return };
    let Some(it) = Fixture::new().await else { return };
    let client = registry.client();
    let pack = push(&registry, "1.0.0", "'").await;
    let apply = async |documents: &str, dry_run: bool| {
        let bundle = client.bundle(&pack.reference).await.unwrap();
        let packs = vec![serde_json::to_value(bundle).unwrap()];
        let asked = PackApply { packs, set: Vec::new(), documents: documents.to_owned() };
        let query =
            ApplyQuery { source: Some("b.yaml".to_owned()), dry_run, ..ApplyQuery::default() };
        it.gitops.apply_packs(asked, &query, &kim()).await
    };
    let error = apply(&configuration("b", "1"), false).await.unwrap_err();
    let detail = error.details.first().unwrap();
    let file = format!("{}/team/app:1.0.0/definitions/a.yaml", registry.name);
    assert_eq!((detail.file.as_str(), detail.line), (file.as_str(), 3));
    assert!(it.values().await.is_empty());

    let pack = push(&registry, "1.0.0", "one").await;
    assert_eq!(pack.reference, registry.reference("team/app:1.0.0"));
    let error = apply(&configuration("a", "1"), false).await.unwrap_err();
    assert!(error.message.contains("is already defined in `b.yaml`"), "{}", error.message);
    assert_eq!(apply(&configuration("b", "1"), true).await.unwrap().results.len(), 2);
    assert!(it.values().await.is_empty());
    apply(&configuration("b", "1"), false).await.unwrap();
    assert_eq!(it.values().await.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compose_file_in_a_pack_reads_no_files_of_the_node() {
    let Some(registry) = Registry::start().await else { return };
    let Some(it) = Fixture::new().await else { return };
    let key = it.dir.path().join("key.yaml").display().to_string();
    fs::write(&key, "services: {x: {image: only-for-this-node}}\n").unwrap();
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| fs::write(dir.path().join(name), text).unwrap();
    fs::create_dir(dir.path().join("shop")).unwrap();
    write("Pack.yaml", "name: app\nversion: 1.0.0\n");
    write(
        "shop/compose.yaml",
        &format!("include: ['{key}']\nservices: {{web: {{image: busybox}}}}\n"),
    );
    registry.client().push(&registry.reference("team/app"), dir.path()).await.unwrap();
    it.apply(&object(&registry, "1.0.0", "  directoryPath: shop\n")).await;
    let status = it.refresh("app").await;
    let message = status.reason.map(|reason| reason.message).unwrap_or_default();
    assert!(message.contains("outside the project directory"), "{message}");
}
