//! The HTTP client.

use std::{net::IpAddr, sync::Arc, time::Duration};

use reqwest::{Client, Url, redirect::Policy};
use rustls::ClientConfig;

use crate::Trust;

/// What each caller decides for itself.
#[derive(Debug)]
pub struct Options {
    /// Which redirects to follow.
    pub redirects: Policy,
    /// Whether to refuse `http://`, also as the target of a redirect.
    pub is_https_only: bool,
    /// Whether to use the proxy that the environment names.
    pub uses_proxy: bool,
    /// The versions of HTTP to offer.
    pub protocols: Protocols,
    /// The timeout for connecting.
    pub connect_timeout: Option<Duration>,
    /// The timeout for a whole request. With `None`, the caller must set its own.
    pub timeout: Option<Duration>,
    /// The `User-Agent` header.
    pub user_agent: &'static str,
}

/// The versions of HTTP that the TLS handshake offers.
#[derive(Debug, Clone, Copy)]
pub enum Protocols {
    /// Only HTTP/1.1.
    Http1,
    /// HTTP/2, and HTTP/1.1 for servers without it.
    Http1And2,
}

/// Builds a client. It needs no process-wide crypto provider.
pub fn client(trust: Trust, options: Options) -> reqwest::Result<Client> {
    let provider = provider();
    let mut tls = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("ring supports the default TLS versions")
        .with_root_certificates(trust.roots)
        .with_no_client_auth();
    tls.alpn_protocols = match options.protocols {
        Protocols::Http1 => vec![b"http/1.1".to_vec()],
        Protocols::Http1And2 => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
    };
    let mut builder = Client::builder()
        .tls_backend_preconfigured(tls)
        .redirect(options.redirects)
        .https_only(options.is_https_only)
        .user_agent(options.user_agent);
    if let Some(timeout) = options.connect_timeout {
        builder = builder.connect_timeout(timeout);
    }
    if let Some(timeout) = options.timeout {
        builder = builder.timeout(timeout);
    }
    if !options.uses_proxy {
        builder = builder.no_proxy();
    }
    builder.build()
}

/// Returns whether a URL names this machine, which a proxy could not reach.
pub fn is_loopback(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Returns the cryptography for TLS outside the cluster.
#[expect(deprecated, reason = "`ring` is the only cryptography library of the program")]
pub fn provider() -> Arc<rustls::crypto::CryptoProvider> {
    use rustls::crypto::ring::{default_provider, kx_group};

    // The library's first choice is P-384, which costs each side of a handshake about a millisecond.
    let kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    Arc::new(rustls::crypto::CryptoProvider { kx_groups, ..default_provider() })
}
