//! Private keys: generated locally, stored as PKCS#8 and zeroized on drop.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, PublicKeyData};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer,
    pem::{PemObject as _, SectionKind},
};
use secrecy::SecretString;
use zeroize::{Zeroize as _, Zeroizing};

use crate::PkiError;

/// A private key; generated keys are ECDSA P-256. `Debug` is redacted, and the memory is zeroized
/// on drop.
#[derive(Clone)]
pub struct PrivateKey {
    /// PKCS#8, validated with rcgen at construction.
    der: Zeroizing<Vec<u8>>,
}

impl PrivateKey {
    /// Generates a random key.
    pub fn generate() -> Result<Self, PkiError> {
        let mut pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
            .map_err(|err| PkiError::Crypto { action: "generate a key", source: err.into() })?;
        let der = Zeroizing::new(pair.serialized_der().to_vec());
        pair.zeroize();
        Ok(Self { der })
    }

    /// Parses the first private key in `pem`: PKCS#8 labeled `PRIVATE KEY`, or `EC PRIVATE KEY` as
    /// in old contexts. `origin` names the source in errors.
    pub fn from_pem(pem: &[u8], origin: &str) -> Result<Self, PkiError> {
        let damaged = || PkiError::Damaged {
            origin: origin.to_owned(),
            what: "private key (PKCS#8, PEM label `PRIVATE KEY`)",
        };
        let key = PrivateKeyDer::from_pem_slice(pem).map_err(|_| damaged())?;
        let der = Zeroizing::new(key.secret_der().to_vec());
        let mut pair = KeyPair::try_from(der.as_slice()).map_err(|_| damaged())?;
        pair.zeroize();
        Ok(Self { der })
    }

    /// Returns the key as PEM with the label `PRIVATE KEY`.
    pub fn to_pem(&self) -> SecretString {
        pem_block("PRIVATE KEY", &self.der).into()
    }

    pub(crate) fn to_rustls(&self) -> PrivateKeyDer<'static> {
        PrivateKeyDer::Pkcs8(PrivatePkcs8KeyDer::from(self.der.to_vec()))
    }

    /// Returns the key as PKCS#8 DER.
    pub(crate) fn der(&self) -> &[u8] {
        &self.der
    }

    pub(crate) fn from_der(der: &[u8], origin: &str) -> Result<Self, PkiError> {
        let mut pair = KeyPair::try_from(der).map_err(|_| PkiError::Damaged {
            origin: origin.to_owned(),
            what: "private key (PKCS#8)",
        })?;
        pair.zeroize();
        Ok(Self { der: Zeroizing::new(der.to_vec()) })
    }

    /// Returns the public key as `SubjectPublicKeyInfo`.
    pub(crate) fn spki(&self) -> Vec<u8> {
        self.with_pair(PublicKeyData::subject_public_key_info)
    }

    /// Runs `use_pair` with an rcgen copy of the key, then zeroizes the copy.
    pub(crate) fn with_pair<T>(&self, use_pair: impl FnOnce(&KeyPair) -> T) -> T {
        let mut pair = KeyPair::try_from(self.der.as_slice())
            .expect("rcgen validated the key on construction");
        let result = use_pair(&pair);
        pair.zeroize();
        result
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PrivateKey([REDACTED])")
    }
}

/// Returns all certificates in `pem`, in order. Fails if there are none.
pub(crate) fn certificates_from_pem(
    pem: &[u8],
    origin: &str,
) -> Result<Vec<CertificateDer<'static>>, PkiError> {
    let damaged =
        || PkiError::Damaged { origin: origin.to_owned(), what: "certificate (X.509, PEM)" };
    let mut found = Vec::new();
    for section in <(SectionKind, Vec<u8>)>::pem_slice_iter(pem) {
        let (kind, mut der) = section.map_err(|_| damaged())?;
        if kind == SectionKind::Certificate {
            x509_parser::parse_x509_certificate(&der).map_err(|_| damaged())?;
            found.push(CertificateDer::from(der));
        } else {
            der.zeroize();
        }
    }
    if found.is_empty() { Err(damaged()) } else { Ok(found) }
}

/// Encodes one certificate as PEM.
pub(crate) fn certificate_to_pem(certificate: &CertificateDer<'_>) -> String {
    pem_block("CERTIFICATE", certificate)
}

fn pem_block(label: &str, der: &[u8]) -> String {
    let text = Zeroizing::new(STANDARD.encode(der));
    // Allocate once, so that no reallocation leaves a copy of a key in memory.
    let mut pem = String::with_capacity(text.len() + text.len() / 64 + 2 * label.len() + 64);
    pem.push_str("-----BEGIN ");
    pem.push_str(label);
    pem.push_str("-----\n");
    for at in (0..text.len()).step_by(64) {
        pem.push_str(&text[at..(at + 64).min(text.len())]);
        pem.push('\n');
    }
    pem.push_str("-----END ");
    pem.push_str(label);
    pem.push_str("-----\n");
    pem
}

#[cfg(test)]
mod tests {
    use secrecy::ExposeSecret as _;

    use super::*;

    #[test]
    fn both_labels_are_read_and_the_standard_one_is_written() {
        let key = PrivateKey::generate().unwrap();
        let pem = key.to_pem();
        let pem = pem.expose_secret();
        assert!(pem.starts_with("-----BEGIN PRIVATE KEY-----\n"));
        let old = pem.replace("PRIVATE KEY", "EC PRIVATE KEY");
        assert_eq!(PrivateKey::from_pem(old.as_bytes(), "x").unwrap().der, key.der);
        assert_eq!(PrivateKey::from_pem(pem.as_bytes(), "x").unwrap().der, key.der);
    }

    #[test]
    fn damage_is_named_and_keys_are_not_printed() {
        let pem = "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n";
        let message = PrivateKey::from_pem(pem.as_bytes(), "`/a/key`").unwrap_err().to_string();
        assert_eq!(
            message,
            "`/a/key` does not contain a valid private key (PKCS#8, PEM label `PRIVATE KEY`)"
        );
        let key = PrivateKey::generate().unwrap();
        assert_eq!(format!("{key:?}"), "PrivateKey([REDACTED])");
    }
}
