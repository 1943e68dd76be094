//! Certificate signing requests. The holder generates a key and a request, and the CA signs the
//! public key under a subject that the CA chooses. The private key never leaves the holder.

use rcgen::{CertificateParams, CertificateSigningRequestParams, PublicKeyData as _};

use crate::{
    Credentials, PkiError, PrivateKey, TrustBundle, key::certificates_from_pem, trust::sha256_hex,
};

/// A key waiting for its certificate. Send [`SigningRequest::pem`] to the authority.
#[derive(Debug)]
pub struct SigningRequest {
    key: PrivateKey,
    pem: String,
}

impl SigningRequest {
    /// Generates a key and a request. The request contains only the public key and proof of
    /// possession; the signer decides the subject.
    pub fn generate() -> Result<Self, PkiError> {
        let key = PrivateKey::generate()?;
        let mut params = CertificateParams::default();
        params.distinguished_name = rcgen::DistinguishedName::new();
        let pem = key
            .with_pair(|pair| params.serialize_request(pair).and_then(|csr| csr.pem()))
            .map_err(|err| PkiError::Crypto {
                action: "create a signing request",
                source: err.into(),
            })?;
        Ok(Self { key, pem })
    }

    /// Returns the request as PEM.
    pub fn pem(&self) -> &str {
        &self.pem
    }

    /// Combines the key with the issued certificate and CAs, both PEM.
    ///
    /// # Errors
    /// [`PkiError::Damaged`]; [`PkiError::KeyMismatch`] if the certificate is for another key.
    pub fn complete(self, certificate: &str, authorities: &str) -> Result<Credentials, PkiError> {
        complete(self.key, certificate, authorities)
    }
}

/// Returns the ID of the public key in a PEM signing request, as in [`crate::Identity::key_id`].
/// Verifies the request's signature, which proves possession of the key.
///
/// # Errors
/// [`PkiError::BadRequest`].
pub fn request_key_id(request: &str) -> Result<String, PkiError> {
    let request = CertificateSigningRequestParams::from_pem(request)
        .map_err(|err| PkiError::BadRequest { name: "unknown".to_owned(), source: err.into() })?;
    Ok(sha256_hex(&request.public_key.subject_public_key_info()))
}

/// Combines a key with its matching certificate and the CAs to trust.
pub(crate) fn complete(
    key: PrivateKey,
    certificate: &str,
    authorities: &str,
) -> Result<Credentials, PkiError> {
    const ORIGIN: &str = "the response to the signing request";
    let certificate = certificates_from_pem(certificate.as_bytes(), ORIGIN)?.remove(0);
    let authorities = TrustBundle::from_pem(authorities, "the CA's response")?;
    Credentials::new(key, certificate, authorities, ORIGIN)
}
