//! Mounts secrets from a directory in the host's memory.
//!
//! The engine has no way to fill a tmpfs before a container starts, so smr writes the files itself
//! and must share that directory with the engine. Each file is a strict bind mount: if it is missing,
//! as after a reboot, the engine fails the start instead of mounting an empty directory.

use std::{
    collections::{HashMap, HashSet},
    fs, io,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use bollard::{
    models::ContainerSummary,
    query_parameters::{InspectContainerOptions, KillContainerOptionsBuilder},
};
use smr_model::{EngineSpec, Mount, MountKind, SecretFile};

use super::{DockerEngine, client::Endpoint, failure::OperationContext, file_volume, secret_files};
use crate::error::Error;

/// The container label that holds the path of the container's secrets directory.
pub(super) const SECRETS_LABEL: &str = "smr.secrets";
/// The name prefix of each container's secrets directory.
const DIR_PREFIX: &str = "smr-secrets-";

/// This node's directory for secrets.
#[derive(Debug, Default)]
pub(super) struct SecretStore {
    /// `<shared>/secrets/<cluster>-<node>`, so that nodes on one machine have separate directories.
    root: Option<PathBuf>,
    /// The directories in use. The lock is held while files are changed.
    users: Mutex<Users>,
}

/// The directories that are in use.
#[derive(Debug, Default)]
struct Users {
    by_container: HashMap<String, PathBuf>,
    /// The directories of containers that are being created.
    reserved: HashSet<PathBuf>,
}

/// The directory of a container that is being created. Dropping the reservation removes the
/// directory, unless [`keep_for`](Self::keep_for) has assigned it to a container.
pub(super) struct Reservation<'a> {
    store: &'a SecretStore,
    dir: PathBuf,
}

/// Returns whether a mount source is a secret.
pub(super) fn is_secret(source: &str) -> bool {
    source.rsplit('/').nth(1).is_some_and(|dir| dir.starts_with(DIR_PREFIX))
}

fn unavailable(reason: String) -> Error {
    Error::Secrets { reason, source: None }
}

fn write_error(dir: &Path, source: io::Error) -> Error {
    Error::Secrets { reason: format!("cannot write to `{}`", dir.display()), source: Some(source) }
}

/// Returns the `secrets` directory and the directory that contains it.
fn parents(root: &Path) -> (&Path, &Path) {
    let secrets = root.parent().unwrap_or(root);
    (secrets, secrets.parent().unwrap_or(secrets))
}

fn container_hint(root: &Path) -> String {
    let shared = parents(root).1.display();
    format!("if the node runs in a container, add `--volume {shared}:{shared}` to its `docker run`")
}

fn remove(dir: &Path) {
    if let Err(error) = fs::remove_dir_all(dir)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(dir = %dir.display(), %error, "failed to remove the secrets of a removed container");
    }
}

impl Users {
    /// Removes a directory unless a container uses it. Several containers can refer to the same
    /// directory, because an image that was committed from a container inherits its label.
    fn remove_if_unused(&self, dir: &Path) {
        if !self.by_container.values().any(|used| used == dir) {
            remove(dir);
        }
    }
}

impl SecretStore {
    fn users(&self) -> MutexGuard<'_, Users> {
        self.users.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the root after creating it and verifying that it is private and in memory.
    fn prepare(&self) -> Result<&Path, Error> {
        let missing = || unavailable("no directory is configured for them".to_owned());
        let root = self.root.as_deref().ok_or_else(missing)?;
        let (secrets, shared) = parents(root);
        let create = || {
            fs::create_dir_all(shared)?;
            secret_files::create_parent(secrets)?;
            secret_files::create_private(root)?;
            secret_files::is_in_memory(root)
        };
        let dir = secrets.display();
        match create() {
            Ok(true) => Ok(root),
            Ok(false) => Err(unavailable(format!(
                "`{dir}` is not in memory; {}, and otherwise add `tmpfs {dir} tmpfs mode=0700 0 0` to /etc/fstab and \
                 run `mount {dir}`",
                container_hint(root)
            ))),
            Err(error) => Err(unavailable(format!(
                "cannot use `{dir}` ({error}); set `docker_api.socket` to a path in a tmpfs that the node can write to"
            ))),
        }
    }

    /// Returns the directory in a label, or `None` if it is not one of this store's directories.
    /// The label may come from an image, so it can contain any path.
    fn dir_of(&self, label: Option<&String>) -> Option<PathBuf> {
        let dir = Path::new(label?);
        let is_ours = dir.parent() == Some(self.root.as_deref()?)
            && dir.file_name()?.to_str()?.starts_with(DIR_PREFIX);
        is_ours.then(|| dir.to_owned())
    }

    /// Records a container's directory, if it has one.
    pub(super) fn record(&self, container: &str, label: Option<&String>) {
        if let Some(dir) = self.dir_of(label) {
            self.users().by_container.insert(container.to_owned(), dir);
        }
    }

    /// Removes the secrets of a removed container.
    pub(super) fn remove_of(&self, container: &str) {
        let mut users = self.users();
        if let Some(dir) = users.by_container.remove(container) {
            users.remove_if_unused(&dir);
        }
    }

