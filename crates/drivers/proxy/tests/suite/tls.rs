//! Certificates, redirects to HTTPS, and ACME challenges.

use std::{collections::HashMap, io, sync::Arc};

use http::Request;
use rcgen::{CertificateParams, CustomExtension, KeyPair};
use rustls::{
    ClientConfig, DigitallySignedStruct, Error, HandshakeKind, SignatureScheme,
    SupportedProtocolVersion,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    pki_types::{CertificateDer, ServerName, UnixTime},
    version::{TLS12, TLS13},
};
use smr_proxy::{
    BackendProtocol, Certificate, CertificateError, CertifiedKey, Challenges, Finding, HEALTH_PATH,
    Route, Target, TargetCas, certified_key, challenge_key,
};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

use crate::{
    balancers::trust_loopback,
    streams::{UPGRADE, accept_upgrade},
    support::*,
};

fn pem(name: &str, extensions: Vec<CustomExtension>) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    params.custom_extensions = extensions;
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

pub(crate) fn issue(name: &str) -> Arc<CertifiedKey> {
    let (chain, key) = pem(name, Vec::new());
    certified_key(&chain, &key).unwrap()
}

pub(crate) fn ready(host: &str, key: &Arc<CertifiedKey>) -> (String, Certificate) {
    (host.to_owned(), Certificate::Ready(Arc::clone(key)))
}

pub(crate) fn secure(route: Route) -> Route {
    Route { tls: true, ..route }
}

/// Accepts any certificate, so that a failed handshake is always the proxy's decision.
#[derive(Debug)]
struct AcceptAll;

impl ServerCertVerifier for AcceptAll {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        smr_https::provider().signature_verification_algorithms.supported_schemes()
    }
}

pub(crate) fn client(version: &'static SupportedProtocolVersion, protocol: &str) -> TlsConnector {
    let provider = smr_https::provider();
    let mut config = ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[version])
        .unwrap()
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AcceptAll))
        .with_no_client_auth();
    config.alpn_protocols = vec![protocol.into()];
    Arc::new(config).into()
}

async fn connect(
    running: &Running,
    client: &TlsConnector,
    name: &'static str,
) -> io::Result<TlsStream<TcpStream>> {
    let stream = TcpStream::connect(running.https).await.unwrap();
    soon(client.connect(name.try_into().unwrap(), stream)).await
}

fn presents(stream: &TlsStream<TcpStream>, key: &CertifiedKey) -> bool {
    stream.get_ref().1.peer_certificates() == Some(&key.cert)
}

#[tokio::test]
async fn both_versions_of_tls_carry_both_versions_of_http_and_resume() {
    let running = start(vec![secure(route("shop.test", &[echo("web").await]))]).await;
    running.proxy.set_certificates([ready("shop.test", &issue("shop.test"))].into());
    for version in [&TLS12, &TLS13] {
        let http1 = client(version, "http/1.1");
        let stream = connect(&running, &http1, "shop.test").await.unwrap();
        let seen = read(send_http1(stream, get("shop.test", "/"), full("")).await).await;
        assert_eq!(seen.header("seen-x-forwarded-proto"), "https");
        let again = connect(&running, &http1, "shop.test").await.unwrap();
        assert_eq!(again.get_ref().1.handshake_kind(), Some(HandshakeKind::Resumed));

        let stream = connect(&running, &client(version, "h2"), "shop.test").await.unwrap();
        let seen =
            ask_http2(&mut connect_http2(stream).await, Request::get("https://shop.test/")).await;
        assert_eq!(seen.header("backend"), "web");
    }
}

#[tokio::test]
async fn websockets_work_over_tls() {
    let (listener, address) = listen().await;
    let running = start(vec![secure(route("shop.test", &[address]))]).await;
    running.proxy.set_certificates([ready("shop.test", &issue("shop.test"))].into());
    let mut stream = connect(&running, &client(&TLS13, "http/1.1"), "shop.test").await.unwrap();
    write(&mut stream, UPGRADE).await;
    let mut backend = accept_upgrade(&listener).await;
    read_until(&mut stream, "hello").await;
    write(&mut stream, "ping").await;
    assert_eq!(read_until(&mut backend, "ping").await, "ping");
}

