//! Certificates for browsers, issued by an external CA that they trust.

use std::sync::Arc;

use jiff::Timestamp;
use rustls::{
    ServerConfig,
    pki_types::{PrivateKeyDer, pem::PemObject as _},
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};

use crate::{
    PkiError,
    alt_names::names,
    identity::{parse, validity},
    key::certificates_from_pem,
    provider::provider,
    tls,
};

/// A certificate with its key and intermediates.
#[derive(Debug)]
pub struct WebCertificate {
    config: Arc<ServerConfig>,
    names: Vec<String>,
    not_after: Timestamp,
}

impl WebCertificate {
    /// Parses a PEM certificate chain, leaf first, and the leaf's PEM key. Each is paired with an
    /// origin that names it in errors.
    ///
    /// # Errors
    /// [`PkiError::Damaged`]; [`PkiError::KeyMismatch`] if the key belongs to another certificate.
    pub fn from_pem(certificate: (&[u8], &str), key: (&[u8], &str)) -> Result<Self, PkiError> {
        let chain = certificates_from_pem(certificate.0, certificate.1)?;
        let (names, not_after) =
            (names(&chain[0]), validity(&parse(&chain[0], certificate.1)?).not_after);
        let origin = key.1.to_owned();
        let key = PrivateKeyDer::from_pem_slice(key.0).map_err(|_| PkiError::Damaged {
            origin: origin.clone(),
            what: "private key (PEM, without a passphrase)",
        })?;
        let key = CertifiedKey::from_der(chain, key, &provider());
        let key = key.map_err(|source| match source {
            rustls::Error::InconsistentKeys(_) => PkiError::KeyMismatch { origin },
            source => PkiError::Tls { origin, source },
        })?;
        Ok(Self {
            config: tls::web_config(Arc::new(SingleCertResolver(Arc::new(key))))?,
            names,
            not_after,
        })
    }

    /// Returns the DNS names and IP addresses in the certificate.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Returns the expiry time.
    pub fn not_after(&self) -> Timestamp {
        self.not_after
    }

    /// Returns a TLS 1.3 server configuration for browsers, without client certificates.
    pub fn server_config(&self) -> Arc<ServerConfig> {
        self.config.clone()
    }
}

/// A resolver that presents one certificate regardless of SNI.
#[derive(Debug)]
struct SingleCertResolver(Arc<CertifiedKey>);

impl ResolvesServerCert for SingleCertResolver {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.0.clone())
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn made(names: &[&str]) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let certificate = CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
        (certificate.pem(), key.serialize_pem())
    }

    fn read(certificate: &str, key: &str) -> Result<WebCertificate, PkiError> {
        let certificate = (certificate.as_bytes(), "`web.crt`");
        WebCertificate::from_pem(certificate, (key.as_bytes(), "`web.key`"))
    }

    #[test]
    fn a_certificate_is_accepted_with_its_own_key_only() {
        let (certificate, key) = made(&["SMR.example.com", "*.example.org", "192.0.2.1"]);
        let web = read(&certificate, &key).unwrap();
        assert_eq!(web.names(), ["smr.example.com", "*.example.org", "192.0.2.1"]);

        let refused =
            |certificate: &str, key: &str| read(certificate, key).unwrap_err().to_string();
        assert_eq!(
            refused(&certificate, &made(&["a.example"]).1),
            "the private key in `web.key` does not match its certificate"
        );
        assert_eq!(
            refused("", &key),
            "`web.crt` does not contain a valid certificate (X.509, PEM)"
        );
        assert_eq!(
            refused(&certificate, &certificate),
            "`web.key` does not contain a valid private key (PEM, without a passphrase)"
        );
    }
}
