//! A server whose certificate is from a company's CA, as each caller sees it. The tests of
//! `smr-alerts` do the same for webhooks and mail.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::{env, fmt::Debug, fs, path::Path, time::Duration};

use jiff::Timestamp;
use smr_https::{Added, Trust};
use smr_pki::{ExposeSecret as _, PrivateKey, WebAuthority, WebCertificate};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpListener,
    process::Command,
};

const DAY: Duration = Duration::from_hours(24);
const DAMAGED: &str = "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n\
                       -----BEGIN CERTIFICATE-----\n!\n-----END CERTIFICATE-----\n";

fn authority() -> WebAuthority {
    WebAuthority::create(DAY, Timestamp::now()).unwrap()
}

/// Starts a server that has no Git repository and answers everything else with `{}`.
async fn serve(authority: &WebAuthority) -> String {
    let key = PrivateKey::generate().unwrap();
    let (chain, key) =
        (authority.issue("127.0.0.1", &key, DAY, Timestamp::now()).unwrap(), key.to_pem());
    let web =
        WebCertificate::from_pem((chain.as_bytes(), ""), (key.expose_secret().as_bytes(), ""));
    let mut tls = (*web.unwrap().server_config()).clone();
    tls.alpn_protocols = vec![b"http/1.1".to_vec()];
    let acceptor = tokio_rustls::TlsAcceptor::from(std::sync::Arc::new(tls));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let (mut stream, mut head) = (BufReader::new(stream), String::new());
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            let status = if head.contains("/info/refs") { "404 Not Found" } else { "200 OK" };
            let response =
                format!("HTTP/1.1 {status}\r\nconnection: close\r\ncontent-length: 2\r\n\r\n{{}}");
            stream.write_all(response.as_bytes()).await.unwrap();
            let _ = stream.shutdown().await;
        }
    });
    address
}

async fn call_all(address: &str, is_trusted: bool) {
    fn outcome<T, E: Debug>(result: Result<T, E>) -> Result<(), String> {
        result.map(drop).map_err(|error| format!("{error:?}"))
    }
    let url = format!("https://{address}/x");
    let apply = outcome(smr_client::fetch_text(&url, Duration::from_secs(60)).await);
    let acme = outcome(smr_acme::Server::new(&url, None).unwrap().renewal_window("a.b").await);
    // Without a CA of its own, a registry on loopback would be asked over plain HTTP.
    let ca_certificates = Some(authority().certificate_pem().into_bytes());
    let options = smr_registry::Options { ca_certificates, ..Default::default() };
    let packs = outcome(smr_registry::Client::new(address, None, &options).unwrap().ping().await);
    let git = tokio::task::spawn_blocking(move || {
        let source = smr_git::Source {
            address: smr_git::RepoUrl::parse(&url).unwrap(),
            credentials: smr_git::Credentials::None,
            host_key: None,
            limits: smr_git::Limits::default(),
        };
        let dir = tempfile::tempdir().unwrap();
        match smr_git::Repository::open(dir.path()).unwrap().fetch(&source, "main") {
            Err(smr_git::Error::NoRepository { .. }) => Ok(()),
            other => outcome(other),
        }
    });
    for (caller, result) in
        [("apply", apply), ("acme", acme), ("packs", packs), ("git", git.await.unwrap())]
    {
        match result {
            Ok(()) => assert!(is_trusted, "{caller} trusts an unknown CA"),
            Err(error) => {
                assert!(!is_trusted && error.contains("UnknownIssuer"), "{caller}: {error}")
            }
        }
    }
}

/// The environment belongs to the process, so the test runs itself again for each case.
#[tokio::test]
async fn every_caller_trusts_the_cas_of_the_system_and_no_others() {
    if let Ok(address) = env::var("COMPANY_SERVER") {
        return call_all(&address, env::var("IS_TRUSTED").unwrap() == "true").await;
    }
    let (company, dir) = (authority(), tempfile::tempdir().unwrap());
    let address = serve(&company).await;
    let (bundle, other) = (dir.path().join("bundle.pem"), dir.path().join("other.pem"));
    fs::write(&bundle, format!("{DAMAGED}{}", company.certificate_pem())).unwrap();
    fs::write(&other, authority().certificate_pem()).unwrap();
    let directories = env::join_paths([&dir.path().join("missing"), dir.path()]).unwrap();
    let none = Path::new("");
    for (file, directories, is_trusted) in
        [(&bundle, none, true), (&other, Path::new(&directories), true), (&other, none, false)]
    {
        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "every_caller_trusts_the_cas_of_the_system_and_no_others"])
            .envs([("SSL_CERT_FILE", file.as_path()), ("SSL_CERT_DIR", directories)])
            .envs([("COMPANY_SERVER", &address), ("IS_TRUSTED", &is_trusted.to_string())])
            .env("NO_PROXY", "127.0.0.1")
            .output()
            .await
            .unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
    }
}

#[test]
fn damaged_certificates_are_counted_and_skipped() {
    let (mut trust, pem) = (Trust::load(), authority().certificate_pem());
    let before = trust.certificates().count();
    assert_eq!(trust.add_pem(b"text"), Added::default());
    let cut_off = "-----BEGIN CERTIFICATE-----\nAAAA";
    let added = trust.add_pem(format!("{DAMAGED}{pem}{pem}{cut_off}").as_bytes());
    assert_eq!(added, Added { valid: 2, invalid: 3 });
    assert_eq!(trust.certificates().count(), before + 1);
}
