//! Certificates for the host names of routes: signing requests, TLS-ALPN-01 responses, the
//! cluster's web CA, and the inspection of certificates from any issuer.

use std::time::Duration;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyUsagePurpose, SerialNumber,
};
use ring::digest::{SHA256, digest};
use x509_parser::extensions::ParsedExtension;

use crate::{
    Authority, PkiError, PrivateKey, Validity, WebCertificate,
    authority::{random_serial, set_validity},
    identity::{parse, validity},
    key::{certificate_to_pem, certificates_from_pem},
    subject::ORGANISATION,
};

/// The properties of a server certificate whose key matches it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostCertificate {
    /// DNS names, in lower case, and IP addresses.
    pub names: Vec<String>,
    /// The validity period.
    pub validity: Validity,
    /// The identifier for ACME renewal information (RFC 9773), if the certificate names its
    /// issuer's key.
    pub renewal_id: Option<String>,
}

impl HostCertificate {
    /// Inspects a PEM chain, leaf first, and the leaf's PEM key. `origin` names them in errors.
    ///
    /// # Errors
    /// [`PkiError::Damaged`]; [`PkiError::KeyMismatch`] if the key belongs to another certificate.
    pub fn inspect(chain: &str, key: &str, origin: &str) -> Result<Self, PkiError> {
        let web = WebCertificate::from_pem((chain.as_bytes(), origin), (key.as_bytes(), origin))?;
        let leaf = certificates_from_pem(chain.as_bytes(), origin)?.remove(0);
        let leaf = parse(&leaf, origin)?;
        let issuer_key = leaf.iter_extensions().find_map(|it| match it.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(it) => it.key_identifier.as_ref(),
            _ => None,
        });
        let renewal_id = issuer_key.map(|key| {
            [key.0, leaf.raw_serial()].map(|part| URL_SAFE_NO_PAD.encode(part)).join(".")
        });
        Ok(Self { names: web.names().to_vec(), validity: validity(&leaf), renewal_id })
    }

    /// Returns whether the certificate is valid for `host`. A wildcard covers exactly one label.
    pub fn covers(&self, host: &str) -> bool {
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let is_wildcard_for = |name: &str| parent.is_some() && name.strip_prefix("*.") == parent;
        self.names.iter().any(|name| name == host || is_wildcard_for(name))
    }
}

impl PrivateKey {
    /// Returns a signing request (DER) for a server certificate with the single name `host`.
    pub fn request_for_host(&self, host: &str) -> Result<Vec<u8>, PkiError> {
        let params = params_for(host)?;
        let request = self.with_pair(|pair| params.serialize_request(pair));
        Ok(request.map_err(failed("create a signing request"))?.der().to_vec())
    }

    /// Returns the self-signed PEM certificate that answers a TLS-ALPN-01 challenge (RFC 8737).
    pub fn alpn_challenge(&self, host: &str, key_authorization: &str) -> Result<String, PkiError> {
        let mut params = params_for(host)?;
        params.distinguished_name.push(DnType::CommonName, "ACME challenge");
        let digest = digest(&SHA256, key_authorization.as_bytes());
        params.custom_extensions = vec![CustomExtension::new_acme_identifier(digest.as_ref())];
        let certificate = self.with_pair(|pair| params.self_signed(pair));
        Ok(certificate_to_pem(certificate.map_err(failed("sign a certificate"))?.der()))
    }
}

/// The CA for host names that no public CA issues certificates for.
///
/// Operators choose the names in its certificates, so it must never be the CA that authenticates
/// users and nodes. It is a separate type for that reason, and issues only server certificates.
#[derive(Debug, Clone)]
pub struct WebAuthority(Authority);

