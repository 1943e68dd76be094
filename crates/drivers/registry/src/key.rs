//! ECDSA P-256 keys in the PEM formats that OpenSSL writes.

use std::fmt;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use ring::{
    rand::SystemRandom,
    signature::{
        ECDSA_P256_SHA256_FIXED, ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _,
        UnparsedPublicKey,
    },
};
use secrecy::zeroize::Zeroizing;
use sha2::{Digest as _, Sha256};

/// The reason a key is unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The input has no PEM private key.
    #[error("no PEM-encoded private key found")]
    NoPrivateKey,
    /// The input has no PEM public key.
    #[error("no PEM-encoded public key found")]
    NoPublicKey,
    /// A private key was given where a public key is required.
    #[error("expected a public key, found a private key")]
    Private,
    /// The key is protected by a passphrase.
    #[error("the private key is encrypted")]
    Encrypted,
    /// The key is not a P-256 key.
    #[error("the key is not a P-256 key")]
    OtherKind,
    /// The private key lacks its public part.
    #[error("the private key lacks its public part")]
    NoPublicPart,
}

impl KeyError {
    /// Returns a hint for fixing the error.
    pub fn hint(self) -> &'static str {
        match self {
            Self::NoPrivateKey | Self::OtherKind => {
                "generate one with `openssl ecparam -name prime256v1 -genkey -noout -out key.pem`"
            }
            Self::NoPublicKey | Self::Private => {
                "extract the public key with `openssl ec -in key.pem -pubout -out key.pub`"
            }
            Self::Encrypted => "decrypt it with `openssl ec -in key.pem -out plain.pem`",
            Self::NoPublicPart => "add it with `openssl ec -in key.pem -out whole.pem`",
        }
    }
}

/// A signing key.
pub struct PrivateKey(EcdsaKeyPair);

/// A verification key: a point on the curve.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct PublicKey([u8; POINT_LEN]);

/// Length of an uncompressed point.
const POINT_LEN: usize = 65;

/// The DER prefix of a P-256 public key, which precedes the point.
const PUBLIC_PREFIX: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

/// The OID of elliptic curve keys (`id-ecPublicKey`).
const OID_EC_PUBLIC_KEY: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01];
/// The OID of the P-256 curve.
const OID_P256: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07];

impl PrivateKey {
    /// Parses `EC PRIVATE KEY` (SEC1) or `PRIVATE KEY` (PKCS#8).
    ///
    /// # Errors
    /// [`KeyError`] describes what was found instead.
    pub fn from_pem(pem: &str) -> Result<Self, KeyError> {
        if pem.contains("BEGIN ENCRYPTED PRIVATE KEY") || pem.contains("Proc-Type: 4,ENCRYPTED") {
            return Err(KeyError::Encrypted);
        }
        if let Some(der) = pem_section(pem, "EC PRIVATE KEY") {
            return Self::from_sec1(&der);
        }
        let der = pem_section(pem, "PRIVATE KEY").ok_or(if is_private(pem) {
            KeyError::OtherKind
        } else {
            KeyError::NoPrivateKey
        })?;
        let inner = || {
            let mut key = Der(Der(&der).take(0x30)?);
            key.take(0x02)?;
            let mut kind = Der(key.take(0x30)?);
            let is_ours = kind.take(0x06)? == OID_EC_PUBLIC_KEY && kind.take(0x06)? == OID_P256;
            key.take(0x04).filter(|_| is_ours)
        };
        Self::from_sec1(inner().ok_or(KeyError::OtherKind)?)
    }

    fn from_sec1(der: &[u8]) -> Result<Self, KeyError> {
        let parts = || {
            let mut key = Der(Der(der).take(0x30)?);
            key.take(0x02)?;
            let secret = key.take(0x04)?;
            if let Some(curve) = key.take(0xa0)
                && Der(curve).take(0x06)? != OID_P256
            {
                return None;
            }
            // The first byte of a DER bit string is the number of unused bits.
            let point = key.take(0xa1).and_then(|part| Der(part).take(0x03)?.strip_prefix(&[0]));
            Some((secret, point))
        };
        let (secret, point) = parts().ok_or(KeyError::OtherKind)?;
        let point = point.ok_or(KeyError::NoPublicPart)?;
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        EcdsaKeyPair::from_private_key_and_public_key(algorithm, secret, point, &random)
            .map(Self)
            .map_err(|_| KeyError::OtherKind)
    }

    /// Returns the public key.
    pub fn public(&self) -> PublicKey {
        let point = self.0.public_key().as_ref();
        PublicKey(point.try_into().expect("an uncompressed P-256 point has 65 bytes"))
    }

    /// Signs a message. The signature is `r` and `s`, 32 bytes each.
    pub(crate) fn sign(&self, message: &[u8]) -> Vec<u8> {
        let signature = self.0.sign(&SystemRandom::new(), message);
        signature
            .expect("the system's random number generator is always available")
            .as_ref()
            .to_vec()
    }
}

impl fmt::Debug for PrivateKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PrivateKey(of {})", self.public().fingerprint())
    }
}

impl PublicKey {
    /// Parses `PUBLIC KEY`.
    ///
    /// # Errors
    /// [`KeyError`] describes what was found instead.
    pub fn from_pem(pem: &str) -> Result<Self, KeyError> {
        let der = pem_section(pem, "PUBLIC KEY").ok_or(if is_private(pem) {
            KeyError::Private
        } else {
            KeyError::NoPublicKey
        })?;
        Self::from_der(&der).ok_or(KeyError::OtherKind)
    }

