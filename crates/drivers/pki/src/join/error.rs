//! Join token errors.

use jiff::Timestamp;

use crate::PkiError;

/// An error creating or parsing a join token. Never contains the token's secrets.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum JoinTokenError {
    /// The text is not a join token.
    #[error("invalid join token: expected the prefix `smrjoin1-`")]
    NotAToken,
    /// The token has an unsupported format version.
    #[error("the join token has format {found}, this version reads {supported}")]
    Version {
        /// The token's format version.
        found: String,
        /// The supported format version.
        supported: u8,
    },
    /// The token is truncated.
    #[error("the join token is truncated: found {found} of {expected} bytes")]
    CutOff {
        /// Number of bytes found.
        found: usize,
        /// Number of bytes expected.
        expected: usize,
    },
    /// The token was modified.
    #[error("the join token is corrupt: checksum mismatch")]
    Tampered,
    /// The checksum matches, but the contents are invalid.
    #[error("the join token does not contain {what}")]
    Contents {
        /// The missing or invalid part.
        what: &'static str,
    },
    /// The embedded CA certificate does not match the token's CA hash.
    #[error("the CA certificate in the join token has hash `{found}`, expected `{expected}`")]
    OtherAuthority {
        /// SHA-256 of the embedded certificate, hex.
        found: String,
        /// The token's CA hash, hex.
        expected: String,
    },
    /// The token has expired.
    #[error("the join token expired at {not_after}")]
    Expired {
        /// Its expiry time.
        not_after: Timestamp,
    },
    /// The token is not valid yet, which indicates clock skew.
    #[error("the join token is not valid before {not_before}, and this machine's clock says {now}")]
    NotYetValid {
        /// Start of its validity, by the cluster's clock.
        not_before: Timestamp,
        /// The local time.
        now: Timestamp,
    },
    /// There are no API addresses, or too many.
    #[error("a join token needs between 1 and {most} API addresses")]
    Addresses {
        /// Maximum number of addresses.
        most: usize,
    },
    /// An API address is invalid.
    #[error("invalid API address `{url}`; expected `https://HOST:PORT`")]
    BadUrl {
        /// The invalid address.
        url: String,
    },
    /// The embedded key or certificate is unusable.
    #[error("the credentials of the join token cannot be used")]
    Pki {
        /// The cause.
        #[from]
        source: PkiError,
    },
}

impl JoinTokenError {
    /// Returns a hint with the next command or setting to try.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NotAToken | Self::CutOff { .. } | Self::Tampered | Self::Contents { .. } => {
                Some("copy the whole line that was printed when the token was created".to_owned())
            }
            Self::Version { .. } => {
                Some("use the same version of smr on this machine and in the cluster".to_owned())
            }
            Self::OtherAuthority { .. } | Self::Expired { .. } => {
                Some("create a new token on a cluster node".to_owned())
            }
            Self::NotYetValid { .. } => {
                Some("compare the clocks of this machine and of the cluster's nodes".to_owned())
            }
            Self::Pki { source } => source.hint(),
            Self::Addresses { .. } | Self::BadUrl { .. } => None,
        }
    }
}
