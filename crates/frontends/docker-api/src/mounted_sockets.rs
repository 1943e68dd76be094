//! The sockets that containers get in place of the engine's.
//!
//! Each object has one for each role that its containers on this node have, so the socket
//! identifies the caller. As in Swarm, it shows the whole cluster's services but only this node's
//! containers: a log collector on every node would otherwise read each line once per node.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    path::PathBuf,
    sync::{Mutex, MutexGuard, PoisonError},
};

use http::StatusCode;
use smr_control::Actor;
use smr_model::{NodeRole, ObjectKey};
use tokio::{net::UnixListener, sync::mpsc};
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::{DockerApi, SocketFile, container::Container, reply::Failure, worker};

/// The first segments of the paths that only Swarm's managers answer.
const MANAGER_PATHS: [&str; 6] = ["configs", "nodes", "secrets", "services", "swarm", "tasks"];

/// The start of the name of a socket's directory, by which the engine driver recognizes its mounts.
const DIRECTORY_PREFIX: &str = "smr-socket-";

/// The files of the mounted sockets.
#[derive(Debug)]
pub struct MountedSockets {
    /// The directory of the sockets, and the one to use if the node may not write there.
    roots: [PathBuf; 2],
    group: Option<u32>,
    /// By the name of their directory.
    open: Mutex<BTreeMap<String, OpenSocket>>,
    opened: mpsc::UnboundedSender<MountedListener>,
}

#[derive(Debug)]
struct OpenSocket {
    directory: PathBuf,
    _file: SocketFile,
    _removal: DropGuard,
}

/// A mounted socket, for [`SocketServer::start_mounted`](crate::SocketServer::start_mounted).
#[derive(Debug)]
pub struct MountedListener {
    pub(crate) listener: UnixListener,
    pub(crate) actor: Actor,
    pub(crate) removed: CancellationToken,
}

impl MountedSockets {
    /// Keeps sockets in the first of `roots` that the node may write to, for the group with id
    /// `group`. The receiver gets each socket that is created.
    pub fn new(
        roots: [PathBuf; 2],
        group: Option<u32>,
    ) -> (Self, mpsc::UnboundedReceiver<MountedListener>) {
        let (opened, listeners) = mpsc::unbounded_channel();
        (Self { roots, group, open: Mutex::default(), opened }, listeners)
    }

    /// Returns the directory with the socket of an object and role, and whether the socket is new.
    pub fn open(&self, owner: &(ObjectKey, String)) -> io::Result<(PathBuf, bool)> {
        let (name, mut open) = (directory_name(owner), self.sockets());
        if let Some(socket) = open.get(&name) {
            return Ok((socket.directory.clone(), false));
        }
        let actor =
            Actor { name: owner.0.short(), role: owner.1.parse().map_err(io::Error::other)? };
        let bind = |root: &PathBuf| {
            let directory = std::path::absolute(root.join(&name))?;
            match SocketFile::bind(&directory.join("docker.sock"), self.group) {
                Ok(bound) => Ok((directory, bound)),
                Err(error) => Err(io::Error::new(
                    error.kind(),
                    format!(
                        "the node cannot listen in `{}` ({error}); set `docker_api.socket`",
                        root.display()
                    ),
                )),
            }
        };
        let (directory, (file, listener)) = match bind(&self.roots[0]) {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => bind(&self.roots[1]),
            bound => bound,
        }?;
        let removed = CancellationToken::new();
        let socket = OpenSocket {
            directory: directory.clone(),
            _file: file,
            _removal: removed.clone().drop_guard(),
        };
        open.insert(name, socket);
        // There is no server while the node stops. Its next start creates the socket again.
        let _ = self.opened.send(MountedListener { listener, actor, removed });
        Ok((directory, true))
    }

