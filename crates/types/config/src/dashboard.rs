//! `[dashboard]`: the dashboard for remote browsers.

use std::{net::SocketAddr, path::PathBuf};

use crate::setting::Settings;

/// `[dashboard]`: the dashboard for remote browsers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dashboard {
    /// Listen addresses. Disabled if empty.
    pub listen: Vec<SocketAddr>,
    /// A certificate and key that browsers trust. Defaults to the node's own.
    pub files: Option<DashboardFiles>,
    /// Accepted host names. If empty, the names in the certificate are used.
    pub names: Vec<String>,
}

/// A certificate and its key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DashboardFiles {
    /// The certificate, followed by its intermediates.
    pub certificate: PathBuf,
    /// Its private key.
    pub key: PathBuf,
}

impl Dashboard {
    pub(crate) fn from_settings(s: &Settings) -> Self {
        let path = |key| s.optional_text(key).map(PathBuf::from);
        let files = path("dashboard.certificate").zip(path("dashboard.key"));
        Self {
            listen: s.addresses("dashboard.listen").to_vec(),
            files: files.map(|(certificate, key)| DashboardFiles { certificate, key }),
            names: s.texts("dashboard.names").to_vec(),
        }
    }
}
