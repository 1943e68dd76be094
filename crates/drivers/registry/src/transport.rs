//! The underlying HTTP client: trusted CAs, timeouts and redirect policy.

use std::{error::Error as StdError, io, time::Duration};

use reqwest::redirect::Policy;
use smr_https::{Protocols, Trust};

use crate::{
    Error, PACK_LIMIT,
    error::Cause,
    reference::{is_loopback, registry_name},
};

/// The reason for rejecting an unencrypted URL.
pub(crate) const NO_ENCRYPTION: &str = "the URL is not HTTPS";

/// Connection options for a registry.
#[derive(Debug, Clone)]
pub struct Options {
    /// Registries (`HOST[:PORT]`) to access over plain HTTP, in addition to those on loopback.
    pub plain_http: Vec<String>,
    /// PEM certificates to trust in addition to the public CAs and the system's. If set, loopback
    /// registries use TLS too.
    pub ca_certificates: Option<Vec<u8>>,
    /// The timeout for a request, and for inactivity during a long download.
    pub timeout: Duration,
    /// The timeout for transferring a pack's archive.
    pub transfer_timeout: Duration,
    /// Maximum compressed size of a pack in bytes, capped at [`PACK_LIMIT`].
    pub pack_limit: u64,
    /// Whether errors include the registry's own message, which may repeat the credentials.
    pub quotes_errors: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            plain_http: Vec::new(),
            ca_certificates: None,
            timeout: Duration::from_secs(30),
            transfer_timeout: Duration::from_secs(600),
            pack_limit: PACK_LIMIT,
            quotes_errors: true,
        }
    }
}

impl Options {
    /// Returns whether a registry is accessed over plain HTTP.
    pub(crate) fn is_plain(&self, registry: &str) -> bool {
        let is_this_registry =
            |name: &String| registry_name(name).is_ok_and(|name| name == registry);
        self.plain_http.iter().any(is_this_registry)
            || (self.ca_certificates.is_none() && is_loopback(registry))
    }
}

/// Builds a client that also trusts the CAs in `options`.
pub(crate) fn http_client(registry: &str, options: &Options) -> Result<reqwest::Client, Error> {
    let mut trust = Trust::load();
    if let Some(pem) = &options.ca_certificates {
        let added = trust.add_pem(pem);
        if added.invalid > 0 {
            return Err(Error::Authorities { source: Cause::new("a certificate is damaged") });
        } else if added.valid == 0 {
            return Err(Error::Authorities { source: Cause::new("no certificates found") });
        }
    }
    let options = smr_https::Options {
        redirects: redirect_policy(options.is_plain(registry)),
        is_https_only: false,
        uses_proxy: !is_loopback(registry),
        protocols: Protocols::Http1And2,
        connect_timeout: Some(options.timeout.min(Duration::from_secs(10))),
        // Each request sets its own.
        timeout: None,
        user_agent: concat!("smrctl/", env!("CARGO_PKG_VERSION")),
    };
    smr_https::client(trust, options)
        .map_err(|err| Error::Authorities { source: Cause::root_of(&err) })
}

/// Returns a policy that follows redirects, such as to blob storage, but never from HTTPS to HTTP.
fn redirect_policy(plain: bool) -> Policy {
    Policy::custom(move |attempt| {
        let first = attempt.previous().first().and_then(|url| url.host_str());
        let is_open = attempt.url().scheme() != "https";
        if attempt.previous().len() > 5 {
            attempt.error("too many redirects")
        } else if is_open && !(plain && first == attempt.url().host_str()) {
            attempt.error(NO_ENCRYPTION)
        } else {
            attempt.follow()
        }
    })
}

/// Classifies a transport error and strips its URL, which may contain a token.
pub(crate) fn classify(registry: &str, after: Duration, err: reqwest::Error) -> Error {
    let registry = registry.to_owned();
    let err = err.without_url();
    let source = Cause::root_of(&err);
    if err.is_timeout() {
        Error::Timeout { registry, after }
    } else if err.is_redirect() {
        Error::Redirect { registry, source }
    } else if is_tls(&err) {
        Error::Tls { registry, source }
    } else if err.is_connect() {
        Error::Unreachable { registry, source }
    } else {
        Error::ConnectionLost { registry, source }
    }
}

/// Returns whether the error was caused by a failed TLS handshake.
fn is_tls(err: &reqwest::Error) -> bool {
    let mut next: Option<&(dyn StdError + 'static)> = Some(err);
    while let Some(err) = next {
        if is_handshake(err) {
            return true;
        }
        next = err.source();
    }
    false
}

/// Detects a handshake failure: an `InvalidData` I/O error, possibly wrapped in another one that
/// does not expose it through `source()`.
fn is_handshake(err: &(dyn StdError + 'static)) -> bool {
    err.downcast_ref::<io::Error>().is_some_and(|err| {
        let wrapped = err.get_ref().is_some_and(|wrapped| is_handshake(wrapped));
        wrapped || err.kind() == io::ErrorKind::InvalidData
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_loopback_and_listed_registries_may_use_plain_http() {
        let mut options = Options::default();
        assert!(options.is_plain("localhost:5000"));
        assert!(!options.is_plain("registry.example.com"));
        options.plain_http.push("http://registry.example.com/".into());
        assert!(options.is_plain("registry.example.com"));
        assert!(!options.is_plain("registry.example.com:5000"), "another port is another registry");
        options.ca_certificates = Some(Vec::new());
        assert!(!options.is_plain("localhost:5000"));
    }
}
