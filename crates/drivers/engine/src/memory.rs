//! An in-memory engine for tests and simulation. It follows the same rules as a real one but runs
//! no processes.
//!
//! It is deterministic: ids are sequential and the caller can supply the clock. Delays use tokio's
//! clock, which tests can pause.

mod containers;
mod control;
mod images;
mod program;
mod sessions;
mod world;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use async_trait::async_trait;
use futures_util::stream::BoxStream;
use jiff::Timestamp;
use smr_model::{ContainerFile, EngineSpec, RegistryAuth};

pub use self::program::Program;
use self::world::World;
use crate::{
    engine::{ContainerEngine, ExecSession},
    error::{Conflict, Error, ErrorClass, PullFailure},
    network::{differences, volume_differences},
    ownership::{Owner, Ownership},
    types::{
        Chunk, Container, EngineEvent, EngineInfo, Ensured, ExecOutcome, ExecRequest, FileTransfer,
        Image, LogRequest, Network, NetworkOutcome, NetworkRequest, Progress, PullProgress, Volume,
        VolumeFile, VolumeOutcome, VolumeRequest,
    },
};

/// The call timeout, the same as with a real engine.
const CALL_TIMEOUT: Duration = Duration::from_mins(2);

/// A call that can be recorded, delayed or made to fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs)] // named like the trait's methods
pub enum Operation {
    Info,
    List,
    Inspect,
    Images,
    ImagePresent,
    ImageVolumes,
    Pull,
    SaveImage,
    LoadImage,
    Create,
    Start,
    Stop,
    Rename,
    Remove,
    Join,
    /// [`ContainerEngine::update`]
    Update,
    ExecCheck,
    Exec,
    Logs,
    Wait,
    EnsureNetwork,
    NetworkExists,
    RemoveNetwork,
    ListNetworks,
    EnsureVolume,
    RemoveVolume,
    VolumeExists,
    VolumeIsEmpty,
    VolumeFiles,
    PutVolumeFiles,
    DeleteVolumeFiles,
    ListVolumes,
    Events,
}

/// A recorded call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// The operation.
    pub operation: Operation,
    /// The container id or name, image, network or volume; empty if the call has no target.
    pub target: String,
}

/// An in-memory engine. Clones share its state.
#[derive(Clone)]
pub struct MemoryEngine {
    owner: Owner,
    world: Arc<Mutex<World>>,
}

impl std::fmt::Debug for MemoryEngine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MemoryEngine").field("owner", &self.owner).finish_non_exhaustive()
    }
}

impl MemoryEngine {
    /// Creates an empty engine for `owner`.
    pub fn new(owner: Owner) -> Self {
        Self { owner, world: Arc::new(Mutex::new(World::new())) }
    }

    /// Returns a handle to the same engine for another node or cluster.
    pub fn as_owner(&self, owner: Owner) -> Self {
        Self { owner, world: Arc::clone(&self.world) }
    }

    fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn discard_volume(&self, name: &str, is_ours: impl Fn(&Volume) -> bool) -> Result<(), Error> {
        let mut world = self.world();
        let Some(volume) = world.volumes.get(name) else { return Ok(()) };
        let what = format!("volume `{name}`");
        if !is_ours(volume) {
            return Err(Error::NotOurs { what });
        }
        let mut mounts = world.containers.values().flat_map(|simulated| &simulated.spec.mounts);
        if mounts.any(|m| m.kind == smr_model::MountKind::Volume && m.source == name) {
            return Err(Error::Conflict {
                operation: format!("remove {what}"),
                conflict: Conflict::InUse(what),
                source: None,
            });
        }
        world.volumes.remove(name);
        world.written.remove(name);
        world.files.remove(name);
        Ok(())
    }

    /// Records a call and applies any injected latency or failure.
    async fn begin_call(&self, operation: Operation, target: &str) -> Result<(), Error> {
        let what = format!("{operation:?} `{target}`");
        let latency = {
            let mut world = self.world();
            world.calls.push(Call { operation, target: target.to_owned() });
            world.latency.get(&operation).copied()
        };
        if let Some(latency) = latency {
            tokio::time::sleep(latency.min(CALL_TIMEOUT)).await;
            if latency > CALL_TIMEOUT {
                return Err(Error::Timeout { operation: what, limit: CALL_TIMEOUT });
            }
        }
        let mut world = self.world();
        if !world.reachable {
            return Err(unreachable_error());
        }
        let failure = world.failures.get_mut(&operation).and_then(|queue| queue.pop_front());
        failure.map_or(Ok(()), |class| Err(injected(class, what, target)))
    }
}

