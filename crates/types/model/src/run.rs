//! The rendered, engine-neutral specification of one container.

use std::{borrow::Cow, collections::BTreeMap, fmt, time::Duration};

use serde::{Deserialize, Serialize};

use crate::{
    LargeFile,
    quantity::{Bytes, Cpus},
    spec::{EngineOptions, Hook, VolumesFrom},
};

/// Everything that determines how a container is created. Containers with equal specs are
/// interchangeable; the digest of the canonical form is the container's spec hash.
///
/// Environment and files may contain secrets, so `Debug` is not derived.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineSpec {
    /// Container name, also its host name.
    pub name: String,
    /// Image reference with tag or digest.
    pub image: String,
    /// Environment as `KEY=VALUE`.
    pub env: Vec<String>,
    /// Overrides the image's entrypoint unless empty. A single empty string clears it.
    pub entrypoint: Vec<String>,
    /// Overrides the image's command unless empty. A single empty string clears it.
    pub command: Vec<String>,
    /// Working directory; the image's when empty.
    pub working_dir: String,
    /// User; the image's when empty.
    pub user: String,
    /// Supplementary groups.
    pub groups: Vec<String>,
    /// User-defined labels. The engine driver adds the ownership labels.
    pub labels: BTreeMap<String, String>,
    /// Exposed and published ports.
    pub ports: Vec<PortBinding>,
    /// Mounts.
    pub mounts: Vec<Mount>,
    /// Objects whose volumes the node adds to `mounts`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes_from: Vec<VolumesFrom>,
    /// Files placed between creation and start.
    pub files: Vec<ContainerFile>,
    /// Paths of the `files` that the container cannot change. Not part of the spec hash, so a
    /// container that has writable copies is not replaced for that.
    #[serde(skip)]
    pub read_only_paths: Vec<String>,
    /// Commands that the node runs after each start.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub post_start: Vec<Hook>,
    /// Commands that the node runs before it stops the container.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub pre_stop: Vec<Hook>,
    /// Network mode: empty (engine default), `bridge`, `host`, `none` or a network's name.
    pub network_mode: String,
    /// Additional networks, connected before the container starts.
    pub networks: Vec<NetworkAttachment>,
    /// Network that provides the default route, if the engine supports choosing one; the engine
    /// decides when empty. Set by the node, not by definitions.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub gateway: String,
    /// By external network, the names for which the engine must not answer with a container there.
    /// Set by the node, not by definitions.
    #[serde(skip)]
    pub hidden_names: BTreeMap<String, std::collections::BTreeSet<String>>,
    /// DNS servers.
    pub dns: Vec<String>,
    /// DNS search domains; the host's when empty. Added by the node.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub dns_search: Vec<String>,
    /// Additional host names, `name:address`.
    pub extra_hosts: Vec<String>,
    /// Capabilities to add.
    pub capabilities: Vec<String>,
    /// Whether the container is privileged.
    pub privileged: bool,
    /// CPU limit.
    pub cpus: Option<Cpus>,
    /// Memory limit.
    pub memory: Option<Bytes>,
    /// Memory reservation.
    pub memory_reservation: Option<Bytes>,
    /// Stop signal; the image's when empty.
    pub stop_signal: String,
    /// Grace period for stopping. Not part of the spec hash.
    #[serde(skip)]
    pub stop_timeout: Option<Duration>,
    /// Health check of the engine.
    pub healthcheck: Option<HealthCommand>,
    /// Kernel parameters.
    pub sysctls: BTreeMap<String, String>,
    /// Process limits.
    pub ulimits: Vec<Ulimit>,
    /// Devices.
    pub devices: Vec<Device>,
    /// Read-only root file system.
    pub read_only: bool,
    /// In-memory file systems, path to options.
    pub tmpfs: BTreeMap<String, String>,
    /// Whether to run a minimal init as PID 1.
    pub init: bool,
    /// Log driver.
    pub logging: Option<LogConfig>,
    /// Read-only directories that contain exactly the given files.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub directories: Vec<FileDirectory>,
    /// Read-only files that must never reach a disk.
    #[serde(skip_serializing_if = "Vec::is_empty", skip_deserializing)]
    pub secrets: Vec<SecretFile>,
    /// Paths of the `files` that hold secrets, which are kept in memory where that is possible. Not
    /// part of the spec hash, so a container that has them on disk is not replaced for that.
    #[serde(skip)]
    pub secret_paths: Vec<String>,
    /// Initial volume contents, copied into the volume mounted at the target if it is empty and
    /// used for the first time. Not part of the spec hash.
    #[serde(skip)]
    pub seeds: Vec<FileDirectory>,
    /// Paths of the `files` whose changes pass to the next container. Not part of the spec hash.
    #[serde(skip)]
    pub lasting_paths: Vec<String>,
    /// Host paths that entries of `files` and `directories` were copied from, by container path.
    /// The original is mounted instead of the copy as long as it exists. Set only by the node that
    /// the definition was applied at.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub originals: BTreeMap<String, HostOriginal>,
    /// Options passed through to the engine.
    #[serde(flatten)]
    pub options: EngineOptions,
}

