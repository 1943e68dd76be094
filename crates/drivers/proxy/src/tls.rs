//! Certificates by host name, and the TLS handshake with visitors.

use std::{collections::HashMap, io, net::IpAddr, sync::Arc};

use arc_swap::{ArcSwap, ArcSwapOption};
use rustls::{
    ServerConfig,
    crypto::ring::{Ticketer, sign::any_supported_type},
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
    server::{Acceptor, ClientHello, NoServerSessionStorage, ResolvesServerCert},
    sign::CertifiedKey,
    version::{TLS12, TLS13},
};
use tokio::{io::AsyncWriteExt as _, net::TcpStream};
use tokio_rustls::{LazyConfigAcceptor, server::TlsStream};

use crate::{
    host::{self, HostMap},
    proxy::Shared,
};

/// The application protocol of the TLS-ALPN-01 challenge (RFC 8737).
const ACME_PROTOCOL: &[u8] = b"acme-tls/1";

/// The certificate of a host.
#[derive(Debug, Clone)]
pub enum Certificate {
    /// The host is served with this chain and key.
    Ready(Arc<CertifiedKey>),
    /// There is none yet. Handshakes fail, and plain HTTP gets status 503.
    Pending,
    /// As `Pending`, but handshakes use this certificate, which browsers do not trust. A proxy in
    /// front may deliver the challenge for the real one over TLS.
    Interim(Arc<CertifiedKey>),
}

/// Why a certificate cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum CertificateError {
    /// The chain is empty or malformed.
    #[error("the certificate chain is not a list of certificates in PEM format")]
    Chain,
    /// The key is missing or malformed. There is no source, because it could quote the key.
    #[error("the private key is not an unencrypted key in PEM format")]
    Key,
    /// The key's algorithm or size is not supported.
    #[error("the private key is not an RSA (2048 to 4096 bits), P-256, P-384 or Ed25519 key")]
    UnsupportedKey(#[source] rustls::Error),
    /// The first certificate is invalid, or belongs to another key.
    #[error("the first certificate of the chain is invalid or does not match the private key")]
    Mismatch(#[source] rustls::Error),
}

/// Reads a certificate chain and its private key from PEM, and checks that they match.
pub fn certified_key(chain: &str, key: &str) -> Result<Arc<CertifiedKey>, CertificateError> {
    let certified = challenge_key(chain, key)?;
    certified.keys_match().map_err(CertificateError::Mismatch)?;
    Ok(certified)
}

/// Reads the certificate of a TLS-ALPN-01 challenge and its private key from PEM.
///
/// [`certified_key`] rejects such a certificate, because it has an unknown critical extension.
pub fn challenge_key(chain: &str, key: &str) -> Result<Arc<CertifiedKey>, CertificateError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(chain.as_bytes()).collect();
    let chain = chain.ok().filter(|chain| !chain.is_empty()).ok_or(CertificateError::Chain)?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| CertificateError::Key)?;
    let key = any_supported_type(&key).map_err(CertificateError::UnsupportedKey)?;
    Ok(Arc::new(CertifiedKey::new(chain, key)))
}

/// Presents one certificate, or fails the handshake with an alert.
#[derive(Debug)]
struct Selected(Option<Arc<CertifiedKey>>);

impl ResolvesServerCert for Selected {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        self.0.clone()
    }
}

pub(crate) struct CertificateStore {
    /// The settings of all handshakes, without a certificate.
    template: ServerConfig,
    hosts: ArcSwap<HostMap<Certificate>>,
    /// The host that is an IP address and has a certificate, if there is exactly one.
    only_address: ArcSwapOption<String>,
    pub(crate) fallback: ArcSwapOption<CertifiedKey>,
}

