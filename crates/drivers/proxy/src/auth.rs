//! HTTP basic authentication.

mod hashes;

use std::{
    collections::HashSet,
    hash::{BuildHasher as _, RandomState},
    net::IpAddr,
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use http::{HeaderMap, header::AUTHORIZATION};
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Semaphore;

use crate::BasicAuth;

/// The time of an MD5 hash grows with the length of the password. `htpasswd` has a similar limit.
const MAX_PASSWORD_BYTES: usize = 256;
const MAX_REMEMBERED_LOGINS: usize = 4096;
/// Visitors share this many queues, by their address.
const QUEUES: usize = 256;
const MAX_WAIT: Duration = Duration::from_secs(10);

/// Comparing digests hides the length of a password.
type Fingerprint = [u8; 32];

fn fingerprint(bytes: &[u8]) -> Fingerprint {
    let mut fingerprint = [0; 32];
    fingerprint.copy_from_slice(digest(&SHA256, bytes).as_ref());
    fingerprint
}

/// Compares in constant time.
fn are_equal(one: &[u8], other: &[u8]) -> bool {
    let pairs = fingerprint(one).into_iter().zip(fingerprint(other));
    pairs.fold(0, |difference, (a, b)| std::hint::black_box(difference | (a ^ b))) == 0
}

/// The result of a check of a request's credentials.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Login {
    Accepted,
    Refused,
    /// Too many checks are waiting.
    Busy,
}

/// Checks passwords. A hash takes up to a second of CPU time, so only one is computed at a time, on
/// a thread that serves no requests, and correct passwords are remembered.
pub(crate) struct PasswordChecker {
    accepted: Mutex<HashSet<Fingerprint>>,
    /// A visitor waits here first, so that one who guesses holds only one place in the queue of `worker`.
    queues: Vec<tokio::sync::Mutex<()>>,
    queue_choice: RandomState,
    worker: Arc<Semaphore>,
}

impl PasswordChecker {
    pub(crate) fn new() -> Self {
        Self {
            accepted: Mutex::default(),
            queues: (0..QUEUES).map(|_| Default::default()).collect(),
            queue_choice: RandomState::new(),
            worker: Arc::new(Semaphore::new(1)),
        }
    }

    pub(crate) async fn check(
        &self,
        users: &BasicAuth,
        headers: &HeaderMap,
        visitor: IpAddr,
    ) -> Login {
        let Some(sent) = sent_credentials(headers) else { return Login::Refused };
        let plain = format!("{}:{}", users.user, users.password);
        if !users.user.is_empty() && are_equal(&sent, plain.as_bytes()) {
            return Login::Accepted;
        }

        let mut parts = sent.splitn(2, |byte| *byte == b':');
        let (Some(name), Some(password)) = (parts.next(), parts.next()) else {
            return Login::Refused;
        };
        let own = users.hashes.iter().find(|(user, _)| user.as_bytes() == name);
        // An unknown user waits as long as a known one, so that the time reveals no names.
        let Some((_, hash)) =
            own.or(users.hashes.first()).filter(|_| password.len() <= MAX_PASSWORD_BYTES)
        else {
            return Login::Refused;
        };

        match tokio::time::timeout(MAX_WAIT, self.verify(hash, password, visitor)).await {
            Ok(true) if own.is_some() => Login::Accepted,
            Ok(_) => Login::Refused,
            Err(_) => Login::Busy,
        }
    }

    async fn verify(&self, hash: &str, password: &[u8], visitor: IpAddr) -> bool {
        let login = fingerprint(&[hash.as_bytes(), b"\n", password].concat());
        let is_remembered = || self.accepted.lock().contains(&login);
        if is_remembered() {
            return true;
        }

        let _turn = self.queue_of(visitor).lock().await;
        // A page sends many requests at once, and the first has answered for all.
        if is_remembered() {
            return true;
        }
        let Ok(permit) = Arc::clone(&self.worker).acquire_owned().await else { return false };
        let (hash, password) = (hash.to_owned(), password.to_owned());
        let verify = move || {
            // A client that disconnects does not cancel this task, so the task holds the permit.
            let _held = permit;
            hashes::verify(&password, &hash)
        };
        let is_correct = tokio::task::spawn_blocking(verify).await.unwrap_or(false);

        if is_correct {
            let mut accepted = self.accepted.lock();
            if accepted.len() >= MAX_REMEMBERED_LOGINS {
                accepted.clear();
            }
            accepted.insert(login);
        }
        is_correct
    }

    fn queue_of(&self, visitor: IpAddr) -> &tokio::sync::Mutex<()> {
        // One IPv6 client has a whole /64.
        let network = match visitor.to_canonical() {
            IpAddr::V4(address) => u128::from(address.to_bits()),
            IpAddr::V6(address) => address.to_bits() >> 64,
        };
        &self.queues[self.queue_choice.hash_one(network) as usize % QUEUES]
    }
}

/// Returns the `user:password` of a request.
fn sent_credentials(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, encoded) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_known_login_passes_while_others_wait_for_the_worker() {
        let hashes = vec![("ann".to_owned(), "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=".to_owned())];
        let (users, checker) =
            (BasicAuth { hashes, ..BasicAuth::default() }, PasswordChecker::new());
        let check = async |login: &str| {
            let value = format!("Basic {}", STANDARD.encode(login)).try_into().unwrap();
            let headers = HeaderMap::from_iter([(AUTHORIZATION, value)]);
            checker.check(&users, &headers, [192, 0, 2, 1].into()).await
        };
        assert_eq!(check("ann:secret").await, Login::Accepted);
        for wrong in ["ann:other", "bob:secret", ":", "ann"] {
            assert_eq!(check(wrong).await, Login::Refused, "{wrong}");
        }

        let _occupied = checker.worker.acquire().await.unwrap();
        assert_eq!(check("ann:secret").await, Login::Accepted);
        assert_eq!(check("ann:guess").await, Login::Busy);
    }
}