    /// Removes the directories that no container uses.
    fn remove_leftovers(&self) {
        let Some(entries) = self.root.as_ref().and_then(|root| fs::read_dir(root).ok()) else {
            return;
        };
        let users = self.users();
        let used: HashSet<&PathBuf> = users.by_container.values().chain(&users.reserved).collect();
        for dir in entries.flatten().map(|entry| entry.path()).filter(|dir| !used.contains(dir)) {
            remove(&dir);
        }
    }
}

impl Reservation<'_> {
    /// Returns the value of [`SECRETS_LABEL`].
    pub(super) fn label(&self) -> String {
        self.dir.display().to_string()
    }

    /// Returns the spec with a mount for each secret.
    pub(super) fn mounted_in(&self, spec: &EngineSpec) -> EngineSpec {
        let mut spec = spec.clone();
        spec.mounts.extend(spec.secrets.iter().enumerate().map(|(index, secret)| Mount {
            kind: MountKind::Bind,
            source: secret_files::path(&self.dir, index).display().to_string(),
            target: secret.file.path.clone(),
            read_only: true,
            must_exist: true,
            ..Mount::default()
        }));
        spec
    }

    /// Assigns the directory to the newly created container. If the engine could not find the
    /// directory, returns an error that explains why.
    pub(super) fn keep_for(self, created: Result<String, Error>) -> Result<String, Error> {
        match created {
            Ok(id) => {
                self.store.users().by_container.insert(id.clone(), self.dir.clone());
                Ok(id)
            }
            Err(Error::NoDirectory { path, .. }) if is_secret(&path) => {
                let root = self.dir.parent().unwrap_or(&self.dir);
                let (dir, hint) = (parents(root).0.display(), container_hint(root));
                Err(unavailable(format!("the engine does not see the node's `{dir}`; {hint}")))
            }
            Err(error) => Err(error),
        }
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        let mut users = self.store.users();
        users.reserved.remove(&self.dir);
        users.remove_if_unused(&self.dir);
    }
}

impl DockerEngine {
    /// Stores container secrets in the directory `secrets` next to `socket`, the socket of the
    /// cluster's Docker API. A node that runs in a container shares that directory with its host.
    pub fn with_secrets_beside(mut self, socket: &Path) -> Self {
        let name = format!("{}-{}", self.owner.cluster, self.owner.node);
        let socket = std::path::absolute(socket).ok();
        self.secrets.root = socket.map(|it| it.with_file_name("secrets").join(name));
        self
    }

