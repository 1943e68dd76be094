//! Authentication on loopback: a one-time code is exchanged for a token.

use std::{
    collections::VecDeque,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use ring::{
    digest::{SHA256, digest},
    rand::{SecureRandom as _, SystemRandom},
};
use smr_wire::{ApiError, Code};

/// Lifetime of a link. It allows a remote user enough time to set up a tunnel.
pub(crate) const LINK_LIFETIME: Duration = Duration::from_mins(5);

/// Number of codes remembered, to distinguish a used code from an invalid one.
const MAX_CODES: usize = 64;

/// The hint for a failed sign-in.
const SIGN_IN_HINT: &str =
    "press Enter in the terminal running `smrctl dashboard`, or restart it, and open the new link";

/// The one-time codes and the token of one process.
pub(crate) struct LoopbackAuth {
    token: String,
    codes: Mutex<VecDeque<OneTimeCode>>,
}

struct OneTimeCode {
    text: String,
    expires: Instant,
    /// The page that used the code. It may retry, because the response may have been lost.
    used_by: Option<String>,
}

impl LoopbackAuth {
    pub(crate) fn new() -> Self {
        Self { token: random_token(), codes: Mutex::default() }
    }

    /// Issues a new code.
    pub(crate) fn issue_code(&self, now: Instant) -> String {
        let text = random_token();
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        codes.push_back(OneTimeCode {
            text: text.clone(),
            expires: now + LINK_LIFETIME,
            used_by: None,
        });
        if codes.len() > MAX_CODES {
            codes.pop_front();
        }
        text
    }

    /// Exchanges a code that no other page has used for the token. `page` is a random id of the
    /// requesting page.
    pub(crate) fn exchange(&self, code: &str, page: &str, now: Instant) -> Result<&str, ApiError> {
        let reject = |why: &str| ApiError::new(Code::Unauthenticated, why).hint(SIGN_IN_HINT);
        let mut codes = self.codes.lock().unwrap_or_else(PoisonError::into_inner);
        let found = codes.iter_mut().find(|known| constant_time_eq(&known.text, code));
        let Some(found) = found else {
            return Err(reject("this link is not valid for the running dashboard"));
        };
        if found.used_by.as_deref().is_some_and(|user| user.is_empty() || user != page) {
            return Err(reject("this single-use link has already been used"));
        }
        if now > found.expires {
            return Err(reject("this link expired after 5 minutes"));
        }
        found.used_by = Some(page.to_owned());
        Ok(&self.token)
    }

    fn is_valid_token(&self, token: &str) -> bool {
        constant_time_eq(&self.token, token)
    }

    /// Checks that a request carries the token.
    pub(crate) fn check(&self, authorization: Option<&str>) -> Result<(), ApiError> {
        let token = authorization.and_then(|value| value.strip_prefix("Bearer "));
        match token {
            Some(token) if self.is_valid_token(token) => Ok(()),
            Some(_) => {
                Err(unauthenticated("the dashboard has restarted since this page signed in"))
            }
            None => Err(unauthenticated("this page is not signed in")),
        }
    }
}

/// Creates the error for a missing or invalid token.
fn unauthenticated(why: &str) -> ApiError {
    ApiError::new(Code::Unauthenticated, why).hint(SIGN_IN_HINT)
}

/// Returns 256 random bits in hex.
fn random_token() -> String {
    let mut bytes = [0; 32];
    SystemRandom::new()
        .fill(&mut bytes)
        .expect("the system's random number generator is always available");
    hex::encode(bytes)
}

/// Compares digests, so that timing does not reveal where the strings differ.
fn constant_time_eq(a: &str, b: &str) -> bool {
    digest(&SHA256, a.as_bytes()).as_ref() == digest(&SHA256, b.as_bytes()).as_ref()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_valid_once_and_for_five_minutes() {
        let (gate, now) = (LoopbackAuth::new(), Instant::now());
        let code = gate.issue_code(now);
        assert_eq!(code.len(), 64);
        assert!(gate.exchange("", "", now).is_err());
        assert!(gate.exchange(&code.to_uppercase(), "", now).is_err());
        let token = gate.exchange(&code, "one", now).unwrap().to_owned();
        assert_eq!(gate.exchange(&code, "one", now).unwrap(), token, "its answer was lost");
        assert_ne!(token, code);
        let again = gate.exchange(&code, "other", now).unwrap_err();
        assert_eq!(again.message, "this single-use link has already been used");
        assert!(again.hint.unwrap().contains("smrctl dashboard"));
        let late = gate.issue_code(now);
        let late =
            gate.exchange(&late, "", now + LINK_LIFETIME + Duration::from_secs(1)).unwrap_err();
        assert_eq!(late.message, "this link expired after 5 minutes");
    }

    #[test]
    fn only_the_token_of_this_process_counts() {
        let gate = LoopbackAuth::new();
        let code = gate.issue_code(Instant::now());
        let token = gate.exchange(&code, "", Instant::now()).unwrap();
        assert!(gate.check(Some(&format!("Bearer {token}"))).is_ok());
        for wrong in [None, Some(""), Some(token), Some("Bearer "), Some("Basic eA==")] {
            assert!(gate.check(wrong).is_err(), "{wrong:?}");
        }
        assert!(
            LoopbackAuth::new().check(Some(&format!("Bearer {token}"))).is_err(),
            "of another process"
        );
    }
}
