//! Client errors.

use std::{error::Error as StdError, time::Duration};

use smr_wire::{ApiError, Code};

/// The cause of a transport failure, as reported by the underlying libraries.
pub(crate) type Cause = Box<dyn StdError + Send + Sync>;

/// The error of a failed request.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// No connection could be made.
    #[error("cannot reach the cluster at `{url}`")]
    Unreachable {
        /// Address of the control API.
        url: String,
        /// The cause.
        source: Cause,
    },
    /// The TLS handshake failed, because one side rejects the other's certificate.
    #[error("cannot establish a TLS connection to the cluster at `{url}`")]
    Tls {
        /// Address of the control API.
        url: String,
        /// The cause.
        source: Cause,
    },
    /// The connection broke before the response was complete.
    #[error("the connection to the cluster at `{url}` was lost")]
    Lost {
        /// Address of the control API.
        url: String,
        /// The cause.
        source: Cause,
    },
    /// The request timed out.
    #[error("the cluster at `{url}` did not respond within {} s", after.as_secs())]
    Timeout {
        /// Address of the control API.
        url: String,
        /// The timeout that expired.
        after: Duration,
    },
    /// The cluster responded with an error.
    #[error(transparent)]
    Api(Box<ApiError>),
    /// The response violates this version of the protocol.
    #[error("invalid control API response from `{url}`: {what}")]
    Protocol {
        /// The requested path.
        url: String,
        /// The problem with the response.
        what: String,
    },
    /// The credentials cannot be used.
    #[error(transparent)]
    Credentials(Box<smr_pki::PkiError>),
    /// The credentials of the context cannot be read.
    #[error(transparent)]
    Context(Box<smr_pki::ContextError>),
    /// A download failed.
    #[error("cannot download `{url}`")]
    Download {
        /// The download URL.
        url: String,
        /// The cause.
        source: Cause,
    },
    /// A download returned an error status.
    #[error("cannot download the definition: `{url}` returned {status}")]
    DownloadStatus {
        /// The download URL.
        url: String,
        /// The HTTP status.
        status: u16,
    },
    /// A download exceeds the size limit.
    #[error("`{url}` is larger than {limit} bytes")]
    DownloadTooLarge {
        /// The download URL.
        url: String,
        /// The limit in bytes.
        limit: usize,
    },
}

impl Error {
    /// Rewrites an invalid-parameter error to name the command-line flag instead of the request
    /// field.
    ///
    /// Each entry of `flags` is a field, its flag and the value as typed. For example, an error
    /// about the field `ttlSeconds` with value `1` becomes one about `--ttl` with value `1s`.
    /// Without a typed value, the server's value is kept.
    #[must_use]
    pub fn with_flag_names(self, flags: &[(&str, &str, Option<String>)]) -> Self {
        let Self::Api(mut error) = self else { return self };
        for (field, flag, typed) in flags {
            let parameter = error.parameter.as_ref().filter(|parameter| parameter.name == *field);
            if let Some(parameter) = parameter {
                let value = typed.as_ref().unwrap_or(&parameter.value);
                error.message = format!("invalid value `{value}` for `{flag}`");
            }
        }
        Self::Api(error)
    }

    /// Returns whether a retry may succeed.
    pub fn is_transient(&self) -> bool {
        self.is_unreachable()
            || matches!(
                self.code(),
                Some(Code::Unavailable | Code::NoLeader | Code::NoQuorum | Code::Timeout)
            )
    }

