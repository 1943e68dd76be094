//! Errors of pack and registry operations, and their hints.

use std::{error::Error as StdError, fmt, io, path::PathBuf, process::ExitStatus, time::Duration};

use crate::{archive::BadArchive, digest::Digest, key::KeyError, reference::ReferenceError};

/// An error from a pack or registry operation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The reference is invalid.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// The reference lacks a required version.
    #[error("`{reference}` does not specify a version")]
    NoVersion {
        /// The given reference.
        reference: String,
    },
    /// The push target is a digest, which only the contents can determine.
    #[error("cannot push a pack as `{reference}`: the digest is computed from its files")]
    PushToDigest {
        /// The given reference.
        reference: String,
    },
    /// The connection could not be established.
    #[error("cannot reach the registry `{registry}`")]
    Unreachable {
        /// The registry.
        registry: String,
        /// The cause.
        source: Cause,
    },
    /// The TLS handshake failed.
    #[error("TLS connection to the registry `{registry}` failed")]
    Tls {
        /// The registry.
        registry: String,
        /// The cause.
        source: Cause,
    },
    /// The connection broke before the response was complete.
    #[error("the connection to the registry `{registry}` was lost")]
    ConnectionLost {
        /// The registry.
        registry: String,
        /// The cause.
        source: Cause,
    },
    /// The request timed out.
    #[error("the registry `{registry}` did not respond within {} s", after.as_secs())]
    Timeout {
        /// The registry.
        registry: String,
        /// The time waited.
        after: Duration,
    },
    /// The registry redirected to an unacceptable URL, such as an unencrypted one.
    #[error("refused to follow a redirect from the registry `{registry}`")]
    Redirect {
        /// The registry.
        registry: String,
        /// The reason for not following it.
        source: Cause,
    },
    /// Credentials are missing or were rejected.
    #[error("the registry `{registry}` refused {}", match user {
        Some(user) => format!("the password of `{user}`"),
        None => "anonymous access".to_owned(),
    })]
    Unauthorized {
        /// The registry.
        registry: String,
        /// The user name that was sent, if any.
        user: Option<String>,
    },
    /// The user lacks permission.
    #[error("the registry `{registry}` denied access{}", message_suffix(message))]
    Forbidden {
        /// The registry.
        registry: String,
        /// The registry's message.
        message: String,
    },
    /// The repository or version does not exist.
    #[error("`{what}` was not found in the registry")]
    NotFound {
        /// The requested reference.
        what: String,
    },
    /// The registry rate-limits requests or has a server error.
    #[error(
        "the registry `{registry}` is temporarily unavailable: status {status}{}",
        message_suffix(message)
    )]
    Busy {
        /// The registry.
        registry: String,
        /// The HTTP status.
        status: u16,
        /// The registry's message.
        message: String,
    },
    /// Any other error response.
    #[error(
        "the registry `{registry}` rejected the request: status {status}{}",
        message_suffix(message)
    )]
    Refused {
        /// The registry.
        registry: String,
        /// The HTTP status.
        status: u16,
        /// The registry's message.
        message: String,
    },
    /// The response violates the registry protocol.
    #[error("unexpected response from the registry `{registry}`: {what}")]
    Protocol {
        /// The registry.
        registry: String,
        /// The problem with the response.
        what: &'static str,
    },
    /// A size limit was exceeded.
    #[error("{what} is larger than {} MiB", limit >> 20)]
    TooLarge {
        /// A description of the oversized item.
        what: String,
        /// The limit in bytes.
        limit: u64,
    },
    /// The contents do not match their digest.
    #[error("content from the registry `{registry}` does not match its digest `{digest}`")]
    Altered {
        /// The registry.
        registry: String,
        /// The expected digest.
        digest: Digest,
    },
    /// The artifact is not a pack.
    #[error("`{reference}` is not a pack: {why}")]
    NotAPack {
        /// The requested reference.
        reference: String,
        /// The reason.
        why: &'static str,
    },
    /// The pack's archive is invalid.
    #[error(transparent)]
    Archive(#[from] BadArchive),
    /// The directory has no `Pack.yaml`.
    #[error("`{}` is not a pack: it has no `Pack.yaml`", dir.display())]
    NoPackFile {
        /// The directory.
        dir: PathBuf,
    },
    /// `Pack.yaml` lacks a required field.
    #[error("`{}` does not specify the {field} of the pack", path.display())]
    PackField {
        /// The file.
        path: PathBuf,
        /// The missing field.
        field: &'static str,
    },
    /// A file is not valid YAML or has the wrong structure.
    #[error("cannot parse `{}`", path.display())]
    Yaml {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: Cause,
    },
    /// A pack contains a link or special file.
    #[error("`{}` is neither a file nor a directory", path.display())]
    NotAFile {
        /// Its path.
        path: PathBuf,
    },
    /// A pack has too many files.
    #[error("`{}` has more than {} files", dir.display(), crate::FILE_LIMIT)]
    TooManyFiles {
        /// The directory.
        dir: PathBuf,
    },
    /// The target of a pull exists and has different contents.
    #[error("`{}` already exists with different contents", path.display())]
    Exists {
        /// The target path.
        path: PathBuf,
    },
    /// A file cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file cannot be written.
    #[error("cannot write `{}`", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A credentials file is malformed. Its contents are never quoted.
    #[error("cannot parse the credentials in `{}`", path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
    },
    /// Docker's configuration has an identity token, which requires a token exchange, and no
    /// password.
    #[error("`{}` has an identity token for `{registry}`, which is not supported", path.display())]
    IdentityToken {
        /// The file.
        path: PathBuf,
        /// The registry.
        registry: String,
    },
    /// A credential helper failed.
    #[error("`{program}` did not return credentials for `{registry}`: {why}")]
    Helper {
        /// The helper binary.
        program: String,
        /// The registry.
        registry: String,
        /// The failure.
        why: HelperFailure,
    },
    /// A key is unusable.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The CA certificates are unusable.
    #[error("invalid CA certificates")]
    Authorities {
        /// The cause.
        source: Cause,
    },
}