#[tokio::test]
async fn a_handshake_uses_the_certificate_of_its_name_or_fails() {
    let running = start(Vec::new()).await;
    let [exact, wildcard, address] = ["a.shop.test", "*.shop.test", "127.0.0.1"].map(issue);
    running.proxy.set_certificates(HashMap::from([
        ready("a.shop.test", &exact),
        ready("*.shop.test", &wildcard),
        ready("127.0.0.1", &address),
        ("new.shop.test".into(), Certificate::Pending),
    ]));
    let client = client(&TLS13, "h2");
    for (name, key) in [("a.shop.test", exact), ("b.shop.test", wildcard), ("127.0.0.1", address)] {
        assert!(presents(&connect(&running, &client, name).await.unwrap(), &key), "{name}");
    }
    for name in ["new.shop.test", "shop.test", "other.test"] {
        assert!(connect(&running, &client, name).await.is_err(), "{name}");
    }
}

#[tokio::test]
async fn behind_nat_a_client_without_a_name_gets_the_only_address_certificate() {
    let running = start(vec![secure(route("127.0.0.2", &[echo("web").await]))]).await;
    let (key, client) = (issue("127.0.0.2"), client(&TLS13, "http/1.1"));
    let public = ready("127.0.0.2", &key);
    running.proxy.set_certificates([public.clone(), ready("a.test", &issue("a.test"))].into());
    let stream = connect(&running, &client, "127.0.0.2").await.unwrap();
    assert!(presents(&stream, &key));
    assert_eq!(send_http1(stream, get("127.0.0.2", "/"), full("")).await.status(), 200);
    assert!(connect(&running, &client, "other.test").await.is_err());

    let pending = ("127.0.0.1".into(), Certificate::Pending);
    for other in [ready("127.0.0.3", &key), pending] {
        running.proxy.set_certificates([public.clone(), other].into());
        assert!(connect(&running, &client, "127.0.0.2").await.is_err());
    }
}

#[tokio::test]
async fn a_connection_serves_only_the_hosts_of_its_certificate() {
    let backend = [echo("web").await];
    let mut routes =
        ["*.shop.test", "bank.test"].map(|host| secure(route(host, &backend))).to_vec();
    routes.push(route("plain.shop.test", &backend));
    let running = start(routes).await;
    running
        .proxy
        .set_certificates(["*.shop.test", "bank.test"].map(|it| ready(it, &issue(it))).into());
    let stream = connect(&running, &client(&TLS13, "h2"), "a.shop.test").await.unwrap();
    let mut sender = connect_http2(stream).await;
    for (host, status) in [("b.shop.test", 200), ("bank.test", 421), ("plain.shop.test", 404)] {
        let answer = ask_http2(&mut sender, Request::get(format!("https://{host}/"))).await;
        assert_eq!(answer.status, status, "{host}");
    }
}

#[tokio::test]
async fn plain_http_is_redirected_once_there_is_a_certificate() {
    let routes = vec![secure(route("shop.test", &[echo("web").await]))];
    let running = start_with(routes, |it| it.https_port = 8443).await;
    let pending = Certificate::Pending;
    running.proxy.set_certificates([("shop.test".into(), pending)].into());
    running.ask(get("shop.test", "/")).await.assert(503, "no certificate");

    running.proxy.set_certificates([ready("shop.test", &issue("shop.test"))].into());
    let answer =
        running.ask(get("shop.test:80", "/a?b").header("x-forwarded-proto", "https")).await;
    assert_eq!((answer.status, answer.header("location")), (308, "https://shop.test:8443/a?b"));
}

#[tokio::test]
async fn a_trusted_proxy_that_terminates_tls_is_not_redirected_to_itself() {
    let routes = vec![secure(route_to("www.test", Target::Redirect("shop.test".into())))];
    let running = start_with(routes, |it| it.trusted = vec!["127.0.0.1/32".parse().unwrap()]).await;
    let answer = running.ask(get("www.test", "/a").header("x-forwarded-proto", "https")).await;
    assert_eq!(answer.header("location"), "https://shop.test/a");
}

#[tokio::test]
async fn an_http_challenge_is_answered_even_if_it_arrives_after_its_request() {
    let running = start_with(Vec::new(), |it| it.limits.challenge_wait = NEVER).await;
    let request = GET.replace(" / ", " /.well-known/acme-challenge/token ");
    let mut early = running.raw(&format!("{GET}{request}")).await;
    read_until(&mut early, "</html>\n").await;
    let http = [("token".into(), "token.thumbprint".into())].into();
    running.proxy.set_challenges(Challenges { http, ..Challenges::default() });
    for stream in [&mut early, &mut running.raw(&request).await] {
        assert!(read_until(stream, "token.thumbprint").await.starts_with("HTTP/1.1 200"));
    }
}

