//! Image references, their registries, and the messages that nodes exchange to share images.

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use crate::{Kind, ObjectKey};

/// Group of the `httpauth` objects that hold the credentials of registries.
pub const REGISTRIES_GROUP: &str = "registries";

/// Default registry for references without a host.
const DOCKER_HUB: &str = "docker.io";

/// Tag prefix for copied images, which the engine cannot address by digest.
const COPY_TAG_PREFIX: &str = "sha256-";

/// Returns the registry of a reference as `HOST[:PORT]`. All Docker Hub aliases map to `docker.io`.
pub fn registry_of(image: &str) -> &str {
    split_host(image).0
}

/// Splits a reference into its registry and the rest.
fn split_host(image: &str) -> (&str, &str) {
    match image.split_once('/') {
        Some((host, rest)) if host == "localhost" || host.contains(['.', ':']) => {
            (registry_name(host), rest)
        }
        _ => (DOCKER_HUB, image),
    }
}

/// Normalizes Docker Hub's aliases to one name.
fn registry_name(host: &str) -> &str {
    match host {
        "index.docker.io" | "registry-1.docker.io" | "registry.hub.docker.com" => DOCKER_HUB,
        host => host,
    }
}

/// Returns the keys of the logins that could apply to an image, that of the longest path first.
pub fn registry_logins(image: &str) -> Vec<ObjectKey> {
    let name = full_image_name(image);
    let ends = name.rfind(':').into_iter().chain(name.rmatch_indices('/').map(|(at, _)| at));
    ends.filter(|end| *end <= 63).filter_map(|end| registry_login(&name[..end])).collect()
}

/// Returns the key of the object that holds the credentials for `HOST[:PORT][/PATH]`, or `None`
/// if that does not make a valid object name (such as an IPv6 literal).
pub fn registry_login(scope: &str) -> Option<ObjectKey> {
    let (host, path) = scope.split_at(scope.find('/').unwrap_or(scope.len()));
    // Host names contain no underscores, and no reference has two dots in a row, so this is reversible.
    let name =
        (registry_name(host).replace(':', "_") + &path.replace('/', "..")).to_ascii_lowercase();
    let inner = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    let edge = |c: char| c.is_ascii_alphanumeric();
    let is_name = name.len() <= 63
        && !scope.contains("..")
        && !scope.contains("//")
        && name.chars().all(inner)
        && name.starts_with(edge)
        && name.ends_with(edge);
    is_name.then(|| ObjectKey::new(Kind::Httpauth, REGISTRIES_GROUP, name))
}

/// Returns the registry, as written in references, for the name of a credentials object.
pub fn registry_of_login(name: &str) -> String {
    let (host, path) = name.split_at(name.find("..").unwrap_or(name.len()));
    host.replace('_', ":") + &path.replace("..", "/")
}

/// Returns the fully qualified reference without its digest, such as `docker.io/library/web:dev`.
/// Equivalent references give the same result.
pub fn full_image_name(image: &str) -> String {
    let image = image.split_once('@').map_or(image, |(name, _)| name);
    let (host, path) = split_host(image);
    let library = if host == DOCKER_HUB && !path.contains('/') { "library/" } else { "" };
    let has_tag = path.rsplit('/').next().is_some_and(|last| last.contains(':'));
    let tag = if has_tag { "" } else { ":latest" };
    format!("{host}/{library}{path}{tag}")
}

/// Returns the tag for a copy of `repository:tag@sha256:...` received from another node. Engines
/// record digests only for images they pulled themselves.
pub fn copy_name(image: &str) -> Option<String> {
    let (name, digest) = image.split_once('@')?;
    let digest = digest.strip_prefix("sha256:")?;
    let repository = match name.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => repository,
        _ => name,
    };
    Some(format!("{repository}:{COPY_TAG_PREFIX}{digest}"))
}

/// Returns the digest encoded in a name made by [`copy_name`].
pub fn copied_digest(reference: &str) -> Option<String> {
    let (_, tag) = reference.rsplit_once(':')?;
    let digest = tag.strip_prefix(COPY_TAG_PREFIX)?;
    let is_digest = digest.len() == 64 && digest.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then(|| format!("sha256:{digest}"))
}

/// Maps an architecture to the name used in image platforms.
pub fn platform_arch(arch: &str) -> &str {
    match arch {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" | "armv8" => "arm64",
        "armv7l" | "armv6l" | "armhf" => "arm",
        "i386" | "i686" => "386",
        other => other,
    }
}

/// A query for the images that another node has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageQuery {
    /// Reference, `web:dev` or `web:dev@sha256:...`; all images when empty.
    pub image: String,
    /// Group of the object that needs the image.
    pub group: String,
    /// Name of that object.
    pub name: String,
    /// Without `image`: the references that matter, so that the node need not list all its images.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub among: Vec<String>,
}

/// An image that a node has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageOffer {
    /// Id on the engine of the node.
    pub id: String,
    /// Cluster-wide identity: the image's id on the engine it originally came from.
    pub digest: String,
    /// Its tags.
    pub references: Vec<String>,
    /// Digests of the uncompressed layers, base layer first. Set only when a specific image was
    /// requested.
    pub layers: Vec<String>,
    /// Size in bytes.
    pub size: u64,
    /// Architecture in Docker's notation, such as `amd64`. Empty if unknown.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub arch: String,
    /// Build time.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created: Option<Timestamp>,
    /// Number of the requesting object's replicas that run this image on the node.
    pub replicas: u32,
    /// Whether the node's image cleanup may remove it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub removable: bool,
    /// Whether its engine knows it from no registry.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub local: bool,
}

/// A request to download an image from another node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ImageRequest {
    /// Image id on the sending node's engine.
    pub id: String,
    /// Number of base layers to skip because the requester already has them.
    pub without: u32,
    /// Further entries of the archive to skip, by path.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub blobs: Vec<String>,
}