    /// Removes the sockets of all other objects and roles, including those of an earlier run.
    pub fn retain(&self, used: &BTreeSet<(ObjectKey, String)>) {
        let used: BTreeSet<String> = used.iter().map(directory_name).collect();
        let mut open = self.sockets();
        open.retain(|name, _| used.contains(name));
        for entry in self.roots.iter().flat_map(fs::read_dir).flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            if name.starts_with(DIRECTORY_PREFIX) && !used.contains(&name) {
                let _ = fs::remove_dir_all(entry.path());
            }
        }
    }

    fn sockets(&self) -> MutexGuard<'_, BTreeMap<String, OpenSocket>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Containers keep their directory mounted across upgrades, so its name must never change. It is a
/// digest because the path of a socket has at most 107 bytes.
fn directory_name((object, role): &(ObjectKey, String)) -> String {
    let text = format!("{role} {}/{}", object.group, object.name);
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    format!("{DIRECTORY_PREFIX}{}", hex::encode(&digest.as_ref()[..10]))
}

impl DockerApi {
    /// Returns whether the caller sees the containers of this node in lists and events.
    pub(crate) fn lists_node(&self, node: u64) -> bool {
        !self.is_mounted || node == self.control.node_id()
    }

    /// Returns the containers that the caller sees in lists.
    pub(crate) async fn listed_containers(&self) -> Result<Vec<Container>, Failure> {
        let mut containers = self.containers().await?;
        containers.retain(|it| self.lists_node(it.status.node_id));
        Ok(containers)
    }

    /// Returns whether the caller is a container on a worker, or any client of a restricted worker,
    /// and so gets nothing of the swarm.
    /// Tools such as Portainer's agent tell workers from managers by that.
    pub(crate) fn acts_as_worker(&self) -> bool {
        let own = || self.control.nodes().member(self.control.node_id()).ok().flatten();
        self.control.is_restricted_worker()
            || self.is_mounted && own().is_some_and(|it| it.role == NodeRole::Worker)
    }

    /// Refuses a manager's path on a worker.
    pub(crate) fn check_manager(&self, path: &str) -> Result<(), Failure> {
        let first = path.split('/').nth(1).unwrap_or_default();
        if !self.is_mounted && self.control.is_restricted_worker() {
            let is_own = ["/swarm/init", "/swarm/join", "/swarm/leave"].contains(&path);
            return if MANAGER_PATHS.contains(&first) && !is_own {
                Err(worker::refusal())
            } else {
                Ok(())
            };
        }
        if MANAGER_PATHS.contains(&first) && self.acts_as_worker() {
            return Err(Failure::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "This node is not a swarm manager. Run the service on a manager, with the constraint \
                 `node.role == manager`",
            ));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use smr_model::Kind;
    use smr_pki::Role;

    use super::*;

    #[tokio::test]
    async fn a_socket_returns_to_its_directory_until_no_container_uses_it() {
        let root = tempfile::tempdir().unwrap();
        let start = || MountedSockets::new([root.path().join("a"), root.path().join("b")], None);
        let owner =
            |role: &str| (ObjectKey::new(Kind::Containers, "edge", "proxy"), role.to_owned());
        let (first, _) = start();
        let [viewer, admin] = ["viewer", "admin"].map(|it| first.open(&owner(it)).unwrap().0);
        assert_eq!(viewer, root.path().join("a/smr-socket-e6618a8dc48997f080c1"));
        assert_eq!(first.open(&owner("viewer")).unwrap(), (viewer.clone(), false));
        drop(first);

        let (second, mut listeners) = start();
        second.retain(&[owner("viewer")].into());
        assert_eq!((viewer.exists(), admin.exists()), (true, false));
        assert_eq!(second.open(&owner("viewer")).unwrap(), (viewer.clone(), true));
        let socket = listeners.try_recv().unwrap();
        assert_eq!(
            (&*socket.actor.name, socket.actor.role),
            ("containers/edge/proxy", Role::Viewer)
        );
        second.retain(&BTreeSet::new());
        assert!(socket.removed.is_cancelled() && !viewer.exists());
    }
}
