//! The cluster's public key infrastructure: certificate authorities (CAs) and their rotation, node
//! and user certificates with roles, revocation, join tokens, hot-reloadable TLS configurations,
//! contexts and their encrypted export, and encryption of secrets at rest.
//!
//! This crate never reads the clock: every time-dependent function takes `now`.

mod alt_names;
mod authorities;
mod authority;
mod context;
mod credentials;
mod data_key;
mod error;
mod files;
mod handshake;
mod hosts;
mod identity;
mod join;
mod key;
mod member_credential;
mod member_keys;
mod node_key;
mod pass;
mod passphrase;
mod provider;
mod request;
mod revocation;
mod serial;
mod subject;
mod tls;
mod trust;
mod validity;
mod verify;
mod web;

pub use authorities::{
    AuthoritiesError, AuthoritySet, RotationError, RotationPhase, SealedAuthorities,
};
pub use authority::{Authority, IssuedCertificate};
pub use context::{
    Context, ContextError, ContextStore, DEFAULT_CONTEXT, ExportedContext, LocalAdmin,
    ensure_local_admin, generate_local_admin, local_api,
};
pub use credentials::{Credentials, NodeOutcome, node_credentials};
pub use data_key::{DataKey, DigestKey, EncryptionError, SecretBytes};
pub use error::PkiError;
pub use files::{ensure_private_dir, read_private, replace_file, write_private};
pub use handshake::{explain_handshake, is_certificate_refused};
pub use hosts::{HostCertificate, WebAuthority};
pub use identity::{Identity, PeerIdentity};
pub use join::{JoinToken, JoinTokenError};
pub use key::PrivateKey;
pub use member_credential::{MemberCredential, Remedy};
pub use member_keys::MemberKeys;
pub use node_key::NodeKey;
pub use pass::{Pass, PassKey, random_code};
pub use passphrase::{KdfCosts, KeyLock, LockError, LockedKey};
pub use provider::{install_provider, provider};
pub use request::{SigningRequest, request_key_id};
pub use revocation::RevocationList;
pub use secrecy::{ExposeSecret, SecretString};
pub use serial::issuing_node;
pub use smr_model::Role;
pub use subject::Subject;
pub use tls::{
    Alpn, ExpectedPeer, ExpiredPeers, TlsMaterial, client_config, join_client_config,
    node_client_config, server_config, worker_client_config,
};
pub use trust::TrustBundle;
pub use validity::{Lifetimes, Validity, renew_at};
pub use verify::PeerRefusal;
pub use web::WebCertificate;
