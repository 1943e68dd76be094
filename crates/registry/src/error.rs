//! What can go wrong between this machine and a registry, and what to do about it.

use std::{error::Error as StdError, fmt, io, path::PathBuf, process::ExitStatus, time::Duration};

use crate::{archive::BadArchive, digest::Digest, key::KeyError, reference::ReferenceError};

/// Why something about packs or registries did not work.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A text that names no pack.
    #[error(transparent)]
    Reference(#[from] ReferenceError),
    /// A reference to all versions where one is needed.
    #[error("`{reference}` does not say which version")]
    NoVersion {
        /// What was given.
        reference: String,
    },
    /// A push to a digest, which the contents decide.
    #[error("a pack cannot be pushed as `{reference}`: its digest follows from its files")]
    PushToDigest {
        /// What was given.
        reference: String,
    },
    /// No connection.
    #[error("cannot reach the registry `{registry}`")]
    Unreachable {
        /// The registry.
        registry: String,
        /// Why.
        source: Cause,
    },
    /// No secure connection.
    #[error("no secure connection to the registry `{registry}`")]
    Tls {
        /// The registry.
        registry: String,
        /// Why.
        source: Cause,
    },
    /// The connection broke before the answer was complete.
    #[error("the connection to the registry `{registry}` was lost")]
    Lost {
        /// The registry.
        registry: String,
        /// Why.
        source: Cause,
    },
    /// No answer in time.
    #[error("the registry `{registry}` did not answer within {} s", after.as_secs())]
    Timeout {
        /// The registry.
        registry: String,
        /// How long was waited.
        after: Duration,
    },
    /// Sent on to where nobody should follow, such as where contents could be read on their way.
    #[error("the registry `{registry}` sends on to an address that is not asked")]
    Redirect {
        /// The registry.
        registry: String,
        /// Why not.
        source: Cause,
    },
    /// The registry does not know who asks.
    #[error("the registry `{registry}` refused {}", match user {
        Some(user) => format!("the password of `{user}`"),
        None => "to answer without a password".to_owned(),
    })]
    Unauthorized {
        /// The registry.
        registry: String,
        /// Who was said to ask.
        user: Option<String>,
    },
    /// The registry knows who asks, and that it is not for them.
    #[error("the registry `{registry}` does not allow that{}", said(message))]
    Forbidden {
        /// The registry.
        registry: String,
        /// Its words.
        message: String,
    },
    /// There is no such repository, or no such version in it.
    #[error("`{what}` was not found in the registry")]
    NotFound {
        /// What was asked for.
        what: String,
    },
    /// Too many requests, or the registry is out of order for now.
    #[error("the registry `{registry}` cannot answer now: status {status}{}", said(message))]
    Busy {
        /// The registry.
        registry: String,
        /// Its status.
        status: u16,
        /// Its words.
        message: String,
    },
    /// Any other refusal.
    #[error("the registry `{registry}` refused: status {status}{}", said(message))]
    Refused {
        /// The registry.
        registry: String,
        /// Its status.
        status: u16,
        /// Its words.
        message: String,
    },
    /// An answer that no registry gives.
    #[error("`{registry}` does not answer as a registry does: {what}")]
    Protocol {
        /// The registry.
        registry: String,
        /// What is wrong with the answer.
        what: &'static str,
    },
    /// More than is accepted.
    #[error("{what} is larger than {} MiB", limit >> 20)]
    TooLarge {
        /// What is.
        what: String,
        /// The most that is accepted, in bytes.
        limit: u64,
    },
    /// Contents that are not what their digest says.
    #[error("what the registry `{registry}` has as `{digest}` was altered")]
    Altered {
        /// The registry.
        registry: String,
        /// What it should be.
        digest: Digest,
    },
    /// Something else than a pack.
    #[error("`{reference}` is no pack: {why}")]
    NotAPack {
        /// What was asked for.
        reference: String,
        /// What is wrong with it.
        why: &'static str,
    },
    /// The archive of a pack is not as it should be.
    #[error(transparent)]
    Archive(#[from] BadArchive),
    /// A directory that is no pack.
    #[error("`{}` is no pack: it has no `Pack.yaml`", dir.display())]
    NoPackFile {
        /// The directory.
        dir: PathBuf,
    },
    /// A pack that does not say what it is.
    #[error("`{}` does not say the {field} of the pack", path.display())]
    PackField {
        /// The file.
        path: PathBuf,
        /// What is missing.
        field: &'static str,
    },
    /// A file that is no YAML, or not of the right shape.
    #[error("`{}` cannot be understood", path.display())]
    Yaml {
        /// The file.
        path: PathBuf,
        /// Why.
        source: Cause,
    },
    /// What packs do not hold.
    #[error("`{}` is neither a file nor a directory", path.display())]
    NotAFile {
        /// Where it is.
        path: PathBuf,
    },
    /// More files than a pack may have.
    #[error("`{}` has more than {} files", dir.display(), crate::FILE_LIMIT)]
    TooManyFiles {
        /// The directory.
        dir: PathBuf,
    },
    /// Something is where a pack should go.
    #[error("`{}` exists and is not the same", path.display())]
    Exists {
        /// Where it is.
        path: PathBuf,
    },
    /// A file that cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file that cannot be written.
    #[error("cannot write `{}`", path.display())]
    Write {
        /// The file.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// A file with credentials that is damaged. No line of it is shown.
    #[error("the credentials in `{}` cannot be understood", path.display())]
    Credentials {
        /// The file.
        path: PathBuf,
    },
    /// Docker's configuration has a token that must be exchanged for others, and no password.
    #[error("`{}` has an identity token for `{registry}`, which is not supported", path.display())]
    IdentityToken {
        /// The file.
        path: PathBuf,
        /// The registry.
        registry: String,
    },
    /// A program that keeps passwords did not give one.
    #[error("`{program}` did not give the password for `{registry}`: {why}")]
    Helper {
        /// The program.
        program: String,
        /// The registry.
        registry: String,
        /// What it did.
        why: HelperFailure,
    },
    /// A key that cannot be used.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// Certificates that cannot be used.
    #[error("the certificates to trust cannot be used")]
    Authorities {
        /// Why.
        source: Cause,
    },
}

/// What a program that keeps passwords did instead of giving one.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HelperFailure {
    /// It could not be run.
    #[error("it cannot be run: {0}")]
    Run(io::Error),
    /// It failed. What it said is not repeated, as it may be confidential.
    #[error("it ended with {0}")]
    Ended(ExitStatus),
    /// It went on for too long.
    #[error("it did not end within {} s", .0.as_secs())]
    Timeout(Duration),
    /// It said something else than its protocol allows.
    #[error("its answer cannot be understood")]
    Answer,
    /// It has a token of a kind that is exchanged for others.
    #[error("it has an identity token, which is not supported")]
    IdentityToken,
}

impl Error {
    /// Whether the registry could not be reached, as opposed to having refused.
    pub fn is_unreachable(&self) -> bool {
        matches!(
            self,
            Self::Unreachable { .. } | Self::Tls { .. } | Self::Lost { .. } | Self::Timeout { .. }
        )
    }

    /// What to do next.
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

/// What a registry said, after a colon.
fn said(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

/// The innermost cause of a failure in a library: the layers above it only repeat that something failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cause(String);

impl Cause {
    /// A cause in our own words.
    pub(crate) fn new(text: &str) -> Self {
        Self(text.to_owned())
    }

    /// What is below all that wraps it.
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
