//! Certificate verifiers for both sides of a TLS connection. Trusted CAs and revocations are looked
//! up on every handshake, so both can change while servers and clients run.

use std::{
    fmt,
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use jiff::Timestamp;
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, OtherError, RootCertStore,
    SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_cert_signed_by_trust_anchor,
    },
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate, WebPkiClientVerifier,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};

use crate::{
    Identity, MemberKeys, PkiError, RevocationList, Role, TrustBundle, identity, provider::provider,
};

/// The reason a certificate signed by the cluster is rejected on a peer connection.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum PeerRefusal {
    /// The certificate belongs to a user or a join token, not to a node.
    #[error("`{name}` has the role `{role}`, but only cluster nodes may connect here")]
    NotANode {
        /// The common name.
        name: String,
        /// The role in the certificate.
        role: Role,
    },
    /// The node certificate has no node ID, because it predates cluster membership.
    #[error("the certificate of node `{name}` has no node ID; rejoin the node to the cluster")]
    NoNodeId {
        /// The common name.
        name: String,
    },
    /// Another node answers at this address.
    #[error("expected node {expected} at this address, but found node {found} (`{name}`)")]
    OtherNode {
        /// The expected node ID.
        expected: u64,
        /// The id in the certificate.
        found: u64,
        /// Its common name.
        name: String,
    },
    /// The identity in the certificate cannot be parsed.
    #[error("the certificate cannot be read: {reason}")]
    Unreadable {
        /// The parse error.
        reason: String,
    },
}

impl From<PeerRefusal> for Error {
    fn from(refusal: PeerRefusal) -> Self {
        Self::InvalidCertificate(CertificateError::Other(OtherError(Arc::new(refusal))))
    }
}

/// The trusted CAs and the verifiers built from them, replaced as a unit.
pub(crate) struct Trust {
    pub(crate) bundle: TrustBundle,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

impl Trust {
    pub(crate) fn new(bundle: TrustBundle) -> Result<Self, PkiError> {
        let origin = "the TLS configuration";
        let roots = bundle.roots(origin)?;
        let clients = client_verifier(roots.clone(), origin)?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider())
            .build()
            .map_err(|err| unusable(origin, &err))?;
        Ok(Self { bundle, roots, clients, servers })
    }
}

/// The current, replaceable [`Trust`].
pub(crate) struct CurrentTrust(RwLock<Arc<Trust>>);

impl CurrentTrust {
    pub(crate) fn new(trust: Trust) -> Self {
        Self(RwLock::new(Arc::new(trust)))
    }

    pub(crate) fn get(&self) -> Arc<Trust> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    pub(crate) fn set(&self, trust: Trust) {
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Arc::new(trust);
    }
}

impl fmt::Debug for CurrentTrust {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CurrentTrust").field(&self.get().bundle.hashes()).finish()
    }
}

/// The clients that a server accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Clients {
    /// Any client with a cluster certificate; roles are checked per request.
    All,
    /// Nodes with an id.
    Nodes,
    /// Nodes with an id, even if their certificate has expired.
    NodesAlsoExpired,
}

/// Checks the certificates of clients.
#[derive(Debug)]
pub(crate) struct ClientVerifier {
    pub(crate) trust: Arc<CurrentTrust>,
    pub(crate) revoked: RevocationList,
    pub(crate) members: MemberKeys,
    pub(crate) clients: Clients,
}