#[tokio::test]
async fn an_unknown_challenge_goes_to_the_route() {
    let routes = vec![route("shop.test", &[echo("web").await])];
    let path = "/.well-known/acme-challenge/other";
    let running = start_with(routes.clone(), |it| it.limits.challenge_wait = SHORT).await;
    assert_eq!(running.ask(get("shop.test", path)).await.header("backend"), "web");

    // Only 64 requests may wait.
    let running = start_with(routes, |it| it.limits.challenge_wait = NEVER).await;
    let sent = (0..65).map(|_| running.send(get("shop.test", path), full("")));
    assert_eq!(futures_util::future::select_all(sent).await.0.unwrap().status(), 200);
}

#[tokio::test]
async fn the_certificate_of_an_alpn_challenge_is_shown_only_to_the_authority() {
    let running = start_with(Vec::new(), |it| it.limits.challenge_wait = SHORT).await;
    let (chain, key) = pem("shop.test", vec![CustomExtension::new_acme_identifier(&[7; 32])]);
    let (challenge, regular) = (challenge_key(&chain, &key).unwrap(), issue("shop.test"));
    running.proxy.set_certificates([ready("shop.test", &regular)].into());
    let authority = client(&TLS13, "acme-tls/1");
    assert!(connect(&running, &authority, "shop.test").await.is_err());

    let tls_alpn = [("shop.test".into(), Arc::clone(&challenge))].into();
    running.proxy.set_challenges(Challenges { tls_alpn, ..Challenges::default() });
    let mut stream = connect(&running, &authority, "shop.test").await.unwrap();
    assert!(presents(&stream, &challenge));
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"acme-tls/1"[..]));
    assert_eq!(read_rest(&mut stream).await, "");
    assert!(presents(
        &connect(&running, &client(&TLS13, "h2"), "shop.test").await.unwrap(),
        &regular
    ));
}

#[tokio::test]
async fn without_a_name_a_balancer_reaches_all_routes_and_others_only_the_health_path() {
    let backend = [echo("web").await];
    let routes = vec![secure(route("shop.test", &backend)), route("plain.test", &backend)];
    let (fallback, client) = (issue("fallback.invalid"), client(&TLS13, "h2"));
    let (direct, balanced) =
        (start(routes.clone()).await, start_with(routes, trust_loopback).await);
    for (running, statuses) in [(&direct, [200, 421, 404]), (&balanced, [200, 200, 200])] {
        running.proxy.set_certificates([ready("shop.test", &issue("shop.test"))].into());
        running.proxy.set_fallback_certificate(Some(Arc::clone(&fallback)));
        let stream = connect(running, &client, "127.0.0.1").await.unwrap();
        assert!(presents(&stream, &fallback));
        let mut sender = connect_http2(stream).await;
        let urls = [&format!("any.test{HEALTH_PATH}"), "shop.test/", "plain.test/"];
        for (url, status) in urls.into_iter().zip(statuses) {
            let answer = ask_http2(&mut sender, Request::get(format!("https://{url}"))).await;
            assert_eq!(answer.status, status, "{url}");
        }
    }
    assert!(connect(&direct, &client, "other.test").await.is_err());
    assert!(connect(&balanced, &client, "other.test").await.is_ok());
}

#[tokio::test]
async fn a_proxy_header_precedes_the_handshake() {
    let routes = vec![secure(route("shop.test", &[echo("web").await]))];
    let running = start_with(routes, trust_loopback).await;
    running.proxy.set_certificates([ready("shop.test", &issue("shop.test"))].into());
    let mut stream = TcpStream::connect(running.https).await.unwrap();
    write(&mut stream, "PROXY TCP4 203.0.113.7 192.0.2.1 4000 443\r\n").await;
    let handshake = client(&TLS13, "http/1.1").connect("shop.test".try_into().unwrap(), stream);
    let response =
        send_http1(soon(handshake).await.unwrap(), get("shop.test", "/"), full("")).await;
    assert_eq!(read(response).await.header("seen-x-real-ip"), "203.0.113.7");
}

#[tokio::test]
async fn the_challenge_for_a_first_certificate_is_answered_over_tls() {
    let running = start(vec![secure(route("shop.test", &[echo("web").await]))]).await;
    let interim = Certificate::Interim(issue("shop.test"));
    running.proxy.set_certificates([("shop.test".into(), interim)].into());
    let http = [("token".into(), "token.thumbprint".into())].into();
    running.proxy.set_challenges(Challenges { http, ..Challenges::default() });
    let stream = connect(&running, &client(&TLS13, "http/1.1"), "shop.test").await.unwrap();
    let request = get("shop.test", "/.well-known/acme-challenge/token");
    read(send_http1(stream, request, full("")).await).await.assert(200, "token.thumbprint");
    running.ask(get("shop.test", "/")).await.assert(503, "no certificate");
}