fn source(text: &str) -> Box<dyn std::error::Error + Send + Sync> {
    text.into()
}

fn unreachable_error() -> Error {
    Error::Unavailable { endpoint: "memory".to_owned(), source: source("connection refused") }
}

fn injected(class: ErrorClass, operation: String, target: &str) -> Error {
    let reason = || source("injected failure");
    let name = target.to_owned();
    match class {
        ErrorClass::Unavailable => unreachable_error(),
        ErrorClass::NotFound => Error::NotFound { what: operation, source: Some(reason()) },
        ErrorClass::Conflict => {
            let conflict = Conflict::Name(name);
            Error::Conflict { operation, conflict, source: Some(reason()) }
        }
        ErrorClass::ImageMissing => Error::ImageMissing { image: name, source: Some(reason()) },
        ErrorClass::PullFailed => {
            let failure = PullFailure::Network;
            Error::PullFailed { image: name, failure, source: reason() }
        }
        ErrorClass::WrongPlatform => Error::WrongPlatform { image: name, source: reason() },
        ErrorClass::Refused => Error::Refused { operation, source: reason() },
        ErrorClass::NotOurs => Error::NotOurs { what: operation },
        ErrorClass::Other => Error::Other { operation, source: reason() },
    }
}

#[async_trait]
impl ContainerEngine for MemoryEngine {
    fn owner(&self) -> &Owner {
        &self.owner
    }

    async fn info(&self) -> Result<EngineInfo, Error> {
        self.begin_call(Operation::Info, "").await?;
        Ok(EngineInfo {
            name: "memory".into(),
            version: "1.0.0".into(),
            api: "1.0".into(),
            os: "memory".into(),
            kernel: "6.1.0".into(),
            arch: "x86_64".into(),
            cpus: 4,
            memory: 8 << 30,
            host: self.owner.node.clone(),
            driver: "memory".into(),
            labels: Default::default(),
            data_root: "/var/lib/memory".into(),
            rootless: self.world().rootless,
        })
    }

    async fn list(&self) -> Result<Vec<Container>, Error> {
        self.begin_call(Operation::List, "").await?;
        let world = self.world();
        let owned = world.containers.values().map(|simulated| &simulated.container);
        let mut owned: Vec<Container> =
            owned.filter(|container| self.owner.owns(&container.labels)).cloned().collect();
        owned.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(owned)
    }

    async fn inspect(&self, id_or_name: &str) -> Result<Option<Container>, Error> {
        self.begin_call(Operation::Inspect, id_or_name).await?;
        Ok(self.container(id_or_name))
    }

    async fn images(&self) -> Result<Vec<Image>, Error> {
        self.begin_call(Operation::Images, "").await?;
        let world = self.world();
        let image = |reference: &String| Image {
            id: world.image_id(reference),
            references: vec![reference.clone()],
            digests: Vec::from_iter(world.image_digests.get(&world.image_id(reference)).cloned()),
            ..Default::default()
        };
        Ok(world.images.iter().map(image).collect())
    }

    async fn image_present(&self, reference: &str) -> Result<bool, Error> {
        self.begin_call(Operation::ImagePresent, reference).await?;
        Ok(self.world().images.contains(reference))
    }

    async fn image_volumes(&self, reference: &str) -> Result<Vec<String>, Error> {
        self.begin_call(Operation::ImageVolumes, reference).await?;
        let world = self.world();
        if !world.images.contains(reference) {
            return Err(Error::ImageMissing { image: reference.to_owned(), source: None });
        }
        Ok(world.image_volumes.get(reference).cloned().unwrap_or_default())
    }

    async fn pull(
        &self,
        reference: &str,
        _auth: Option<&RegistryAuth>,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let half = PullProgress { layers_done: 0, layers_total: 1, bytes_done: 1, bytes_total: 2 };
        progress(half);
        self.begin_call(Operation::Pull, reference).await?;
        let answer = self.world().registry.get(reference).copied();
        match answer.unwrap_or(Err(PullFailure::NotFound)) {
            Ok(()) => {
                self.world().images.insert(reference.to_owned());
                progress(PullProgress {
                    layers_done: 1,
                    layers_total: 1,
                    bytes_done: 2,
                    bytes_total: 2,
                });
                Ok(())
            }
            Err(failure) => Err(Error::PullFailed {
                image: reference.to_owned(),
                failure,
                source: source("as arranged"),
            }),
        }
    }

