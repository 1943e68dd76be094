//! HTTP basic authentication.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use ring::digest::{SHA256, digest};

use crate::BasicAuth;

/// The digest of `user:password`. Comparing digests hides the length of the password.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Credentials([u8; 32]);

impl Credentials {
    pub(crate) fn new(auth: &BasicAuth) -> Self {
        Self::hash(format!("{}:{}", auth.user, auth.password).as_bytes())
    }

    fn hash(credentials: &[u8]) -> Self {
        let mut bytes = [0; 32];
        bytes.copy_from_slice(digest(&SHA256, credentials).as_ref());
        Self(bytes)
    }

    /// Returns whether a request has these credentials. The comparison takes constant time.
    pub(crate) fn are_in(&self, headers: &HeaderMap) -> bool {
        let sent = headers
            .get(AUTHORIZATION)
            .and_then(|value| value.to_str().ok()?.split_once(' '))
            .filter(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
            .and_then(|(_, encoded)| STANDARD.decode(encoded.trim()).ok());
        sent.is_some_and(|sent| {
            let pairs = Self::hash(&sent).0.into_iter().zip(self.0);
            pairs.fold(0, |difference, (a, b)| std::hint::black_box(difference | (a ^ b))) == 0
        })
    }
}
