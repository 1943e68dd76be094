//! Gives a container the cluster's API where it mounts the Docker socket.
//!
//! A bind mount of a socket keeps the file that it was made with, and a restarted node has to
//! create a new one. The container therefore gets the socket's directory, and a link at the path
//! that it asked for. Where no link can be placed, it gets the file, and is restarted with the node.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
    fs, io,
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
    sync::{Arc, PoisonError},
};

use smr_model::{EngineSpec, EngineState, Mount, MountKind, ObjectKey, ReplicaKey, SOCKET_LABEL};
use tokio::sync::RwLock;

use super::{DockerEngine, client::Endpoint, failure::OperationContext};
use crate::{
    error::Error,
    ownership::{Ownership, Role},
    types::Container,
};

/// The container label that holds the role of the container's socket.
const ROLE_LABEL: &str = "smr.socket";
/// The label of a container that mounts the socket's file. It holds the container's digest, because
/// an image that is committed from the container passes its labels on.
const FILE_LABEL: &str = "smr.socket-file";
/// Where a container has the directory that its links lead to.
const DIRECTORY: &str = "/.smr-socket";
/// The name of a socket in its directory.
const FILE: &str = "docker.sock";

/// The owner of a socket: an object, and the role of its containers.
pub type SocketOwner = (ObjectKey, String);

/// Serves the cluster's API to containers.
pub trait SocketProvider: Debug + Send + Sync {
    /// Listens on the owner's `docker.sock`, which has a directory of its own that never changes.
    /// Returns that directory, and whether this call has created the socket.
    ///
    /// # Errors
    /// Fails if the node does not serve the API, or cannot create the socket.
    fn open(&self, owner: &SocketOwner) -> io::Result<(PathBuf, bool)>;

    /// Removes the sockets of all other owners.
    fn retain(&self, used: &BTreeSet<SocketOwner>);

    /// Restarts a replica whose container has a socket that nothing listens on any more.
    fn restart(&self, replica: ReplicaKey);
}

/// The sockets of this node's containers.
#[derive(Debug, Default)]
pub(super) struct ClusterSockets {
    provider: Option<Arc<dyn SocketProvider>>,
    /// Read-locked while a container is created. A list may lack that container, so its socket
    /// would look unused.
    creations: RwLock<()>,
}

impl ClusterSockets {
    /// Serves the sockets of these containers, running or not. If `is_complete`, removes all others.
    fn serve(&self, containers: &[Container], is_complete: bool) {
        let Some(provider) = &self.provider else { return };
        let mut users = BTreeMap::<SocketOwner, Vec<_>>::new();
        for Container { ownership, labels, state, .. } in containers {
            let (Some(ownership), Some(role)) = (ownership, labels.get(ROLE_LABEL)) else {
                continue;
            };
            let has_file = labels.get(FILE_LABEL) == Some(&ownership.spec_hash);
            let replicas = users.entry((ownership.replica.object(), role.clone())).or_default();
            if has_file && ownership.role != Role::OneOff && *state == EngineState::Running {
                replicas.push(ownership.replica.clone());
            }
        }
        if is_complete {
            provider.retain(&users.keys().cloned().collect());
        }
        for (owner, replicas) in users {
            match provider.open(&owner) {
                Ok((_, true)) => replicas.into_iter().for_each(|it| provider.restart(it)),
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(object = %owner.0, %error, "cannot serve Docker's API to a container");
                }
            }
        }
    }
}

/// Returns whether a mount source is a socket of the cluster, or its directory.
pub(super) fn is_cluster_socket(source: &str) -> bool {
    is_socket_file(source) || source.rsplit('/').next().is_some_and(is_socket_directory)
}

fn is_socket_file(source: &str) -> bool {
    source.rsplit('/').nth(1).is_some_and(is_socket_directory)
}

fn is_socket_directory(name: &str) -> bool {
    name.starts_with("smr-socket-")
}

/// Returns a path in a container. Most images link `/var/run` to `/run`.
fn resolved(path: &str) -> PathBuf {
    let path = Path::new(path);
    path.strip_prefix("/var/run").map_or_else(|_| path.to_owned(), |it| Path::new("/run").join(it))
}

