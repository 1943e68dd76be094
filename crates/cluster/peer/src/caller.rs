//! The identity of the remote node, taken from its certificate.

use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use smr_pki::Identity;

/// The node at the other end of a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Caller {
    /// The node ID.
    pub id: u64,
    /// The contents of its certificate: name, serial number, key and expiry.
    pub identity: Identity,
}

impl Caller {
    /// Returns whether its certificate has expired.
    pub fn is_expired(&self) -> bool {
        self.identity.is_expired(Timestamp::now())
    }
}

/// Identifies the node that presented a certificate. The error is the message to reject it with.
pub(crate) fn read(certificate: Option<&CertificateDer<'_>>) -> Result<Caller, String> {
    let certificate = certificate.ok_or("a node certificate from this cluster is required")?;
    let identity = Identity::from_der(certificate).map_err(|error| error.to_string())?;
    if !identity.role.is_member() {
        return Err(format!(
            "the certificate of `{}` has the role `{}`; this port is for nodes only, use the control API",
            identity.name, identity.role
        ));
    }
    match identity.node_id {
        Some(id) => Ok(Caller { id, identity }),
        None => Err(format!(
            "the certificate of node `{}` has no node ID; have it reissued",
            identity.name
        )),
    }
}
