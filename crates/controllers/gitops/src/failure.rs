//! Reconciliation failures.

use std::time::Duration;

use smr_control::Error as ControlError;
use smr_git::Error as GitError;
use smr_model::{Reason, ReasonCode};
use smr_registry::Error as RegistryError;
use smr_wire::{ApiError, Code, ErrorDetail, GitopsState};

/// How soon a registry that gave no digest is asked again.
const REGISTRY_RETRY_DELAY: Duration = Duration::from_secs(30);

/// The reason a repository could not be synced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) state: GitopsState,
    pub(crate) reason: Reason,
    /// Errors in definitions, one line each.
    pub(crate) mistakes: Vec<String>,
    /// The same errors with their locations.
    pub(crate) details: Vec<ErrorDetail>,
    /// Whether this is a transient problem of the cluster rather than of the repository.
    pub(crate) is_transient: bool,
    /// Whether the failure was so expensive that the same commit is retried only on request.
    pub(crate) is_costly: bool,
    /// The delay that the server requested before the next fetch, or after which definitions may succeed unchanged.
    pub(crate) retry_after: Option<Duration>,
}

impl Failure {
    /// Creates a failure to fetch or read the repository.
    pub(crate) fn git(code: ReasonCode, message: impl Into<String>) -> Self {
        let reason = Reason::new(code, message.into());
        let state = GitopsState::GitInvalid;
        let (errors, details) = (Vec::new(), Vec::new());
        Self {
            state,
            reason,
            mistakes: errors,
            details,
            is_transient: false,
            is_costly: false,
            retry_after: None,
        }
    }

    /// Creates a failure caused by definitions that cannot be applied.
    pub(crate) fn definitions(
        code: ReasonCode,
        message: impl Into<String>,
        errors: Vec<String>,
    ) -> Self {
        let reason = Reason::new(code, message.into());
        let state = GitopsState::DefinitionsInvalid;
        let details = Vec::new();
        Self {
            state,
            reason,
            mistakes: errors,
            details,
            is_transient: false,
            is_costly: false,
            retry_after: None,
        }
    }

    /// Creates a failure for untrusted input that took too long to process.
    pub(crate) fn timed_out(limit: Duration) -> Self {
        let message = format!(
            "reading the source timed out after {} s; reduce its size, or raise `gitops.fetch_timeout` in smr.toml",
            limit.as_secs()
        );
        Self { is_costly: true, ..Self::definitions(ReasonCode::TimedOut, message, Vec::new()) }
    }

    /// Creates a failure for a panic triggered by this commit.
    pub(crate) fn panicked() -> Self {
        let message = "internal error in smr while reading the source (see the leader's log); push another commit, or \
            report the bug";
        Self { is_costly: true, ..Self::definitions(ReasonCode::Internal, message, Vec::new()) }
    }

    /// Creates a failure for work that was cancelled because the object was changed or removed.
    pub(crate) fn cancelled() -> Self {
        Self::internal("cancelled because the `gitops` object changed")
    }

    /// Creates a transient internal failure.
    pub(crate) fn internal(message: &str) -> Self {
        Self { is_transient: true, ..Self::git(ReasonCode::Internal, message) }
    }
}