/// Replaces the mounts of the Docker socket. Also returns the paths that need a link.
fn with_socket_in(directory: &Path, spec: &EngineSpec) -> (EngineSpec, Vec<String>) {
    let (mut spec, mut links) = (spec.clone(), Vec::new());
    let sockets: Vec<Mount> =
        spec.mounts.extract_if(.., |it| it.cluster_socket.is_some()).collect();
    let others = spec.mounts.iter().map(|it| &it.target);
    let others = others.chain(spec.tmpfs.keys()).chain(&spec.options.anonymous_volumes);
    let others = others.chain(spec.directories.iter().map(|it| &it.target));
    let others = others.chain(spec.files.iter().map(|it| &it.path));
    let others = others.chain(spec.secrets.iter().map(|it| &it.file.path));
    let others: Vec<PathBuf> = others.map(|it| resolved(it)).collect();
    let bind = |source: &Path, target: &str| Mount {
        kind: MountKind::Bind,
        source: source.display().to_string(),
        target: target.to_owned(),
        read_only: true,
        no_create: true,
        ..Mount::default()
    };
    for Mount { target, .. } in &sockets {
        let path = resolved(target);
        let is_covered = others.iter().any(|it| path.starts_with(it));
        // The engine writes no link to a read-only root, but nothing can be written to its `/run`
        // either, so the directory can take that place.
        let may_be_run = sockets.len() == 1
            && path == Path::new("/run").join(FILE)
            && !others.iter().any(|it| it.starts_with("/run"));
        match target.strip_suffix(FILE) {
            _ if !is_covered && !spec.read_only => links.push(target.clone()),
            Some(run) if !is_covered && may_be_run => {
                spec.mounts.push(bind(directory, run.trim_end_matches('/')));
            }
            _ => spec.mounts.push(bind(&directory.join(FILE), target)),
        }
    }
    spec.mounts.extend((!links.is_empty()).then(|| bind(directory, DIRECTORY)));
    (spec, links)
}

/// Builds an archive with a link to the socket. Scripts read the socket's group from the link.
fn link_archive(path: &str, group: u32) -> io::Result<Vec<u8>> {
    let (mut builder, mut header) = (tar::Builder::new(Vec::new()), tar::Header::new_gnu());
    header.set_entry_type(tar::EntryType::Symlink);
    header.set_size(0);
    header.set_mode(0o777);
    header.set_uid(0);
    header.set_gid(group.into());
    header.set_mtime(0);
    builder.append_link(
        &mut header,
        path.trim_start_matches('/'),
        format!("{DIRECTORY}/{FILE}"),
    )?;
    builder.into_inner()
}

impl DockerEngine {
    /// Lets containers have the cluster's socket instead of the engine's.
    pub fn with_sockets(mut self, provider: Arc<dyn SocketProvider>) -> Self {
        self.sockets.provider = Some(provider);
        self
    }

    /// Lists the containers, and brings the sockets in line with them.
    pub(super) async fn list_with_sockets(&self) -> Result<Vec<Container>, Error> {
        let exclusive = self.sockets.creations.try_write().ok();
        let containers = self.list_containers().await?;
        self.sockets.serve(&containers, exclusive.is_some());
        Ok(containers)
    }

    /// Creates a container, with the cluster's socket if a mount says so. Where the node cannot
    /// provide that, only a container that did not ask for a role keeps the engine's.
    pub(super) async fn create_with_socket(
        &self,
        spec: &EngineSpec,
        ownership: &Ownership,
    ) -> Result<String, Error> {
        let mut warning = None;
        if let Some(access) = spec.mounts.iter().find_map(|it| it.cluster_socket) {
            let context = OperationContext::container("create", &spec.name);
            let _creation = self.sockets.creations.read().await;
            let reason = match self
                .open_socket(&(ownership.replica.object(), access.role.to_owned()))
            {
                Ok(directory) => {
                    let created =
                        self.create_linked(&context, spec, ownership, &directory, access.role);
                    match Box::pin(created).await {
                        Err(Error::NoDirectory { path, .. }) if is_cluster_socket(&path) => {
                            let shared = directory.ancestors().nth(2).unwrap_or(&directory);
                            format!(
                                "the engine does not see the node's `{0}`; if the node runs in a container, add \
                                 `--volume {0}:{0}` to its `docker run`",
                                shared.display()
                            )
                        }
                        created => return created,
                    }
                }
                Err(error) => error.to_string(),
            };
            if access.is_requested {
                let wanted = format!("`{SOCKET_LABEL}={}`", access.role);
                return Err(
                    context.refused(format!("{wanted} needs the cluster's socket, but {reason}"))
                );
            }
            warning = Some(format!("it has the engine's socket, not the cluster's: {reason}"));
        }
        let id = self.create_container(spec, ownership).await?;
        if let Some(warning) = warning {
            let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            all.entry(id.clone()).or_default().push(warning);
        }
        Ok(id)
    }

