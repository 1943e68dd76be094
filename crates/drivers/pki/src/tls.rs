//! Mutual TLS 1.3 configurations. Certificates, trusted CAs and revocations can be replaced while
//! servers and clients run.

use std::{
    fmt,
    sync::{Arc, PoisonError, RwLock},
};

use rustls::{
    ClientConfig, ServerConfig, SignatureScheme,
    client::{ResolvesClientCert, Resumption},
    server::{ClientHello, NoServerSessionStorage, ResolvesServerCert},
    sign::CertifiedKey,
    version::TLS13,
};

use crate::{
    Credentials, JoinToken, MemberKeys, PkiError, RevocationList, TrustBundle,
    provider::provider,
    verify::{ClientVerifier, Clients, CurrentTrust, ServerVerifier, Servers, Trust},
};

/// The ALPN name by which a manager asks a restricted worker's control API for its member certificate.
const WORKER_PROTOCOL: &[u8] = b"smr-worker";

/// The ALPN protocols to offer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Alpn {
    /// HTTP/2, falling back to HTTP/1.1.
    Http,
    /// HTTP/1.1 only, for websockets.
    Http1,
    /// HTTP/2 only, for node-to-node traffic.
    Http2,
}

impl Alpn {
    fn protocols(self) -> Vec<Vec<u8>> {
        match self {
            Self::Http => vec![b"h2".to_vec(), b"http/1.1".to_vec()],
            Self::Http1 => vec![b"http/1.1".to_vec()],
            Self::Http2 => vec![b"h2".to_vec()],
        }
    }
}

/// A peer server's policy for nodes with an expired certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpiredPeers {
    /// Fail the handshake.
    Refuse,
    /// Accept them, so that a node that was offline for a long time can renew its certificate; the
    /// handshake proves that it holds its key. [`crate::PeerIdentity::expired`] is set, and the
    /// server must serve nothing but the renewal.
    Admit,
}

/// The node that is expected at an address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ExpectedPeer {
    /// The node with this id.
    Node(u64),
    /// Any cluster member; [`crate::Identity::node_id`] identifies it afterwards.
    Any,
}

/// The certificate and trusted CAs that derived servers and clients use for each new handshake.
/// [`TlsMaterial::reload`] replaces the certificate and [`TlsMaterial::reload_trust`] the CAs; open
/// connections are unaffected. Clones share all state.
#[derive(Debug, Clone)]
pub struct TlsMaterial {
    trust: Arc<CurrentTrust>,
    revoked: RevocationList,
    members: MemberKeys,
    current: Arc<CurrentCertificate>,
}

impl TlsMaterial {
    /// Creates TLS material that presents `credentials` and trusts their CAs, with no revocations.
    pub fn new(credentials: &Credentials) -> Result<Self, PkiError> {
        let key = Arc::new(credentials.certified_key("the TLS configuration")?);
        let trust = Trust::new(credentials.authorities().clone())?;
        Ok(Self {
            trust: Arc::new(CurrentTrust::new(trust)),
            revoked: RevocationList::new(),
            members: MemberKeys::default(),
            current: Arc::new(CurrentCertificate(RwLock::new(key))),
        })
    }

    /// Sets the revocation list for servers and clients created afterwards.
    pub fn with_revocation(self, list: RevocationList) -> Self {
        Self { revoked: list, ..self }
    }

    /// Sets the member keys. A peer that holds a member's key is accepted as that member,
    /// regardless of its certificate's issuer. Used by [`TlsMaterial::peer_server_config`] and
    /// [`TlsMaterial::peer_client_config`].
    pub fn with_members(self, members: MemberKeys) -> Self {
        Self { members, ..self }
    }

    /// Returns the revocation list.
    pub fn revocation(&self) -> &RevocationList {
        &self.revoked
    }

    /// Presents `credentials` from the next handshake on. The trusted CAs are unchanged.
    pub fn reload(&self, credentials: &Credentials) -> Result<(), PkiError> {
        let key = Arc::new(credentials.certified_key("the renewed certificate")?);
        *self.current.0.write().unwrap_or_else(PoisonError::into_inner) = key;
        Ok(())
    }

    /// Trusts exactly the CAs in `bundle` from the next handshake on.
    pub fn reload_trust(&self, bundle: &TrustBundle) -> Result<(), PkiError> {
        self.trust.set(Trust::new(bundle.clone())?);
        Ok(())
    }

    /// Returns the trusted CAs.
    pub fn trust(&self) -> TrustBundle {
        self.trust.get().bundle.clone()
    }

    /// Returns a TLS 1.3 server configuration that requires a client certificate from a trusted CA.
    /// Session resumption is disabled, so every connection presents a currently valid certificate.
    pub fn server_config(&self) -> Result<Arc<ServerConfig>, PkiError> {
        self.server(Clients::All, Alpn::Http)
    }

    /// Returns the server configuration of a restricted worker's control API. Local clients get this
    /// certificate, and those of [`worker_client_config`] get that of `member`.
    pub fn worker_server_config(&self, member: &Self) -> Result<Arc<ServerConfig>, PkiError> {
        let mut config = Arc::unwrap_or_clone(self.server_config()?);
        let (local, member) = (self.current.clone(), member.current.clone());
        config.cert_resolver = Arc::new(WorkerCertificates { local, member });
        Ok(Arc::new(config))
    }