    /// Writes the secrets of a new container. Returns `None` if it has none.
    pub(super) fn reserve_secrets(
        &self,
        spec: &EngineSpec,
    ) -> Result<Option<Reservation<'_>>, Error> {
        if spec.secrets.is_empty() {
            return Ok(None);
        }
        if let endpoint @ Endpoint::Tcp(_) = &self.connection.endpoint {
            return Err(unavailable(format!(
                "the engine at `{endpoint}` may be on another machine; run the node on the engine's machine, with \
                 `host = \"unix:///var/run/docker.sock\"` in the section `[docker]` of smr.toml"
            )));
        }
        let dir = self.secrets.prepare()?.join(file_volume::unique_name(DIR_PREFIX));
        self.secrets.users().reserved.insert(dir.clone());
        let reservation = Reservation { store: &self.secrets, dir };
        let dir = &reservation.dir;
        secret_files::write_all(dir, &spec.secrets).map_err(|error| write_error(dir, error))?;
        Ok(Some(reservation))
    }

    pub(super) async fn write_secret_files(
        &self,
        id: &str,
        secrets: &[SecretFile],
    ) -> Result<(), Error> {
        let context = OperationContext::container("signal", id);
        let container = self.inspect_container(id).await?.ok_or_else(|| context.not_found())?;
        if !self.owner.owns(&container.labels) {
            return Err(context.not_ours());
        }
        let lost = || {
            unavailable(
                "the container's files were removed from the host, or `docker_api.socket` has changed; \
                 `smrctl restart` gives the replica new ones"
                    .to_owned(),
            )
        };
        let label = container.labels.get(SECRETS_LABEL);
        if label.is_none() && secrets.iter().all(|it| it.may_be_copied) {
            return Ok(());
        }
        let dir = self.secrets.dir_of(label).ok_or_else(lost)?;
        let failed = |error| write_error(&dir, error);
        if !container.is_running() {
            self.secrets.prepare()?;
            let label = self.mount_label(id).await?;
            let _lock = self.secrets.users();
            secret_files::write_all(&dir, secrets).map_err(failed)?;
            // A file system with a fixed label refuses this, and its files may be readable anyway.
            if let Some(Err(error)) = label.map(|it| secret_files::set_label(&dir, secrets, &it)) {
                tracing::warn!(dir = %dir.display(), %error, "cannot set the SELinux label of a container's secrets");
            }
            return Ok(());
        }
        let rewritten = {
            let _lock = self.secrets.users();
            secret_files::rewrite(&dir, secrets)
        };
        let signals = match rewritten {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Err(lost()),
            rewritten => rewritten.map_err(failed)?,
        };
        for signal in signals {
            let options = KillContainerOptionsBuilder::new().signal(signal).build();
            let sent = self.connection.call(&context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move { api.docker.kill_container(id, Some(options)).await }
            });
            sent.await?;
        }
        secret_files::clear_signals(&dir, secrets).map_err(failed)
    }

    /// Returns the SELinux label that files need for a container to read them, if the engine uses
    /// SELinux. The engine would set it for a mount with `Z`, but that form of mount is not strict.
    async fn mount_label(&self, id: &str) -> Result<Option<String>, Error> {
        let context = OperationContext::container("inspect", id);
        let inspected =
            self.connection.call(&context, self.connection.limits.read, |api| async move {
                api.docker.inspect_container(id, None::<InspectContainerOptions>).await
            });
        Ok(inspected.await?.mount_label.filter(|label| !label.is_empty()))
    }

    /// Removes the secrets of containers that no longer exist. `all` holds this node's containers.
    pub(super) async fn collect_secrets(&self, all: &[ContainerSummary]) {
        let mut listed = HashSet::new();
        for summary in all {
            let id = summary.id.as_deref().unwrap_or_default();
            self.secrets.record(id, summary.labels.as_ref().and_then(|it| it.get(SECRETS_LABEL)));
            listed.insert(id);
        }
        let mut unlisted: Vec<String> = self.secrets.users().by_container.keys().cloned().collect();
        unlisted.retain(|id| !listed.contains(id.as_str()));
        for id in unlisted {
            // Inspect first: the container may have been created after `all` was listed.
            if matches!(self.inspect_container(&id).await, Ok(None)) {
                self.secrets.remove_of(&id);
            }
        }
        self.secrets.remove_leftovers();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Owner;

    fn engine(endpoint: &str, node: &str, shared: &Path) -> DockerEngine {
        let owner = Owner { cluster: "c".into(), node: node.into() };
        DockerEngine::new(endpoint, owner).with_secrets_beside(&shared.join("docker.sock"))
    }

    fn spec() -> EngineSpec {
        EngineSpec { secrets: vec![SecretFile::default()], ..Default::default() }
    }

    fn memory() -> tempfile::TempDir {
        tempfile::tempdir_in("/dev/shm").unwrap()
    }

    #[test]
    fn only_this_nodes_unused_directories_are_removed() {
        let shared = memory();
        let start = |node| engine("/none", node, shared.path());
        let (one, two) = (start("1"), start("2"));
        let create = |engine: &DockerEngine, id: &str| {
            let reservation = engine.reserve_secrets(&spec()).unwrap().unwrap();
            let label = reservation.label();
            reservation.keep_for(Ok(id.to_owned())).unwrap();
            label
        };
        let (kept, orphan, other) = (create(&one, "a"), create(&one, "b"), create(&two, "c"));
        let restarted = start("1");
        restarted.secrets.record("a", Some(&kept));
        let pending = restarted.reserve_secrets(&spec()).unwrap().unwrap();
        let unfinished = pending.label();
        restarted.secrets.remove_leftovers();
        let exist = || [&kept, &orphan, &other, &unfinished].map(|dir| Path::new(dir).exists());
        assert_eq!(exist(), [true, false, true, true]);
        drop(pending);
        restarted.secrets.record("of a committed image", Some(&kept));
        restarted.secrets.remove_of("of a committed image");
        assert_eq!(exist(), [true, false, true, false]);
        for (id, label) in [("a", kept.clone()), ("d", other.clone()), ("e", format!("{kept}/.."))]
        {
            restarted.secrets.record(id, Some(&label));
            restarted.secrets.remove_of(id);
        }
        assert_eq!(exist(), [false, false, true, false]);
    }

    #[test]
    fn a_parent_that_other_programs_use_stays_readable() {
        use std::os::unix::fs::PermissionsExt as _;
        let shared = memory();
        let parent = shared.path().join("secrets");
        fs::create_dir(&parent).unwrap();
        fs::set_permissions(&parent, fs::Permissions::from_mode(0o777)).unwrap();
        let engine = engine("/none", "1", shared.path());
        let mode = |dir: &Path| fs::metadata(dir).unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(engine.secrets.prepare().unwrap()), mode(&parent)), (0o700, 0o755));
    }

    #[test]
    fn a_remote_engine_and_an_unshared_directory_are_refused_with_a_hint() {
        let shared = memory();
        let remote = engine("tcp://engine.invalid:2375", "1", shared.path());
        assert!(remote.reserve_secrets(&spec()).err().unwrap().to_string().contains("unix://"));
        assert!(!shared.path().join("secrets").exists());
        let local = engine("/none", "1", shared.path());
        let reservation = local.reserve_secrets(&spec()).unwrap().unwrap();
        let path = reservation.mounted_in(&spec()).mounts.remove(0).source;
        let missing = Error::NoDirectory { path: path.clone(), source: "missing".into() };
        let message = reservation.keep_for(Err(missing)).unwrap_err().to_string();
        assert!(message.contains(&format!("`--volume {0}:{0}`", shared.path().display())));
        assert!(!Path::new(&path).exists());
    }
}
