//! Join tokens: everything a host needs to join a cluster, in one line of text.
//!
//! A token is `smrjoin1-` followed by the base64url encoding of the payload length (2 bytes,
//! big-endian), a checksum (8 bytes of SHA-256) and the deflated [`Payload`].

mod error;
#[cfg(test)]
mod tests;

use std::{
    fmt,
    io::{Read as _, Write as _},
    time::Duration,
};

use base64::{
    Engine as _, alphabet,
    engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig},
};
use flate2::{Compression, read::DeflateDecoder, write::DeflateEncoder};
use jiff::Timestamp;
use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};
use rustls::pki_types::CertificateDer;
use secrecy::SecretString;
use serde::{Deserialize, Serialize};
use smr_model::is_wrapping;
use zeroize::Zeroizing;

pub use error::JoinTokenError;

use crate::{
    Authority, Credentials, PkiError, PrivateKey, Role, Subject, TrustBundle,
    context::normalize_url, trust::sha256_hex,
};

const TOKEN_PREFIX: &str = "smrjoin";
const VERSION: u8 = 1;
const CHECKSUM_LEN: usize = 8;
const HEADER_LEN: usize = 2 + CHECKSUM_LEN;
/// Limit on the inflated size, far above any real token. Guards against decompression bombs.
const MAX_INFLATED_BYTES: u64 = 1 << 15;
/// Initial buffer capacity, large enough that no reallocation leaves a copy of the key in memory.
const BUFFER_BYTES: usize = 8192;
/// Maximum number of addresses in a token.
const MAX_APIS: usize = 16;

/// A lenient decoder that allows trailing bits in the last character; the checksum detects
/// corruption.
const BASE64: GeneralPurpose = GeneralPurpose::new(
    &alphabet::URL_SAFE,
    GeneralPurposeConfig::new()
        .with_encode_padding(false)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// The cluster's addresses, its CA and a short-lived certificate for joining. Any holder can join,
/// so use `Display` only to hand the token out. `Debug` omits the key.
#[derive(Clone)]
pub struct JoinToken {
    id: String,
    apis: Vec<String>,
    ca_hash: String,
    credentials: Credentials,
}

/// The contents of a token. Compression removes the redundancy between the two certificates.
#[derive(Serialize, Deserialize)]
struct Payload<'a> {
    id: &'a str,
    apis: Vec<&'a str>,
    ca_hash: [u8; 32],
    key: &'a [u8],
    certificate: &'a [u8],
    authority: &'a [u8],
    /// Additional CAs to trust during a CA rotation.
    others: Vec<&'a [u8]>,
}

impl Payload<'_> {
    fn encode(&self) -> SecretString {
        let mut plain = Zeroizing::new(Vec::with_capacity(BUFFER_BYTES));
        postcard::to_extend(self, &mut *plain).expect("a token payload always serializes");
        let deflated = deflate(&plain);
        let mut bytes = Zeroizing::new(Vec::with_capacity(HEADER_LEN + deflated.len()));
        let length =
            u16::try_from(deflated.len()).expect("a token's size limits keep it below 64 KiB");
        bytes.extend_from_slice(&length.to_be_bytes());
        bytes.extend_from_slice(&checksum(&deflated));
        bytes.extend_from_slice(&deflated);
        let mut text = String::with_capacity(16 + bytes.len().div_ceil(3) * 4);
        text.push_str(&format!("{TOKEN_PREFIX}{VERSION}-"));
        BASE64.encode_string(&*bytes, &mut text);
        text.into()
    }
}

