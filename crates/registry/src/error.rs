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
    #[error("`{reference}` does not say which version")]
    NoVersion {
        /// The given reference.
        reference: String,
    },
    /// The push target is a digest, which only the contents can determine.
    #[error("a pack cannot be pushed as `{reference}`: its digest follows from its files")]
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
    #[error("no secure connection to the registry `{registry}`")]
    Tls {
        /// The registry.
        registry: String,
        /// The cause.
        source: Cause,
    },
    /// The connection broke before the response was complete.
    #[error("the connection to the registry `{registry}` was lost")]
    Lost {
        /// The registry.
        registry: String,
        /// The cause.
        source: Cause,
    },
    /// The request timed out.
    #[error("the registry `{registry}` did not answer within {} s", after.as_secs())]
    Timeout {
        /// The registry.
        registry: String,
        /// The time waited.
        after: Duration,
    },
    /// The registry redirected to an unacceptable URL, such as an unencrypted one.
    #[error("the registry `{registry}` sends on to an address that is not asked")]
    Redirect {
        /// The registry.
        registry: String,
        /// The reason for not following it.
        source: Cause,
    },
    /// Credentials are missing or were rejected.
    #[error("the registry `{registry}` refused {}", match user {
        Some(user) => format!("the password of `{user}`"),
        None => "to answer without a password".to_owned(),
    })]
    Unauthorized {
        /// The registry.
        registry: String,
        /// The user name that was sent, if any.
        user: Option<String>,
    },
    /// The user lacks permission.
    #[error("the registry `{registry}` does not allow that{}", said(message))]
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
    #[error("the registry `{registry}` cannot answer now: status {status}{}", said(message))]
    Busy {
        /// The registry.
        registry: String,
        /// The HTTP status.
        status: u16,
        /// The registry's message.
        message: String,
    },
    /// Any other error response.
    #[error("the registry `{registry}` refused: status {status}{}", said(message))]
    Refused {
        /// The registry.
        registry: String,
        /// The HTTP status.
        status: u16,
        /// The registry's message.
        message: String,
    },
    /// The response violates the registry protocol.
    #[error("`{registry}` does not answer as a registry does: {what}")]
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
    #[error("what the registry `{registry}` has as `{digest}` was altered")]
    Altered {
        /// The registry.
        registry: String,
        /// The expected digest.
        digest: Digest,
    },
    /// The artifact is not a pack.
    #[error("`{reference}` is no pack: {why}")]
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
    #[error("`{}` is no pack: it has no `Pack.yaml`", dir.display())]
    NoPackFile {
        /// The directory.
        dir: PathBuf,
    },
    /// `Pack.yaml` lacks a required field.
    #[error("`{}` does not say the {field} of the pack", path.display())]
    PackField {
        /// The file.
        path: PathBuf,
        /// The missing field.
        field: &'static str,
    },
    /// A file is not valid YAML or has the wrong structure.
    #[error("`{}` cannot be understood", path.display())]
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
    #[error("`{}` exists and is not the same", path.display())]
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
    #[error("the credentials in `{}` cannot be understood", path.display())]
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
    #[error("`{program}` did not give the password for `{registry}`: {why}")]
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
    #[error("the certificates to trust cannot be used")]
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
    #[error("it cannot be run: {0}")]
    Run(io::Error),
    /// The helper exited with an error. Its output is omitted because it may be confidential.
    #[error("it ended with {0}")]
    Ended(ExitStatus),
    /// The helper timed out.
    #[error("it did not end within {} s", .0.as_secs())]
    Timeout(Duration),
    /// The helper's output violates the protocol.
    #[error("its answer cannot be understood")]
    Answer,
    /// The helper returned an identity token, which requires a token exchange.
    #[error("it has an identity token, which is not supported")]
    IdentityToken,
}

impl Error {
    /// Returns whether the registry was unreachable, as opposed to rejecting the request.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Tls { .. } | Self::Lost { .. } | Self::Timeout { .. }
        )
    }

    /// Returns a hint for fixing the error.
    pub fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::Reference(err) => return Some(err.hint()),
            Self::Key(err) => return Some(err.hint().to_owned()),
            Self::NoVersion { reference } => {
                return Some(format!("`smrctl pack ls {reference}` shows the versions there are"));
            }
            Self::PushToDigest { .. } => "leave the digest out",
            Self::Unreachable { .. } | Self::Lost { .. } | Self::Timeout { .. } => {
                "check its name and the network, then try again"
            }
            Self::Tls { .. } => {
                "if its certificate is from an authority of your own, name that with `--ca FILE`; if it has none, \
                 allow a connection without encryption with `--plain-http`"
            }
            Self::Redirect { .. } => "whoever runs it has to correct the addresses that it gives",
            Self::Unauthorized { registry, .. } => {
                return Some(format!("log in with `smrctl pack login {registry}`"));
            }
            Self::Forbidden { .. } => {
                "log in as a user who may, or ask whoever runs the registry for the permission"
            }
            Self::NotFound { .. } => {
                "`smrctl pack ls REPOSITORY` shows the versions there are; some registries say this also of what a \
                 user may not see"
            }
            Self::Busy { .. } => "try again in a moment",
            Self::Refused { .. } => "the log of the registry says more",
            Self::Protocol { .. } => "check that this is the address of a registry",
            Self::TooLarge { .. } | Self::TooManyFiles { .. } => {
                "a pack has at most 10000 files of 256 MiB together, compressed to 64 MiB; large files belong in \
                 images or volumes"
            }
            Self::Altered { .. } => {
                "do not use it; whoever runs the registry has to remove it before it can be pushed again"
            }
            Self::NotAPack { .. } => {
                "packs are pushed with `smrctl pack push`; images are pulled by nodes"
            }
            Self::Archive(_) => "do not use it; get it again from whoever made it",
            Self::NoPackFile { .. } => "`smrctl pack init NAME` makes a pack to begin with",
            Self::PackField { .. } => "write `name: NAME` and `version: 1.2.3` into it",
            Self::Yaml { .. } | Self::Credentials { .. } => "repair the file, or move it away",
            Self::NotAFile { .. } => {
                "put a copy of what it means in its place, or take it out of the pack"
            }
            Self::Exists { .. } => "move it away first",
            Self::IdentityToken { .. } | Self::Helper { why: HelperFailure::IdentityToken, .. } => {
                "log in with a name and password: `smrctl registry login REGISTRY --username NAME` for images, \
                 `smrctl pack login REGISTRY` for packs"
            }
            Self::Helper { .. } => {
                "log in with `smrctl pack login REGISTRY`, which needs no such program"
            }
            Self::Authorities { .. } => "the file has to hold certificates in PEM form",
            Self::Read { .. } | Self::Write { .. } => return None,
        };
        Some(hint.to_owned())
    }
}

/// Formats a registry's message as a suffix that starts with a colon.
fn said(message: &str) -> String {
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
    pub(crate) fn of(err: &(dyn StdError + 'static)) -> Self {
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