impl fmt::Debug for EngineSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("EngineSpec")
            .field("name", &self.name)
            .field("image", &self.image)
            .finish_non_exhaustive()
    }
}

/// Transport protocol of a port.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(rename_all = "lowercase")]
pub enum Protocol {
    /// TCP.
    #[default]
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    /// Returns `tcp`, `udp` or `sctp`.
    pub fn as_str(self) -> &'static str {
        match self {
            Protocol::Tcp => "tcp",
            Protocol::Udp => "udp",
            Protocol::Sctp => "sctp",
        }
    }
}

/// A single container port, after ranges have been expanded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortBinding {
    /// Port in the container.
    pub container: u16,
    /// Protocol.
    pub protocol: Protocol,
    /// Published host port; `Some(0)` lets the engine choose.
    pub host: Option<u16>,
    /// Host address to bind to; empty for all.
    pub host_ip: String,
    /// The first and last host port that the engine may choose; any when absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_range: Option<(u16, u16)>,
}

/// The kind of a mount.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum MountKind {
    /// A path of the host.
    #[default]
    Bind,
    /// A named volume.
    Volume,
    /// An in-memory file system.
    Tmpfs,
}

/// A mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Mount {
    /// Kind.
    pub kind: MountKind,
    /// Host path or engine volume name; empty for tmpfs.
    pub source: String,
    /// Absolute path in the container.
    pub target: String,
    /// No write access.
    pub read_only: bool,
    /// Whether the source was used before, in which case it must not be recreated if missing. Set
    /// by the node, not by definitions.
    #[serde(rename = "is_known", skip_serializing_if = "std::ops::Not::not")]
    pub must_exist: bool,
    /// With `must_exist`: whether the source is on shared storage, so that another node may have it
    /// if this one does not. Set by the node.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_share: bool,
    /// SELinux relabeling option, `z` or `Z`; none when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub selinux: String,
    /// Whether a new volume stays empty instead of getting the image's files.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_copy: bool,
    /// Whether a missing host path is an error even on first use.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub no_create: bool,
    /// Mount propagation of a host path; the engine's default when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub propagation: String,
    /// Treatment of the mounts below a host path: `disabled`, `writable`, `readonly` or empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub recursive: String,
    /// The directory of a volume to mount; the whole volume when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subdirectory: String,
    /// Set if the cluster's socket replaces the Docker socket at `source`. It is not in the digest,
    /// which has the labels that it was rendered from.
    #[serde(skip)]
    pub cluster_socket: Option<crate::SocketAccess>,
}

