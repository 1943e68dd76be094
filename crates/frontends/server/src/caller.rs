//! The authenticated sender of a request, and checks that its certificate is still valid.

use std::{sync::Arc, time::Duration};

use jiff::Timestamp;
use smr_control::Actor;
use smr_pki::{Identity, RevocationList, Role};
use smr_wire::{ApiError, Code};
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use crate::respond::Failure;

/// Interval at which streams recheck the caller's certificate.
const RECHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The identity in a connection's certificate, or the reason it is unusable.
pub(crate) type Peer = Result<Arc<Identity>, Arc<str>>;

/// The authenticated sender of a request.
#[derive(Debug, Clone)]
pub(crate) struct Caller {
    identity: Arc<Identity>,
    revoked: RevocationList,
}

impl Caller {
    /// Creates a caller if its certificate is neither expired nor revoked.
    pub(crate) fn admit(identity: Arc<Identity>, revoked: RevocationList) -> Result<Self, Failure> {
        let caller = Self { identity, revoked };
        caller.check()?;
        Ok(caller)
    }

    pub(crate) fn actor(&self) -> Actor {
        Actor { name: self.identity.name.clone(), role: self.identity.role }
    }

    pub(crate) fn identity(&self) -> &Identity {
        &self.identity
    }

    pub(crate) fn name(&self) -> &str {
        &self.identity.name
    }

    pub(crate) fn role(&self) -> Role {
        self.identity.role
    }

    /// Checks that the certificate has not expired or been revoked since the handshake.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        let Identity { name, serial, .. } = &*self.identity;
        if self.revoked.is_revoked(serial) {
            let message = format!("the certificate of `{name}` with serial `{serial}` is revoked");
            return Err(Failure::new(Code::Unauthenticated, message)
                .hint("ask an administrator for a new certificate"));
        }
        if self.revoked.is_restricted(&self.identity) {
            let message = format!("node `{name}` is a restricted worker, and may not use this API");
            return Err(Failure::new(Code::Forbidden, message));
        }
        if self.identity.is_expired(Timestamp::now()) {
            let message = format!("the certificate of `{name}` has expired");
            return Err(Failure::new(Code::Unauthenticated, message)
                .hint("import a new context and reconnect"));
        }
        Ok(())
    }

    /// Resolves when the certificate expires or is revoked.
    pub(crate) async fn invalidated(&self) -> ApiError {
        let mut clock = tokio::time::interval(RECHECK_INTERVAL);
        clock.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            clock.tick().await;
            if let Err(Failure(error)) = self.check() {
                return error;
            }
        }
    }
}

pub(crate) fn unauthenticated() -> Failure {
    Failure::new(Code::Unauthenticated, "a client certificate issued by this cluster is required")
}

/// The conditions that end a stream early.
pub(crate) struct StreamEnd {
    caller: Caller,
    stop: CancellationToken,
}

/// Returns the error that ends a stream because its node stops.
pub(crate) fn stopping() -> ApiError {
    ApiError::new(Code::Unavailable, "the node is stopping").hint("connect again")
}

impl StreamEnd {
    pub(crate) fn new(caller: Caller, stop: CancellationToken) -> Self {
        Self { caller, stop }
    }

    /// Resolves with `None` when the server stops, or with an error when the caller's certificate
    /// becomes invalid.
    pub(crate) async fn wait(self) -> Option<ApiError> {
        tokio::select! {
            () = self.stop.cancelled() => None,
            error = self.caller.invalidated() => Some(error),
        }
    }

    /// Resolves like [`wait`](Self::wait), with an error for a user also when the server stops. Other nodes resume by themselves.
    pub(crate) async fn wait_explained(self) -> Option<ApiError> {
        let is_user = !self.caller.role().is_node();
        self.wait().await.or_else(|| is_user.then(stopping))
    }

    /// Resolves like [`wait`](Self::wait), with the reason as text.
    pub(crate) async fn reason(self) -> String {
        self.wait().await.unwrap_or_else(stopping).message
    }
}
