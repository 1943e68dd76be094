//! Answers to ACME challenges.

use std::{collections::HashMap, sync::Arc, time::Duration};

use rustls::sign::CertifiedKey;
use tokio::{
    sync::{Semaphore, watch},
    time::timeout,
};

use crate::host;

/// How many requests may wait for an unknown challenge. Further ones do not wait.
const MAX_WAITING: usize = 64;

/// The ACME challenges in progress.
#[derive(Debug, Clone, Default)]
pub struct Challenges {
    /// HTTP-01: key authorizations by token.
    pub http: HashMap<String, String>,
    /// TLS-ALPN-01: certificates by host name; see [`challenge_key`](crate::challenge_key).
    pub tls_alpn: HashMap<String, Arc<CertifiedKey>>,
}

pub(crate) struct ChallengeStore {
    current: watch::Sender<Challenges>,
    waiting: Semaphore,
    max_wait: Duration,
}

impl ChallengeStore {
    pub(crate) fn new(max_wait: Duration) -> Self {
        Self { current: watch::Sender::default(), waiting: Semaphore::new(MAX_WAITING), max_wait }
    }

    pub(crate) fn set(&self, mut challenges: Challenges) {
        let certificates = challenges.tls_alpn.into_iter();
        challenges.tls_alpn = certificates.map(|(it, key)| (host::canonical(&it), key)).collect();
        self.current.send_replace(challenges);
    }

    pub(crate) async fn key_authorization(&self, token: &str) -> Option<String> {
        self.find(|challenges| challenges.http.get(token).cloned()).await
    }

    pub(crate) async fn certificate(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        self.find(|challenges| challenges.tls_alpn.get(host).cloned()).await
    }

    /// The authority may reach this node before the challenge does, and failed validations are rate
    /// limited. So an unknown challenge is awaited briefly.
    async fn find<T>(&self, select: impl Fn(&Challenges) -> Option<T>) -> Option<T> {
        let mut updates = self.current.subscribe();
        if let Some(answer) = select(&updates.borrow()) {
            return Some(answer);
        }
        let _waiting = self.waiting.try_acquire().ok()?;
        let update = updates.wait_for(|challenges| select(challenges).is_some());
        let challenges = timeout(self.max_wait, update).await.ok()?.ok()?;
        select(&challenges)
    }
}
