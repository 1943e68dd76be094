//! `[gitops]` and `[packs]`: the cluster's main repository, webhooks and trusted pack signers.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use crate::setting::Settings;

/// `[gitops]`: the cluster's main Git repository.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gitops {
    /// The repository URL. Without one, nothing is applied.
    pub repository: Option<String>,
    /// Branch, tag or commit.
    pub revision: String,
    /// Directory within the repository.
    pub directory: String,
    /// User name for HTTPS.
    pub user: Option<String>,
    /// File with that user's password or token.
    pub password_file: Option<PathBuf>,
    /// File with a private key for SSH.
    pub key_file: Option<PathBuf>,
    /// File with the age key for decrypting files.
    pub age_key_file: Option<PathBuf>,
    /// Maximum size of a single fetch in bytes.
    pub fetch_limit: u64,
    /// Timeout for a single fetch.
    pub fetch_timeout: Duration,
    /// Listen addresses for webhooks from Git servers.
    pub webhook_listen: Vec<SocketAddr>,
    /// File with the secret that webhooks are signed with.
    pub webhook_secret_file: Option<PathBuf>,
}

impl Gitops {
    pub(crate) fn from_settings(s: &Settings) -> Self {
        let text = |key| s.optional_text(key).map(str::to_owned);
        let path = |key| s.optional_text(key).map(PathBuf::from);
        Self {
            repository: text("gitops.repository"),
            revision: text("gitops.revision").unwrap_or_default(),
            directory: text("gitops.directory").unwrap_or_default(),
            user: text("gitops.user"),
            password_file: path("gitops.password_file"),
            key_file: path("gitops.key_file"),
            age_key_file: path("gitops.age_key_file"),
            fetch_limit: s.size("gitops.fetch_limit"),
            fetch_timeout: s.duration("gitops.fetch_timeout"),
            webhook_listen: s.addresses("gitops.webhook_listen").to_vec(),
            webhook_secret_file: path("gitops.webhook_secret_file"),
        }
    }
}

/// `[packs]`: the signature policy for packs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Packs {
    /// Public key files, one of which must have signed a pack. If empty, any pack is accepted.
    pub signed_by: Vec<PathBuf>,
}

impl Packs {
    pub(crate) fn from_settings(s: &Settings) -> Self {
        let keys = s.texts("packs.trusted_keys").iter().map(PathBuf::from);
        let is_required = s.bool("packs.require_signature");
        Self { signed_by: keys.filter(|_| is_required).collect() }
    }
}
