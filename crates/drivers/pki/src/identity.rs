//! The identity of a peer, parsed from its certificate.

use jiff::Timestamp;
use x509_parser::prelude::{GeneralName, X509Certificate};

use crate::{
    PkiError, Role, Validity,
    subject::{JOINER_PREFIX, NODE_URI},
    trust::sha256_hex,
};

/// The identity in a certificate. This type only parses fields; the TLS handshake verifies the
/// issuer and the validity period.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Common name.
    pub name: String,
    /// Role.
    pub role: Role,
    /// Node ID, if the holder is a cluster member.
    pub node_id: Option<u64>,
    /// Serial number, lower-case hex.
    pub serial: String,
    /// Id of the public key: SHA-256 of its `SubjectPublicKeyInfo`, lower-case hex. It stays the
    /// same when a certificate is renewed with the same key.
    pub key_id: String,
    /// End of validity.
    pub not_after: Timestamp,
}

/// A client's identity as seen by a server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PeerIdentity {
    /// The identity in the certificate.
    pub identity: Identity,
    /// Whether the certificate had expired when the connection was made. This only occurs with
    /// [`crate::ExpiredPeers::Admit`]; the server must then serve nothing but certificate renewal.
    pub expired: bool,
}

impl PeerIdentity {
    /// Reads the first certificate a peer presented (`peer_certificates()[0]`), at `now`.
    ///
    /// # Errors
    /// Those of [`Identity::from_der`].
    pub fn from_der(der: &[u8], now: Timestamp) -> Result<Self, PkiError> {
        let identity = Identity::from_der(der)?;
        let expired = identity.is_expired(now);
        Ok(Self { identity, expired })
    }
}

impl Identity {
    /// Reads the first certificate a peer presented (`peer_certificates()[0]`).
    ///
    /// # Errors
    /// [`PkiError::Damaged`], [`PkiError::NoName`], [`PkiError::NoRole`],
    /// [`PkiError::UnknownRole`], [`PkiError::BadNodeId`]. A duplicate name, role or node ID is an
    /// error too.
    pub fn from_der(der: &[u8]) -> Result<Self, PkiError> {
        Self::read(der, "the peer's request")
    }

    /// Returns whether the certificate has expired at `now`.
    pub fn is_expired(&self, now: Timestamp) -> bool {
        now > self.not_after
    }

    /// Returns the token ID, if this is the certificate of a join token.
    pub fn token_id(&self) -> Option<&str> {
        if self.role == Role::Join { self.name.strip_prefix(JOINER_PREFIX) } else { None }
    }

    pub(crate) fn read(der: &[u8], origin: &str) -> Result<Self, PkiError> {
        let certificate = parse(der, origin)?;
        let subject = certificate.subject();
        let name = single_value(subject.iter_common_name())
            .ok_or_else(|| PkiError::NoName { origin: origin.to_owned() })?
            .to_owned();
        let role: Role = single_value(subject.iter_organizational_unit())
            .ok_or_else(|| PkiError::NoRole { name: name.clone() })?
            .parse()?;
        let node_id = if role.is_member() { node_id(&certificate, &name)? } else { None };
        Ok(Self {
            name,
            role,
            node_id,
            serial: serial(&certificate),
            key_id: sha256_hex(certificate.public_key().raw),
            not_after: validity(&certificate).not_after,
        })
    }
}

/// Returns the node ID in a member's certificate.
fn node_id(certificate: &X509Certificate<'_>, name: &str) -> Result<Option<u64>, PkiError> {
    let invalid = || PkiError::BadNodeId { name: name.to_owned() };
    let Some(names) = certificate.subject_alternative_name().map_err(|_| invalid())? else {
        return Ok(None);
    };
    let mut id = None;
    for general in &names.value.general_names {
        let GeneralName::URI(uri) = general else { continue };
        let found: u64 =
            uri.strip_prefix(NODE_URI).and_then(|n| n.parse().ok()).ok_or_else(invalid)?;
        if id.replace(found).is_some() || *uri != format!("{NODE_URI}{found}") {
            return Err(invalid());
        }
    }
    Ok(id)
}

/// Returns the serial number in lowercase hex.
pub(crate) fn serial(certificate: &X509Certificate<'_>) -> String {
    hex::encode(certificate.raw_serial())
}

/// Returns the validity period of a certificate.
pub(crate) fn validity(certificate: &X509Certificate<'_>) -> Validity {
    let at = |seconds| Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX);
    let validity = certificate.validity();
    Validity {
        not_before: at(validity.not_before.timestamp()),
        not_after: at(validity.not_after.timestamp()),
    }
}

/// Parses a certificate.
pub(crate) fn parse<'a>(der: &'a [u8], origin: &str) -> Result<X509Certificate<'a>, PkiError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok((_, certificate)) => Ok(certificate),
        Err(_) => Err(PkiError::Damaged { origin: origin.to_owned(), what: "certificate (X.509)" }),
    }
}

/// Returns the value if there is exactly one and it is a string.
fn single_value<'a, 'b: 'a>(
    mut values: impl Iterator<Item = &'a x509_parser::x509::AttributeTypeAndValue<'b>>,
) -> Option<&'a str> {
    let value = values.next()?.as_str().ok()?;
    values.next().is_none().then_some(value)
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, DistinguishedName, DnType, KeyPair};

    use super::*;

    fn certificate(attributes: &[(DnType, &str)]) -> Vec<u8> {
        let mut params = CertificateParams::default();
        params.distinguished_name = DistinguishedName::new();
        for (kind, value) in attributes {
            params.distinguished_name.push(kind.clone(), *value);
        }
        params.self_signed(&KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn names_and_roles_must_be_there_and_known() {
        let refused = |attributes: &[(DnType, &str)]| {
            Identity::from_der(&certificate(attributes)).unwrap_err().to_string()
        };
        let kim = (DnType::CommonName, "kim");
        assert_eq!(
            refused(&[(DnType::OrganizationalUnitName, "admin")]),
            "the certificate in the peer's request has no common name in its subject"
        );
        assert_eq!(refused(std::slice::from_ref(&kim)), "the certificate of `kim` has no role");
        assert_eq!(
            refused(&[kim, (DnType::OrganizationalUnitName, "root")]),
            "unknown role `root`; use admin, operator, viewer or node"
        );
        assert_eq!(
            Identity::from_der(b"nonsense").unwrap_err().to_string(),
            "the peer's request does not contain a valid certificate (X.509)"
        );
    }
}