impl ClientCertVerifier for ClientVerifier {
    /// Returns no hints: the CAs change at run time, and smr clients have only one certificate.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let trust = self.trust.get();
        match trust.clients.verify_client_cert(end_entity, intermediates, now) {
            Err(Error::InvalidCertificate(
                CertificateError::Expired | CertificateError::ExpiredContext { .. },
            )) if self.clients == Clients::NodesAlsoExpired => {
                // Repeat all other checks as of the expiry time.
                let end = unix_time(validity(end_entity)?.not_after);
                trust.clients.verify_client_cert(end_entity, intermediates, end)?;
            }
            Err(error) if self.clients != Clients::All => {
                check_key(&self.members, end_entity, error)?;
            }
            verified => {
                verified?;
            }
        }
        check_revocation(&self.revoked, end_entity)?;
        if self.clients != Clients::All {
            check_node(end_entity, Servers::Node(None))?;
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, &algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// The servers that a client accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Servers {
    /// Servers whose certificate matches the dialed name or address.
    Named,
    /// The node with this ID, or any node that has an ID.
    Node(Option<u64>),
    /// Any node, with or without an ID.
    Nodes,
}

/// Checks the certificates of servers.
#[derive(Debug)]
pub(crate) struct ServerVerifier {
    pub(crate) trust: Arc<CurrentTrust>,
    pub(crate) revoked: RevocationList,
    pub(crate) members: MemberKeys,
    pub(crate) servers: Servers,
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let trust = self.trust.get();
        if self.servers == Servers::Named {
            trust.servers.verify_server_cert(
                end_entity,
                intermediates,
                server_name,
                ocsp_response,
                now,
            )?;
        } else {
            verify_server_cert_signed_by_trust_anchor(
                &ParsedCertificate::try_from(end_entity)?,
                &trust.roots,
                intermediates,
                now,
                provider().signature_verification_algorithms.all,
            )
            .or_else(|error| check_key(&self.members, end_entity, error))?;
            check_node(end_entity, self.servers)?;
        }
        check_revocation(&self.revoked, end_entity)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, &algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = provider().signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, &algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        provider().signature_verification_algorithms.supported_schemes()
    }
}

/// Returns a client verifier that checks only the certificate chain.
pub(crate) fn client_verifier(
    roots: Arc<RootCertStore>,
    origin: &str,
) -> Result<Arc<dyn ClientCertVerifier>, PkiError> {
    WebPkiClientVerifier::builder_with_provider(roots, provider())
        .build()
        .map_err(|err| unusable(origin, &err))
}

/// Converts a timestamp to the rustls type.
pub(crate) fn unix_time(at: Timestamp) -> UnixTime {
    UnixTime::since_unix_epoch(Duration::from_secs(at.as_second().max(0).unsigned_abs()))
}

fn unusable(origin: &str, err: &impl fmt::Display) -> PkiError {
    PkiError::Tls { origin: origin.to_owned(), source: Error::General(err.to_string()) }
}

fn validity(certificate: &CertificateDer<'_>) -> Result<crate::Validity, Error> {
    let parsed = identity::parse(certificate, "").map_err(|_| CertificateError::BadEncoding)?;
    Ok(identity::validity(&parsed))
}

fn check_revocation(list: &RevocationList, certificate: &CertificateDer<'_>) -> Result<(), Error> {
    if list.is_empty() {
        return Ok(());
    }
    let parsed = identity::parse(certificate, "").map_err(|_| CertificateError::BadEncoding)?;
    if list.is_revoked(&identity::serial(&parsed)) {
        return Err(CertificateError::Revoked.into());
    }
    Ok(())
}

/// Accepts a certificate from an unknown CA if it is for a member's key, since one side may have
/// missed a CA rotation. The rest of the handshake proves possession of the key.
fn check_key(
    members: &MemberKeys,
    certificate: &CertificateDer<'_>,
    error: Error,
) -> Result<(), Error> {
    let is_unknown = matches!(error, Error::InvalidCertificate(CertificateError::UnknownIssuer));
    match Identity::from_der(certificate) {
        Ok(identity) if is_unknown && members.has(&identity) => Ok(()),
        _ => Err(error),
    }
}

fn check_node(certificate: &CertificateDer<'_>, wanted: Servers) -> Result<(), PeerRefusal> {
    let identity = Identity::from_der(certificate)
        .map_err(|err| PeerRefusal::Unreadable { reason: err.to_string() })?;
    let Identity { name, role, node_id, .. } = identity;
    if !(role.is_node() || role.is_member() && wanted != Servers::Nodes) {
        return Err(PeerRefusal::NotANode { name, role });
    }
    match (wanted, node_id) {
        (Servers::Node(_), None) => Err(PeerRefusal::NoNodeId { name }),
        (Servers::Node(Some(expected)), Some(found)) if expected != found => {
            Err(PeerRefusal::OtherNode { expected, found, name })
        }
        _ => Ok(()),
    }
}
