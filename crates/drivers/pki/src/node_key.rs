//! The private key of a node, which is generated on the node and never leaves it.

use std::path::Path;

use rcgen::CertificateParams;

use crate::{
    Credentials, PkiError, PrivateKey, Subject,
    files::{create_private, quoted, read_private},
    request,
    trust::sha256_hex,
};

/// The key of a node. It is saved to its own file before the node has a certificate, so that a join
/// retried after a crash uses the same key.
#[derive(Debug, Clone)]
pub struct NodeKey {
    key: PrivateKey,
}

impl NodeKey {
    /// Loads the key from `path` (PEM), or creates it there with mode 0600. Concurrent callers get
    /// the same key.
    ///
    /// # Errors
    /// Fails on an unreadable file, or with [`PkiError::Damaged`] if it contains no key. Never
    /// overwrites.
    pub fn load_or_create(path: &Path) -> Result<Self, PkiError> {
        use secrecy::ExposeSecret as _;
        if let Some(key) = Self::load(path)? {
            return Ok(key);
        }
        let key = PrivateKey::generate()?;
        if create_private(path, key.to_pem().expose_secret().as_bytes())? {
            return Ok(Self { key });
        }
        Self::load(path)?.ok_or_else(|| PkiError::Read {
            path: path.to_owned(),
            source: std::io::ErrorKind::NotFound.into(),
        })
    }

    /// Loads the key from `path`, which may also be a credentials bundle. Returns `None` if the
    /// file is missing.
    ///
    /// # Errors
    /// See [`NodeKey::load_or_create`].
    pub fn load(path: &Path) -> Result<Option<Self>, PkiError> {
        let Some(pem) = read_private(path)? else { return Ok(None) };
        Ok(Some(Self { key: PrivateKey::from_pem(&pem, &quoted(path))? }))
    }

    /// Returns the key of these credentials.
    pub fn from_credentials(credentials: &Credentials) -> Self {
        Self { key: credentials.key().clone() }
    }

    /// Returns the ID of the public key, as in [`crate::Identity::key_id`].
    pub fn id(&self) -> String {
        sha256_hex(&self.key.spki())
    }

    /// Creates a PEM signing request, which proves possession of the key. The cluster treats
    /// `subject` only as a suggestion.
    pub fn request(&self, subject: &Subject) -> Result<String, PkiError> {
        let mut params = CertificateParams::default();
        params.distinguished_name = subject.distinguished_name();
        params.subject_alt_names = subject.alternative_names()?;
        self.key.with_pair(|pair| params.serialize_request(pair).and_then(|csr| csr.pem())).map_err(
            |err| PkiError::Crypto { action: "create a signing request", source: err.into() },
        )
    }

    /// Combines the key with the issued certificate and the CAs to trust, both PEM.
    ///
    /// # Errors
    /// [`PkiError::Damaged`]; [`PkiError::KeyMismatch`] if the certificate is for another key.
    pub fn complete(&self, certificate: &str, authorities: &str) -> Result<Credentials, PkiError> {
        request::complete(self.key.clone(), certificate, authorities)
    }
}
