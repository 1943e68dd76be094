//! A self-contained, verifiable pack. The receiver need not trust the client that pulled it.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{
    Error, Manifest, Signature, SignatureStatus, TrustedKey, archive, digest::Digest, layout,
    verify_signatures,
};

/// A pack version as stored in a registry, with its signatures.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The origin, for messages only. It is not verified.
    pub reference: String,
    /// The exact bytes of the manifest, which the signatures cover.
    #[serde(with = "base64_text")]
    pub(crate) manifest: Vec<u8>,
    /// The compressed archive that the manifest refers to.
    #[serde(with = "base64_text")]
    pub(crate) files: Vec<u8>,
    /// The signatures attached to the manifest, not yet verified.
    pub(crate) signatures: Vec<Signature>,
}

impl fmt::Debug for Bundle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Bundle").field("reference", &self.reference).finish_non_exhaustive()
    }
}

impl Bundle {
    /// Returns the manifest digest.
    pub fn digest(&self) -> Digest {
        Digest::compute(&self.manifest)
    }

    /// Verifies the signatures against the trusted keys.
    pub fn verify<'a>(&self, trusted: &'a [TrustedKey]) -> SignatureStatus<'a> {
        verify_signatures(&self.digest(), &self.signatures, trusted)
    }

    /// Returns the name and version from the manifest.
    pub fn title(&self) -> String {
        let annotations = self.manifest().map(|manifest| manifest.annotations).unwrap_or_default();
        let fields = ["org.opencontainers.image.title", "org.opencontainers.image.version"];
        let words = fields.iter().filter_map(|field| annotations.get(*field));
        words.map(|word| word.replace(char::is_control, " ")).collect::<Vec<_>>().join(" ")
    }

    /// Returns the paths and contents of the `wanted` files, sorted by path.
    ///
    /// # Errors
    /// Fails if the archive does not match the manifest or exceeds the pack limits.
    pub fn files(&self, wanted: &dyn Fn(&str) -> bool) -> Result<Vec<(String, Vec<u8>)>, Error> {
        let layer = layout::layer(&self.manifest()?, &self.reference)?.digest.clone();
        if Digest::compute(&self.files) != layer {
            let registry = self.reference.split('/').next().unwrap_or_default().to_owned();
            return Err(Error::Altered { registry, digest: layer });
        }
        archive::read(&self.files, wanted)
    }

    fn manifest(&self) -> Result<Manifest, Error> {
        serde_json::from_slice(&self.manifest).map_err(|_| Error::NotAPack {
            reference: self.reference.clone(),
            why: "unsupported manifest type",
        })
    }
}

/// Serde helpers that encode bytes as base64.
mod base64_text {
    use base64::{Engine as _, prelude::BASE64_STANDARD};
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        let text = String::deserialize(from)?;
        BASE64_STANDARD.decode(text).map_err(|_| D::Error::custom("invalid base64"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{PackMetadata, PrivateKey, key::tests::new_key, sign};

    fn bundle() -> Bundle {
        let dir = tempfile::tempdir().unwrap();
        std::fs::create_dir(dir.path().join("definitions")).unwrap();
        std::fs::write(dir.path().join("Pack.yaml"), "name: a\nversion: 1").unwrap();
        std::fs::write(dir.path().join("definitions/a.yaml"), "kind: x").unwrap();
        let files = archive::pack(dir.path()).unwrap().compressed;
        let metadata = PackMetadata { name: "a".into(), version: "1".into() };
        let manifest = layout::manifest(&metadata, b"{}", &files);
        Bundle { reference: "host/a:1".into(), manifest, files, signatures: Vec::new() }
    }

    #[test]
    fn a_serialized_bundle_keeps_its_signature_and_files() {
        let mut bundle = bundle();
        let key = PrivateKey::from_pem(&new_key().0).unwrap();
        let trusted = [TrustedKey { name: "we".into(), key: key.public() }];
        assert_eq!(bundle.verify(&trusted), SignatureStatus::Unsigned);
        bundle.signatures.push(sign(&bundle.digest(), &key, None));
        let sent = serde_json::to_vec(&bundle).unwrap();
        let got: Bundle = serde_json::from_slice(&sent).unwrap();
        assert_eq!(got, bundle);
        assert_eq!(got.verify(&trusted), SignatureStatus::Signed(&trusted[0]));
        assert_eq!(got.title(), "a 1");
        let files = got.files(&|path| path.ends_with("a.yaml")).unwrap();
        assert_eq!(files, [("definitions/a.yaml".to_owned(), b"kind: x".to_vec())]);
    }

    #[test]
    fn other_files_than_those_of_the_manifest_are_refused() {
        let mut other = bundle();
        other.files.push(0);
        assert!(matches!(other.files(&|_| true), Err(Error::Altered { .. })));
        other.manifest = b"{}".to_vec();
        assert!(matches!(other.files(&|_| true), Err(Error::NotAPack { .. })));
    }
}
