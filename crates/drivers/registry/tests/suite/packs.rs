//! Pushing, listing and pulling packs with a real registry, including rejected requests.

use std::{fs, os::unix::fs::PermissionsExt as _};

use smr_registry::{Access, Client, Error, Options, Reference, Version, versions_of};

use crate::support::{Kind, Registry, pack};

#[tokio::test]
async fn a_pack_comes_back_as_it_was_pushed() {
    let Some(registry) = Registry::start(Kind::Open).await else { return };
    let (client, dir) = (registry.client(None), pack("0.0.1"));
    let repository = registry.reference("simplecontainer/dashboard");
    let pushed = client.push(&repository, dir.path()).await.unwrap();
    assert_eq!(pushed.reference, registry.reference("simplecontainer/dashboard:0.0.1"));
    let again = client.push(&repository, pack("0.0.1").path()).await.unwrap();
    assert_eq!(again.digest, pushed.digest, "the same files have the same digest");
    for (version, digest) in [("0.0.1", Some(pushed.digest.clone())), ("0.0.2", None)] {
        let tag = Version::Tag(version.to_owned());
        let found = client.manifest_digest(&repository.repository, &tag).await;
        assert_eq!(found.unwrap(), digest);
    }
    client.push(&repository, pack("0.0.10").path()).await.unwrap();
    client.push(&repository, pack("0.0.9").path()).await.unwrap();
    let tags = client.tags("simplecontainer/dashboard").await.unwrap();
    assert_eq!(versions_of(tags), ["0.0.1", "0.0.9", "0.0.10"]);

    let here = tempfile::tempdir().unwrap();
    let target = here.path().join("simplecontainer/dashboard");
    let by_digest = repository.at(Version::Digest(pushed.digest.clone()));
    for reference in [&pushed.reference, &by_digest] {
        let pulled = client.pull(reference, &target, Access::Default).await.unwrap();
        assert_eq!(
            (pulled.metadata, pulled.digest),
            (pushed.metadata.clone(), pushed.digest.clone())
        );
    }
    for file in ["Pack.yaml", "definitions/web.yaml"] {
        assert_eq!(fs::read(target.join(file)).unwrap(), fs::read(dir.path().join(file)).unwrap());
    }
    let other = registry.reference("simplecontainer/dashboard:0.0.9");
    assert!(matches!(
        client.pull(&other, &target, Access::Default).await,
        Err(Error::Exists { .. })
    ));

    let shown = client.inspect(&pushed.reference).await.unwrap();
    assert_eq!(shown.annotations["simplecontainer.pack.name"], "dashboard");
    assert_eq!(shown.annotations["org.opencontainers.image.version"], "0.0.1");
    let files: Vec<&str> = shown.files.iter().map(|file| file.path.as_str()).collect();
    assert_eq!(files, ["Pack.yaml", "definitions/web.yaml"]);
}

#[tokio::test]
async fn a_missing_pack_is_reported_and_leaves_nothing() {
    let Some(registry) = Registry::start(Kind::Open).await else { return };
    let client = registry.client(None);
    let here = tempfile::tempdir().unwrap();
    let target = here.path().join("a/b");
    let pull = async |reference: &Reference| {
        client.pull(reference, &target, Access::Default).await.unwrap_err()
    };
    let missing = registry.reference("a/b:1");
    assert!(
        matches!(pull(&missing).await, Error::NotFound { what } if what == missing.to_string())
    );
    assert!(matches!(pull(&registry.reference("a/b")).await, Error::NoVersion { .. }));
    assert!(matches!(client.tags("a/b").await, Err(Error::NotFound { .. })));
    let pushed = client.push(&registry.reference("a/b"), pack("1").path()).await.unwrap();
    assert!(matches!(pull(&registry.reference("a/b:2")).await, Error::NotFound { .. }));

    let layer = client.inspect(&pushed.reference).await.unwrap().manifest["layers"][0].clone();
    let blob = registry.blob(&layer["digest"].as_str().unwrap().parse().unwrap());
    let mut bytes = fs::read(&blob).unwrap();
    let last = bytes.len() - 1;
    bytes[last] ^= 1;
    fs::write(&blob, bytes).unwrap();
    assert!(matches!(pull(&pushed.reference).await, Error::Altered { .. }));
    assert_eq!(fs::read_dir(here.path()).unwrap().count(), 0, "nothing is left");
}

#[tokio::test]
async fn a_private_registry_requires_the_right_password() {
    let Some(registry) = Registry::start(Kind::Private).await else { return };
    let (reference, dir) = (registry.reference("a/b"), pack("1"));
    for password in [None, Some("wrong")] {
        let client = registry.client(password);
        for err in [
            client.ping().await.unwrap_err(),
            client.push(&reference, dir.path()).await.unwrap_err(),
            client.tags("a/b").await.unwrap_err(),
        ] {
            let Error::Unauthorized { user, .. } = &err else { panic!("{err:?}") };
            assert_eq!(user.as_deref(), password.map(|_| "me"));
            assert!(!format!("{err} {err:?} {client:?}").contains("wrong"), "no password is told");
        }
    }
    let client = registry.client(Some("s3cret"));
    client.ping().await.unwrap();
    let pushed = client.push(&reference, dir.path()).await.unwrap();
    let here = tempfile::tempdir().unwrap();
    let target = here.path().join("b");
    client.pull(&pushed.reference, &target, Access::Owner).await.unwrap();
    for path in ["", "Pack.yaml", "definitions", "definitions/web.yaml"] {
        let mode = target.join(path).metadata().unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "others can read `{path}`");
    }
}

#[tokio::test]
async fn a_registry_with_a_custom_certificate_is_trusted_when_configured() {
    let Some(registry) = Registry::start(Kind::Encrypted).await else { return };
    let Some(other) = Registry::start(Kind::Encrypted).await else { return };
    let client = |authorities| {
        let options = Options { ca_certificates: Some(authorities), ..Options::default() };
        Client::new(&registry.name, None, &options)
    };
    let trusting = client(registry.certificate()).unwrap();
    trusting.push(&registry.reference("a/b"), pack("1").path()).await.unwrap();
    let refused = client(other.certificate()).unwrap().ping().await;
    assert!(matches!(refused, Err(Error::Tls { .. })), "{refused:?}");
    assert!(matches!(client(b"nothing".to_vec()), Err(Error::Authorities { .. })));
}
