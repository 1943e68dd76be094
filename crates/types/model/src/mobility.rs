//! The rule for what pins a replica to a node: a mount does if its content may exist only there.
//!
//! Definitions, Compose files, stacks and `docker run` all become a [`ContainersSpec`], so they
//! share this rule. What a definition cannot tell, such as the scope of a volume driver, the node
//! finds out when it first mounts the volume, and records as [`VolumeFacts`].

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{
    node_volumes::{is_directory, is_on_one_node},
    spec::{ContainersSpec, Volume, VolumeType},
};

/// The container label that adds to [`ContainersSpec::movable`]: paths, separated by commas. The
/// engine does not get it, so changing it restarts nothing.
pub const MOVABLE_LABEL: &str = "io.smr.movable";

/// Host paths that every node has, and in which no application keeps data.
#[rustfmt::skip]
const SYSTEM_PATHS: [&str; 20] = [
    "/dev", "/dev/fuse", "/dev/kmsg", "/dev/log", "/dev/net/tun", "/dev/null", "/dev/random",
    "/dev/urandom", "/etc/localtime", "/etc/timezone", "/lib/modules", "/proc",
    "/run/containerd/containerd.sock", "/run/dbus", "/run/dbus/system_bus_socket",
    "/run/docker.sock", "/run/podman/podman.sock", "/run/smr/docker.sock",
    "/run/systemd/journal/socket", "/run/udev",
];

/// Host paths that describe the node when they are read, but may hold data when they are written.
#[rustfmt::skip]
const READ_ONLY_SYSTEM_PATHS: [&str; 17] = [
    "/", "/dev/disk", "/etc/group", "/etc/hostname", "/etc/hosts", "/etc/machine-id",
    "/etc/os-release", "/etc/passwd", "/etc/resolv.conf", "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt", "/run", "/run/log/journal", "/var/lib/docker",
    "/var/lib/docker/containers", "/var/log", "/var/log/journal",
];

/// What a mount means for a move of its replica. Later variants restrict it more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mobility {
    /// The mount holds no data of the replica.
    NoData,
    /// The replica may move and leave the data behind.
    Movable,
    /// The replica may move to a node that reaches the same data.
    Shared,
    /// The replica runs on the node that has the data, or waits.
    Pinned,
}

/// Where the content of a volume is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeScope {
    /// On the node.
    Local,
    /// In a host directory, or with a driver whose scope is `local`. Only the user knows whether
    /// other nodes reach it.
    Delegated,
    /// On a file server, or with a driver whose scope is `global`.
    Shared,
}

impl VolumeScope {
    /// Classifies a volume. `is_global` is false if the driver's scope is not known.
    pub fn classify(driver: &str, options: &BTreeMap<String, String>, is_global: bool) -> Self {
        let names_this_host = |text: &String| {
            let mut words = text.split([',', '=', '/', ':']);
            words.any(|word| matches!(word, "localhost" | "127.0.0.1"))
        };
        match (driver, is_on_one_node(driver, options)) {
            _ if is_global => Self::Shared,
            ("" | "local", false) if !options.values().any(names_this_host) => Self::Shared,
            (_, true) if !is_directory(options) => Self::Local,
            _ => Self::Delegated,
        }
    }
}

/// What a node has found out about a volume that a replica uses. Older versions record nothing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct VolumeFacts {
    /// The version of the rule at the volume's first use. Under version 0, shared storage and all
    /// volumes of the image pin their replica, and users may rely on that.
    pub rule: u32,
    /// Where its content is; `None` until its node has looked.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<VolumeScope>,
    /// For a movable host path: whether files have been seen in it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub has_files: Option<bool>,
    /// Whether the definition comes from a Compose file. Older versions marked all its volume
    /// drivers and many host paths as `movable`, which is therefore not the user's word.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_converted: bool,
    /// Whether `smr` was stopped on the node while the replica wrote to this shared volume. Nothing
    /// would stop that container, so no other may start.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_held: bool,
    /// Whether a restore has yet to fill it. Until then, nothing starts on it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_incoming: bool,
    /// Whether the image may always have declared a volume above or below it. Otherwise the replica has
    /// run without one, and an image that brings one has moved its data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_nested: bool,
    /// Whether it was empty when it took the place of a volume with the replica's data.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_empty_start: bool,
}

