//! Errors of ACME requests.

use std::{fmt, time::Duration};

/// The maximum length of a message from the CA, in characters. Messages are stored and printed.
const MAX_TEXT_CHARS: usize = 400;

/// A failed ACME step.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The directory URL or the CA file is unusable.
    #[error("{0}")]
    Settings(&'static str),
    /// The request did not get a response.
    #[error("cannot reach the CA at `{host}`: {cause}")]
    Unreachable {
        /// The CA's host name.
        host: String,
        /// The innermost cause.
        cause: String,
    },
    /// The CA rejected a request.
    #[error("refused by the CA: {problem}")]
    Refused {
        /// The HTTP status.
        status: u16,
        /// The CA's explanation.
        problem: Problem,
        /// The delay that the CA requested in `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The CA could not validate the name. The order cannot be continued.
    #[error("refused by the CA: {0}")]
    Invalid(Problem),
    /// The CA offers none of the wanted challenge types.
    #[error("the CA offers no challenge that can be answered for this name")]
    NoChallenge,
    /// The CA is still working on the order.
    #[error("the CA did not complete the order in time")]
    Timeout,
    /// The response is not valid ACME.
    #[error("unexpected response from the CA: {0}")]
    Protocol(String),
}

impl Error {
    /// Returns whether the same order may succeed later.
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } | Self::Timeout => true,
            Self::Refused { status, problem, .. } => {
                *status == 429 || *status >= 500 || problem.is("badNonce")
            }
            _ => false,
        }
    }

    /// Returns whether the CA reports that the account does not exist.
    pub fn is_unknown_account(&self) -> bool {
        matches!(self, Self::Refused { problem, .. } if problem.is("accountDoesNotExist"))
    }

    /// Returns the delay that the CA requested in `Retry-After`.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Refused { retry_after, .. } => *retry_after,
            _ => None,
        }
    }

    pub(crate) fn protocol(what: impl fmt::Display) -> Self {
        Self::Protocol(one_line(&what.to_string()))
    }
}

impl From<instant_acme::Error> for Error {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            // `Server` turns all other error responses into errors of its own, so this is either a
            // rejected nonce or a problem inside an order or a challenge.
            instant_acme::Error::Api(problem) => match Problem::from(&problem) {
                problem if problem.is("badNonce") => {
                    Self::Refused { status: 400, problem, retry_after: None }
                }
                problem => Self::Invalid(problem),
            },
            instant_acme::Error::Timeout(_) => Self::Timeout,
            instant_acme::Error::Other(other) => {
                other.downcast::<Self>().map_or_else(Self::protocol, |own| *own)
            }
            other => Self::protocol(other),
        }
    }
}

/// A problem document (RFC 8555, section 6.7).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// The problem type, such as `urn:ietf:params:acme:error:rateLimited`; may be empty.
    pub kind: String,
    /// The explanation, as one line of limited length.
    pub detail: String,
}

impl Problem {
    pub(crate) fn untyped(detail: impl Into<String>) -> Self {
        Self { kind: String::new(), detail: detail.into() }
    }

    /// Returns whether this is the ACME error `name`, such as `rateLimited`.
    pub fn is(&self, name: &str) -> bool {
        self.kind.strip_prefix("urn:ietf:params:acme:error:") == Some(name)
    }
}

impl From<&instant_acme::Problem> for Problem {
    fn from(problem: &instant_acme::Problem) -> Self {
        let nested = problem.subproblems.iter().map(|it| &it.detail);
        let details: Vec<&str> =
            [&problem.detail].into_iter().chain(nested).flatten().map(String::as_str).collect();
        Self {
            kind: one_line(problem.r#type.as_deref().unwrap_or_default()),
            detail: one_line(&details.join(": ")),
        }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.detail.is_empty() { &self.kind } else { &self.detail })
    }
}

/// Truncates a string and replaces its control characters, which a terminal would interpret.
pub(crate) fn one_line(text: &str) -> String {
    let printable = |it: char| if it.is_control() { ' ' } else { it };
    text.trim().chars().take(MAX_TEXT_CHARS).map(printable).collect()
}
