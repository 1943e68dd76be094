//! Signing and verifying the digest of a pack. This module does no network I/O.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Serialize};

use crate::{
    digest::Digest,
    key::{PrivateKey, PublicKey},
};

/// The media type of signatures in a registry.
pub(crate) const MEDIA_TYPE: &str = "application/vnd.simplecontainer.signature.v1+json";

const ALGORITHM: &str = "ECDSA-P256-SHA256";

/// A signature as stored next to a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Signature {
    /// The signature algorithm.
    pub algorithm: String,
    /// `r` and `s`, 32 bytes each, in base64.
    pub signature: String,
    /// The claimed public key, in base64.
    pub public_key: String,
    /// The claimed signer. It is not verified.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub signer: Option<Signer>,
}

/// The claimed identity of a signer.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Signer {
    /// Name.
    #[serde(default)]
    pub name: String,
    /// Email address.
    #[serde(default)]
    pub email: String,
}

/// A key whose signatures are trusted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrustedKey {
    /// The name that the trusting party gave to the key.
    pub name: String,
    /// The key.
    pub key: PublicKey,
}

/// The result of verifying the signatures of a digest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SignatureStatus<'a> {
    /// This trusted key signed the digest.
    Signed(&'a TrustedKey),
    /// There is no signature.
    Unsigned,
    /// Only untrusted keys, with these fingerprints, signed the digest.
    OtherKey(Vec<String>),
    /// A signature claims a trusted key but does not verify.
    Altered,
}

/// Signs a digest.
pub fn sign(digest: &Digest, key: &PrivateKey, signer: Option<Signer>) -> Signature {
    Signature {
        algorithm: ALGORITHM.to_owned(),
        signature: BASE64_STANDARD.encode(key.sign(digest.as_str().as_bytes())),
        public_key: BASE64_STANDARD.encode(key.public().to_der()),
        signer,
    }
}

/// Returns whether `signature` verifies under `key`, ignoring the key that it claims.
pub fn is_signed_by(digest: &Digest, signature: &Signature, key: &PublicKey) -> bool {
    let numbers = BASE64_STANDARD.decode(&signature.signature).unwrap_or_default();
    signature.algorithm == ALGORITHM && key.verify(digest.as_str().as_bytes(), &numbers)
}

/// Verifies the signatures of a digest against the trusted keys.
pub fn verify_signatures<'a>(
    digest: &Digest,
    signatures: &[Signature],
    trusted: &'a [TrustedKey],
) -> SignatureStatus<'a> {
    let has_signed = |it: &&TrustedKey| {
        signatures.iter().any(|candidate| is_signed_by(digest, candidate, &it.key))
    };
    if let Some(key) = trusted.iter().find(has_signed) {
        return SignatureStatus::Signed(key);
    }
    if signatures.is_empty() {
        return SignatureStatus::Unsigned;
    }
    let key = |signature: &Signature| {
        PublicKey::from_der(&BASE64_STANDARD.decode(&signature.public_key).ok()?)
    };
    let keys: Vec<PublicKey> = signatures.iter().filter_map(key).collect();
    if keys.iter().any(|key| trusted.iter().any(|it| it.key == *key)) {
        return SignatureStatus::Altered;
    }
    SignatureStatus::OtherKey(keys.iter().map(PublicKey::fingerprint).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::tests::new_key;

    fn key(name: &str) -> (PrivateKey, TrustedKey) {
        let key = PrivateKey::from_pem(&new_key().0).unwrap();
        let trusted = TrustedKey { name: name.to_owned(), key: key.public() };
        (key, trusted)
    }

    #[test]
    fn a_signature_verifies_with_the_signers_key() {
        let ((own, ours), (_, theirs)) = (key("we"), key("they"));
        let (digest, other) = (Digest::compute(b"a"), Digest::compute(b"b"));
        let signature = sign(&digest, &own, Some(Signer { name: "A".into(), email: "a@b".into() }));
        let signatures = [signature.clone()];
        let trusted = [theirs.clone(), ours.clone()];
        assert_eq!(
            verify_signatures(&digest, &signatures, &trusted),
            SignatureStatus::Signed(&ours)
        );
        assert_eq!(verify_signatures(&other, &signatures, &trusted), SignatureStatus::Altered);
        assert_eq!(verify_signatures(&digest, &[], &trusted), SignatureStatus::Unsigned);
        let fingerprints = vec![ours.key.fingerprint()];
        assert_eq!(
            verify_signatures(&digest, &signatures, &[theirs]),
            SignatureStatus::OtherKey(fingerprints)
        );
        let text = serde_json::to_string(&signature).unwrap();
        assert_eq!(serde_json::from_str::<Signature>(&text).unwrap(), signature);
        assert!(text.contains(r#""algorithm":"ECDSA-P256-SHA256""#) && text.contains("publicKey"));
    }

    #[test]
    fn the_key_claimed_by_a_signature_is_not_trusted() {
        let ((own, _), (_, theirs)) = (key("we"), key("they"));
        let digest = Digest::compute(b"a");
        let mut signature = sign(&digest, &own, None);
        signature.public_key = BASE64_STANDARD.encode(theirs.key.to_der());
        assert_eq!(
            verify_signatures(&digest, &[signature.clone()], &[theirs]),
            SignatureStatus::Altered
        );
        signature.algorithm = "none".to_owned();
        assert!(!is_signed_by(&digest, &signature, &own.public()));
    }
}
