//! The cluster's set of CAs, which holds two during a rotation. A rotation can safely pause after
//! any step: every node always trusts the certificates that the others present.

use std::{path::Path, time::Duration};

use jiff::Timestamp;
use rustls::pki_types::CertificateDer;
use secrecy::{ExposeSecret as _, SecretString};
use serde::{Deserialize, Serialize};

use crate::{
    Authority, Credentials, DataKey, EncryptionError, JoinToken, JoinTokenError, NodeKey,
    NodeOutcome, PkiError, Subject, TrustBundle,
    key::{certificate_to_pem, certificates_from_pem},
    trust::sha256_hex,
};

const ORIGIN: &str = "the CA store";

/// The phase of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RotationPhase {
    /// One CA signs and is trusted.
    Stable,
    /// The new CA is trusted, but the old one still signs.
    Begun,
    /// The new CA signs, and the old one is still trusted.
    Switched,
}

/// An invalid rotation step.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum RotationError {
    /// A rotation is already in progress.
    #[error("a CA rotation is already in progress; finish it first")]
    InProgress,
    /// The new CA is the active one.
    #[error("the new CA is already the active one")]
    SameAuthority,
    /// There is no new CA to switch to.
    #[error("there is no new CA to switch to; start a rotation first")]
    NotBegun,
    /// There is no new CA, or it already signs.
    #[error("there is no CA rotation to cancel: no new CA was created, or it is already active")]
    NothingToCancel,
    /// The old CA still signs, or no rotation is in progress.
    #[error("there is no old CA to remove; switch to the new one first")]
    NotSwitched,
}

/// An error loading the stored CAs.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AuthoritiesError {
    /// The key of a CA cannot be decrypted.
    #[error("cannot decrypt the key of the CA with hash `{hash}`")]
    Decrypt {
        /// SHA-256 of its certificate.
        hash: String,
        /// The decryption error.
        source: EncryptionError,
    },
    /// A certificate or key is invalid.
    #[error("cannot load the stored CAs")]
    Pki {
        /// The cause.
        #[from]
        source: PkiError,
    },
}

/// The cluster's CAs with their keys: the active one, which signs, and others that are only
/// trusted.
#[derive(Debug, Clone)]
pub struct AuthoritySet {
    active: Authority,
    next: Option<Authority>,
    /// CAs that are still trusted but no longer sign. Their keys are discarded.
    retiring: Vec<CertificateDer<'static>>,
}

impl AuthoritySet {
    /// Creates a set with a single CA.
    pub fn new(active: Authority) -> Self {
        Self { active, next: None, retiring: Vec::new() }
    }

    /// Returns the CA that signs.
    pub fn active(&self) -> &Authority {
        &self.active
    }

    /// Returns the CA that will sign after the switch.
    pub fn next(&self) -> Option<&Authority> {
        self.next.as_ref()
    }

    /// Returns the rotation phase.
    pub fn phase(&self) -> RotationPhase {
        match (&self.next, self.retiring.is_empty()) {
            (Some(_), _) => RotationPhase::Begun,
            (None, false) => RotationPhase::Switched,
            (None, true) => RotationPhase::Stable,
        }
    }

    /// Returns all trusted CAs, the active one first.
    pub fn trust(&self) -> TrustBundle {
        let mut all = vec![self.active.certificate().clone()];
        all.extend(self.next.iter().map(|next| next.certificate().clone()));
        all.extend(self.retiring.iter().cloned());
        TrustBundle::from_der(all, ORIGIN).expect("the certificates were validated on construction")
    }

    /// Rotation step 1: starts trusting `next`. Take step 2 once it is trusted by every member, and
    /// by every user who should not need a new context.
    pub fn begin(&self, next: Authority) -> Result<Self, RotationError> {
        if self.phase() != RotationPhase::Stable {
            return Err(RotationError::InProgress);
        }
        if next.certificate() == self.active.certificate() {
            return Err(RotationError::SameAuthority);
        }
        Ok(Self { next: Some(next), ..self.clone() })
    }

    /// Rotation step 2: makes the new CA sign. The old one stays trusted, but its key is discarded.
    /// Take step 3 once every certificate that must keep working is signed by the new CA.
    pub fn switch(&self) -> Result<Self, RotationError> {
        let next = self.next.clone().ok_or(RotationError::NotBegun)?;
        let mut retiring = self.retiring.clone();
        retiring.push(self.active.certificate().clone());
        Ok(Self { active: next, next: None, retiring })
    }

    /// Rotation step 3: stops trusting the old CA.
    pub fn finish(&self) -> Result<Self, RotationError> {
        if self.phase() != RotationPhase::Switched {
            return Err(RotationError::NotSwitched);
        }
        Ok(Self::new(self.active.clone()))
    }

    /// Undoes step 1 by dropping the new CA, which has signed nothing.
    pub fn cancel(&self) -> Result<Self, RotationError> {
        if self.phase() != RotationPhase::Begun {
            return Err(RotationError::NothingToCancel);
        }
        Ok(Self { next: None, ..self.clone() })
    }