#[tokio::test]
async fn an_https_backend_may_have_any_certificate_and_omit_close_notify() {
    let key = issue("localhost");
    let provider = smr_https::provider();
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(key)));
    let acceptor = TlsAcceptor::from(Arc::new(config));
    for (host, name) in [("a.shop.test", Some("a.shop.test")), ("*.shop.test", None)] {
        let (listener, address) = listen().await;
        let web = Route { protocol: BackendProtocol::Https, ..route(host, &[address]) };
        let running = start(vec![web]).await;
        let sent = running.send(get("a.shop.test", "/"), full(""));
        let mut backend = soon(acceptor.accept(accept(&listener).await)).await.unwrap();
        assert_eq!(backend.get_ref().1.server_name(), name);
        read_head(&mut backend).await;
        write(&mut backend, "HTTP/1.0 200 OK\r\n\r\nup").await;
        drop(backend);
        answer(sent).await.assert(200, "up");
    }
}

/// Returns a route to a target that shows this certificate.
async fn https_target((chain, key): &(String, String), cas: Option<TargetCas>) -> Route {
    let provider = smr_https::provider();
    let resolver = rustls::sign::SingleCertAndKey::from(certified_key(chain, key).unwrap());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(resolver));
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let (listener, address) = listen().await;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = acceptor.accept(stream).await else { continue };
            // A check closes its connection after the handshake.
            if tokio::io::AsyncReadExt::read(&mut stream, &mut [0; 4096])
                .await
                .is_ok_and(|it| it > 0)
            {
                write(&mut stream, "HTTP/1.0 200 OK\r\n\r\nup").await;
            }
        }
    });
    Route {
        protocol: BackendProtocol::Https,
        target: Target::External(address.to_string()),
        target_cas: cas,
        ..route("nas.test", &[])
    }
}

#[tokio::test]
async fn a_target_needs_a_trusted_certificate_for_its_own_name_or_that_of_the_route() {
    let mut params = CertificateParams::new([]).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    params.distinguished_name.push(rcgen::DnType::CommonName, "company");
    let ca_key = KeyPair::generate().unwrap();
    let ca = (params.self_signed(&ca_key).unwrap().pem(), ca_key.serialize_pem());

    let issuer = rcgen::Issuer::new(params, ca_key);
    let signed = |name: &str| {
        let (key, params) =
            (KeyPair::generate().unwrap(), CertificateParams::new([name.to_owned()]));
        (params.unwrap().signed_by(&key, &issuer).unwrap().pem(), key.serialize_pem())
    };
    let own_ca = || Some(TargetCas::Pem(ca.0.clone()));

    for (certificate, cas, refusal) in [
        (signed("nas.test"), Some(TargetCas::Public), Some("not trusted")),
        (pem("nas.test", Vec::new()), own_ca(), Some("not trusted")),
        (signed("other.test"), own_ca(), Some("another name")),
        (signed("nas.test"), own_ca(), None),
        (signed("127.0.0.1"), own_ca(), None),
        // As `openssl req -x509` makes it: a CA without a name.
        (ca.clone(), own_ca(), None),
        (signed("other.test"), None, None),
    ] {
        let running = start(vec![https_target(&certificate, cas).await]).await;
        let status = running.ask(get("nas.test", "/")).await.status;
        let found = running.proxy.check_routes(None).await.pop().map(|it| it.finding);

        match (refusal, found) {
            (Some(expected), Some(Finding::Refused(cause))) => {
                assert!(status == 502 && cause.contains(expected), "{status}: {cause}");
            }
            (None, None | Some(Finding::Sound)) => assert_eq!(status, 200),
            other => panic!("{other:?}"),
        }
    }
}

#[tokio::test]
async fn a_plain_backend_of_an_https_route_is_named_as_the_cause() {
    let web =
        Route { protocol: BackendProtocol::Https, ..route("shop.test", &[echo("web").await]) };
    let running = start_with(vec![web], |it| it.limits.backend_wait = SHORT).await;
    running.assert_unavailable("shop.test", "may expect plain HTTP").await;
}

#[test]
fn unusable_pem_is_reported() {
    let ((chain, key), (_, other_key)) = (pem("a.test", Vec::new()), pem("b.test", Vec::new()));
    assert!(matches!(certified_key(&key, &key), Err(CertificateError::Chain)));
    assert!(matches!(certified_key(&chain, &chain), Err(CertificateError::Key)));
    assert!(matches!(certified_key(&chain, &other_key), Err(CertificateError::Mismatch(_))));
}