impl WebAuthority {
    /// Creates a CA that is valid for `lifetime` from `now`.
    pub fn create(lifetime: Duration, now: Timestamp) -> Result<Self, PkiError> {
        let (key, serial) = (PrivateKey::generate()?, random_serial()?);
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, ORGANISATION);
        // Browsers look up roots by name, so the CAs of different clusters need different names.
        let name = format!("simplecontainer web authority {}", hex::encode(&serial[..4]));
        params.distinguished_name.push(DnType::CommonName, name);
        params.serial_number = Some(SerialNumber::from(serial));
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, Validity::starting(now, lifetime));
        let certificate = key.with_pair(|pair| params.self_signed(pair));
        let certificate = certificate.map_err(failed("create the web CA"))?.der().clone();
        Authority::from_parts(certificate, key, "the web CA", "the web CA").map(Self)
    }

    /// Parses the CA from its PEM certificate and key.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, PkiError> {
        Authority::from_pem(certificate, key, "the web CA").map(Self)
    }

    /// Returns the CA certificate as PEM.
    pub fn certificate_pem(&self) -> String {
        self.0.certificate_pem()
    }

    /// Returns the private key.
    pub fn key(&self) -> &PrivateKey {
        self.0.key()
    }

    /// Returns the CA's own validity period.
    pub fn validity(&self) -> Validity {
        self.0.validity()
    }

    /// Issues a PEM server certificate for `host` and `key`, valid for `lifetime` from `now` but no
    /// longer than the CA.
    pub fn issue(
        &self,
        host: &str,
        key: &PrivateKey,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<String, PkiError> {
        let mut validity = Validity::starting(now, lifetime);
        validity.not_after = validity.not_after.min(self.validity().not_after);
        let mut params = params_for(host)?;
        // A host name can be longer than a common name may be; clients read the alternative name.
        params.distinguished_name.push(DnType::OrganizationName, ORGANISATION);
        params.serial_number = Some(SerialNumber::from(random_serial()?));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, validity);
        let signed = self.key().with_pair(|pair| {
            let issuer = Issuer::from_ca_cert_der(self.0.certificate(), pair)?;
            key.with_pair(|subject| params.signed_by(subject, &issuer))
        });
        Ok(certificate_to_pem(signed.map_err(failed("sign a certificate"))?.der()))
    }
}

/// Returns parameters with `host` as the only alternative name and an empty subject.
fn params_for(host: &str) -> Result<CertificateParams, PkiError> {
    let mut params = CertificateParams::new([host.to_owned()])
        .map_err(|_| PkiError::BadDomain { domain: host.to_owned() })?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params)
}

fn failed(action: &'static str) -> impl Fn(rcgen::Error) -> PkiError {
    move |source| PkiError::Crypto { action, source: source.into() }
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    const DAY: Duration = Duration::from_hours(24);

    fn now() -> Timestamp {
        "2026-01-01T00:00:00Z".parse().unwrap()
    }

    fn issue(host: &str, lifetime: Duration) -> (String, HostCertificate) {
        let authority = WebAuthority::create(DAY * 10, now()).unwrap();
        let key = PrivateKey::generate().unwrap();
        let chain = authority.issue(host, &key, lifetime, now()).unwrap();
        let inspected = HostCertificate::inspect(&chain, key.to_pem().expose_secret(), "x");
        (chain, inspected.unwrap())
    }

    #[test]
    fn a_wildcard_covers_exactly_one_label() {
        let (_, wildcard) = issue("*.shop.test", DAY);
        assert!(wildcard.covers("www.shop.test") && wildcard.covers("*.shop.test"));
        assert!(!wildcard.covers("shop.test") && !wildcard.covers("a.b.shop.test"));
        let (_, exact) = issue("shop.test", DAY);
        assert!(exact.covers("shop.test"));
        assert!(!exact.covers("*.shop.test") && !exact.covers("localhost"));
        assert!(issue("192.0.2.1", DAY).1.covers("192.0.2.1"));
    }

    #[test]
    fn a_web_certificate_cannot_authenticate_a_client_or_outlive_its_ca() {
        let (chain, certificate) = issue("shop.test", DAY * 30);
        assert_eq!(certificate.validity.not_after, now() + DAY * 10);
        let leaf = certificates_from_pem(chain.as_bytes(), "x").unwrap().remove(0);
        let leaf = parse(&leaf, "x").unwrap();
        let usage = leaf.extended_key_usage().unwrap().unwrap().value;
        assert!(usage.server_auth && !usage.client_auth && !leaf.is_ca());
        let serial = certificate.renewal_id.unwrap().split_once('.').unwrap().1.to_owned();
        assert_eq!(URL_SAFE_NO_PAD.decode(serial).unwrap(), leaf.raw_serial());
    }

    #[test]
    fn the_key_of_another_certificate_is_rejected() {
        let other = PrivateKey::generate().unwrap().to_pem();
        let result = HostCertificate::inspect(&issue("a.test", DAY).0, other.expose_secret(), "x");
        assert!(matches!(result, Err(PkiError::KeyMismatch { .. })));
    }
}