/// A failure of a credential helper.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HelperFailure {
    /// The helper could not be started.
    #[error("failed to run it: {0}")]
    Spawn(io::Error),
    /// The helper exited with an error. Its output is omitted because it may be confidential.
    #[error("it failed with {0}")]
    Exited(ExitStatus),
    /// The helper timed out.
    #[error("it timed out after {} s", .0.as_secs())]
    Timeout(Duration),
    /// The helper's output violates the protocol.
    #[error("its output is invalid")]
    InvalidOutput,
    /// The helper returned an identity token, which requires a token exchange.
    #[error("it returned an identity token, which is not supported")]
    IdentityToken,
}

impl Error {
    /// Returns whether the registry was unreachable, as opposed to rejecting the request.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. }
                | Self::Tls { .. }
                | Self::ConnectionLost { .. }
                | Self::Timeout { .. }
        )
    }

    /// Returns a hint for fixing the error.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Reference(err) => return Some(err.hint()),
            Self::Key(err) => return Some(err.hint().to_owned()),
            Self::NoVersion { reference } => {
                return Some(format!("`smrctl pack ls {reference}` lists the available versions"));
            }
            Self::PushToDigest { .. } => "omit the digest",
            Self::Unreachable { .. } | Self::ConnectionLost { .. } | Self::Timeout { .. } => {
                "check the registry name and the network, then try again"
            }
            Self::Tls { .. } => {
                "if the registry uses a private CA, pass its certificate with `--ca FILE`; if it does not use TLS, \
                 allow an unencrypted connection with `--plain-http`, or with `plainHttp: true` in a `gitops` object"
            }
            Self::Redirect { .. } => {
                "ask the registry administrator to correct the URLs that it returns"
            }
            Self::Unauthorized { registry, .. } => {
                return Some(format!("log in with `smrctl pack login {registry}`"));
            }
            Self::Forbidden { .. } => {
                "log in as a user with permission, or ask the registry administrator for access"
            }
            Self::NotFound { .. } => {
                "`smrctl pack ls REPOSITORY` lists the available versions; some registries also return this error \
                 when the user lacks access"
            }
            Self::Busy { .. } => "try again in a moment",
            Self::Refused { .. } => "see the registry's log for details",
            Self::Protocol { .. } => "check that this is the address of a registry",
            Self::TooLarge { .. } | Self::TooManyFiles { .. } => {
                "a pack is limited to 10000 files, 256 MiB in total and 64 MiB compressed; put large files in images \
                 or volumes"
            }
            Self::Altered { .. } => {
                "do not use it; the registry administrator must remove it before it can be pushed again"
            }
            Self::NotAPack { .. } => {
                "packs are pushed with `smrctl pack push`; images are pulled by nodes"
            }
            Self::Archive(_) => "do not use it; get a new copy from its publisher",
            Self::NoPackFile { .. } => "create a pack with `smrctl pack init NAME`",
            Self::PackField { .. } => "add `name: NAME` and `version: 1.2.3` to the file",
            Self::Yaml { .. } | Self::Credentials { .. } => "fix the file, or move it elsewhere",
            Self::NotAFile { .. } => {
                "replace it with a copy of its target, or remove it from the pack"
            }
            Self::Exists { .. } => "move or remove it first",
            Self::IdentityToken { .. } | Self::Helper { why: HelperFailure::IdentityToken, .. } => {
                "log in with a username and password: `smrctl registry login REGISTRY --username NAME` for images, \
                 `smrctl pack login REGISTRY` for packs"
            }
            Self::Helper { .. } => {
                "log in with `smrctl pack login REGISTRY`, which needs no credential helper"
            }
            Self::Authorities { .. } => "the file must contain PEM-encoded certificates",
            Self::Read { .. } | Self::Write { .. } => return None,
        };
        Some(hint.to_owned())
    }
}

/// Formats a registry's message as a suffix that starts with a colon.
fn message_suffix(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

/// The root cause of a library error. The outer layers only repeat that something failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause(String);

impl Cause {
    /// Creates a cause from a message.
    pub(crate) fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// Extracts the root cause of an error.
    pub(crate) fn root_of(err: &(dyn StdError + 'static)) -> Self {
        let mut last = err;
        while let Some(cause) = last.source() {
            last = cause;
        }
        Self(last.to_string())
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl StdError for Cause {}