    fn open_socket(&self, owner: &SocketOwner) -> io::Result<PathBuf> {
        if let endpoint @ Endpoint::Tcp(_) = &self.connection.endpoint {
            return Err(io::Error::other(format!(
                "the engine at `{endpoint}` may be on another machine; set `docker.host` to its Unix socket"
            )));
        }
        let disabled = || io::Error::other("`docker_api.enabled` is false on this node");
        Ok(self.sockets.provider.as_ref().ok_or_else(disabled)?.open(owner)?.0)
    }

    async fn create_linked(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
        ownership: &Ownership,
        directory: &Path,
        role: &str,
    ) -> Result<String, Error> {
        let (mut spec, links) = with_socket_in(directory, spec);
        spec.labels.insert(ROLE_LABEL.to_owned(), role.to_owned());
        if spec.mounts.iter().any(|it| is_socket_file(&it.source)) {
            spec.labels.insert(FILE_LABEL.to_owned(), ownership.spec_hash.clone());
        }
        let id = self.create_container(&spec, ownership).await?;
        let group = fs::metadata(directory.join(FILE)).map_or(0, |it| it.gid());
        for link in &links {
            if let Err(error) = self.put_link(context, &id, link, group).await {
                if let Err(left) = self.remove_container(&id, false).await {
                    tracing::warn!(container = %spec.name, error = %left, "failed to remove a partially created container");
                }
                return Err(error);
            }
        }
        Ok(id)
    }

    async fn put_link(
        &self,
        context: &OperationContext,
        id: &str,
        path: &str,
        group: u32,
    ) -> Result<(), Error> {
        let archive =
            |path| link_archive(path, group).map_err(|it| context.refused(it.to_string()));
        // The engine follows links in the destination, but creates missing directories only for
        // the paths in an archive.
        let (parent, name) = path.rsplit_once('/').unwrap_or_default();
        if self.upload(context, id, &format!("{parent}/"), archive(name)?.into()).await.is_ok() {
            return Ok(());
        }
        self.upload(context, id, "/", archive(path)?.into()).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_socket_file_is_mounted_only_where_nothing_else_works() {
        const FROM: &str = "/d/smr-socket-1";
        for (is_read_only, tmpfs, target, expected) in [
            (false, "/tmp", "/var/run/docker.sock", (FROM, DIRECTORY, 1)),
            (false, "/run/lock", "/tmp/d.sock", (FROM, DIRECTORY, 1)),
            (true, "/tmp", "/var/run/docker.sock", (FROM, "/var/run", 0)),
            (
                true,
                "/run/lock",
                "/run/docker.sock",
                ("/d/smr-socket-1/docker.sock", "/run/docker.sock", 0),
            ),
            (true, "/tmp", "/docker.sock", ("/d/smr-socket-1/docker.sock", "/docker.sock", 0)),
            (
                false,
                "/run",
                "/var/run/docker.sock",
                ("/d/smr-socket-1/docker.sock", "/var/run/docker.sock", 0),
            ),
        ] {
            let (source, target) = ("/var/run/docker.sock".to_owned(), target.to_owned());
            let cluster_socket =
                Some(smr_model::SocketAccess { role: "viewer", is_requested: true });
            let spec = EngineSpec {
                mounts: vec![Mount {
                    kind: MountKind::Bind,
                    source,
                    target,
                    cluster_socket,
                    ..Mount::default()
                }],
                tmpfs: [(tmpfs.to_owned(), String::new())].into(),
                read_only: is_read_only,
                ..EngineSpec::default()
            };
            let (spec, links) = with_socket_in(Path::new(FROM), &spec);
            let [mount] = &spec.mounts[..] else { panic!("{expected:?}") };
            assert_eq!((&*mount.source, &*mount.target, links.len()), expected);
            assert!(is_cluster_socket(&mount.source) && mount.no_create);
        }
    }
}