impl JoinToken {
    /// Issues a token from `authority` for the cluster at `apis` (`https://host:port` or just
    /// `host:port`), valid for `lifetime` from `now`. The caller must record its ID, serial number
    /// (`credentials().identity().serial`) and expiry, so that it can be revoked.
    ///
    /// # Errors
    /// [`JoinTokenError::Addresses`], [`JoinTokenError::BadUrl`], [`JoinTokenError::Pki`].
    pub fn issue(
        authority: &Authority,
        apis: &[String],
        lifetime: Duration,
        now: Timestamp,
    ) -> Result<Self, JoinTokenError> {
        let apis = normalize_apis(apis.iter().map(String::as_str))?;
        let mut random = [0; 5];
        SystemRandom::new().fill(&mut random).map_err(|err| PkiError::Crypto {
            action: "get random bytes",
            source: err.to_string().into(),
        })?;
        let id = hex::encode(random);
        let credentials = authority.issue(&Subject::joiner(&id)?, lifetime, now)?;
        Ok(Self { id, apis, ca_hash: authority.hash(), credentials })
    }

    /// Makes the token trust all CAs in `bundle`, for use during a CA rotation. The first must be
    /// the token's issuer.
    pub(crate) fn with_authorities(self, bundle: TrustBundle) -> Self {
        Self { credentials: self.credentials.with_authorities(bundle), ..self }
    }

    /// Parses a token, ignoring whitespace and quotes added by mail or chat programs.
    ///
    /// # Errors
    /// A [`JoinTokenError`] if the token is malformed or not valid at `now`.
    pub fn parse(text: &str, now: Timestamp) -> Result<Self, JoinTokenError> {
        let (bytes, rest) = decode(text)?;
        let (header, deflated) = bytes
            .split_at_checked(HEADER_LEN)
            .ok_or(JoinTokenError::CutOff { found: bytes.len(), expected: HEADER_LEN })?;
        let expected = HEADER_LEN + usize::from(u16::from_be_bytes([header[0], header[1]]));
        if bytes.len() < expected {
            return Err(JoinTokenError::CutOff { found: bytes.len(), expected });
        }
        if bytes.len() > expected || rest || header[2..] != checksum(deflated) {
            return Err(JoinTokenError::Tampered);
        }
        let unreadable = || JoinTokenError::Contents { what: "a valid payload" };
        let mut plain = Zeroizing::new(Vec::with_capacity(BUFFER_BYTES));
        DeflateDecoder::new(deflated)
            .take(MAX_INFLATED_BYTES)
            .read_to_end(&mut plain)
            .map_err(|_| unreadable())?;
        match postcard::take_from_bytes::<Payload<'_>>(&plain) {
            Ok((payload, [])) => Self::read(&payload, now),
            _ => Err(unreadable()),
        }
    }

    fn read(payload: &Payload<'_>, now: Timestamp) -> Result<Self, JoinTokenError> {
        const ORIGIN: &str = "the join token";
        let (found, expected) = (sha256_hex(payload.authority), hex::encode(payload.ca_hash));
        if found != expected {
            return Err(JoinTokenError::OtherAuthority { found, expected });
        }
        let apis = normalize_apis(payload.apis.iter().copied())
            .map_err(|_| JoinTokenError::Contents { what: "valid cluster addresses" })?;
        let der = |der: &[u8]| CertificateDer::from(der.to_vec());
        let mut authorities = vec![der(payload.authority)];
        authorities.extend(payload.others.iter().copied().map(der));
        let credentials = Credentials::new(
            PrivateKey::from_der(payload.key, ORIGIN)?,
            der(payload.certificate),
            TrustBundle::from_der(authorities, ORIGIN)?,
            ORIGIN,
        )?;
        let identity = credentials.identity();
        if identity.role != Role::Join || identity.token_id() != Some(payload.id) {
            return Err(JoinTokenError::Contents { what: "a join certificate" });
        }
        match credentials.check(ORIGIN, now) {
            Ok(()) => {}
            Err(PkiError::Expired { not_after, .. }) => {
                return Err(JoinTokenError::Expired { not_after });
            }
            Err(PkiError::NotYetValid { not_before, now, .. }) => {
                return Err(JoinTokenError::NotYetValid { not_before, now });
            }
            Err(err) => return Err(err.into()),
        }
        Ok(Self { id: payload.id.to_owned(), apis, ca_hash: expected, credentials })
    }

    /// Encodes the token as one line without spaces.
    pub fn encode(&self) -> SecretString {
        let mut ca_hash = [0; 32];
        hex::decode_to_slice(&self.ca_hash, &mut ca_hash).expect("the hash is 64 hex digits");
        let (authority, others) = self.credentials.authorities().split_first();
        let payload = Payload {
            id: &self.id,
            apis: self.apis.iter().map(String::as_str).collect(),
            ca_hash,
            key: self.credentials.key().der(),
            certificate: self.credentials.certificate(),
            authority,
            others: others.iter().map(|other| &**other).collect(),
        };
        payload.encode()
    }

    /// Returns the ID under which the token is recorded and revoked. It equals the
    /// [`crate::Identity::token_id`] of a node that joins with it.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Returns the cluster's API addresses, `https://host:port`; there is at least one.
    pub fn apis(&self) -> &[String] {
        &self.apis
    }

    /// Returns the SHA-256 of the CA certificate (DER) in lowercase hex.
    pub fn ca_hash(&self) -> &str {
        &self.ca_hash
    }

    /// Returns the key and certificate for joining, and the cluster's CA.
    pub fn credentials(&self) -> &Credentials {
        &self.credentials
    }
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use secrecy::ExposeSecret as _;
        f.write_str(self.encode().expose_secret())
    }
}

impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("id", &self.id)
            .field("apis", &self.apis)
            .field("ca_hash", &self.ca_hash)
            .finish_non_exhaustive()
    }
}

/// Strips the prefix and decodes the base64. Truncated text still decodes; the flag is set if a
/// leftover character did not complete a byte.
fn decode(text: &str) -> Result<(Zeroizing<Vec<u8>>, bool), JoinTokenError> {
    let mut line = Zeroizing::new(String::with_capacity(text.len()));
    line.extend(text.chars().filter(|c| !is_wrapping(*c)));
    let rest = line.strip_prefix(TOKEN_PREFIX).ok_or(JoinTokenError::NotAToken)?;
    let (version, mut body) = match rest.split_once('-') {
        Some(parts) => parts,
        None if rest.is_empty() || rest == VERSION.to_string() => {
            return Err(JoinTokenError::CutOff { found: 0, expected: HEADER_LEN });
        }
        None => return Err(JoinTokenError::NotAToken),
    };
    if version.is_empty() || version.len() > 3 || !version.bytes().all(|b| b.is_ascii_digit()) {
        return Err(JoinTokenError::NotAToken);
    }
    if version != VERSION.to_string() {
        return Err(JoinTokenError::Version { found: version.to_owned(), supported: VERSION });
    }
    if !body.is_ascii() || body.len() as u64 > MAX_INFLATED_BYTES * 2 {
        return Err(JoinTokenError::Tampered);
    }
    let rest = body.len() % 4 == 1; // six bits do not form a byte
    if rest {
        body = &body[..body.len() - 1];
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(body.len()));
    BASE64.decode_vec(body, &mut bytes).map_err(|_| JoinTokenError::Tampered)?;
    Ok((bytes, rest))
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_LEN] {
    let mut sum = [0; CHECKSUM_LEN];
    sum.copy_from_slice(&digest(&SHA256, bytes).as_ref()[..CHECKSUM_LEN]);
    sum
}

fn deflate(plain: &[u8]) -> Zeroizing<Vec<u8>> {
    let mut sink = Zeroizing::new(Vec::with_capacity(plain.len() + 64));
    let mut encoder = DeflateEncoder::new(&mut *sink, Compression::best());
    encoder.write_all(plain).expect("writing to memory cannot fail");
    encoder.finish().expect("writing to memory cannot fail");
    sink
}

fn normalize_apis<'a>(
    apis: impl ExactSizeIterator<Item = &'a str>,
) -> Result<Vec<String>, JoinTokenError> {
    if !(1..=MAX_APIS).contains(&apis.len()) {
        return Err(JoinTokenError::Addresses { most: MAX_APIS });
    }
    apis.map(|api| {
        normalize_url(api)
            .ok()
            .filter(|url| url.len() <= 300)
            .ok_or_else(|| JoinTokenError::BadUrl { url: api.to_owned() })
    })
    .collect()
}
