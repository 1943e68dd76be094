//! Connection settings for a repository: URL, credentials and limits.

use std::{fmt, time::Duration};

use secrecy::SecretString;

use crate::RepoUrl;

/// The settings needed to access a repository.
#[derive(Debug, Clone)]
pub struct Source {
    /// The repository URL.
    pub address: RepoUrl,
    /// The credentials.
    pub credentials: Credentials,
    /// The expected SSH host key, in `known_hosts` format without the host name. If unset, any key
    /// is accepted and reported in [`Fetched`](crate::Fetched).
    pub host_key: Option<String>,
    /// Size and time limits.
    pub limits: Limits,
}

/// Credentials for a repository.
#[derive(Clone, Default)]
pub enum Credentials {
    /// Anonymous access, or the credentials in the URL.
    #[default]
    None,
    /// A user with a password or a token, for HTTPS.
    Password {
        /// The user.
        user: String,
        /// The password.
        password: SecretString,
    },
    /// A private key, for SSH.
    Key {
        /// The key in PEM format, as written by `ssh-keygen`.
        private_key: SecretString,
        /// The passphrase, if the key is encrypted.
        passphrase: Option<SecretString>,
    },
}

/// Limits for one transfer.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Maximum download size in bytes.
    pub bytes: u64,
    /// Maximum duration.
    pub time: Duration,
}

impl Default for Limits {
    fn default() -> Self {
        Self { bytes: 256 << 20, time: Duration::from_secs(120) }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::None => "None",
            Self::Password { .. } => "Password",
            Self::Key { .. } => "Key",
        })
    }
}
