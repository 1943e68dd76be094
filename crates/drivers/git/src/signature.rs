//! Verification of SSH commit signatures.

use russh::keys::{HashAlg, PublicKey, ssh_key::SshSig};

use crate::{Repository, repository::oid};

/// The SSH signature namespace that Git uses.
const SSH_NAMESPACE: &str = "git";

/// A failure to verify a commit signature.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignatureError {
    /// The commit is unsigned.
    #[error("commit {0} is not signed")]
    Missing(String),
    /// The signature is not an SSH signature.
    #[error("commit {0} is not signed with an SSH key; sign with `gpg.format ssh`")]
    Kind(String),
    /// The signing key is not trusted.
    #[error("commit {commit} is signed with the key {key}, which is not trusted")]
    UntrustedKey {
        /// The commit.
        commit: String,
        /// Fingerprint of the key.
        key: String,
    },
    /// The signature does not match the commit.
    #[error("invalid signature on commit {0}: the commit was modified after signing")]
    Altered(String),
    /// A trusted key is not a valid SSH public key.
    #[error("`{0}` is not an SSH public key; expected a line such as `ssh-ed25519 AAAA...`")]
    Key(String),
}

impl Repository {
    /// Verifies that a commit is signed with one of the `trusted` public keys, and returns that
    /// key's fingerprint.
    ///
    /// # Errors
    /// Fails if verification fails or a trusted key is invalid.
    pub fn verify_signature(
        &self,
        commit: &str,
        trusted: &[String],
    ) -> Result<String, SignatureError> {
        let short_id = || commit.get(..7).unwrap_or(commit).to_owned();
        let read = |line: &String| {
            PublicKey::from_openssh(line.trim()).map_err(|_| SignatureError::Key(line.clone()))
        };
        let trusted = trusted.iter().map(read).collect::<Result<Vec<_>, _>>()?;
        let id = oid(commit).map_err(|_| SignatureError::Missing(short_id()))?;
        // Check the commit's size before `extract_signature` inflates it.
        let found = self.objects().and_then(|objects| objects.commit(id).map(|it| it.id()));
        let id = found.map_err(|_| SignatureError::Missing(short_id()))?;
        let (signature, content) = self
            .inner
            .extract_signature(&id, None)
            .map_err(|_| SignatureError::Missing(short_id()))?;
        let signature =
            SshSig::from_pem(&signature[..]).map_err(|_| SignatureError::Kind(short_id()))?;
        let found = PublicKey::from(signature.public_key().clone());
        let key = found.fingerprint(HashAlg::Sha256).to_string();
        if !trusted.iter().any(|it| it.key_data() == found.key_data()) {
            return Err(SignatureError::UntrustedKey { commit: short_id(), key });
        }
        let verified = found.verify(SSH_NAMESPACE, &content, &signature);
        verified.map_err(|_| SignatureError::Altered(short_id()))?;
        Ok(key)
    }
}