    async fn registry_digest(
        &self,
        reference: &str,
        _auth: Option<&RegistryAuth>,
    ) -> Result<(String, Vec<String>), Error> {
        let digest = self.world().registry_digests.get(reference).cloned();
        let what = format!("registry of `{reference}`");
        Ok((digest.ok_or(Error::NotFound { what, source: None })?, Vec::new()))
    }

    async fn create(&self, spec: &EngineSpec, ownership: &Ownership) -> Result<String, Error> {
        self.begin_call(Operation::Create, &spec.name).await?;
        self.create_container(spec, ownership)
    }

    fn take_warnings(&self, id: &str) -> Vec<String> {
        let name = self.container(id).map(|container| container.name).unwrap_or_default();
        self.world().warnings.get(&name).cloned().into_iter().collect()
    }

    async fn start(&self, id: &str) -> Result<(), Error> {
        self.begin_call(Operation::Start, id).await?;
        self.start_container(id)
    }

    async fn stop(&self, id: &str, signal: Option<&str>, timeout: Duration) -> Result<(), Error> {
        self.begin_call(Operation::Stop, id).await?;
        self.stop_container(id, signal, timeout).await
    }

    async fn rename(&self, id: &str, name: &str) -> Result<(), Error> {
        self.begin_call(Operation::Rename, id).await?;
        self.rename_container(id, name)
    }

    async fn remove(&self, id: &str) -> Result<(), Error> {
        self.begin_call(Operation::Remove, id).await?;
        let Some(id) = self.owned_id(id)? else { return Ok(()) };
        self.world().discard(&id);
        Ok(())
    }

    async fn remove_with_volumes(&self, id: &str) -> Result<(), Error> {
        // This engine has no anonymous volumes.
        self.remove(id).await
    }

    async fn join(&self, id: &str, _spec: &EngineSpec, network: &str) -> Result<(), Error> {
        self.begin_call(Operation::Join, id).await?;
        self.world().join(id, network);
        Ok(())
    }

    async fn update(&self, id: &str, spec: &EngineSpec) -> Result<(), Error> {
        self.begin_call(Operation::Update, id).await?;
        self.update_container(id, spec)
    }

    async fn exec_check(
        &self,
        id: &str,
        command: &[String],
        timeout: Duration,
    ) -> Result<ExecOutcome, Error> {
        self.begin_call(Operation::ExecCheck, id).await?;
        self.run_check(id, command, timeout).await
    }

    async fn exec(&self, id: &str, request: ExecRequest) -> Result<ExecSession, Error> {
        self.begin_call(Operation::Exec, id).await?;
        self.run_interactively(id, request)
    }

