//! Attaching signatures to packs in a registry, and verifying them.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::Serialize;

use super::{Client, RawManifest, packs::version};
use crate::{
    Descriptor, Error, PrivateKey, Reference, Signature, SignatureStatus, Signer, TrustedKey,
    Version,
    digest::Digest,
    is_signed_by,
    manifest::{EMPTY_MEDIA_TYPE, IMAGE_MANIFEST, Manifest, to_json},
    signature::MEDIA_TYPE,
    verify_signatures,
};

/// Maximum number of signatures examined per manifest.
const MAX_SIGNATURES: usize = 100;

/// Maximum size of a signature in bytes. A typical one is a few hundred bytes of JSON.
const MAX_SIGNATURE_BYTES: u64 = 64 << 10;

/// The result of verifying a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Verification {
    /// The verified version, by digest. Use this reference to pull it.
    pub reference: String,
    /// The manifest digest.
    pub digest: Digest,
    /// The outcome.
    #[serde(flatten)]
    pub verdict: Verdict,
}

/// The outcome of verifying a pack against the trusted keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "verdict", rename_all = "camelCase")]
pub enum Verdict {
    /// A trusted key signed the pack, and its contents are intact.
    Signed {
        /// The name of the trusted key.
        by: String,
        /// The fingerprint of the key.
        fingerprint: String,
    },
    /// The pack has no signature.
    Unsigned,
    /// Only untrusted keys signed the pack.
    OtherKey {
        /// The fingerprints of those keys.
        fingerprints: Vec<String>,
    },
    /// The pack or its signature was altered.
    Altered,
}

impl Client {
    /// Signs a pack version unless this key already has. Returns whether a signature was added.
    ///
    /// # Errors
    /// Fails if the version does not exist or the registry rejects the signature.
    pub async fn sign(
        &self,
        reference: &Reference,
        key: &PrivateKey,
        signer: Option<Signer>,
        now: Timestamp,
    ) -> Result<bool, Error> {
        let repository = self.repository(reference);
        let subject = self.manifest(repository, version(reference)?).await?;
        let existing = self.signatures(repository, &subject.digest).await?;
        let own = key.public();
        if existing.iter().any(|signature| is_signed_by(&subject.digest, signature, &own)) {
            return Ok(false);
        }
        let signature = to_json(&crate::sign(&subject.digest, key, signer));
        let manifest = envelope(&subject, &signature, now);
        self.push_blob(repository, EMPTY_CONFIG.into()).await?;
        self.push_blob(repository, signature.into()).await?;
        self.attach(repository, &manifest).await?;
        Ok(true)
    }

    /// Verifies that a trusted key signed a pack version and that all its blobs are intact.
    ///
    /// # Errors
    /// Fails if the version does not exist or the registry is unreachable.
    pub async fn verify(
        &self,
        reference: &Reference,
        trusted: &[TrustedKey],
    ) -> Result<Verification, Error> {
        let repository = self.repository(reference);
        let found = |digest: Digest, verdict| Verification {
            reference: reference.at(Version::Digest(digest.clone())).to_string(),
            digest,
            verdict,
        };
        let manifest = match self.manifest(repository, version(reference)?).await {
            Ok(manifest) => manifest,
            Err(Error::Altered { digest, .. }) => return Ok(found(digest, Verdict::Altered)),
            Err(err) => return Err(err),
        };
        let signatures = self.signatures(repository, &manifest.digest).await?;
        let verdict = match verify_signatures(&manifest.digest, &signatures, trusted) {
            SignatureStatus::Signed(key) => {
                if self.is_intact(repository, &manifest).await? {
                    Verdict::Signed { by: key.name.clone(), fingerprint: key.key.fingerprint() }
                } else {
                    Verdict::Altered
                }
            }
            SignatureStatus::Unsigned => Verdict::Unsigned,
            SignatureStatus::OtherKey(fingerprints) => Verdict::OtherKey { fingerprints },
            SignatureStatus::Altered => Verdict::Altered,
        };
        Ok(found(manifest.digest, verdict))
    }

    /// Returns whether all blobs of a manifest match their digests.
    async fn is_intact(&self, repository: &str, raw: &RawManifest) -> Result<bool, Error> {
        let invalid = || self.protocol_error("invalid manifest");
        let manifest = raw.parse().ok_or_else(invalid)?;
        for blob in manifest.layers.iter().chain([&manifest.config]) {
            match self.blob(repository, blob).await {
                Ok(_) => {}
                Err(Error::Altered { .. }) => return Ok(false),
                Err(err) => return Err(err),
            }
        }
        Ok(true)
    }

    /// Downloads the signatures of a manifest. Altered and invalid ones are skipped, since anyone
    /// may attach anything.
    pub(super) async fn signatures(
        &self,
        repository: &str,
        subject: &Digest,
    ) -> Result<Vec<Signature>, Error> {
        let mut signatures = Vec::new();
        for entry in
            self.referrers(repository, subject, MEDIA_TYPE).await?.iter().take(MAX_SIGNATURES)
        {
            let version = Version::Digest(entry.digest.clone());
            let raw = match self.manifest(repository, &version).await {
                Ok(raw) => raw,
                Err(Error::Altered { .. } | Error::NotFound { .. }) => continue,
                Err(err) => return Err(err),
            };
            let layers = raw.parse().map(|manifest| manifest.layers).unwrap_or_default();
            let is_one =
                |it: &&Descriptor| it.media_type == MEDIA_TYPE && it.size <= MAX_SIGNATURE_BYTES;
            let Some(layer) = layers.iter().find(is_one) else { continue };
            match self.blob(repository, layer).await {
                Ok(bytes) => signatures.extend(serde_json::from_slice::<Signature>(&bytes).ok()),
                Err(Error::Altered { .. } | Error::NotFound { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        Ok(signatures)
    }
}

/// The empty OCI config.
const EMPTY_CONFIG: &[u8] = b"{}";

/// Builds the manifest that links a signature to its subject.
fn envelope(subject: &RawManifest, signature: &[u8], now: Timestamp) -> Manifest {
    let created = ("org.opencontainers.image.created".to_owned(), format!("{now:.0}"));
    Manifest {
        schema_version: 2,
        media_type: IMAGE_MANIFEST.to_owned(),
        artifact_type: Some(MEDIA_TYPE.to_owned()),
        config: Descriptor::for_bytes(EMPTY_MEDIA_TYPE, EMPTY_CONFIG),
        layers: vec![Descriptor::for_bytes(MEDIA_TYPE, signature)],
        subject: Some(subject.descriptor()),
        annotations: BTreeMap::from([created]),
    }
}