impl CertificateStore {
    pub(crate) fn new() -> Self {
        let mut template = ServerConfig::builder_with_provider(smr_https::provider())
            .with_protocol_versions(&[&TLS13, &TLS12])
            .expect("ring has cipher suites for both versions")
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(Selected(None)));
        template.alpn_protocols = vec![b"h2".into(), b"http/1.1".into(), b"http/1.0".into()];
        // Tickets resume sessions without memory for each client.
        template.session_storage = Arc::new(NoServerSessionStorage {});
        template.send_tls13_tickets = 1;
        match Ticketer::new() {
            Ok(ticketer) => template.ticketer = ticketer,
            Err(error) => tracing::warn!(%error, "TLS sessions cannot be resumed"),
        }
        Self {
            template,
            hosts: ArcSwap::default(),
            only_address: ArcSwapOption::empty(),
            fallback: ArcSwapOption::empty(),
        }
    }

    pub(crate) fn set(&self, certificates: HashMap<String, Certificate>) {
        let mut hosts = HostMap::default();
        let mut addresses = Vec::new();
        for (pattern, certificate) in certificates {
            let host = host::canonical(&pattern);
            if matches!(certificate, Certificate::Ready(_)) && host.parse::<IpAddr>().is_ok() {
                addresses.push(host.clone());
            }
            hosts.insert(host, certificate);
        }
        self.hosts.store(Arc::new(hosts));
        self.only_address.store(addresses.pop().filter(|_| addresses.is_empty()).map(Arc::new));
    }

    /// Returns the host for a client that sent no name. Behind 1:1 NAT, the `local` address is not
    /// the one that the client used, so the only address with a certificate takes its place.
    fn host_without_name(&self, local: IpAddr) -> String {
        let local = local.to_canonical().to_string();
        match self.only_address.load().as_deref() {
            Some(only) if self.hosts.load().get(&local).is_none() => only.clone(),
            _ => local,
        }
    }

    /// Returns the certificate for `host`. A host with a pending certificate does not fall back to
    /// a wildcard, which may belong to another object.
    fn find(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        match self.hosts.load().matches(host).next()? {
            Certificate::Ready(key) | Certificate::Interim(key) => Some(Arc::clone(key)),
            Certificate::Pending => None,
        }
    }

    pub(crate) fn is_ready(&self, host: &str) -> bool {
        matches!(self.hosts.load().matches(host).next(), Some(Certificate::Ready(_)))
    }

    /// Returns whether a connection that was made for `server_name` may serve `host`.
    pub(crate) fn are_same(&self, server_name: &str, host: &str) -> bool {
        server_name == host
            || self.find(server_name).zip(self.find(host)).is_some_and(|(a, b)| a.cert == b.cert)
    }

    fn config(&self, key: Option<Arc<CertifiedKey>>) -> ServerConfig {
        let mut config = self.template.clone();
        config.cert_resolver = Arc::new(Selected(key));
        config
    }
}

/// Performs the handshake, and returns the stream and the name that selected its certificate.
/// Returns `None` after answering a TLS-ALPN-01 challenge.
pub(crate) async fn accept(
    shared: &Shared,
    stream: TcpStream,
    is_balanced: bool,
) -> io::Result<Option<(TlsStream<TcpStream>, String)>> {
    let handshake = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
    let (name, is_challenge) = {
        let hello = handshake.client_hello();
        let is_challenge = hello.alpn().is_some_and(|protocols| protocols.eq([ACME_PROTOCOL]));
        (hello.server_name().map(host::canonical), is_challenge)
    };
    // Load balancers send no name or their own, and their health checks need a handshake too.
    let may_fall_back = is_balanced || name.is_none();
    let name = match name {
        Some(name) => name,
        // Clients send no name when they connect to an IP address.
        None => shared.certificates.host_without_name(handshake.io.local_addr()?.ip()),
    };
    if is_challenge {
        let mut config = shared.certificates.config(shared.challenges.certificate(&name).await);
        config.alpn_protocols = vec![ACME_PROTOCOL.into()];
        config.send_tls13_tickets = 0;
        handshake.into_stream(Arc::new(config)).await?.shutdown().await?;
        return Ok(None);
    }
    let fallback = || shared.certificates.fallback.load_full().filter(|_| may_fall_back);
    let config = shared.certificates.config(shared.certificates.find(&name).or_else(fallback));
    Ok(Some((handshake.into_stream(Arc::new(config)).await?, name)))
}