    /// Returns the configuration of the peer server: HTTP/2 only, and only nodes with an ID are
    /// accepted.
    pub fn peer_server_config(&self, expired: ExpiredPeers) -> Result<Arc<ServerConfig>, PkiError> {
        let clients = match expired {
            ExpiredPeers::Refuse => Clients::Nodes,
            ExpiredPeers::Admit => Clients::NodesAlsoExpired,
        };
        self.server(clients, Alpn::Http2)
    }

    /// Returns a TLS 1.3 client configuration. The server's certificate must be from a trusted CA
    /// and match the dialed name or address.
    pub fn client_config(&self, alpn: Alpn) -> Result<ClientConfig, PkiError> {
        self.client(Servers::Named, alpn)
    }

    /// Returns the configuration of a peer client: HTTP/2 only, without SNI. The server must be the
    /// expected node, regardless of the dialed name or address.
    pub fn peer_client_config(&self, expected: ExpectedPeer) -> Result<ClientConfig, PkiError> {
        let id = match expected {
            ExpectedPeer::Node(id) => Some(id),
            ExpectedPeer::Any => None,
        };
        self.client(Servers::Node(id), Alpn::Http2)
    }

    /// Returns a TLS 1.3 server configuration for browsers, without client certificates.
    pub fn web_config(&self) -> Result<Arc<ServerConfig>, PkiError> {
        web_config(self.current.clone())
    }

    fn server(&self, clients: Clients, alpn: Alpn) -> Result<Arc<ServerConfig>, PkiError> {
        let verifier = ClientVerifier {
            trust: self.trust.clone(),
            revoked: self.revoked.clone(),
            members: self.members.clone(),
            clients,
        };
        let mut config = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(no_tls13)?
            .with_client_cert_verifier(Arc::new(verifier))
            .with_cert_resolver(self.current.clone());
        config.alpn_protocols = alpn.protocols();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(Arc::new(config))
    }

    fn client(&self, servers: Servers, alpn: Alpn) -> Result<ClientConfig, PkiError> {
        let verifier = ServerVerifier {
            trust: self.trust.clone(),
            revoked: self.revoked.clone(),
            members: self.members.clone(),
            servers,
        };
        let mut config = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[&TLS13])
            .map_err(no_tls13)?
            .dangerous() // `verify` performs all the standard checks
            .with_custom_certificate_verifier(Arc::new(verifier))
            .with_client_cert_resolver(self.current.clone());
        config.alpn_protocols = alpn.protocols();
        config.enable_sni = servers == Servers::Named;
        // A resumed session would skip certificate verification.
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

/// Returns a server configuration for fixed credentials; see [`TlsMaterial::server_config`].
pub fn server_config(credentials: &Credentials) -> Result<Arc<ServerConfig>, PkiError> {
    TlsMaterial::new(credentials)?.server_config()
}

/// Returns a client configuration for fixed credentials; see [`TlsMaterial::client_config`].
pub fn client_config(credentials: &Credentials, alpn: Alpn) -> Result<ClientConfig, PkiError> {
    TlsMaterial::new(credentials)?.client_config(alpn)
}

/// Returns the configuration for the control API of node `id`, at an address that its certificate does not name.
pub fn node_client_config(credentials: &Credentials, id: u64) -> Result<ClientConfig, PkiError> {
    TlsMaterial::new(credentials)?.client(Servers::Node(Some(id)), Alpn::Http1)
}

/// Returns the configuration with which a manager calls the control API of restricted worker `id`.
pub fn worker_client_config(credentials: &Credentials, id: u64) -> Result<ClientConfig, PkiError> {
    let mut config = node_client_config(credentials, id)?;
    config.alpn_protocols.push(WORKER_PROTOCOL.to_vec());
    Ok(config)
}

/// Returns the client configuration of a joining host. It presents the token's certificate and
/// accepts any node signed by the token's CAs, at any address.
pub fn join_client_config(token: &JoinToken) -> Result<ClientConfig, PkiError> {
    TlsMaterial::new(token.credentials())?.client(Servers::Nodes, Alpn::Http)
}

/// Returns a server configuration that presents `certificate` and requests no client certificate.
pub(crate) fn web_config(
    certificate: Arc<dyn ResolvesServerCert>,
) -> Result<Arc<ServerConfig>, PkiError> {
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])
        .map_err(no_tls13)?
        .with_no_client_auth()
        .with_cert_resolver(certificate);
    config.alpn_protocols = Alpn::Http.protocols();
    Ok(Arc::new(config))
}

fn no_tls13(source: rustls::Error) -> PkiError {
    PkiError::Tls { origin: "the TLS configuration".to_owned(), source }
}

struct CurrentCertificate(RwLock<Arc<CertifiedKey>>);

impl CurrentCertificate {
    fn get(&self) -> Arc<CertifiedKey> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl fmt::Debug for CurrentCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Current")
    }
}

impl ResolvesServerCert for CurrentCertificate {
    fn resolve(&self, _: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }
}

#[derive(Debug)]
struct WorkerCertificates {
    local: Arc<CurrentCertificate>,
    member: Arc<CurrentCertificate>,
}

impl ResolvesServerCert for WorkerCertificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        let is_manager = hello.alpn().is_some_and(|mut it| it.any(|name| name == WORKER_PROTOCOL));
        Some(if is_manager { self.member.get() } else { self.local.get() })
    }
}

impl ResolvesClientCert for CurrentCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(self.get())
    }

    fn has_certs(&self) -> bool {
        true
    }
}