/// A file placed into the container between creation and start.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerFile {
    /// Absolute path in the container.
    pub path: String,
    /// Content; may be secret.
    pub content: String,
    /// Owner's user id.
    pub uid: u32,
    /// Owner's group id.
    pub gid: u32,
    /// Mode bits.
    pub mode: u32,
    /// Whether `content` is base64 of the file's bytes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub base64: bool,
    /// Where the content is, if it is too large for `content`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub large: Option<LargeFile>,
}

impl ContainerFile {
    /// Returns this file with another content.
    #[must_use]
    pub fn with_bytes(&self, bytes: &[u8]) -> Self {
        use base64::{Engine, engine::general_purpose::STANDARD};
        let (content, path) = (STANDARD.encode(bytes), self.path.clone());
        Self { content, base64: true, path, large: None, ..*self }
    }

    /// Returns the file's bytes; empty if it is `large`, or if the content is invalid base64.
    pub fn bytes(&self) -> Cow<'_, [u8]> {
        use base64::{Engine, engine::general_purpose::STANDARD};
        if self.base64 {
            Cow::Owned(STANDARD.decode(&self.content).unwrap_or_default())
        } else {
            Cow::Borrowed(self.content.as_bytes())
        }
    }
}

/// A secret that is mounted as a file.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct SecretFile {
    /// The file.
    pub file: ContainerFile,
    /// Whether new content is written into the running container. The content is then not part of
    /// the spec hash.
    pub is_rewritten: bool,
    /// The signal that follows a rewrite; none when empty. Not part of the spec hash.
    pub signal: String,
    /// Whether it is one of [`EngineSpec::secret_paths`], which a container may have on disk instead.
    pub may_be_copied: bool,
}

impl Serialize for SecretFile {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let ContainerFile { path, uid, gid, mode, .. } = &self.file;
        let content = (!self.is_rewritten).then_some((&self.file.content, self.file.base64));
        (path, uid, gid, mode, content).serialize(serializer)
    }
}

/// A host file or directory that is mounted in place of its copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostOriginal {
    /// Absolute path on the host.
    pub path: String,
    /// No write access.
    pub read_only: bool,
    /// SELinux relabeling option, `z` or `Z`; none when empty.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub selinux: String,
}

impl EngineSpec {
    /// The label with a container's `hidden_names`, separated by commas. An engine lists no links.
    pub const HIDDEN_NAMES_LABEL: &str = "smr.hidden-names";

    /// Returns this spec with the files at [`secret_paths`](Self::secret_paths) moved to `secrets`.
    #[must_use]
    pub fn with_secrets_in_memory(&self) -> Self {
        let mut spec = self.clone();
        let moved = spec.files.extract_if(.., |file| self.secret_paths.contains(&file.path));
        let secret = |file| SecretFile { file, may_be_copied: true, ..SecretFile::default() };
        spec.secrets.extend(moved.map(secret));
        spec
    }

    /// Returns this spec with the originals mounted in place of their copies. The mounts are marked
    /// as required: otherwise the engine would create an empty directory for a missing file, hiding
    /// the copy.
    #[must_use]
    pub fn with_originals_mounted(&self) -> Self {
        let mut spec = self.clone();
        let originals = std::mem::take(&mut spec.originals);
        for (target, original) in &originals {
            spec.files.retain(|file| file.path != *target);
            spec.directories.retain(|directory| directory.target != *target);
            // A directory's private files are listed separately, but the directory's mount already
            // covers them.
            let is_in_mounted = originals.iter().any(|(above, directory)| {
                let inner = target.strip_prefix(above.as_str()).filter(|it| it.starts_with('/'));
                inner.is_some_and(|inner| original.path == format!("{}{inner}", directory.path))
            });
            if is_in_mounted {
                continue;
            }
            spec.mounts.push(Mount {
                kind: MountKind::Bind,
                source: original.path.clone(),
                target: target.clone(),
                read_only: original.read_only,
                must_exist: true,
                selinux: original.selinux.clone(),
                ..Mount::default()
            });
        }
        spec
    }
}

