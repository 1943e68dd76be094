//! Issued certificates, revocation, and rotation of the cluster's certificate authorities (CAs).

use std::net::IpAddr;

use jiff::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Secret;

/// An issued certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateInfo {
    /// Serial number, lower-case hex.
    pub serial: String,
    /// Name of the node, user or token it is for.
    pub name: String,
    /// Role: `admin`, `operator`, `viewer`, `node`, `join`.
    pub role: String,
    /// Id of the node it is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// For a local admin certificate: id of the node that issued it and renews it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub local: Option<u64>,
    /// When it was issued.
    #[schemars(with = "String")]
    pub issued: Timestamp,
    /// Expiry time.
    #[schemars(with = "String")]
    pub not_after: Timestamp,
    /// Whole days until expiry; negative once expired.
    pub days_left: i64,
    /// Whether the issuing CA is no longer trusted, so that the certificate is rejected.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub authority_ended: bool,
    /// When it was revoked, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub revoked: Option<Timestamp>,
    /// Reason for the revocation, and the user who revoked it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// Issued certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateList {
    /// The certificates, sorted by name and expiry.
    pub items: Vec<CertificateInfo>,
}

/// A request to revoke certificates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RevokeRequest {
    /// Human-readable reason.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
}

/// The result of a revocation.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RevokeResponse {
    /// The newly revoked certificates; empty if all were revoked already.
    pub revoked: Vec<CertificateInfo>,
    /// The certificate that the request came with, if it was left valid because the request did not
    /// name its serial number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kept: Option<CertificateInfo>,
}

/// A node's request for a certificate for its key.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CertificateRequest {
    /// Signing request, PEM.
    pub request: String,
    /// The node's DNS names.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub domains: Vec<String>,
    /// The node's IP addresses.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ips: Vec<IpAddr>,
}

/// The response to a [`CertificateRequest`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateAnswer {
    /// The certificate, PEM.
    pub certificate: String,
    /// The CAs to trust, PEM, with the issuer first.
    pub authorities: String,
}

/// A request to issue a key and certificate for a user.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UserCreate {
    /// Name: letters, digits, `.`, `_` and `-`.
    pub name: String,
    /// Role: `admin`, `operator` or `viewer`.
    pub role: String,
    /// Lifetime of the certificate in seconds. Defaults to `certificates.user` in the
    /// configuration.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_seconds: Option<u64>,
}

/// A user's new key and certificate. The key is returned only this once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UserCreated {
    /// Metadata of the certificate.
    #[serde(flatten)]
    pub certificate: CertificateInfo,
    /// Key, certificate and trusted CAs, PEM, as needed for a context.
    pub bundle: Secret,
}

/// A step of a CA rotation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RotateAction {
    /// Create a new CA, trusted alongside the old one.
    Begin,
    /// Start signing with the new CA.
    Switch,
    /// Stop trusting the old CA.
    Finish,
    /// Discard the new CA. Possible only before the switch.
    Cancel,
    /// Replace the web CA, and the keys of ACME accounts and of the certificates of routes. Possible
    /// only while no rotation is in progress.
    Routes,
}

/// A request to perform a [`RotateAction`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RotateRequest {
    /// The step.
    pub action: RotateAction,
    /// Proceed even if nodes that are down trust only the old CA, or if they or users still hold
    /// its certificates.
    #[serde(default)]
    pub force: bool,
}

/// State of a CA rotation.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RotationState {
    /// There is one CA.
    #[default]
    Stable,
    /// The old CA signs; both are trusted.
    Begun,
    /// The new CA signs; both are trusted.
    Switched,
}

/// A certificate authority of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityInfo {
    /// SHA-256 of its certificate, hex.
    pub fingerprint: String,
    /// Whether it signs new certificates.
    pub signs: bool,
    /// Expiry time. Not recorded for a CA that only verifies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub not_after: Option<Timestamp>,
}

/// A member's progress in a CA rotation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TrustInfo {
    /// Id of the member.
    pub node: u64,
    /// Its name.
    pub name: String,
    /// Whether the member is ready.
    pub ready: bool,
    /// Whether it trusts exactly the current CAs.
    pub current: bool,
    /// Whether the certificate it presents was issued by the signing CA.
    pub renewed: bool,
}

/// The cluster's CAs and the members that trust them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AuthoritiesInfo {
    /// State of the rotation.
    pub state: RotationState,
    /// The trusted CAs.
    pub authorities: Vec<AuthorityInfo>,
    /// Every member, in order of id.
    pub nodes: Vec<TrustInfo>,
    /// Users with certificates that were not issued by the signing CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_users: Vec<String>,
    /// Names of removed nodes whose machines have the key of the signing CA.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exposed_to: Vec<String>,
}
