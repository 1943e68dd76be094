//! Passes: signed session tokens that a browser presents instead of a certificate after following a
//! sign-in link.
//!
//! Every node derives the signing key from the CA key, so any node can verify a pass without
//! storing sessions. The data key is not used because removed hosts keep it. With the CA key, a
//! rotation after a compromise invalidates any passes they could forge.

use std::fmt;

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use jiff::Timestamp;
use ring::{
    hkdf, hmac,
    rand::{SecureRandom as _, SystemRandom},
};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::{AuthoritySet, Identity, Role, RotationPhase};

/// The HKDF context of the key.
const HKDF_CONTEXT: &[u8] = b"smr browser pass v1";
/// The same, between the last two steps of a CA rotation.
const SWITCHED_HKDF_CONTEXT: &[u8] = b"smr browser pass v1, switched";
/// Maximum length of a pass.
const MAX_PASS_LEN: usize = 2048;

/// The key that signs and verifies passes.
#[derive(Clone)]
pub struct PassKey(hmac::Key);

impl PassKey {
    fn derive(secret: &[u8], context: &[u8]) -> Self {
        let mut key = Zeroizing::new([0; 32]);
        hkdf::Salt::new(hkdf::HKDF_SHA256, &[])
            .extract(secret)
            .expand(&[context], hkdf::HKDF_SHA256)
            .and_then(|okm| okm.fill(&mut *key))
            .expect("32 bytes is within the output limit of HKDF-SHA256");
        Self(hmac::Key::new(hmac::HMAC_SHA256, &*key))
    }
}

impl fmt::Debug for PassKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PassKey([REDACTED])")
    }
}

impl AuthoritySet {
    /// Returns the pass key, which changes with the active CA, and again when the old CA is no longer
    /// trusted: until then, a certificate forged with the old CA can still get a pass.
    pub fn pass_key(&self) -> PassKey {
        let is_switched = self.phase() == RotationPhase::Switched;
        let context = if is_switched { SWITCHED_HKDF_CONTEXT } else { HKDF_CONTEXT };
        PassKey::derive(self.active().key().der(), context)
    }
}

/// A browser session: the user and the expiry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pass {
    /// Name of the user.
    pub user: String,
    /// The session's role: the user's own or a lesser one.
    pub role: Role,
    /// Serial number of the user's certificate, lower-case hex.
    pub serial: String,
    /// Expiry of that certificate.
    pub not_after: Timestamp,
    /// Expiry of the pass, no later than that of the certificate.
    pub until: Timestamp,
}

impl Pass {
    /// Signs the pass and returns the token for the browser.
    pub fn sign(&self, key: &PassKey) -> String {
        let payload = serde_json::to_vec(self).expect("a pass always serializes to JSON");
        let signature = hmac::sign(&key.0, &payload);
        format!("{}.{}", URL_SAFE_NO_PAD.encode(&payload), URL_SAFE_NO_PAD.encode(signature))
    }

    /// Verifies and decodes the output of [`Pass::sign`]. Does not check expiry or revocation.
    pub fn read(text: &str, key: &PassKey) -> Option<Self> {
        let (payload, signature) = text.split_once('.').filter(|_| text.len() <= MAX_PASS_LEN)?;
        let payload = URL_SAFE_NO_PAD.decode(payload).ok()?;
        let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
        hmac::verify(&key.0, &payload, &signature).ok()?;
        serde_json::from_slice(&payload).ok()
    }

    /// Returns the identity for the browser's requests.
    pub fn identity(&self) -> Identity {
        Identity {
            name: self.user.clone(),
            role: self.role,
            node_id: None,
            serial: self.serial.clone(),
            key_id: String::new(),
            not_after: self.not_after,
        }
    }
}

/// Returns an unguessable code: 128 random bits in hex.
pub fn random_code() -> String {
    let mut bytes = [0; 16];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system's random number generator is always available");
    hex::encode(bytes)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::{Authority, DataKey};

    fn pass() -> Pass {
        Pass {
            user: "kim".to_owned(),
            role: Role::Viewer,
            serial: "0a1b".to_owned(),
            not_after: "2027-01-01T00:00:00Z".parse().unwrap(),
            until: "2026-06-01T00:00:00Z".parse().unwrap(),
        }
    }

    #[test]
    fn every_node_verifies_a_pass_and_forged_ones_are_rejected() {
        let now = "2026-01-01T00:00:00Z".parse().unwrap();
        let authority = || Authority::create(Duration::from_hours(24), now).unwrap();
        let data_key = DataKey::from_bytes(&[7; 32]);
        let set = AuthoritySet::new(authority());
        let key = set.pass_key();
        let text = pass().sign(&key);
        // Another node loads the CA from the keyspace.
        let same = set.encrypt(&data_key).unwrap().decrypt(&data_key).unwrap();
        assert_eq!(Pass::read(&text, &same.pass_key()).unwrap(), pass());

        // A higher role with the signature of a lower one.
        let (said, signature) = text.split_once('.').unwrap();
        let more = serde_json::to_vec(&Pass { role: Role::Admin, ..pass() }).unwrap();
        let forged = format!("{}.{signature}", URL_SAFE_NO_PAD.encode(more));
        assert_eq!(Pass::read(&forged, &key), None);
        for bad in ["", ".", said, &format!("{said}."), &format!("{text}A"), "a.b.c"] {
            assert_eq!(Pass::read(bad, &key), None, "{bad}");
        }
        // Switching to another CA invalidates the pass.
        let begun = set.begin(authority()).unwrap();
        assert!(Pass::read(&text, &begun.pass_key()).is_some());
        assert_eq!(Pass::read(&text, &begun.switch().unwrap().pass_key()), None);
        let switched = begun.switch().unwrap();
        let text = pass().sign(&switched.pass_key());
        assert_eq!(Pass::read(&text, &switched.finish().unwrap().pass_key()), None);
    }

    #[test]
    fn codes_are_never_the_same() {
        let (one, other) = (random_code(), random_code());
        assert_eq!(one.len(), 32);
        assert_ne!(one, other);
    }
}