    /// Issues a key and certificate for `subject` that trust the whole set; see
    /// [`Authority::issue`].
    pub fn issue(
        &self,
        subject: &Subject,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<Credentials, PkiError> {
        Ok(self.active.issue(subject, lifetime, now)?.with_authorities(self.trust()))
    }

    /// Issues a join token that trusts the whole set; see [`JoinToken::issue`].
    pub fn join_token(
        &self,
        apis: &[String],
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<JoinToken, JoinTokenError> {
        let token = JoinToken::issue(&self.active, apis, lifetime, now)?;
        Ok(token.with_authorities(self.trust()))
    }

    /// Like [`crate::node_credentials`], but trusts the whole set. The certificate is also reissued
    /// if the active CA has changed, and the file is rewritten if only the trusted CAs have
    /// changed.
    pub fn node_credentials(
        &self,
        path: &Path,
        subject: &Subject,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<(Credentials, NodeOutcome), PkiError> {
        if let Some(existing) = self.load_if_usable(path, subject, now)? {
            return Ok((existing, NodeOutcome::Kept));
        }
        let credentials = self.issue(subject, lifetime, now)?;
        credentials.save(path)?;
        Ok((credentials, NodeOutcome::Issued))
    }

    /// Like [`AuthoritySet::node_credentials`], but keeps the key, which identifies the member to
    /// the cluster.
    ///
    /// # Errors
    /// See [`crate::node_credentials`] and [`Authority::sign_node`].
    pub fn certify(
        &self,
        key: &NodeKey,
        path: &Path,
        subject: &Subject,
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<(Credentials, NodeOutcome), PkiError> {
        if let Some(existing) = self.load_if_usable(path, subject, now)?
            && existing.identity().key_id == key.id()
        {
            return Ok((existing, NodeOutcome::Kept));
        }
        let signed = self.active.sign_node(&key.request(subject)?, subject, lifetime, now)?;
        let credentials = key.complete(&signed.pem, &self.trust().to_pem())?;
        credentials.save(path)?;
        Ok((credentials, NodeOutcome::Issued))
    }

    /// Returns the credentials in `path` if they are still usable, updating the file's trusted CAs
    /// if needed.
    fn load_if_usable(
        &self,
        path: &Path,
        subject: &Subject,
        now: Timestamp,
    ) -> Result<Option<Credentials>, PkiError> {
        let Some(found) = Credentials::load(path)? else { return Ok(None) };
        let trust = self.trust();
        let changed = *found.authorities() != trust;
        let found = found.with_authorities(trust);
        if !found.matches_subject(subject)
            || !found.is_issued_by(&self.active, now)
            || found.is_due(&self.active, now)
        {
            return Ok(None);
        }
        if changed {
            found.save(path)?;
        }
        Ok(Some(found))
    }

    /// Returns the stored form of the set, with encrypted keys.
    pub fn encrypt(&self, key: &DataKey) -> Result<SealedAuthorities, EncryptionError> {
        Ok(SealedAuthorities {
            active: SealedAuthority::encrypt(&self.active, key)?,
            next: self.next.as_ref().map(|next| SealedAuthority::encrypt(next, key)).transpose()?,
            retiring: self.retiring.iter().map(certificate_to_pem).collect(),
        })
    }
}

/// The stored form of an [`AuthoritySet`]: plaintext certificates, and keys encrypted with the data
/// key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealedAuthorities {
    active: SealedAuthority,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    next: Option<SealedAuthority>,
    /// Certificates, PEM.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    retiring: Vec<String>,
}

impl SealedAuthorities {
    /// Returns all trusted CAs, the active one first, without decrypting any key.
    ///
    /// # Errors
    /// See [`TrustBundle::from_pem`].
    pub fn trust(&self) -> Result<TrustBundle, PkiError> {
        let mut pem = self.active.certificate.clone();
        pem.extend(self.next.iter().map(|next| next.certificate.as_str()));
        pem.extend(self.retiring.iter().map(String::as_str));
        TrustBundle::from_pem(&pem, ORIGIN)
    }

    /// Returns whether the keys are encrypted with the data key in use.
    pub fn is_current(&self, key: &DataKey) -> bool {
        std::iter::once(&self.active).chain(&self.next).all(|it| {
            let certificates = certificates_from_pem(it.certificate.as_bytes(), ORIGIN);
            certificates.is_ok_and(|all| key.is_current(&key_aad(&sha256_hex(&all[0])), &it.key))
        })
    }

    /// Decrypts the keys.
    pub fn decrypt(&self, key: &DataKey) -> Result<AuthoritySet, AuthoritiesError> {
        self.trust()?;
        let mut retiring = Vec::with_capacity(self.retiring.len());
        for pem in &self.retiring {
            retiring.push(certificates_from_pem(pem.as_bytes(), ORIGIN)?.remove(0));
        }
        Ok(AuthoritySet {
            active: self.active.decrypt(key)?,
            next: self.next.as_ref().map(|next| next.decrypt(key)).transpose()?,
            retiring,
        })
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct SealedAuthority {
    /// PEM.
    certificate: String,
    /// PEM, encrypted with [`key_aad`] as associated data.
    key: String,
}

impl SealedAuthority {
    fn encrypt(authority: &Authority, key: &DataKey) -> Result<Self, EncryptionError> {
        let pem = authority.key().to_pem();
        let encrypted = key.encrypt(&key_aad(&authority.hash()), pem.expose_secret().as_bytes())?;
        Ok(Self { certificate: authority.certificate_pem(), key: encrypted })
    }

    fn decrypt(&self, key: &DataKey) -> Result<Authority, AuthoritiesError> {
        let certificate = certificates_from_pem(self.certificate.as_bytes(), ORIGIN)?.remove(0);
        let hash = sha256_hex(&certificate);
        let pem = key
            .decrypt(&key_aad(&hash), &self.key)
            .map_err(|source| AuthoritiesError::Decrypt { hash, source })?;
        let damaged =
            |_| PkiError::Damaged { origin: ORIGIN.to_owned(), what: "private key (PEM)" };
        let pem = SecretString::from(std::str::from_utf8(pem.expose_secret()).map_err(damaged)?);
        Ok(Authority::from_pem(&self.certificate, pem.expose_secret(), ORIGIN)?)
    }
}

/// Returns the associated data that binds an encrypted key to its certificate.
fn key_aad(hash: &str) -> String {
    format!("authority/{hash}")
}
