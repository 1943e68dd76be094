//! Webhook authentication.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use http::HeaderMap;
use jiff::Timestamp;
use ring::hmac;

/// Maximum difference between a signed timestamp and this node's clock, in seconds.
pub(super) const MAX_SKEW_SECONDS: u64 = 300;
/// Maximum number of signatures checked per request. There are several during a key rotation.
const MAX_SIGNATURES: usize = 8;

/// A streaming verifier, which does not need to buffer the payload.
pub(super) enum Verifier {
    /// A header contained the secret itself (GitLab's secret token).
    TokenMatched,
    /// The payload is signed with the secret.
    Signature(Box<Signature>),
}

/// The reason a request is rejected.
pub(super) enum Rejection {
    /// It has neither the secret nor a valid signature.
    Unsigned,
    /// Its timestamp is too far from this node's clock.
    Stale,
}

/// The running HMAC of the payload and the signatures, one of which must match it.
pub(super) struct Signature {
    expected: Vec<Vec<u8>>,
    key: hmac::Key,
    computed: hmac::Context,
}

impl Verifier {
    /// Creates a verifier from the headers, or rejects the request based on them alone.
    pub(super) fn new(
        headers: &HeaderMap,
        secret: &str,
        now: Timestamp,
    ) -> Result<Self, Rejection> {
        let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
        let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
        if text("x-gitlab-token")
            .is_some_and(|it| constant_time_eq(&key, it.as_bytes(), secret.as_bytes()))
        {
            return Ok(Self::TokenMatched);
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
        let signatures = required("webhook-signature")?.split(' ').take(MAX_SIGNATURES);
        if !time.parse().is_ok_and(|time| now.as_second().abs_diff(time) <= MAX_SKEW_SECONDS) {
            return Err(Rejection::Stale);
        }
        let decode = |it: &str| BASE64_STANDARD.decode(it.strip_prefix("v1,")?).ok();
        let expected = signatures.filter_map(decode).collect();
        let mut verifier = Self::signed(hmac::Key::new(hmac::HMAC_SHA256, &key), expected);
        verifier.update(format!("{id}.{time}.").as_bytes());
        Ok(verifier)
    }

    fn signed(key: hmac::Key, expected: Vec<Vec<u8>>) -> Self {
        let found = hmac::Context::with_key(&key);
        Self::Signature(Box::new(Signature { expected, key, computed: found }))
    }

    /// Adds the next chunk of the payload.
    pub(super) fn update(&mut self, chunk: &[u8]) {
        if let Self::Signature(signature) = self {
            signature.computed.update(chunk);
        }
    }

    /// Returns whether the complete payload is authentic.
    pub(super) fn verify(self) -> bool {
        match self {
            Self::TokenMatched => true,
            Self::Signature(signature) => {
                let Signature { expected, key, computed: found } = *signature;
                let found = found.sign();
                expected.iter().any(|it| constant_time_eq(&key, it, found.as_ref()))
            }
        }
    }
}

/// Compares two values without leaking through timing where they differ.
fn constant_time_eq(key: &hmac::Key, left: &[u8], right: &[u8]) -> bool {
    hmac::verify(key, left, hmac::sign(key, right).as_ref()).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_with_the_secret_are_accepted() {
        let is_signed = |headers: &HeaderMap, body: &[u8], secret: &str| {
            let Ok(mut proof) = Verifier::new(headers, secret, Timestamp::now()) else {
                return false;
            };
            body.chunks(1).for_each(|part| proof.update(part));
            proof.verify()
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