/// A directory of the container and the files in it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileDirectory {
    /// Absolute path in the container.
    pub target: String,
    /// Files, with paths relative to it.
    pub files: Vec<ContainerFile>,
    /// For a seed: whether later changes are synced to the volume, except for files that the
    /// container has modified.
    #[serde(skip)]
    pub is_synced: bool,
    /// For a seed: the user and group of the volume's directories, unless they are root's.
    #[serde(skip)]
    pub owner: Option<(u32, u32)>,
    /// For a seed: the owner if both the container's user and the image's directory are root's.
    #[serde(skip)]
    pub default_owner: Option<(u32, u32)>,
}

impl fmt::Debug for ContainerFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ContainerFile({}, {} bytes)", self.path, self.content.len())
    }
}

/// Membership in a user-defined network.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkAttachment {
    /// Engine name of the network.
    pub network: String,
    /// DNS aliases of the container on this network.
    pub aliases: Vec<String>,
}

/// Health check of the engine.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthCommand {
    /// Command, run without a shell. When empty, the other fields change the image's check;
    /// without any, that check is disabled.
    pub command: Vec<String>,
    /// Time between checks.
    pub interval: Option<Duration>,
    /// How long one check may take.
    pub timeout: Option<Duration>,
    /// Grace period after the start.
    pub start_period: Option<Duration>,
    /// Time between checks during the start period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub start_interval: Option<Duration>,
    /// Failures before unhealthy.
    pub retries: Option<u32>,
}

/// A process limit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// Name, for example `nofile`.
    pub name: String,
    /// Soft limit; -1 is unlimited.
    pub soft: i64,
    /// Hard limit; -1 is unlimited.
    pub hard: i64,
}

/// A device.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Path on the host.
    pub host: String,
    /// Path in the container.
    pub container: String,
    /// Access, any of `rwm`.
    pub permissions: String,
}

/// Log driver and its options.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogConfig {
    /// Driver.
    pub driver: String,
    /// Options.
    pub options: BTreeMap<String, String>,
}

/// Credentials for one registry.
#[derive(Clone, PartialEq, Eq)]
pub struct RegistryAuth {
    /// User name.
    pub username: String,
    /// Password or token.
    pub password: String,
}

impl fmt::Debug for RegistryAuth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "RegistryAuth({}, [redacted])", self.username)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn originals_are_mounted_in_place_of_their_copies() {
        let original =
            |path: &str| HostOriginal { path: path.to_owned(), ..HostOriginal::default() };
        let file = |path: &str| ContainerFile { path: path.to_owned(), ..ContainerFile::default() };
        let spec = EngineSpec {
            files: ["/certs/own.key", "/certs/other.key", "/etc/app.conf", "/etc/stays"]
                .map(file)
                .to_vec(),
            directories: vec![FileDirectory {
                target: "/certs".to_owned(),
                ..FileDirectory::default()
            }],
            originals: BTreeMap::from([
                ("/certs".to_owned(), original("/srv/certs")),
                ("/certs/own.key".to_owned(), original("/srv/certs/own.key")),
                ("/certs/other.key".to_owned(), original("/srv/other.key")),
                ("/etc/app.conf".to_owned(), original("/srv/app.conf")),
            ]),
            ..EngineSpec::default()
        };
        let mounted = spec.with_originals_mounted();
        let left: Vec<&str> = mounted.files.iter().map(|file| file.path.as_str()).collect();
        assert_eq!((left, mounted.directories.len()), (vec!["/etc/stays"], 0));
        let mounts = mounted.mounts.iter().map(|it| (it.source.as_str(), it.target.as_str()));
        assert_eq!(
            mounts.collect::<Vec<_>>(),
            [
                ("/srv/certs", "/certs"),
                ("/srv/other.key", "/certs/other.key"),
                ("/srv/app.conf", "/etc/app.conf")
            ]
        );
        assert!(
            mounted.mounts.iter().all(|it| it.must_exist),
            "an engine would make what is missing"
        );
    }
}
