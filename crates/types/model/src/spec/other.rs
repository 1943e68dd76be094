//! Networks, volumes, Git sources and credentials.

use std::{collections::BTreeMap, fmt};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{key::DEFAULT_PREFIX, quantity::GoDuration};

/// A network of the container engine. Its engine name is the object's name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct NetworkSpec {
    /// Network driver, `bridge` when empty; `overlay` for an isolated network that spans nodes.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub driver: String,
    /// Address range in CIDR form; the engine chooses when empty. With driver `overlay` it must be
    /// part of `overlay.cidr`, and each node gets a subnet of it.
    #[serde(rename = "ipv4AddressPool", skip_serializing_if = "String::is_empty")]
    pub ipv4_address_pool: String,
    /// Driver options.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub options: BTreeMap<String, String>,
    /// Blocks traffic from leaving the network.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub internal: bool,
}

/// Driver name of isolated networks that span nodes.
pub const OVERLAY: &str = "overlay";

/// Bridge option that sets the MTU in bytes.
pub const MTU_OPTION: &str = "com.docker.network.driver.mtu";

impl NetworkSpec {
    /// Returns whether this is an isolated network that spans nodes.
    pub fn is_overlay(&self) -> bool {
        self.driver == OVERLAY
    }

    /// Returns the MTU in bytes, if the definition sets one.
    pub fn mtu(&self) -> Option<u16> {
        self.options.get(MTU_OPTION)?.parse().ok()
    }
}

/// A volume of the container engine. Its engine name is `<group>-<name>`, unless `engineName` is
/// set.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct VolumeSpec {
    /// Name of the volume in the engine. An existing volume of that name is reused with its data.
    #[serde(rename = "engineName", skip_serializing_if = "String::is_empty")]
    pub engine_name: String,
    /// Volume driver, `local` when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub driver: String,
    /// Driver options.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub driver_opts: BTreeMap<String, String>,
}

impl VolumeSpec {
    /// Returns the name of this object's volume in the engine.
    pub fn name_on_engine(&self, group: &str, name: &str) -> String {
        if self.engine_name.is_empty() {
            format!("{group}-{name}")
        } else {
            self.engine_name.clone()
        }
    }
}

/// A reference to a `certkey` or `httpauth` object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CredentialRef {
    /// Prefix and version of the object.
    #[serde(default = "default_prefix", skip_serializing_if = "is_default_prefix")]
    pub prefix: String,
    /// Group of the object.
    pub group: String,
    /// Name of the object.
    pub name: String,
}

fn default_prefix() -> String {
    DEFAULT_PREFIX.to_owned()
}

fn is_default_prefix(prefix: &String) -> bool {
    prefix == DEFAULT_PREFIX
}

/// A Git repository whose pack is applied and kept in sync.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitopsSpec {
    /// URL of a repository (`https://`, `ssh://` or `git@host:path`) or of a pack (`oci://`).
    #[serde(rename = "repoURL")]
    pub repo_url: String,
    /// Branch, tag or commit; for a pack, its version or digest.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub revision: String,
    /// Directory of the pack inside the repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub directory_path: String,
    /// Variables of the pack, as `--set` takes them: `KEY=VALUE`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub set: Vec<String>,
    /// How often the repository is polled; 360 s when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pooling_interval: Option<GoDuration>,
    /// Applies changes automatically.
    #[serde(default)]
    pub automatic_sync: bool,
    /// Key for SSH access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cert_key_ref: Option<CredentialRef>,
    /// User name and password for HTTPS access to the repository or registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http_auth_ref: Option<CredentialRef>,
    /// Public key of the SSH server, as in `known_hosts`. When empty, the first key seen is
    /// trusted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub host_key: String,
    /// Public SSH keys. Commits must be signed by one of them; any commit is accepted when empty.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub signed_by: Vec<String>,
    /// `certkey` whose `privateKey` is the age key that decrypts SOPS files.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub age_key_ref: Option<CredentialRef>,
    /// Connects to the registry of a pack without TLS. Credentials are then sent unencrypted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub plain_http: bool,
}

/// Keys and certificates, base64 by convention.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CertkeySpec {
    /// Certificate.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub certificate: String,
    /// Public key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub public_key: String,
    /// Private key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub private_key: String,
    /// Password of the private key.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub private_key_password: String,
    /// Key store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_store: String,
    /// Password of the key store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub key_store_password: String,
    /// Certificate store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_store: String,
    /// Password of the certificate store.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cert_store_password: String,
}

/// User name and password for HTTP basic authentication.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct HttpauthSpec {
    /// User name.
    pub username: String,
    /// Password.
    pub password: String,
    /// Further users of routes, as the lines of an htpasswd file: `NAME:HASH`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub htpasswd: String,
}

impl fmt::Debug for CertkeySpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CertkeySpec([redacted])")
    }
}

impl fmt::Debug for HttpauthSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("HttpauthSpec([redacted])")
    }
}