    /// Returns whether the cluster was unreachable, as opposed to rejecting the request.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Tls { .. } | Self::Lost { .. } | Self::Timeout { .. }
        )
    }

    /// Returns the API error code, if the cluster responded with one.
    pub fn code(&self) -> Option<Code> {
        match self {
            Self::Api(err) => Some(err.code),
            _ => None,
        }
    }

    /// Returns a command or setting to try next.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unreachable { .. } => Some(
                "check that the node is running (`smr status` on its machine) and that `smrctl context` shows the \
                 intended cluster"
                    .to_owned(),
            ),
            Self::Tls { .. } => Some(
                "the context's certificate may be expired, revoked or from another cluster; get a new one from `smrctl \
                 user create`, or from `smr user create` on a manager, and pass it to `smrctl context import`"
                    .to_owned(),
            ),
            Self::Lost { .. } | Self::Timeout { .. } => {
                Some("try again; see the node's log for details".to_owned())
            }
            Self::Api(err) => err.hint.clone(),
            Self::Protocol { .. } => {
                Some("check the port, and compare `smrctl version` on both sides".to_owned())
            }
            Self::Credentials(err) => err.hint(),
            Self::Context(err) => err.hint(),
            Self::Download { .. } | Self::DownloadStatus { .. } | Self::DownloadTooLarge { .. } => {
                None
            }
        }
    }
}

impl From<ApiError> for Error {
    fn from(err: ApiError) -> Self {
        Self::Api(Box::new(err))
    }
}

/// Classifies a transport failure by its cause chain.
pub(crate) fn transport_error(url: &str, err: Cause, connecting: bool) -> Error {
    let url = url.to_owned();
    if smr_pki::is_certificate_refused(&*err) {
        let cause = RootCause(smr_pki::explain_handshake(&*err).unwrap_or_default());
        return Error::Tls { url, source: Box::new(RefusedCertificate(cause)) };
    }
    if let Some(tls_error) = chain(&*err).into_iter().find_map(as_tls) {
        let cause = smr_pki::explain_handshake(&*err)
            .map_or_else(|| RootCause::from_error(&*err), RootCause);
        let source: Cause = match tls_error {
            rustls::Error::InvalidCertificate(_) => Box::new(UntrustedServer(cause)),
            _ => Box::new(cause),
        };
        return Error::Tls { url, source };
    }
    let source = root_cause(&*err);
    if connecting { Error::Unreachable { url, source } } else { Error::Lost { url, source } }
}

fn chain<'a>(err: &'a (dyn StdError + 'static)) -> Vec<&'a (dyn StdError + 'static)> {
    let mut causes = vec![err];
    let mut last = err;
    while let Some(cause) = last.source() {
        causes.push(cause);
        last = cause;
    }
    causes
}

/// Returns the TLS error, even one wrapped in I/O errors, whose `source` skips the wrapped error.
fn as_tls<'a>(err: &'a (dyn StdError + 'static)) -> Option<&'a rustls::Error> {
    err.downcast_ref().or_else(|| as_tls(err.downcast_ref::<std::io::Error>()?.get_ref()?))
}

/// The server's certificate is not that of a manager of the cluster.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct UntrustedServer(RootCause);

/// The server no longer accepts the context's certificate.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
struct RefusedCertificate(RootCause);

impl Error {
    /// Returns whether the handshake failed because the context's certificate is revoked, expired or of
    /// another CA.
    pub fn is_certificate_refused(&self) -> bool {
        matches!(self, Self::Tls { source, .. } if source.is::<RefusedCertificate>())
    }

    /// Returns whether the address leads to a worker or a stranger, to whom nothing was sent.
    pub(crate) fn is_untrusted_server(&self) -> bool {
        matches!(self, Self::Tls { source, .. } if source.is::<UntrustedServer>())
    }
}

/// Returns the innermost cause of `err`.
pub(crate) fn root_cause(err: &(dyn StdError + 'static)) -> Cause {
    Box::new(RootCause::from_error(err))
}

/// The innermost cause of an error. The outer layers only repeat that a request failed.
#[derive(Debug)]
struct RootCause(String);

impl RootCause {
    fn from_error(err: &(dyn StdError + 'static)) -> Self {
        Self(chain(err).last().map(|err| err.to_string()).unwrap_or_default())
    }
}

impl std::fmt::Display for RootCause {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for RootCause {}
