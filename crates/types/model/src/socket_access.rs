//! What a container reaches through a mounted Docker socket: its node's engine, or the cluster.

use std::collections::BTreeMap;

use crate::{Definition, EngineSpec, MountKind, Spec, is_same_path, spec::VolumeType};

/// The label that selects what a mounted Docker socket leads to: one of [`SOCKET_LABEL_VALUES`].
pub const SOCKET_LABEL: &str = "io.smr.docker-socket";

/// The engine, and the roles in the cluster.
pub(crate) const SOCKET_LABEL_VALUES: [&str; 4] = ["viewer", "operator", "admin", "engine"];

/// The label that a Swarm service gets together with its mount of the socket, and that makes the
/// cluster the default. Services that older versions have stored lack it, and keep the engine.
pub const SWARM_SOCKET_LABEL: &str = "io.smr.swarm.socket";

/// Returns whether a host path is a usual place of the engine's or the cluster's socket.
pub fn is_docker_socket(host_path: &str) -> bool {
    is_in_run(host_path, "/run/docker.sock") || is_node_socket(host_path)
}

pub(crate) fn is_node_socket(host_path: &str) -> bool {
    is_in_run(host_path, "/run/smr/docker.sock")
}

fn is_in_run(host_path: &str, wanted: &str) -> bool {
    let path = host_path.strip_prefix("/var").unwrap_or(host_path);
    path.starts_with('/') && is_same_path(wanted, path)
}

/// A container's access to the cluster through its mounted socket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SocketAccess {
    /// `viewer`, `operator` or `admin`.
    pub role: &'static str,
    /// Whether the user asked for the role. If so, the container must never get the engine's
    /// socket instead, which allows more.
    pub is_requested: bool,
}

impl SocketAccess {
    /// Reads the labels of a container. Returns `None` if it gets the socket that it mounts.
    pub fn from_labels(labels: &BTreeMap<String, String>) -> Option<Self> {
        let Some(value) = labels.get(SOCKET_LABEL) else {
            let default = Self { role: "operator", is_requested: false };
            return labels.contains_key(SWARM_SOCKET_LABEL).then_some(default);
        };
        let role = SOCKET_LABEL_VALUES.into_iter().find(|it| it == value).unwrap_or("viewer");
        (role != "engine").then_some(Self { role, is_requested: true })
    }

    /// Returns the access through a mount of `host_path`. Every client of the node's own socket is
    /// an administrator, and stacks that mount it may rely on that, so only a label lowers the role.
    fn through(self, host_path: &str) -> Self {
        if self.is_requested || !is_node_socket(host_path) {
            self
        } else {
            Self { role: "admin", ..self }
        }
    }
}

impl EngineSpec {
    /// Gives each mount of the Docker socket the role that the labels select. Containers that are
    /// derived from this spec drop its labels, and must not get the engine's socket that way.
    pub fn resolve_socket_role(&mut self) {
        let access = SocketAccess::from_labels(&self.labels);
        for mount in &mut self.mounts {
            if mount.kind == MountKind::Bind && is_docker_socket(&mount.source) {
                mount.cluster_socket = access.map(|access| access.through(&mount.source));
            }
        }
    }
}

/// One use of [`SOCKET_LABEL`] in a definition.
#[derive(Debug, Clone, Copy)]
pub struct SocketLabel<'a> {
    /// The field that has the label, such as `spec.labels`.
    pub field: &'static str,
    /// The label's value.
    pub value: &'a str,
    /// Whether the container that gets the label mounts the socket.
    pub(crate) is_mounted: bool,
}

impl SocketLabel<'_> {
    /// Returns the path of the label in the definition.
    pub fn path(&self) -> String {
        crate::field_path(self.field, SOCKET_LABEL)
    }
}

impl Definition {
    /// Returns the uses of [`SOCKET_LABEL`] that reach a container.
    pub fn socket_labels(&self) -> Vec<SocketLabel<'_>> {
        let Spec::Containers(spec, init) = &self.spec else { return Vec::new() };
        let main = [
            ("meta.labels", &self.meta.labels, &spec.volumes),
            ("spec.labels", &spec.labels, &spec.volumes),
        ];
        let init = init.as_deref().map(|it| ("initContainer.labels", &it.labels, &it.volumes));
        let found = main.into_iter().chain(init).filter_map(|(field, labels, volumes)| {
            let mut binds = volumes.iter().filter(|it| it.kind == VolumeType::Bind);
            let is_mounted = binds.any(|it| is_docker_socket(&it.host_path));
            Some(SocketLabel { field, value: labels.get(SOCKET_LABEL)?, is_mounted })
        });
        found.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_label_decides_the_role_and_otherwise_the_mounted_path() {
        for (label, path, expected) in [
            (None, "/var/run/docker.sock", Some("operator")),
            (None, "/run/smr/docker.sock", Some("admin")),
            (Some("viewer"), "/run/smr/docker.sock", Some("viewer")),
            (Some("Admin"), "/run/docker.sock", Some("viewer")),
            (Some("engine"), "/run/docker.sock", None),
        ] {
            let mut labels = BTreeMap::from([(SWARM_SOCKET_LABEL.to_owned(), String::new())]);
            labels.extend(label.map(|it| (SOCKET_LABEL.to_owned(), it.to_owned())));
            let access = SocketAccess::from_labels(&labels);
            assert_eq!(access.map(|it| it.through(path).role), expected, "{label:?} {path}");
        }
        assert_eq!(SocketAccess::from_labels(&BTreeMap::new()), None);
    }
}