impl From<GitError> for Failure {
    fn from(error: GitError) -> Self {
        if matches!(error, GitError::Cancelled) {
            return Self::cancelled();
        }
        let code = match &error {
            GitError::Unreachable { .. } | GitError::Busy { .. } => ReasonCode::Unreachable,
            GitError::TimedOut { .. } => ReasonCode::TimedOut,
            GitError::TooLarge { .. }
            | GitError::TooManyFiles { .. }
            | GitError::TooManyRefs { .. }
            | GitError::LargeObject { .. }
            | GitError::Pack { .. } => ReasonCode::TooLarge,
            GitError::Redirected { .. } => ReasonCode::Redirected,
            GitError::Unauthorized { .. } => ReasonCode::Unauthorized,
            GitError::NoRepository { .. } | GitError::NotGit { .. } => ReasonCode::NoRepository,
            GitError::HostKeyChanged { .. } => ReasonCode::HostKeyChanged,
            GitError::Key { .. } => ReasonCode::PrivateKey,
            GitError::Empty { .. } | GitError::NoRevision { .. } => ReasonCode::NoRevision,
            GitError::NoDirectory { .. } => ReasonCode::NoDirectory,
            GitError::SymlinkEscapes { .. } => ReasonCode::LeadsOut,
            _ => ReasonCode::Git,
        };
        let retry_after = match error {
            GitError::Busy { retry_after, .. } => retry_after,
            _ => None,
        };
        Self { retry_after, ..Self::git(code, describe(&error)) }
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        let (code, hint) = match &error {
            RegistryError::Unreachable { .. } | RegistryError::ConnectionLost { .. } => {
                (ReasonCode::Unreachable, "")
            }
            RegistryError::Tls { .. } => (ReasonCode::Unreachable, ""),
            RegistryError::Busy { .. } => (ReasonCode::Unreachable, ""),
            RegistryError::Timeout { .. } => (ReasonCode::TimedOut, ""),
            RegistryError::Unauthorized { user: None, .. } => {
                (ReasonCode::Unauthorized, "; set `httpAuthRef` to an `httpauth` object")
            }
            RegistryError::Unauthorized { .. } => (
                ReasonCode::Unauthorized,
                "; check the `httpauth` object that `httpAuthRef` references",
            ),
            RegistryError::Forbidden { .. } => (ReasonCode::Unauthorized, ""),
            RegistryError::NotFound { .. } => {
                (ReasonCode::NoRevision, "; `smrctl pack ls` lists the available versions")
            }
            RegistryError::TooLarge { .. } => (ReasonCode::TooLarge, ""),
            RegistryError::Altered { .. } => {
                (ReasonCode::Altered, "; do not use it until it is pushed again")
            }
            RegistryError::NotAPack { .. } | RegistryError::Archive(_) => {
                (ReasonCode::NotAPack, "")
            }
            _ => (ReasonCode::Registry, ""),
        };
        Self::git(code, format!("{}{hint}", describe(&error)))
    }
}

impl From<ControlError> for Failure {
    fn from(error: ControlError) -> Self {
        if let ControlError::Invalid { details } = &error {
            return Self::invalid(details);
        }
        if let ControlError::NoDigest { .. } = &error {
            let failure = Self::definitions(ReasonCode::Registry, describe(&error), Vec::new());
            return Self { retry_after: Some(REGISTRY_RETRY_DELAY), ..failure };
        }
        let is_passing = !matches!(
            error.code(),
            Code::Conflict | Code::TooLarge | Code::BadRequest | Code::Invalid
        );
        let failure = Self::definitions(ReasonCode::Refused, describe(&error), Vec::new());
        Self { is_transient: is_passing, ..failure }
    }
}

impl Failure {
    /// Creates a failure from validation errors.
    pub(crate) fn invalid(details: &[ErrorDetail]) -> Self {
        let errors: Vec<String> =
            details.iter().filter(|it| it.is_error()).map(ToString::to_string).collect();
        let message = match errors.as_slice() {
            [only] => only.clone(),
            [first, more @ ..] => format!("{first} (and {} more)", more.len()),
            [] => "the definitions are not valid".to_owned(),
        };
        Self {
            details: details.to_vec(),
            ..Self::definitions(ReasonCode::Invalid, message, errors)
        }
    }

    /// Converts the failure to an API error.
    pub(crate) fn into_api_error(self) -> ApiError {
        let code = match (self.is_transient, self.details.is_empty()) {
            (true, _) => Code::Unavailable,
            (false, true) => Code::Conflict,
            (false, false) => Code::Invalid,
        };
        ApiError::new(code, self.reason.message).details(self.details)
    }
}

/// Formats an error with its chain of causes.
pub(crate) fn describe(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(error) = source {
        let more = error.to_string();
        if !text.contains(&more) {
            text.push_str(&format!(": {more}"));
        }
        source = error.source();
    }
    text
}