    pub(crate) fn from_der(der: &[u8]) -> Option<Self> {
        der.strip_prefix(&PUBLIC_PREFIX)?.try_into().ok().map(Self)
    }

    pub(crate) fn to_der(self) -> Vec<u8> {
        [PUBLIC_PREFIX.as_slice(), &self.0].concat()
    }

    /// Returns `SHA256:` followed by the key's digest.
    pub fn fingerprint(&self) -> String {
        format!("SHA256:{}", hex::encode(Sha256::digest(self.to_der())))
    }

    /// Encodes the key for [`from_pem`](Self::from_pem), without any other content of its original
    /// file.
    pub fn to_pem(self) -> String {
        let text = BASE64_STANDARD.encode(self.to_der());
        let (first, rest) = text.split_at(64);
        format!("-----BEGIN PUBLIC KEY-----\n{first}\n{rest}\n-----END PUBLIC KEY-----\n")
    }

    /// Returns whether `signature` is a valid signature of `message` under this key.
    pub(crate) fn verify(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, self.0).verify(message, signature).is_ok()
    }
}

impl fmt::Debug for PublicKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "PublicKey({})", self.fingerprint())
    }
}

/// Returns whether the PEM text contains a private key of any type.
fn is_private(pem: &str) -> bool {
    pem.contains("PRIVATE KEY-----")
}

/// Decodes the PEM section with this label.
fn pem_section(pem: &str, label: &str) -> Option<Zeroizing<Vec<u8>>> {
    let (_, rest) = pem.split_once(&format!("-----BEGIN {label}-----"))?;
    let (text, _) = rest.split_once(&format!("-----END {label}-----"))?;
    let text: Zeroizing<String> =
        Zeroizing::new(text.chars().filter(|letter| !letter.is_ascii_whitespace()).collect());
    BASE64_STANDARD.decode(text.as_bytes()).ok().map(Zeroizing::new)
}

/// A sequential reader of DER elements.
struct Der<'a>(&'a [u8]);

impl<'a> Der<'a> {
    /// Consumes the next element and returns its contents if it has this tag. Otherwise consumes
    /// nothing.
    fn take(&mut self, tag: u8) -> Option<&'a [u8]> {
        let (&[found, first], rest) = self.0.split_first_chunk()?;
        if found != tag {
            return None;
        }
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81 => rest.split_first().map(|(length, rest)| (usize::from(*length), rest))?,
            0x82 => {
                let (length, rest) = rest.split_first_chunk()?;
                (usize::from(u16::from_be_bytes(*length)), rest)
            }
            _ => return None,
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some(contents)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Generates a key and returns it as PKCS#8 and as SEC1.
    pub(crate) fn new_key() -> (String, String) {
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &SystemRandom::new()).unwrap();
        let mut outer = Der(Der(pkcs8.as_ref()).take(0x30).unwrap());
        outer.take(0x02).and_then(|_| outer.take(0x30)).unwrap();
        let sec1 = outer.take(0x04).unwrap();
        (pem("PRIVATE KEY", pkcs8.as_ref()), pem("EC PRIVATE KEY", sec1))
    }

    pub(crate) fn pem(label: &str, der: &[u8]) -> String {
        let text = BASE64_STANDARD.encode(der);
        let lines: Vec<&str> =
            text.as_bytes().chunks(64).map(|line| std::str::from_utf8(line).unwrap()).collect();
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
    }

    #[test]
    fn both_forms_of_a_private_key_are_the_same_key() {
        let (pkcs8, sec1) = new_key();
        let parameters =
            "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
        let key = PrivateKey::from_pem(&pkcs8).unwrap();
        let same = PrivateKey::from_pem(&format!("{parameters}{sec1}")).unwrap();
        assert_eq!(key.public(), same.public());
        let public = pem("PUBLIC KEY", &key.public().to_der());
        assert_eq!(PublicKey::from_pem(&public), Ok(key.public()));
        assert_eq!(PublicKey::from_pem(&key.public().to_pem()), Ok(key.public()));
        assert!(key.public().verify(b"x", &same.sign(b"x")));
        assert!(!key.public().verify(b"y", &same.sign(b"x")));
        assert!(!format!("{key:?}").contains(&pkcs8[40..60]));
    }

    #[test]
    fn an_invalid_key_is_identified() {
        let (pkcs8, sec1) = new_key();
        let private = |pem: &str| PrivateKey::from_pem(pem).expect_err(pem);
        assert_eq!(private("x"), KeyError::NoPrivateKey);
        assert_eq!(private("-----BEGIN RSA PRIVATE KEY-----\n"), KeyError::OtherKind);
        assert_eq!(private("-----BEGIN ENCRYPTED PRIVATE KEY-----\n"), KeyError::Encrypted);
        assert_eq!(private(&pem("PRIVATE KEY", &[0x30, 3, 2, 1, 0])), KeyError::OtherKind);
        assert_eq!(private(&pem("EC PRIVATE KEY", &[0x30, 0x82])), KeyError::OtherKind);
        let bare = [&[0x30, 37, 2, 1, 1, 4, 32][..], &[7; 32]].concat();
        assert_eq!(private(&pem("EC PRIVATE KEY", &bare)), KeyError::NoPublicPart);
        assert_eq!(PublicKey::from_pem(&pkcs8), Err(KeyError::Private));
        assert_eq!(PublicKey::from_pem(&sec1), Err(KeyError::Private));
        assert_eq!(PublicKey::from_pem(""), Err(KeyError::NoPublicKey));
        assert_eq!(PublicKey::from_pem(&pem("PUBLIC KEY", &[0x30, 0])), Err(KeyError::OtherKind));
    }
}
