//! Orders at a real ACME server.

use std::{net::TcpListener, process::Command};

use smr_acme::{Account, ChallengeKind, Error, ExternalAccount, Server};
use smr_integration::{Pebble, PebbleOptions};
use smr_pki::{ExposeSecret as _, HostCertificate, PrivateKey};
use tempfile::TempDir;

const HOST: &str = "shop.example.com";

/// Starts pebble. HTTP-01 and TLS-ALPN-01 reach a listener that closes every connection.
fn start(dir: &TempDir, change: impl FnOnce(&mut PebbleOptions)) -> Option<(Pebble<'_>, Server)> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || listener.incoming().for_each(drop));
    let mut options = PebbleOptions::loopback(port, port);
    change(&mut options);
    let pebble = Pebble::require(dir.path(), &|program| Command::new(program), &options)?;
    let authorities = std::fs::read_to_string(pebble.ca_file()).unwrap();
    let server = Server::new(pebble.directory(), Some(&authorities)).unwrap();
    Some((pebble, server))
}

#[tokio::test]
async fn a_new_client_resumes_an_order_after_every_step() {
    let dir = TempDir::new().unwrap();
    let Some((pebble, server)) = start(&dir, |_| {}) else { return };
    let (account, credentials) = Account::create(&server, "a@example.com", None).await.unwrap();
    account.set_email("b@example.com").await.unwrap();
    let url = account.order(HOST, "", None).await.unwrap().url().to_owned();
    let resume =
        async || Account::open(&server, &credentials).await.unwrap().resume(&url).await.unwrap();
    let kinds = [ChallengeKind::Dns];

    let challenge = resume().await.challenge(&kinds).await.unwrap().unwrap();
    assert_eq!(resume().await.challenge(&kinds).await.unwrap().unwrap(), challenge);
    pebble.set_txt(&format!("_acme-challenge.{HOST}."), &challenge.response).unwrap();
    resume().await.validate(challenge.kind).await.unwrap();
    resume().await.validate(challenge.kind).await.unwrap();
    assert_eq!(resume().await.challenge(&kinds).await.unwrap(), None);

    let key = PrivateKey::generate().unwrap();
    let request = key.request_for_host(HOST).unwrap();
    let chain = resume().await.finalize(&request).await.unwrap();
    assert_eq!(resume().await.finalize(&request).await.unwrap(), chain);
    let certificate = HostCertificate::inspect(&chain, key.to_pem().expose_secret(), "x").unwrap();
    assert_eq!(certificate.names, [HOST]);
    assert_eq!(pebble.orders().unwrap(), 1);
}

#[tokio::test]
async fn refusals_have_the_reason_that_the_ca_gave() {
    let dir = TempDir::new().unwrap();
    let configure = |options: &mut PebbleOptions| {
        options.blocked = vec!["blocked.example.com".to_owned()];
        options.external_account = Some(("kid".to_owned(), "YWFh".repeat(11)));
    };
    let Some((pebble, server)) = start(&dir, configure) else { return };
    let is_refused = |error: &Error, name: &str| {
        !error.is_transient() && matches!(error, Error::Refused { problem, .. } if problem.is(name))
    };

    let untrusted = Server::new(pebble.directory(), None).unwrap();
    let error = Account::create(&untrusted, "", None).await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    let error = Account::create(&server, "", None).await.unwrap_err();
    assert!(is_refused(&error, "externalAccountRequired"), "{error:?}");
    let external = ExternalAccount { key_id: "kid".to_owned(), key: vec![b'a'; 33].into() };
    let (account, _) = Account::create(&server, "", Some(&external)).await.unwrap();

    let error = account.order("blocked.example.com", "", None).await.unwrap_err();
    assert!(is_refused(&error, "rejectedIdentifier"), "{error:?}");

    let mut wildcard = account.order("*.example.com", "", None).await.unwrap();
    let error = wildcard.challenge(&[ChallengeKind::Http]).await.unwrap_err();
    assert!(matches!(error, Error::NoChallenge), "{error:?}");

    let mut order = account.order(HOST, "", None).await.unwrap();
    let challenge = order.challenge(&[ChallengeKind::Http]).await.unwrap().unwrap();
    let error = order.validate(challenge.kind).await.unwrap_err();
    assert!(matches!(&error, Error::Invalid(problem) if problem.is("connection")), "{error:?}");
    assert!(error.to_string().contains(&challenge.token), "{error}");
    let resumed = account.resume(order.url()).await.unwrap().challenge(&[challenge.kind]).await;
    assert_eq!(resumed.unwrap_err().to_string(), error.to_string());
}
