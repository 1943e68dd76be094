//! The engine driver for the Docker API, over a Unix socket or TCP.
//!
//! This file has the shared state and the trait implementation; the operations are in submodules.
//! The driver assumes nothing between two calls, because the engine may have been restarted,
//! upgraded or replaced.

mod attach;
mod caches;
mod client;
mod cluster_socket;
mod containers;
mod convert;
mod disk;
mod earlier_exec;
mod events;
mod exec;
mod failure;
mod file_volume;
mod files;
mod health_check;
mod image_volumes;
mod images;
mod large_files;
mod log_limit;
mod mounts;
mod neighbours;
mod networks;
mod node_container;
mod other_nodes;
mod paced_socket;
mod pause;
mod ports;
mod process;
mod relay;
mod relay_body;
mod secret_files;
mod secrets;
mod seed_owner;
mod shared_lookups;
mod socket;
mod sysctls;
mod transfer;
mod update;
mod usage;
mod volume_contents;
mod volume_files;
mod volumes;

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    sync::{Mutex, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use bollard::{errors::Error as ApiError, query_parameters::LogsOptionsBuilder};
use futures_util::{StreamExt, stream::BoxStream};
use jiff::Timestamp;
use smr_model::{ContainerFile, EngineSpec, RegistryAuth, SecretFile};

pub use cluster_socket::{SocketOwner, SocketProvider};
pub use node_container::{NodeContainer, NodeContainerRequest, NodeContainerState, container_of};
pub use secret_files::is_in_memory;
pub use shared_lookups::inspecting_images_once;

use self::{
    caches::{CachedInspection, FileVolumes, LayerCache},
    client::{Connection, Endpoint, Limits},
    failure::{OperationContext, classify},
    image_volumes::is_image_declared,
    secrets::SecretStore,
};
use crate::{
    engine::{ContainerEngine, ExecSession, RelayBody},
    error::Error,
    ownership::{Owner, Ownership},
    types::{
        Chunk, Container, EngineEvent, EngineInfo, ExecOutcome, ExecRequest, FileTransfer, Image,
        LogRequest, Network, NetworkOutcome, NetworkRequest, Progress, Usage, Volume, VolumeFile,
        VolumeOutcome, VolumeRequest,
    },
};

/// A Docker engine client. It connects lazily and reconnects when needed.
#[derive(Debug)]
pub struct DockerEngine {
    connection: Connection,
    owner: Owner,
    /// Cached inspection results of running containers, by id.
    inspections: Mutex<HashMap<String, CachedInspection>>,
    /// Containers as they were before a pause, by id, on engines where an inspection can block it.
    paused: Mutex<HashMap<String, Container>>,
    /// Ids of containers whose ownership labels have been verified.
    owned_ids: Mutex<HashSet<String>>,
    /// The volumes that hold files mounted into containers.
    file_volumes: Mutex<FileVolumes>,
    /// The files that hold the secrets of containers.
    secrets: SecretStore,
    /// The sockets through which containers reach the cluster.
    sockets: cluster_socket::ClusterSockets,
    /// Warnings from container creation, by id, kept until taken.
    warnings: Mutex<HashMap<String, Vec<String>>>,
    /// Cached layer lists of images.
    layer_cache: LayerCache,
    /// Where the engine's disk can be measured.
    disk_paths: tokio::sync::Mutex<disk::DiskPaths>,
    /// Whether the engine's default log configuration has no size limit, once determined.
    has_unlimited_logs: tokio::sync::Mutex<Option<bool>>,
    /// Serializes network creation, because concurrent requests can create two networks with one
    /// name.
    network_lock: tokio::sync::Mutex<()>,
}

impl DockerEngine {
    /// Creates a client for `owner`. `endpoint` is a socket path (`/var/run/docker.sock`,
    /// `unix://...`) or an unencrypted address (`tcp://host:2375`).
    pub fn new(endpoint: &str, owner: Owner) -> Self {
        Self {
            connection: Connection::new(Endpoint::parse(endpoint)),
            owner,
            inspections: Mutex::default(),
            paused: Mutex::default(),
            owned_ids: Mutex::default(),
            file_volumes: Mutex::default(),
            secrets: SecretStore::default(),
            sockets: cluster_socket::ClusterSockets::default(),
            warnings: Mutex::default(),
            layer_cache: LayerCache::default(),
            disk_paths: tokio::sync::Mutex::default(),
            has_unlimited_logs: tokio::sync::Mutex::default(),
            network_lock: tokio::sync::Mutex::default(),
        }
    }

    /// Sets the timeouts of read-only and mutating calls. Requested waits, such as a stop's grace
    /// period, are added to them.
    pub fn with_limits(mut self, read: Duration, change: Duration) -> Self {
        self.connection.limits = Limits { read, write: change, ..self.connection.limits };
        self
    }

    fn classify(&self, context: &OperationContext, error: ApiError) -> Error {
        classify(&self.connection.endpoint, context, error)
    }

    /// Returns the error for a stream that ended prematurely.
    fn stream_ended_error(&self) -> Error {
        let source = std::io::Error::from(std::io::ErrorKind::UnexpectedEof);
        Error::Unavailable {
            endpoint: self.connection.endpoint.to_string(),
            source: Box::new(source),
        }
    }

    fn owner_filter(&self) -> HashMap<&'static str, Vec<String>> {
        let labels = self.owner.labels();
        HashMap::from([("label", labels.iter().map(|(k, v)| format!("{k}={v}")).collect())])
    }

    fn with_inspections<T>(
        &self,
        f: impl FnOnce(&mut HashMap<String, CachedInspection>) -> T,
    ) -> T {
        f(&mut self.inspections.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_file_volumes<T>(&self, f: impl FnOnce(&mut FileVolumes) -> T) -> T {
        f(&mut self.file_volumes.lock().unwrap_or_else(PoisonError::into_inner))
    }

    fn with_owned_ids<T>(&self, f: impl FnOnce(&mut HashSet<String>) -> T) -> T {
        f(&mut self.owned_ids.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

#[async_trait]
impl ContainerEngine for DockerEngine {
    async fn relay(
        &self,
        request: http::Request<RelayBody>,
    ) -> Result<http::Response<RelayBody>, Error> {
        self.connection.relay(request).await
    }

    fn owner(&self) -> &Owner {
        &self.owner
    }

    async fn info(&self) -> Result<EngineInfo, Error> {
        let context = OperationContext::engine("get system information");
        let (info, api) = self
            .connection
            .call(&context, self.connection.limits.read, |api| async move {
                Ok((api.docker.info().await?, api.version))
            })
            .await?;
        let count = |value: Option<i64>| value.and_then(|v| u64::try_from(v).ok()).unwrap_or(0);
        Ok(EngineInfo {
            name: "docker".to_owned(),
            version: info.server_version.unwrap_or_default(),
            api: api.to_string(),
            os: info.operating_system.unwrap_or_default(),
            kernel: info.kernel_version.unwrap_or_default(),
            arch: info.architecture.unwrap_or_default(),
            cpus: count(info.ncpu),
            memory: count(info.mem_total),
            host: info.name.unwrap_or_default(),
            driver: info.driver.unwrap_or_default(),
            labels: (info.labels.iter().flatten())
                .map(|label| label.split_once('=').unwrap_or((label, "")))
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .collect(),
            data_root: info.docker_root_dir.unwrap_or_default(),
            rootless: info.security_options.iter().flatten().any(|it| it == "name=rootless"),
        })
    }

    async fn list(&self) -> Result<Vec<Container>, Error> {
        self.list_with_sockets().await
    }

    async fn inspect(&self, id_or_name: &str) -> Result<Option<Container>, Error> {
        self.inspect_container(id_or_name).await
    }

    async fn usage(&self, id: &str) -> Result<Option<Usage>, Error> {
        self.container_usage(id).await
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        self.list_images().await
    }

    async fn image_present(&self, reference: &str) -> Result<bool, Error> {
        self.has_image(reference).await
    }

    async fn image_volumes(&self, reference: &str) -> Result<Vec<String>, Error> {
        self.declared_volumes(reference).await
    }

    async fn pull(
        &self,
        reference: &str,
        auth: Option<&RegistryAuth>,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        self.pull_image(reference, auth, progress).await
    }

    async fn registry_digest(
        &self,
        reference: &str,
        auth: Option<&RegistryAuth>,
    ) -> Result<(String, Vec<String>), Error> {
        self.resolve_digest(reference, auth).await
    }

    async fn is_insecure_registry(&self, registry: &str) -> Result<bool, Error> {
        self.allows_plain_http(registry).await
    }

    async fn create(&self, spec: &EngineSpec, ownership: &Ownership) -> Result<String, Error> {
        self.create_with_socket(spec, ownership).await
    }

    fn take_warnings(&self, id: &str) -> Vec<String> {
        let mut warnings = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        warnings.remove(id).unwrap_or_default()
    }

    async fn write_secrets(&self, id: &str, secrets: &[SecretFile]) -> Result<(), Error> {
        self.write_secret_files(id, secrets).await
    }

    async fn start(&self, id: &str) -> Result<(), Error> {
        self.start_container(id).await
    }

    async fn stop(&self, id: &str, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        self.stop_container(id, signal, timeout).await
    }

    async fn wait_for_exec(&self, id: &str, command: &[String]) -> Result<Option<i64>, Error> {
        self.wait_for_earlier_exec(id, command).await
    }

    async fn set_paused(&self, id: &str, is_paused: bool) -> Result<(), Error> {
        self.pause_container(id, is_paused).await
    }

    async fn rename(&self, id: &str, name: &str) -> Result<(), Error> {
        self.rename_container(id, name).await
    }

    async fn remove(&self, id: &str) -> Result<(), Error> {
        self.remove_container(id, false).await
    }

    async fn remove_with_volumes(&self, id: &str) -> Result<(), Error> {
        self.remove_container(id, true).await
    }

    async fn join(&self, id: &str, spec: &EngineSpec, network: &str) -> Result<(), Error> {
        self.join_network(id, spec, network).await
    }

    async fn update(&self, id: &str, spec: &EngineSpec) -> Result<(), Error> {
        self.update_container(id, spec).await
    }

    async fn exec_check(
        &self,
        id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, Error> {
        self.run_check(id, command, timeout).await
    }

    async fn exec(&self, id: &str, request: ExecRequest) -> Result<ExecSession, Error> {
        self.run_interactively(id, request).await
    }

    async fn attach(&self, id: &str, stdin: bool) -> Result<ExecSession, Error> {
        self.attach_container(id, stdin).await
    }

    async fn logs(
        &self,
        id: &str,
        request: LogRequest,
    ) -> Result<BoxStream<'static, Result<Chunk, Error>>, Error> {
        let context = OperationContext::container("read the logs of", id);
        // Check first, because the logs request does not respond until there is a line.
        let Some(container) = self.inspect_container(id).await? else {
            return Err(context.not_found());
        };
        let tail = request.tail.map_or_else(|| "all".to_owned(), |lines| lines.to_string());
        let mut options = LogsOptionsBuilder::new()
            .follow(request.follow)
            .stdout(true)
            .stderr(true)
            .timestamps(request.timestamps)
            .tail(&tail);
        if let Some(since) = request.since {
            options = options.since(i32::try_from(since.as_second()).unwrap_or(i32::MAX));
        }
        if let Some(until) = request.until {
            // 0 would mean no upper bound.
            options = options.until(i32::try_from(until.as_second().max(1)).unwrap_or(i32::MAX));
        }
        let api = self.connection.api().await?;
        let chunks = api.docker.logs(&container.id, Some(options.build()));
        let endpoint = self.connection.endpoint.clone();
        let chunks = chunks
            .map(move |item| item.map(exec::chunk).map_err(|e| classify(&endpoint, &context, e)));
        Ok(chunks.boxed())
    }

    async fn wait(&self, id: &str) -> Result<i64, Error> {
        self.wait_for(id, "not-running").await
    }

    async fn ensure_network(&self, request: &NetworkRequest) -> Result<NetworkOutcome, Error> {
        self.find_or_create_network(request).await
    }

    async fn network_exists(&self, name: &str) -> Result<bool, Error> {
        Ok(self.find_network(name).await?.is_some())
    }

    async fn network(&self, name: &str) -> Result<Option<Network>, Error> {
        self.find_network(name).await
    }

    async fn remove_network(&self, name: &str) -> Result<(), Error> {
        self.delete_network(name).await
    }

    async fn remove_foreign_network(&self, name: &str) -> Result<Vec<String>, Error> {
        self.delete_unused_network(name).await
    }

    async fn list_networks(&self) -> Result<Vec<Network>, Error> {
        self.owned_networks().await
    }

    async fn external_networks(&self) -> Result<Vec<Network>, Error> {
        self.foreign_networks().await
    }

    async fn ensure_volume(&self, request: &VolumeRequest) -> Result<VolumeOutcome, Error> {
        self.find_or_create_volume(request).await
    }

    async fn volume_exists(&self, name: &str) -> Result<bool, Error> {
        Ok(self.find_volume(name).await?.is_some())
    }

    async fn volume(&self, name: &str) -> Result<Option<Volume>, Error> {
        self.find_volume(name).await
    }

    async fn directory_is_empty(&self, id: &str, path: &str) -> Result<bool, Error> {
        self.is_empty(&OperationContext::container("read", id), id, path).await
    }

    async fn named_volumes(&self) -> Result<Vec<Volume>, Error> {
        self.all_named_volumes().await
    }

    async fn volume_contents(&self, source: &str) -> Result<smr_model::VolumeContents, Error> {
        self.examine(source).await
    }

    async fn volume_is_empty(&self, name: &str) -> Result<bool, Error> {
        self.is_volume_empty(name).await
    }

    async fn container_files(
        &self,
        id: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        self.read_container_files(id, paths).await
    }

    async fn save_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        self.save_to_volume(transfer).await
    }

    async fn load_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        self.load_from_volume(transfer).await
    }

    async fn copy_file(&self, from: &str, path: &str, to: &str, root: &str) -> Result<(), Error> {
        let context = OperationContext::container("read files from", from);
        self.copy_between(&context, (from, path), (to, &format!("{root}{path}"))).await
    }

    async fn volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        self.read_volume_files(volume, image, paths).await
    }

    async fn put_volume_files(
        &self,
        volume: &str,
        image: &str,
        files: &[ContainerFile],
    ) -> Result<(), Error> {
        self.write_volume_files(volume, image, files).await
    }

    async fn delete_volume_files(
        &self,
        volume: &str,
        image: &str,
        paths: &[String],
    ) -> Result<(), Error> {
        self.remove_volume_files(volume, image, paths).await
    }

    async fn remove_image_volume(&self, name: &str) -> Result<(), Error> {
        self.delete_volume(name, is_image_declared).await
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.delete_volume(name, |volume| self.owner.owns(&volume.labels)).await
    }

    async fn remove_any_volume(&self, name: &str) -> Result<(), Error> {
        self.delete_volume(name, |_| true).await
    }

    async fn all_running(&self) -> Result<Vec<Container>, Error> {
        self.running_containers().await
    }

    async fn list_volumes(&self) -> Result<Vec<Volume>, Error> {
        self.owned_volumes().await
    }

    async fn events(
        &self,
        since: Option<Timestamp>,
    ) -> Result<BoxStream<'static, Result<EngineEvent, Error>>, Error> {
        // A new stream is opened after every engine restart, which may have changed the defaults.
        *self.has_unlimited_logs.lock().await = None;
        self.open_events(since).await
    }
}
