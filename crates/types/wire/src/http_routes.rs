//! HTTP routes with their certificates, and the cluster's ACME settings.

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::ObjectKey;

use crate::Secret;

/// The routes of all `containers` objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteList {
    /// Keyspace revision of this response.
    pub revision: u64,
    /// Whether this was read from the node's local copy, which may be behind.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stale: bool,
    /// The routes, sorted by host and path.
    pub items: Vec<RouteView>,
}

/// A route and its state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteView {
    /// Host name.
    pub host: String,
    /// Path prefix; empty for all paths.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The object that defines the route.
    pub object: ObjectKey,
    /// Where requests are redirected, if they are.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub redirect: String,
    /// The address outside the cluster that requests go to, if any.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The container ports that requests go to; several while releases differ.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ports: Vec<u16>,
    /// Which of `allow`, `auth` and `forwardAuth` it has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub guards: Vec<String>,
    /// What visitors see while the object is stopped for maintenance.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub maintenance: Option<String>,
    /// Why it answers 503 even with ready replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<String>,
    /// Number of the object's replicas that are ready and accept connections.
    pub ready: u32,
    /// Number of the object's replicas.
    pub replicas: u32,
    /// The host's certificate; absent with `tls: off`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub certificate: Option<RouteCertificate>,
}

/// The state of a host's certificate. Without `notAfter` and `problem`, it is being obtained.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct RouteCertificate {
    /// Where it comes from.
    pub source: CertificateSource,
    /// Start of its validity; present only if there is a valid certificate from `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub not_before: Option<Timestamp>,
    /// Expiry time; present only if there is a valid certificate from `source`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub not_after: Option<Timestamp>,
    /// Planned time of renewal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub renew_at: Option<Timestamp>,
    /// Why there is no certificate, or why its renewal fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<CertificateProblem>,
}

/// Where a host's certificate comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum CertificateSource {
    /// An ACME server.
    Acme,
    /// The cluster's web CA.
    Internal,
    /// A `certkey` object.
    Certkey,
}

/// Why a certificate cannot be obtained or used.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateProblem {
    /// Machine-readable cause.
    pub code: CertificateProblemCode,
    /// Description of the cause.
    pub message: String,
    /// Time of the next attempt, if it is delayed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub next_try: Option<Timestamp>,
}

/// The cause of a [`CertificateProblem`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum CertificateProblemCode {
    /// The host name does not resolve, so nothing is ordered.
    NoAddress,
    /// The CA rejected the order or could not validate the name.
    Refused,
    /// An order would exceed a rate limit of the CA.
    RateLimited,
    /// The CA is unreachable, busy or slow.
    Unavailable,
    /// The certificate or its key is missing, expired or does not match.
    Unusable,
    /// Any other cause, including those that a newer version reports.
    #[serde(other)]
    Other,
}

/// What the auth servers of a host's routes answer to a visitor without credentials, and whether their
/// targets have a trusted certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct GuardCheck {
    /// The paths of the routes whose auth server admits that visitor; empty text for the whole host.
    pub open_paths: Vec<String>,
    /// By path, why a route serves nobody: its auth server is a login page, or its target is not trusted.
    #[serde(skip_serializing_if = "std::collections::BTreeMap::is_empty")]
    pub refused_paths: std::collections::BTreeMap<String, String>,
}

/// The response to a request to renew a host's certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RouteRenewal {
    /// Host name.
    pub host: String,
    /// Keyspace revision of the request.
    pub revision: u64,
}

/// The root certificate of the cluster's web CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WebRoot {
    /// The certificate, PEM.
    pub certificate: String,
    /// Expiry time.
    #[schemars(with = "String")]
    pub not_after: Timestamp,
}

/// The cluster's ACME settings. An empty text means that the setting is not used.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct AcmeSettings {
    /// URL of the CA's directory; Let's Encrypt when empty.
    pub directory: String,
    /// Contact address of the account.
    pub email: String,
    /// Certificate profile, such as `shortlived`.
    pub profile: String,
    /// PEM certificates to trust for connections to the CA, in addition to the default ones.
    pub ca: String,
    /// Key ID of the external account binding. Its key is never returned.
    pub eab_key_id: String,
}

/// A change of the ACME settings. Absent fields are kept, and an empty text resets a field.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct AcmeSettingsPatch {
    /// URL of the CA's directory.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Contact address of the account.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub email: Option<String>,
    /// Certificate profile.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile: Option<String>,
    /// PEM certificates to trust for connections to the CA.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca: Option<String>,
    /// Key ID of the external account binding; requires `eabKey` unless it is empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_key_id: Option<String>,
    /// Key of the external account binding, in base64url.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub eab_key: Option<Secret>,
}
