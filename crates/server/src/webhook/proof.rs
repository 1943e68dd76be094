//! Whether the sender of a webhook knows the secret.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::HeaderMap;
use jiff::Timestamp;
use ring::hmac;

/// Most seconds between a signed timestamp and this node's clock.
pub(super) const TOLERANCE: u64 = 300;
/// Most signatures of one message that are compared; there are several while a key is rotated.
const SIGNATURES: usize = 8;

/// Checks a message while it comes, so that it need not be kept for that.
pub(super) enum Proof {
    /// The headers have the secret itself: GitLab's secret token.
    Known,
    /// The message is signed with it.
    Signature(Box<Signature>),
}

/// Why a message is refused.
pub(super) enum Rejection {
    /// It has neither the secret nor a valid signature.
    Unsigned,
    /// Its timestamp is too far from this node's clock.
    Stale,
}

/// Signatures, one of which has to match what comes.
pub(super) struct Signature {
    expected: Vec<Vec<u8>>,
    key: hmac::Key,
    found: hmac::Context,
}

impl Proof {
    /// Reads the headers, which may be reason enough to refuse the message.
    pub(super) fn new(
        headers: &HeaderMap,
        secret: &str,
        now: Timestamp,
    ) -> Result<Self, Rejection> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        if text("x-gitlab-token").is_some_and(|it| is_equal(&key, it.as_bytes(), secret.as_bytes()))
        {
            return Ok(Self::Known);
        }
        // Bitbucket's header is last: GitHub sends it too, with SHA-1.
        let names =
            ["x-hub-signature-256", "x-gitea-signature", "x-forgejo-signature", "x-hub-signature"];
        if let Some(signature) = names.into_iter().find_map(text) {
            let expected = hex::decode(signature.strip_prefix("sha256=").unwrap_or(signature));
            return Ok(Self::signed(key, vec![expected.map_err(|_| Rejection::Unsigned)?]));
        }
        // GitLab's signing token follows Standard Webhooks: `ID.TIMESTAMP.BODY` is signed with the decoded token.
        let key = secret.strip_prefix("whsec_").and_then(|it| BASE64_STANDARD.decode(it).ok());
        let key = key.filter(|key| !key.is_empty()).ok_or(Rejection::Unsigned)?;
        let required = |name| text(name).ok_or(Rejection::Unsigned);
        let (id, time) = (required("webhook-id")?, required("webhook-timestamp")?);
        let signatures = required("webhook-signature")?.split(' ').take(SIGNATURES);
        if !time.parse().is_ok_and(|time| now.as_second().abs_diff(time) <= TOLERANCE) {
            return Err(Rejection::Stale);
        }
        let decode = |it: &str| BASE64_STANDARD.decode(it.strip_prefix("v1,")?).ok();
        let expected = signatures.filter_map(decode).collect();
        let mut proof = Self::signed(hmac::Key::new(hmac::HMAC_SHA256, &key), expected);
        proof.update(format!("{id}.{time}.").as_bytes());
        Ok(proof)
    }

    fn signed(key: hmac::Key, expected: Vec<Vec<u8>>) -> Self {
        let found = hmac::Context::with_key(&key);
        Self::Signature(Box::new(Signature { expected, key, found }))
    }

    /// Takes the next part of the message.
    pub(super) fn update(&mut self, part: &[u8]) {
        if let Self::Signature(signature) = self {
            signature.found.update(part);
        }
    }

    /// Whether the sender of the whole message knows the secret.
    pub(super) fn holds(self) -> bool {
        match self {
            Self::Known => true,
            Self::Signature(signature) => {
                let Signature { expected, key, found } = *signature;
                let found = found.sign();
                expected.iter().any(|it| is_equal(&key, it, found.as_ref()))
            }
        }
    }
}

/// Compares in a time that says nothing about where the values differ.
fn is_equal(key: &hmac::Key, one: &[u8], other: &[u8]) -> bool {
    hmac::verify(key, one, hmac::sign(key, other).as_ref()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_knows_the_secret_is_heard() {
        let is_signed = |headers: &HeaderMap, body: &[u8], secret: &str| {
            let Ok(mut proof) = Proof::new(headers, secret, Timestamp::now()) else { return false };
            body.chunks(1).for_each(|part| proof.update(part));
            proof.holds()
        };
        let signed = |name: &'static str, value: String| {
            HeaderMap::from_iter([(http::HeaderName::from_static(name), value.parse().unwrap())])
        };
        let key = hmac::Key::new(hmac::HMAC_SHA256, b"secret");
        let tag = hmac::sign(&key, b"{}");
        let tag = hex::encode(tag);
        let github = signed("x-hub-signature-256", format!("sha256={tag}"));
        assert!(is_signed(&github, b"{}", "secret"));
        assert!(!is_signed(&github, b"{ }", "secret") && !is_signed(&github, b"{}", "other"));
        assert!(is_signed(&signed("x-gitea-signature", tag), b"{}", "secret"));
        assert!(is_signed(&signed("x-gitlab-token", "secret".to_owned()), b"{}", "secret"));
        assert!(!is_signed(&signed("x-gitlab-token", String::new()), b"{}", "secret"));
        assert!(!is_signed(
            &signed("x-hub-signature-256", "sha256=zz".to_owned()),
            b"{}",
            "secret"
        ));
        assert!(!is_signed(&HeaderMap::new(), b"{}", "secret"));
    }
}
