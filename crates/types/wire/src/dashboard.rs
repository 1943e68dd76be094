//! Links that sign a browser in to a node's dashboard.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// A request to create a sign-in link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DashboardLinkCreate {
    /// The target dashboard: a node's id or name, or a `host:port` that the browser can reach.
    pub at: String,
    /// Role of the session: `viewer`, `operator` or `admin`. Cannot exceed the caller's role.
    pub role: String,
    /// Session lifetime in seconds, from one minute to 30 days. Capped at the expiry of the
    /// caller's certificate.
    pub ttl_seconds: u64,
}

impl Default for DashboardLinkCreate {
    /// Returns a request for a 12-hour viewer session.
    fn default() -> Self {
        Self { at: String::new(), role: "viewer".to_owned(), ttl_seconds: 12 * 3600 }
    }
}

/// A link that signs one browser in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DashboardLink {
    /// URL of the overview page, `https://host:port/NODE`. Other pages are below it.
    pub url: String,
    /// The single-use code. Append it after `#in=`, which keeps it out of request URLs and logs.
    pub code: Secret,
    /// Expiry time of the code.
    #[schemars(with = "String")]
    pub expires: Timestamp,
    /// Role of the session.
    pub role: String,
    /// Expiry time of the session.
    #[schemars(with = "String")]
    pub until: Timestamp,
}
