//! Errors with keys, certificates and their files.

use std::{error::Error, io, path::PathBuf};

use jiff::Timestamp;

/// An error with keys, certificates or their files. `origin` is a file path or a phrase such as
/// ``context `prod` `` that tells the operator where to look. Never contains key material.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PkiError {
    /// A file or directory could not be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A file or directory could not be written, or its mode could not be set.
    #[error("cannot write `{}`", path.display())]
    Write {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A private file that others can read and whose mode cannot be changed.
    #[error("private file `{}` is accessible to other users, and its permissions cannot be changed", path.display())]
    OpenToOthers {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// Only one of the CA's two files exists.
    #[error("`{}` exists but `{}` is missing", present.display(), missing.display())]
    Incomplete {
        /// The file that was found.
        present: PathBuf,
        /// The missing file.
        missing: PathBuf,
    },
    /// The text does not contain the expected key or certificate.
    #[error("{origin} does not contain a valid {what}")]
    Damaged {
        /// The source of the text.
        origin: String,
        /// The expected content, such as `private key (PKCS#8, PEM)`.
        what: &'static str,
    },
    /// The private key does not match the certificate.
    #[error("the private key in {origin} does not match its certificate")]
    KeyMismatch {
        /// The source of the key and certificate.
        origin: String,
    },
    /// The certificate has expired.
    #[error("the certificate in {origin} expired at {not_after}")]
    Expired {
        /// The source of the certificate.
        origin: String,
        /// Its expiry time.
        not_after: Timestamp,
    },
    /// The certificate is not valid yet.
    #[error(
        "the certificate in {origin} is not valid before {not_before}, and this machine's clock \
         says {now}"
    )]
    NotYetValid {
        /// The source of the certificate.
        origin: String,
        /// Start of its validity, by the issuer's clock.
        not_before: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// A CA certificate was expected, but this one cannot sign others.
    #[error("the certificate in {origin} is not a CA certificate")]
    NotAnAuthority {
        /// The source of the certificate.
        origin: String,
    },
    /// The certificate was signed by a different CA.
    #[error("the certificate in {origin} was not signed by this cluster's CA")]
    OtherAuthority {
        /// The source of the certificate.
        origin: String,
    },
    /// The certificate has no common name.
    #[error("the certificate in {origin} has no common name in its subject")]
    NoName {
        /// The source of the certificate.
        origin: String,
    },
    /// A certificate without a role.
    #[error("the certificate of `{name}` has no role")]
    NoRole {
        /// The common name.
        name: String,
    },
    /// A role this version does not know.
    #[error(transparent)]
    UnknownRole(#[from] smr_model::UnknownRole),
    /// A node certificate has a malformed node ID, or more than one.
    #[error("the certificate of node `{name}` has no valid node ID; expected `smr://node/NUMBER`")]
    BadNodeId {
        /// The common name.
        name: String,
    },
    /// A member certificate was requested without a node ID.
    #[error("cannot issue a member certificate to `{name}` without a node ID")]
    NotAMember {
        /// The subject.
        name: String,
    },
    /// The file already contains a different data key.
    #[error(
        "`{}` already contains a different data key; data encrypted with it would be lost",
        path.display()
    )]
    OtherDataKey {
        /// The file.
        path: PathBuf,
    },
    /// A user certificate was requested with the node role.
    #[error("user `{name}` cannot have the role `node`; use admin, operator or viewer")]
    NodeRoleForUser {
        /// The user.
        name: String,
    },
    /// A name that cannot be a common name.
    #[error(
        "invalid certificate name `{name}`; use 1 to 63 letters, digits, `.`, `_` or `-`, starting with a letter or \
         digit"
    )]
    BadName {
        /// The invalid name.
        name: String,
    },
    /// A domain that cannot be in a certificate.
    #[error("invalid certificate domain `{domain}`; use a DNS name such as `node.example.com`")]
    BadDomain {
        /// The invalid domain.
        domain: String,
    },
    /// A signing request that cannot be read or whose own signature is wrong.
    #[error(
        "the certificate signing request of `{name}` is malformed or not signed by its own key"
    )]
    BadRequest {
        /// The subject the request was for.
        name: String,
        /// The parser's error.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The cryptographic library failed: a bug or an unavailable random number generator.
    #[error("cannot {action}")]
    Crypto {
        /// The attempted operation.
        action: &'static str,
        /// The library's error.
        source: Box<dyn Error + Send + Sync>,
    },
    /// The TLS library rejected the certificate for another reason.
    #[error("the certificate in {origin} cannot be used for TLS")]
    Tls {
        /// The source of the certificate.
        origin: String,
        /// The library's error.
        source: rustls::Error,
    },
}

impl PkiError {
    /// Returns a hint with the next command or setting to try.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Read { source, .. } | Self::Write { source, .. } => match source.kind() {
                io::ErrorKind::PermissionDenied => Some(
                    "run as the user that owns the file, or change its owner to this user"
                        .to_owned(),
                ),
                io::ErrorKind::StorageFull => Some("free space on that disk".to_owned()),
                _ => None,
            },
            Self::OpenToOthers { path, .. } => Some(format!(
                "run `chmod 600 {}` as its owner",
                smr_model::shell_word(&path.to_string_lossy())
            )),
            Self::Incomplete { missing, .. } => {
                Some(format!("restore `{}` from a backup of this node", missing.display()))
            }
            Self::Damaged { .. } | Self::KeyMismatch { .. } => Some(
                "restore it from a backup of this node, or import the context again".to_owned(),
            ),
            Self::Expired { .. } | Self::OtherAuthority { .. } => Some(
                "export a fresh context on a node with `smrctl context export` and import it here"
                    .to_owned(),
            ),
            Self::NotYetValid { .. } => {
                Some("compare the clocks of this machine and of the cluster's nodes".to_owned())
            }
            Self::OtherDataKey { path } => Some(format!(
                "if this machine was a standalone node and its secrets are no longer needed, remove `{}`",
                path.display()
            )),
            Self::NoName { .. }
            | Self::NoRole { .. }
            | Self::BadNodeId { .. }
            | Self::NotAnAuthority { .. } => {
                Some("use a certificate issued by this cluster".to_owned())
            }
            Self::UnknownRole(_)
            | Self::NodeRoleForUser { .. }
            | Self::NotAMember { .. }
            | Self::BadName { .. }
            | Self::BadDomain { .. }
            | Self::BadRequest { .. }
            | Self::Crypto { .. }
            | Self::Tls { .. } => None,
        }
    }
}
