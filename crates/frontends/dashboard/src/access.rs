//! Access control for the two serving modes: on loopback for one user, or at a node for anyone with
//! a link.

use std::{
    net::IpAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use async_trait::async_trait;
use smr_pki::{Pass, Role};
use smr_wire::{ApiError, Code};
use tokio::time::MissedTickBehavior;

use crate::{
    attempts::Attempts,
    auth::LoopbackAuth,
    cluster::{ClusterSession, Contexts},
    guard::Site,
    names::Names,
};

/// Interval at which a stream checks that its page is still signed in.
const SESSION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The hint for a failed sign-in at a node.
const SIGN_IN_HINT: &str = "create a link with `smrctl dashboard --at` and open it in this browser";

/// A node that serves the dashboard to remote browsers.
#[async_trait]
pub trait ServingNode: Send + Sync + 'static {
    /// Returns the host names at which browsers currently reach the node.
    fn names(&self) -> Arc<Names>;

    /// Resolves the cluster's name in page URLs. `-` stands for the name that this node uses.
    fn context(&self, requested: &str) -> Result<String, ApiError>;

    /// Exchanges the code of a link for a token. No other page can use the code afterwards.
    async fn sign_in(&self, code: &str, page: &str) -> Result<String, ApiError>;

    /// Returns the identity behind a token, which must currently be valid.
    fn verify_token(&self, token: &str) -> Result<Pass, ApiError>;

    /// Opens the cluster with the permissions of `pass`.
    fn open(&self, pass: &Pass) -> Result<ClusterSession, ApiError>;
}

/// The serving mode, which determines how users sign in.
pub(crate) enum AccessMode {
    /// On loopback, with the clusters of the user who started the dashboard.
    Loopback { gate: Arc<LoopbackAuth>, contexts: Box<dyn Contexts>, read_only: bool },
    /// At a node, with that node's cluster.
    Node { node: Box<dyn ServingNode>, attempts: Attempts },
}

/// The authenticated sender of a request.
pub(crate) enum Principal {
    /// The user who started the dashboard.
    Owner,
    /// A user whose link signed this browser in.
    User(Pass),
}

impl AccessMode {
    /// Returns the accepted host names for a connection to address `at`.
    pub(crate) fn site(&self, at: IpAddr) -> Site {
        match self {
            Self::Loopback { .. } => Site::Loopback,
            Self::Node { node, .. } => Site::Node { names: node.names(), at },
        }
    }

    /// Exchanges the code of a link for a token.
    pub(crate) async fn exchange(
        &self,
        code: &str,
        page: &str,
        from: IpAddr,
    ) -> Result<String, ApiError> {
        match self {
            Self::Loopback { gate, .. } => {
                gate.exchange(code, page, Instant::now()).map(str::to_owned)
            }
            Self::Node { node, attempts } => {
                attempts.count(from, Instant::now())?;
                let token = node.sign_in(code, page).await;
                let is_wrong = |error: &ApiError| error.code == Code::Unauthenticated;
                if !token.as_ref().is_err_and(is_wrong) {
                    attempts.uncount(from);
                }
                token
            }
        }
    }

    /// Authenticates an `Authorization` header.
    pub(crate) fn authenticate(&self, authorization: Option<&str>) -> Result<Principal, ApiError> {
        match self {
            Self::Loopback { gate, .. } => gate.check(authorization).map(|()| Principal::Owner),
            Self::Node { node, .. } => {
                let token = authorization.and_then(|value| value.strip_prefix("Bearer "));
                let token = token.filter(|token| !token.is_empty());
                node.verify_token(token.ok_or_else(not_signed_in)?).map(Principal::User)
            }
        }
    }

    /// Waits until the guest's token is no longer valid.
    pub(crate) async fn session_ended(&self, guest: &Principal, authorization: &str) -> ApiError {
        if matches!(guest, Principal::Owner) {
            return std::future::pending().await;
        }
        let mut ticker = tokio::time::interval(SESSION_CHECK_INTERVAL);
        ticker.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticker.tick().await;
            if let Err(error) = self.authenticate(Some(authorization)) {
                return error;
            }
        }
    }

    /// Returns what a page is told when the cluster has refused the user of its relay.
    pub(crate) fn explain_refusal(&self, refusal: ApiError, authorization: &str) -> ApiError {
        match self {
            // The browser is still signed in, so a new link would not help.
            Self::Loopback { .. } => ApiError { code: Code::Forbidden, ..refusal },
            // Sessions share a relay. One that is still valid reconnects, and gets a new one.
            Self::Node { .. } => {
                let reconnect = ApiError { code: Code::Unavailable, ..refusal };
                self.authenticate(Some(authorization)).err().unwrap_or(reconnect)
            }
        }
    }

    /// Returns the requested context and all available ones. `-` means the first one.
    pub(crate) fn contexts(&self, requested: String) -> Result<(String, Vec<String>), ApiError> {
        match self {
            Self::Loopback { contexts, .. } => {
                let all = contexts.names()?;
                let first = || all.first().cloned().unwrap_or_default();
                Ok((if requested == "-" { first() } else { requested }, all))
            }
            Self::Node { node, .. } => {
                let context = node.context(&requested)?;
                Ok((context.clone(), vec![context]))
            }
        }
    }

    /// Opens a cluster with the guest's permissions.
    pub(crate) fn open(
        &self,
        principal: &Principal,
        context: &str,
    ) -> Result<ClusterSession, ApiError> {
        match (self, principal) {
            (Self::Loopback { contexts, .. }, _) => contexts.open(context),
            (Self::Node { node, .. }, Principal::User(pass)) => {
                node.context(context)?;
                node.open(pass)
            }
            (Self::Node { .. }, Principal::Owner) => Err(not_signed_in()),
        }
    }

    /// Returns the reason why the guest may not make changes, if any.
    pub(crate) fn read_only(&self, principal: &Principal) -> Option<&'static str> {
        match (self, principal) {
            (Self::Loopback { read_only, .. }, _) => {
                read_only.then_some("this dashboard was started with `--read-only`")
            }
            (_, Principal::User(pass)) => (!pass.role.covers(Role::Operator)).then_some(
                "this browser is signed in as `viewer`, which is read-only; to make changes, use a link created with \
                 `--role operator`",
            ),
            _ => None,
        }
    }
}

fn not_signed_in() -> ApiError {
    ApiError::new(Code::Unauthenticated, "this page is not signed in").hint(SIGN_IN_HINT)
}

impl Principal {
    /// Returns the key of the relay that is shared by all pages with the same permissions.
    pub(crate) fn relay_key(&self, context: &str) -> String {
        match self {
            Self::Owner => context.to_owned(),
            Self::User(pass) => format!("{} {}", pass.serial, pass.role),
        }
    }
}
