//! The trait for all container engine operations that smr uses.

use std::{collections::BTreeMap, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{future::BoxFuture, stream::BoxStream};
use jiff::Timestamp;
use smr_model::{ContainerFile, EngineSpec, RegistryAuth, SecretFile};
use tokio::sync::mpsc;

use crate::{
    error::Error,
    image_store::ImageStore,
    ownership::{Owner, Ownership},
    types::{
        Chunk, Container, EngineEvent, EngineInfo, ExecOutcome, ExecRequest, FileTransfer, Image,
        LogRequest, Network, NetworkOutcome, NetworkRequest, Progress, TerminalSize, Usage, Volume,
        VolumeFile, VolumeOutcome, VolumeRequest,
    },
};

/// The streaming body of a relayed request or response.
pub type RelayBody =
    http_body_util::combinators::UnsyncBoxBody<Bytes, Box<dyn std::error::Error + Send + Sync>>;

/// A container engine, scoped to one node of one cluster.
///
/// Every non-streaming call has a timeout ([`Error::Timeout`]). A mutating call may have taken
/// effect even if it failed, so check the state before continuing. All calls may run concurrently.
///
/// ```
/// use smr_engine::{ContainerEngine, Error, Ownership};
/// use smr_model::EngineSpec;
///
/// /// Runs a container to completion and returns its exit code.
/// async fn run(engine: &dyn ContainerEngine, spec: &EngineSpec, own: &Ownership) -> Result<i64, Error> {
///     let id = engine.create(spec, own).await?;
///     engine.start(&id).await?;
///     let code = engine.wait(&id).await?;
///     engine.remove(&id).await?;
///     Ok(code)
/// }
/// ```
#[async_trait]
pub trait ContainerEngine: ImageStore {
    /// Returns the node that this engine is scoped to.
    fn owner(&self) -> &Owner;

    /// Returns information about the engine and its host.
    async fn info(&self) -> Result<EngineInfo, Error>;

    /// Lists this node's containers, including exited ones, sorted by name.
    async fn list(&self) -> Result<Vec<Container>, Error>;

    /// Inspects a container of any owner by id or name. Returns `None` if it does not exist.
    async fn inspect(&self, id_or_name: &str) -> Result<Option<Container>, Error>;

    /// Returns a container's resource usage, or `None` if it is not running or the engine does not
    /// measure usage.
    async fn usage(&self, _id: &str) -> Result<Option<Usage>, Error> {
        Ok(None)
    }

    /// Lists all local images.
    async fn images(&self) -> Result<Vec<Image>, Error>;

    /// Returns whether an image (`name:tag` or `name@digest`) is present locally.
    async fn image_present(&self, reference: &str) -> Result<bool, Error>;

    /// Returns the mount points of an image's declared volumes. Fails with [`Error::ImageMissing`]
    /// if the image is not present.
    async fn image_volumes(&self, reference: &str) -> Result<Vec<String>, Error>;

    /// Pulls an image. An error at any point of the transfer fails the call.
    async fn pull(
        &self,
        reference: &str,
        auth: Option<&RegistryAuth>,
        progress: Progress<'_>,
    ) -> Result<(), Error>;

    /// Returns an image's current digest in its registry and the platforms that the registry lists
    /// for it, such as `linux/amd64`, without pulling it.
    async fn registry_digest(
        &self,
        reference: &str,
        _auth: Option<&RegistryAuth>,
    ) -> Result<(String, Vec<String>), Error> {
        Err(Error::NotFound { what: format!("registry of `{reference}`"), source: None })
    }

    /// Returns whether the engine is configured to reach the registry `HOST[:PORT]` without TLS.
    async fn is_insecure_registry(&self, _registry: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Creates a container, attaches its networks, adds its files and returns its id. If a step
    /// fails, the container is removed again.
    ///
    /// With network mode `host` or `none`, [`EngineSpec::networks`] is ignored.
    async fn create(&self, spec: &EngineSpec, ownership: &Ownership) -> Result<String, Error>;

    /// Takes the warnings that the engine returned when it created this container.
    fn take_warnings(&self, _id: &str) -> Vec<String> {
        Vec::new()
    }

    /// Writes the secret files of a container, which must be the ones that it was created with. Call
    /// it before a start, because a reboot loses them. In a running container, only those that are
    /// [rewritten](SecretFile::is_rewritten) change, and it gets the signal of each that did.
    async fn write_secrets(&self, _id: &str, _secrets: &[SecretFile]) -> Result<(), Error> {
        Ok(())
    }

    /// Starts a container. Succeeds if it is already running.
    async fn start(&self, id: &str) -> Result<(), Error>;

    /// Sends `signal`, or the container's own stop signal, and kills the container after `timeout`.
    /// Succeeds if it is stopped or missing. Fails with [`Error::NotOurs`] if it has another owner.
    async fn stop(&self, id: &str, signal: Option<&str>, timeout: Duration) -> Result<(), Error>;

    /// Waits for a command that runs in a container without a session, and returns its exit code.
    /// Returns `None` if no such command runs.
    async fn wait_for_exec(&self, _id: &str, _command: &[String]) -> Result<Option<i64>, Error> {
        Ok(None)
    }

    /// Pauses or resumes a container. Resuming succeeds if it is missing or not paused. Fails with
    /// [`Error::NotOurs`] if it has another owner.
    async fn set_paused(&self, id: &str, _is_paused: bool) -> Result<(), Error> {
        Err(Error::NotFound { what: format!("a way to pause container `{id}`"), source: None })
    }

    /// Renames a running or stopped container, freeing its old name. Succeeds if it already has the
    /// name. Fails with [`Error::NotFound`] if it is missing, [`Error::Conflict`] if the name is
    /// taken, or [`Error::NotOurs`] if it has another owner.
    async fn rename(&self, id: &str, name: &str) -> Result<(), Error>;

    /// Removes a container, killing it if necessary, and returns once it is gone. Its volumes are
    /// kept. Succeeds if it is missing. Fails with [`Error::NotOurs`] if it has another owner.
    async fn remove(&self, id: &str) -> Result<(), Error>;

    /// Like [`remove`](Self::remove), but also removes the container's anonymous volumes.
    async fn remove_with_volumes(&self, id: &str) -> Result<(), Error>;

    /// Reconnects a running managed container to a network in its spec, with its original settings.
    /// Succeeds if it is already connected.
    async fn join(&self, id: &str, spec: &EngineSpec, network: &str) -> Result<(), Error>;

    /// Gives a running or stopped container the limits and user-defined networks of `spec`. What
    /// already matches is not touched. Fails with [`Error::NotOurs`] if it has another owner.
    async fn update(&self, id: &str, spec: &EngineSpec) -> Result<(), Error>;

    /// Runs a command in a container to completion, without input. A command that exceeds `timeout`
    /// sets [`ExecOutcome::timed_out`]; an engine timeout is an error.
    async fn exec_check(
        &self,
        id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, Error>;

    /// Runs a command in a container interactively.
    async fn exec(&self, id: &str, request: ExecRequest) -> Result<ExecSession, Error>;

    /// Attaches to a container's main process. Call it before starting the container, so that no
    /// output is missed.
    async fn attach(&self, id: &str, _stdin: bool) -> Result<ExecSession, Error> {
        Err(Error::NotFound { what: format!("streams of container `{id}`"), source: None })
    }

    /// Streams a container's log.
    async fn logs(
        &self,
        id: &str,
        request: LogRequest,
    ) -> Result<BoxStream<'static, Result<Chunk, Error>>, Error>;

    /// Waits without a timeout for the main process to exit and returns its exit code. Returns
    /// immediately if the container is not running.
    async fn wait(&self, id: &str) -> Result<i64, Error>;

    /// Creates a network unless one with that name exists. An existing one is not modified, even if
    /// it differs.
    async fn ensure_network(&self, request: &NetworkRequest) -> Result<NetworkOutcome, Error>;

    /// Returns whether a network with this name exists, with any owner.
    async fn network_exists(&self, name: &str) -> Result<bool, Error>;

    /// Returns the network with this name, with any owner.
    async fn network(&self, name: &str) -> Result<Option<Network>, Error>;

    /// Removes a managed network. Succeeds if it is missing. Fails with [`Error::Conflict`] if
    /// containers use it, or [`Error::NotOurs`] if it has another owner.
    async fn remove_network(&self, name: &str) -> Result<(), Error>;

    /// Removes a foreign network unless running or stopped containers use it. In that case it is
    /// kept and their names are returned. Succeeds if it is missing.
    async fn remove_foreign_network(&self, name: &str) -> Result<Vec<String>, Error>;

    /// Lists this node's networks, sorted by name.
    async fn list_networks(&self) -> Result<Vec<Network>, Error>;

    /// Returns the user-defined networks that do not belong to this cluster and node, sorted by name.
    async fn external_networks(&self) -> Result<Vec<Network>, Error>;

    /// Creates a volume unless one with that name exists. An existing one is not modified, even if
    /// it differs.
    async fn ensure_volume(&self, request: &VolumeRequest) -> Result<VolumeOutcome, Error>;

    /// Returns whether a volume with this name exists, with any owner.
    async fn volume_exists(&self, name: &str) -> Result<bool, Error>;

    /// Returns the volume with this name, with any owner.
    async fn volume(&self, name: &str) -> Result<Option<Volume>, Error>;

    /// Returns whether a directory of a container is empty. The container need not have started.
    async fn directory_is_empty(&self, _id: &str, _path: &str) -> Result<bool, Error> {
        Ok(false)
    }

    /// Lists the named volumes of all owners, sorted by name. Excludes image-declared volumes and
    /// those that hold container files.
    async fn named_volumes(&self) -> Result<Vec<Volume>, Error>;

    /// Examines a volume, or an absolute host path, without creating or changing it. Fails with
    /// [`Error::ImageMissing`] if the engine has no image at all.
    async fn volume_contents(&self, source: &str) -> Result<smr_model::VolumeContents, Error>;

    /// Returns whether a volume is empty. Fails with [`Error::NotFound`] if it is missing.
    async fn volume_is_empty(&self, name: &str) -> Result<bool, Error>;

    /// Reads these absolute paths in a container, which need not run, omitting missing ones.
    async fn container_files(
        &self,
        id: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error>;

    /// Copies a file of any size from a container into a volume, as [`Self::put_volume_files`] would.
    async fn save_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error>;

    /// Copies what [`Self::save_file`] has saved into a container, with its owner and mode. Fails with
    /// [`Error::NotFound`] if that is gone.
    async fn load_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error>;

    /// Copies a file of any size to the same path below `root` in another container, where its directory exists.
    async fn copy_file(&self, from: &str, path: &str, to: &str, root: &str) -> Result<(), Error>;

    /// Reads these paths in a volume, omitting missing ones. `image` can be any local image. Fails
    /// with [`Error::NotFound`] if the volume is missing.
    ///
    /// Here and in the next two methods, `volume` may be a host path. If that is a file, its only path
    /// is the empty one.
    async fn volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error>;

    /// Writes files to a volume, replacing existing ones. Paths are relative to the volume.
    /// One whose name ends in [`smr_model::KEPT_SUFFIX`] is created, without an owner that would remove it.
    async fn put_volume_files(
        &self,
        volume: &str,
        image: &str,
        files: &[ContainerFile],
    ) -> Result<(), Error>;

    /// Removes files from a volume using the `rm` in `image`. Missing files are ignored.
    async fn delete_volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<(), Error>;

    /// Removes an image-declared volume and its data. Succeeds if it is missing. Fails with
    /// [`Error::Conflict`] if it is in use, or [`Error::NotOurs`] if it is not image-declared.
    async fn remove_image_volume(&self, name: &str) -> Result<(), Error>;

    /// Removes a managed volume and its data. Succeeds if it is missing. Fails with
    /// [`Error::Conflict`] if it is in use, or [`Error::NotOurs`] if it has another owner.
    async fn remove_volume(&self, name: &str) -> Result<(), Error>;

    /// Removes a volume of any owner, with its data. Succeeds if it is missing. Fails with
    /// [`Error::Conflict`] if it is in use.
    async fn remove_any_volume(&self, name: &str) -> Result<(), Error> {
        self.remove_volume(name).await
    }

    /// Lists the running containers of all owners.
    async fn all_running(&self) -> Result<Vec<Container>, Error> {
        Ok(self.list().await?.into_iter().filter(Container::is_running).collect())
    }

    /// Lists this node's volumes, sorted by name.
    async fn list_volumes(&self) -> Result<Vec<Volume>, Error>;

    /// Sends a request of Docker's API to the engine and returns its response, both unchanged and
    /// streamed. The caller may upgrade the response. There is no timeout and no ownership check.
    ///
    /// The path begins with the API version, which is adjusted to the engine's supported range.
    async fn relay(
        &self,
        _request: http::Request<RelayBody>,
    ) -> Result<http::Response<RelayBody>, Error> {
        Err(Error::NotFound { what: "the engine's HTTP API".to_owned(), source: None })
    }

    /// Streams the events of managed containers, starting at `since` or now.
    ///
    /// While the stream lasts, it misses nothing that happens after this call returns. It ends,
    /// with or without an error, when the engine goes down. The caller must then open a new one and
    /// list everything again.
    async fn events(
        &self,
        since: Option<Timestamp>,
    ) -> Result<BoxStream<'static, Result<EngineEvent, Error>>, Error>;
}

/// A command running in a container. Dropping the session closes the connection, but does not
/// necessarily end the command.
pub struct ExecSession {
    /// Standard input; drop the sender to close it. A full channel means that the command is not
    /// reading.
    pub input: mpsc::Sender<Bytes>,
    /// Output, until the command exits.
    pub output: BoxStream<'static, Result<Chunk, Error>>,
    /// The handle for resizing the terminal and getting the exit code.
    pub control: Box<dyn ExecControl>,
}

impl std::fmt::Debug for ExecSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ExecSession").finish_non_exhaustive()
    }
}

/// Control operations on a running command.
pub trait ExecControl: Send + Sync {
    /// Resizes the command's terminal.
    fn resize(&self, size: TerminalSize) -> BoxFuture<'_, Result<(), Error>>;

    /// Returns the exit code. Call it after the output has ended.
    fn exit_code(&self) -> BoxFuture<'_, Result<i64, Error>>;
}