impl VolumeFacts {
    /// The facts of a volume that is about to be used for the first time.
    pub const NEW: Self = Self {
        rule: 1,
        scope: None,
        has_files: None,
        is_converted: false,
        is_held: false,
        is_incoming: false,
        may_be_nested: true,
        is_empty_start: false,
    };

    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A mount of a container.
#[derive(Debug, Clone, Copy)]
pub enum DataMount<'a> {
    /// A mount of the definition.
    Declared(&'a Volume),
    /// An anonymous volume or a `VOLUME` of the image, at this path.
    Image(&'a str),
}

impl<'a> DataMount<'a> {
    /// Returns its path in the container.
    pub fn path(self) -> &'a str {
        match self {
            Self::Declared(volume) => &volume.mount_point,
            Self::Image(path) => path,
        }
    }
}

impl ContainersSpec {
    /// Returns the container paths that the user has declared movable, in either way.
    pub fn movable_paths(&self) -> impl Iterator<Item = &str> {
        let label = self.labels.get(MOVABLE_LABEL).map_or("", String::as_str);
        self.movable.iter().map(String::as_str).chain(paths_in_label(label))
    }

    /// Returns whether the user has declared the mount at this container path movable.
    pub fn is_movable_path(&self, path: &str) -> bool {
        self.movable_paths().any(|it| is_same_path(it, path))
    }

    /// Decides what a mount of this container, or of its init container, means for a move.
    pub fn mobility(&self, mount: DataMount<'_>, facts: VolumeFacts) -> Mobility {
        let is_current = facts.rule >= VolumeFacts::NEW.rule;
        let (has_data, is_bind, is_marked) = match mount {
            DataMount::Declared(volume) => {
                (volume.may_hold_data(), volume.kind == VolumeType::Bind, volume.movable)
            }
            DataMount::Image(path) => {
                let is_asked =
                    self.engine.anonymous_volumes.iter().any(|it| is_same_path(it, path));
                (is_asked || !is_current || !is_scratch_path(path), false, false)
            }
        };
        let is_listed = self.is_movable_path(mount.path());
        let is_shared = facts.scope == Some(VolumeScope::Shared);
        let may_be_shared = is_bind || facts.scope == Some(VolumeScope::Delegated);
        let is_marked =
            if facts.is_converted { is_shared || (is_marked && !may_be_shared) } else { is_marked };
        if !has_data {
            Mobility::NoData
        } else if facts.is_held || facts.is_incoming {
            Mobility::Pinned
        } else if (is_shared && is_current) || (is_listed && (is_shared || may_be_shared)) {
            Mobility::Shared
        } else if is_listed || is_marked {
            Mobility::Movable
        } else {
            Mobility::Pinned
        }
    }

    /// Returns whether a mount pins its replica, as far as the definition tells.
    pub fn is_pinned_by(&self, volume: &Volume) -> bool {
        self.mobility(DataMount::Declared(volume), VolumeFacts::NEW) == Mobility::Pinned
    }
}

impl Volume {
    /// Returns whether the replica writes to the mount or depends on what its host has there.
    pub fn may_hold_data(&self) -> bool {
        match self.kind {
            VolumeType::Bind => !is_system_path(&self.host_path, self.read_only),
            VolumeType::Volume => !self.read_only,
            VolumeType::Tmpfs | VolumeType::Files => false,
        }
    }
}

/// Returns the paths in a value of [`MOVABLE_LABEL`].
pub fn paths_in_label(value: &str) -> impl Iterator<Item = &str> {
    value.split(',').map(str::trim).filter(|path| !path.is_empty())
}

/// Returns whether a host path belongs to the operating system. Disks are mounted below `/run`, and
/// data is kept below `/var/log` and `/var/lib/docker`, so those never match by prefix.
pub fn is_system_path(path: &str, is_read_only: bool) -> bool {
    let path = path.strip_prefix("/var").filter(|it| is_below(it, "/run")).unwrap_or(path);
    let is_one_of = |paths: &[&str]| paths.iter().any(|it| is_same_path(it, path));
    path.starts_with('/')
        && (is_one_of(&SYSTEM_PATHS)
            || (is_read_only && is_one_of(&READ_ONLY_SYSTEM_PATHS))
            || ["/sys", "/proc/sys", "/usr/share/zoneinfo"].iter().any(|it| is_below(path, it)))
}

/// Returns whether an image that declares a volume at this path keeps only temporary files there.
fn is_scratch_path(path: &str) -> bool {
    ["/tmp", "/var/tmp", "/run", "/var/run"].iter().any(|it| is_same_path(it, path))
        || is_below(path, "/var/cache")
}

fn components(path: &str) -> impl Iterator<Item = &str> {
    path.split('/').filter(|it| !matches!(*it, "" | "."))
}

/// Returns whether two paths differ at most in redundant slashes and dots.
pub fn is_same_path(one: &str, other: &str) -> bool {
    components(one).eq(components(other))
}

fn is_below(path: &str, directory: &str) -> bool {
    let mut rest = components(path);
    components(directory).all(|it| rest.next() == Some(it)) && rest.all(|it| it != "..")
}