    async fn logs(
        &self,
        id: &str,
        request: LogRequest,
    ) -> Result<BoxStream<'static, Result<Chunk, Error>>, Error> {
        self.begin_call(Operation::Logs, id).await?;
        self.read_logs(id, request)
    }

    async fn wait(&self, id: &str) -> Result<i64, Error> {
        self.begin_call(Operation::Wait, id).await?;
        self.wait_for(id).await
    }

    async fn ensure_network(&self, request: &NetworkRequest) -> Result<NetworkOutcome, Error> {
        self.begin_call(Operation::EnsureNetwork, &request.name).await?;
        let mut world = self.world();
        if let Some(network) = world.networks.get(&request.name) {
            return Ok(NetworkOutcome {
                id: network.id.clone(),
                ensured: existing(differences(request, network)),
                ours: self.owner.owns(&network.labels),
            });
        }
        let id = world.next_id();
        let mut labels = request.labels.clone();
        labels.extend(self.owner.labels());
        let driver = if request.driver.is_empty() { "bridge" } else { &request.driver };
        let subnet = if request.subnet.is_empty() { "172.18.0.0/16" } else { &request.subnet };
        let network = Network {
            id: id.clone(),
            name: request.name.clone(),
            driver: driver.to_owned(),
            subnets: vec![subnet.to_owned()],
            gateways: Vec::new(),
            options: request.options.clone(),
            internal: request.internal,
            labels,
        };
        world.networks.insert(request.name.clone(), network);
        Ok(NetworkOutcome { id, ensured: Ensured::Created, ours: true })
    }

    async fn network_exists(&self, name: &str) -> Result<bool, Error> {
        self.begin_call(Operation::NetworkExists, name).await?;
        Ok(self.world().networks.contains_key(name))
    }

    async fn network(&self, name: &str) -> Result<Option<Network>, Error> {
        self.begin_call(Operation::NetworkExists, name).await?;
        Ok(self.world().networks.get(name).cloned())
    }

    async fn remove_network(&self, name: &str) -> Result<(), Error> {
        self.begin_call(Operation::RemoveNetwork, name).await?;
        let mut world = self.world();
        let Some(network) = world.networks.get(name) else { return Ok(()) };
        let what = format!("network `{name}`");
        if !self.owner.owns(&network.labels) {
            return Err(Error::NotOurs { what });
        }
        if world
            .containers
            .values()
            .any(|simulated| simulated.container.addresses.contains_key(name))
        {
            return Err(Error::Conflict {
                operation: format!("remove {what}"),
                conflict: Conflict::InUse(what),
                source: None,
            });
        }
        world.networks.remove(name);
        Ok(())
    }

    async fn remove_foreign_network(&self, name: &str) -> Result<Vec<String>, Error> {
        self.begin_call(Operation::RemoveNetwork, name).await?;
        let mut world = self.world();
        let containers = world.containers.values().map(|simulated| &simulated.container);
        let users = containers.filter(|it| it.addresses.contains_key(name));
        let users: Vec<String> = users.map(|it| it.name.clone()).collect();
        if users.is_empty() {
            world.networks.remove(name);
            world.notify_change();
        }
        Ok(users)
    }

    async fn list_networks(&self) -> Result<Vec<Network>, Error> {
        self.begin_call(Operation::ListNetworks, "").await?;
        let world = self.world();
        let owned = world.networks.values().filter(|network| self.owner.owns(&network.labels));
        Ok(owned.cloned().collect())
    }

    async fn external_networks(&self) -> Result<Vec<Network>, Error> {
        let world = self.world();
        let others = world.networks.values().filter(|network| !self.owner.owns(&network.labels));
        Ok(others.cloned().collect())
    }

    async fn ensure_volume(&self, request: &VolumeRequest) -> Result<VolumeOutcome, Error> {
        self.begin_call(Operation::EnsureVolume, &request.name).await?;
        let mut world = self.world();
        if let Some(volume) = world.volumes.get(&request.name) {
            return Ok(VolumeOutcome {
                ensured: existing(volume_differences(request, volume)),
                ours: self.owner.owns(&volume.labels),
            });
        }
        let mut labels = request.labels.clone();
        labels.extend(self.owner.labels());
        let driver = if request.driver.is_empty() { "local" } else { &request.driver };
        let volume = Volume {
            name: request.name.clone(),
            driver: driver.to_owned(),
            options: request.options.clone(),
            is_global: driver == "global",
            mount_point: format!("/var/lib/memory/volumes/{}", request.name),
            labels,
        };
        world.volumes.insert(request.name.clone(), volume);
        Ok(VolumeOutcome { ensured: Ensured::Created, ours: true })
    }

    async fn volume_exists(&self, name: &str) -> Result<bool, Error> {
        self.begin_call(Operation::VolumeExists, name).await?;
        Ok(self.world().volumes.contains_key(name))
    }

    async fn volume(&self, name: &str) -> Result<Option<Volume>, Error> {
        Ok(self.world().volumes.get(name).cloned())
    }

    async fn named_volumes(&self) -> Result<Vec<Volume>, Error> {
        self.begin_call(Operation::ListVolumes, "").await?;
        let world = self.world();
        Ok(world.volumes.values().filter(|volume| !volume.name.contains('.')).cloned().collect())
    }

    async fn volume_contents(&self, source: &str) -> Result<smr_model::VolumeContents, Error> {
        use smr_model::VolumeContents::{Empty, Files, Missing};
        self.begin_call(Operation::VolumeIsEmpty, source).await?;
        let world = self.world();
        Ok(match world.volumes.get(source) {
            _ if source.starts_with('/') => Files(smr_model::FileSample::default()),
            None => Missing,
            Some(_) if world.written.contains(source) => Files(smr_model::FileSample::default()),
            Some(_) => Empty { modified: world.now() },
        })
    }

    async fn volume_is_empty(&self, name: &str) -> Result<bool, Error> {
        self.begin_call(Operation::VolumeIsEmpty, name).await?;
        let world = self.world();
        if !world.volumes.contains_key(name) {
            return Err(Error::NotFound { what: format!("volume `{name}`"), source: None });
        }
        Ok(!world.written.contains(name))
    }

    async fn container_files(
        &self,
        id: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        let world = self.world();
        let files = world.containers.get(id).into_iter().flat_map(|it| &it.spec.files);
        let found = files.filter(|file| paths.contains(&file.path));
        Ok(found.map(|it| (it.path.clone(), VolumeFile::Text(it.bytes().into_owned()))).collect())
    }

    async fn save_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        let paths = [transfer.path_in_container()];
        let found = self.container_files(transfer.container, &paths).await?.remove(&paths[0]);
        if let Some(VolumeFile::Text(bytes)) = found {
            self.world().files_of(transfer.volume)?.insert(transfer.path_in_volume(), bytes);
        }
        Ok(())
    }

    async fn load_file(&self, transfer: &FileTransfer<'_>) -> Result<(), Error> {
        let saved = self.volume_text(transfer.volume, &transfer.path_in_volume());
        let missing = || Error::NotFound { what: transfer.path_in_volume(), source: None };
        self.write_to_container(
            transfer.container,
            &transfer.path_in_container(),
            &saved.ok_or_else(missing)?,
        );
        Ok(())
    }

    async fn copy_file(&self, from: &str, path: &str, to: &str, root: &str) -> Result<(), Error> {
        let found = self.container_files(from, &[path.to_owned()]).await?.remove(path);
        if let Some(VolumeFile::Text(bytes)) = found {
            self.write_to_container(to, &format!("{root}{path}"), &String::from_utf8_lossy(&bytes));
        }
        Ok(())
    }

    async fn volume_files(
        &self,
        volume: &str,
        _image: &str,
        paths: &[String],
    ) -> Result<BTreeMap<String, VolumeFile>, Error> {
        self.begin_call(Operation::VolumeFiles, volume).await?;
        let mut world = self.world();
        let files = world.files_of(volume)?;
        let found = paths.iter().filter_map(|path| Some((path, files.get(path)?)));
        Ok(found.map(|(path, bytes)| (path.clone(), VolumeFile::Text(bytes.clone()))).collect())
    }

    async fn put_volume_files(
        &self,
        volume: &str,
        _image: &str,
        files: &[ContainerFile],
    ) -> Result<(), Error> {
        self.begin_call(Operation::PutVolumeFiles, volume).await?;
        let written = files.iter().map(|file| (file.path.clone(), file.bytes().into_owned()));
        let mut world = self.world();
        world.files_of(volume)?.extend(written);
        world.notify_change();
        Ok(())
    }

    async fn delete_volume_files(
        &self,
        volume: &str,
        _image: &str,
        paths: &[String],
    ) -> Result<(), Error> {
        self.begin_call(Operation::DeleteVolumeFiles, volume).await?;
        let mut world = self.world();
        world.files_of(volume)?.retain(|path, _| !paths.contains(path));
        world.notify_change();
        Ok(())
    }

    async fn remove_image_volume(&self, name: &str) -> Result<(), Error> {
        self.begin_call(Operation::RemoveVolume, name).await?;
        self.discard_volume(name, |_| name.contains('.'))
    }

    async fn remove_volume(&self, name: &str) -> Result<(), Error> {
        self.begin_call(Operation::RemoveVolume, name).await?;
        self.discard_volume(name, |volume| self.owner.owns(&volume.labels))
    }

    async fn list_volumes(&self) -> Result<Vec<Volume>, Error> {
        self.begin_call(Operation::ListVolumes, "").await?;
        let world = self.world();
        let owned = world.volumes.values().filter(|volume| self.owner.owns(&volume.labels));
        Ok(owned.cloned().collect())
    }

    async fn events(
        &self,
        _since: Option<Timestamp>,
    ) -> Result<BoxStream<'static, Result<EngineEvent, Error>>, Error> {
        self.begin_call(Operation::Events, "").await?;
        Ok(self.subscribe())
    }
}

fn existing(differences: Vec<String>) -> Ensured {
    if differences.is_empty() { Ensured::Existed } else { Ensured::Differs(differences) }
}
