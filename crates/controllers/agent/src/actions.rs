//! Executes planned actions on the engine.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use smr_control::Control;
use smr_engine::{Container, ContainerEngine, Ownership, Progress, PullProgress};
use smr_model::{EngineSpec, ReasonCode, ReplicaKey, SyncReport};
use smr_reconcile::{Action, ActionError, ActionErrorKind, ObservedContainer, Outcome, Role};
use tokio::{
    sync::{Semaphore, SemaphorePermit, watch},
    time::Instant,
};

use crate::{
    convert::{action_error, container_details, engine_problem, observed_container},
    hooks,
    image_source::{ImageSource, NeededImage, is_image_id, local_name},
    infrastructure::list_networks,
    network::{NodeNetwork, bridge_address},
    past_logs::PastLogs,
    probes,
    volume_checks::{check_start, refuse_empty_start},
    volume_seeds::{self, VolumeSeeds},
    volumes, volumes_from,
};

/// Minimum interval between pull progress reports.
pub(crate) const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

/// How long container creation waits for the node's DNS resolver before the replica says so.
const RESOLVER_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the check of a new container's volumes also counts for its start.
const CHECK_LIFETIME: Duration = Duration::from_secs(5);

/// The action executor, with the dependencies and concurrency limits that all actions share.
pub(crate) struct Executor {
    /// The object API, used to persist volume claims.
    control: Control,
    engine: Arc<dyn ContainerEngine>,
    images: Arc<ImageSource>,
    /// The node's network settings for containers.
    network: watch::Receiver<NodeNetwork>,
    /// Limits short operations that are CPU-bound in the engine.
    operations: Semaphore,
    /// Limits pulls; a few are enough to saturate the link.
    pulls: Semaphore,
    /// Limits stops, which mostly wait for the process to exit.
    stops: Semaphore,
    /// Limits probes.
    probes: Semaphore,
    pub(crate) container_changes: probes::ContainerChanges,
    /// Storage for the logs of removed containers.
    past_logs: PastLogs,
    /// Syncs the files of projects.
    pub(crate) volume_seeds: VolumeSeeds,
    shares: crate::shared_storage::MountedShares,
    /// Why a `preStop` hook has failed, kept until the replica's action has ended.
    hook_failures: Mutex<BTreeMap<ReplicaKey, String>>,
}

impl Executor {
    pub(crate) fn new(
        control: Control,
        engine: Arc<dyn ContainerEngine>,
        images: Arc<ImageSource>,
        parallelism: usize,
        network: watch::Receiver<NodeNetwork>,
        past_logs: PastLogs,
        volume_seeds: VolumeSeeds,
    ) -> Self {
        Self {
            control,
            engine,
            images,
            network,
            operations: Semaphore::new(parallelism),
            pulls: Semaphore::new(3),
            stops: Semaphore::new(256),
            probes: Semaphore::new(32),
            container_changes: probes::ContainerChanges::new(),
            past_logs,
            volume_seeds,
            shares: crate::shared_storage::MountedShares::default(),
            hook_failures: Mutex::default(),
        }
    }

    /// Rejects new actions. Actions in progress continue.
    pub(crate) fn close(&self) {
        for semaphore in [&self.operations, &self.pulls, &self.stops, &self.probes] {
            semaphore.close();
        }
    }

    /// Executes `action` for the replica `key`. `on_progress` receives pull progress at most once per
    /// second.
    pub(crate) async fn run(
        &self,
        key: &ReplicaKey,
        action: Action,
        on_progress: Progress<'_>,
    ) -> Outcome {
        self.execute(key, action, on_progress).await.unwrap_or_else(Outcome::Failed)
    }

    /// Inspects a container. Returns `None` if it is missing or the engine fails.
    pub(crate) async fn inspect(&self, id: &str) -> Option<Container> {
        self.engine.inspect(id).await.ok()?
    }

    /// Takes the warnings from the creation of a replica's container.
    pub(crate) fn warnings(&self, key: &ReplicaKey, id: &str) -> Vec<String> {
        let image_warning = self.images.take_warning(key);
        image_warning.into_iter().chain(self.engine.take_warnings(id)).collect()
    }

    /// Takes the failure of a `preStop` hook in the replica's last action, if any.
    pub(crate) fn take_hook_failure(&self, key: &ReplicaKey) -> Option<String> {
        self.hook_failures.lock().unwrap_or_else(PoisonError::into_inner).remove(key)
    }

    pub(crate) fn files_of<'a>(&'a self, key: &'a ReplicaKey) -> volume_seeds::Replica<'a> {
        volume_seeds::Replica { control: &self.control, engine: self.engine.as_ref(), key }
    }

    /// Brings the project's files in a container up to date. Returns `None` if that has failed.
    pub(crate) async fn sync_files(
        &self,
        key: &ReplicaKey,
        spec: &EngineSpec,
    ) -> Option<SyncReport> {
        // A container that exists has the files that it mounts, so only those of its volumes matter.
        let seeds = EngineSpec { seeds: spec.seeds.clone(), ..EngineSpec::default() };
        self.images.fetch_large_files(key, &seeds).await.ok()?;

        let replica = self.files_of(key);
        self.volume_seeds.sync(replica, spec).await.inspect_err(|error| replica.log(&**error)).ok()
    }

    /// Stops a container. A failed hook does not prevent that, and becomes a warning of the replica.
    async fn stop(
        &self,
        key: &ReplicaKey,
        id: &str,
        signal: &str,
        timeout: Duration,
    ) -> Result<(), ActionError> {
        let signal = (!signal.is_empty()).then_some(signal);
        let stopped = hooks::stop(self.engine.as_ref(), id, signal, timeout).await;

        if let Some(failure) = stopped.map_err(|error| action_error(&error))? {
            let mut failures = self.hook_failures.lock().unwrap_or_else(PoisonError::into_inner);
            failures.insert(key.clone(), failure);
        }
        Ok(())
    }

    /// Starts a container, and runs its hooks.
    async fn start(&self, key: &ReplicaKey, id: &str) -> Result<(), ActionError> {
        let starting = acquire_permit(&self.operations).await?;
        self.recheck_data(key, id).await?;
        self.engine.start(id).await.map_err(|error| action_error(&error))?;
        drop(starting);

        hooks::after_start(self.engine.as_ref(), id).await
    }

    /// Stops and removes a container, optionally with its anonymous volumes.
    async fn remove(
        &self,
        key: &ReplicaKey,
        id: &str,
        with_volumes: bool,
        signal: &str,
        timeout: Duration,
    ) -> Result<(), ActionError> {
        let stopping = acquire_permit(&self.stops).await?;
        let stopped = jiff::Timestamp::now();
        self.stop(key, id, signal, timeout).await?;
        drop(stopping);
        let _turn = acquire_permit(&self.operations).await?;
        self.volume_seeds
            .save_copies(self.files_of(key), id)
            .await
            .map_err(|it| lost_files(&*it))?;
        self.past_logs.save(self.engine.as_ref(), key, id, stopped).await;
        let removed = if with_volumes {
            self.engine.remove_with_volumes(id).await
        } else {
            self.engine.remove(id).await
        };
        removed.map_err(|error| action_error(&error))
    }

    /// Waits until the container would get the node's resolver. The engine fixes a container's DNS
    /// servers at creation, so one that is created too early would never resolve cluster names.
    async fn wait_for_resolver(
        &self,
        key: &ReplicaKey,
        spec: &EngineSpec,
    ) -> Result<(), ActionError> {
        let mut network = self.network.clone();
        let awaited = network.borrow().networks_awaiting_resolver(key, spec);
        if awaited.is_empty() {
            return Ok(());
        }
        // The resolver does not listen on other drivers' networks, or on those of other programs.
        let own = list_networks(self.engine.as_ref()).await.map_err(|it| action_error(&it))?;
        let is_served = |name: &&String| own.get(*name).and_then(bridge_address).is_some();
        let Some(name) = awaited.iter().find(is_served) else { return Ok(()) };
        let is_ready =
            network.wait_for(|it| !it.networks_awaiting_resolver(key, spec).contains(name));
        if tokio::time::timeout(RESOLVER_TIMEOUT, is_ready).await.is_ok_and(|it| it.is_ok()) {
            return Ok(());
        }
        Err(ActionError {
            kind: ActionErrorKind::NotFound,
            code: ReasonCode::NotFound,
            message: format!(
                "waiting for the DNS resolver on network `{name}`; see `smrctl net status` on this node"
            ),
        })
    }

    /// Creates a container of a replica with the node's network settings applied.
    pub(crate) async fn create(
        &self,
        key: &ReplicaKey,
        role: smr_engine::Role,
        spec: EngineSpec,
        hash: String,
        generation: u64,
        service: &str,
    ) -> Result<ObservedContainer, ActionError> {
        self.wait_for_resolver(key, &spec).await?;
        self.images.fetch_large_files(key, &spec).await?;
        let _turn = acquire_permit(&self.operations).await?;

        let creation = self.create_in_turn(key, role, spec, hash, generation, service);
        smr_engine::inspecting_images_once(Box::pin(creation)).await
    }

    async fn create_in_turn(
        &self,
        key: &ReplicaKey,
        role: smr_engine::Role,
        mut spec: EngineSpec,
        hash: String,
        generation: u64,
        service: &str,
    ) -> Result<ObservedContainer, ActionError> {
        let engine = self.engine.as_ref();
        let failed = |error| action_error(&error);
        let owner = engine.owner();
        let ownership = Ownership {
            cluster: owner.cluster.clone(),
            node: owner.node.clone(),
            replica: key.clone(),
            role,
            spec_hash: hash.clone(),
            generation,
        };

        self.network.borrow().configure(key, &mut spec);
        self.network.borrow().hide_own_names(&self.control, &key.group, &mut spec);
        spec.image = self.images.release_image(key, Some(generation), &spec.image).await?;
        if (spec.image.contains('@') || is_image_id(&spec.image))
            && let Some(name) = local_name(engine, &spec.image).await.map_err(failed)?
        {
            spec.image = name;
        }

        // Seeds and the files of the image would fill an empty volume.
        let deleted = check_start(&self.control, engine, key, &spec.mounts).await?;
        for mount in spec.mounts.iter_mut().filter(|mount| deleted.contains(&mount.source)) {
            mount.must_exist = false;
        }
        // The container of an operation works on scratch volumes, and must not reach live ones.
        if !spec.labels.contains_key(crate::helpers::LABEL) {
            volumes_from::mount_shared(engine, key, &mut spec).await?;
        }
        if role == smr_engine::Role::Main {
            hooks::add_label(&mut spec, &hash);
            let of_image = volumes::mount_declared(engine, key, service, &mut spec).await?;
            refuse_empty_start(&self.control, engine, key, (&spec, generation), &of_image).await?;
            volumes::refuse_unprepared(&self.control, key, &of_image)?;
        }

        let shares: Vec<_> = spec.mounts.iter().filter(|it| it.is_share).cloned().collect();
        volumes::check_volumes_exist(engine, key, &shares).await?;

        // The scratch volumes of an operation must not replace the replica's in its record of seeds.
        let first_seeds = if spec.labels.contains_key(crate::helpers::LABEL) {
            Default::default()
        } else {
            self.volume_seeds
                .prepare(self.files_of(key), &mut spec)
                .await
                .map_err(|it| lost_files(&*it))?
        };
        let id = match engine.create(&spec, &ownership).await {
            Ok(id) => id,
            // Docker clients compare the engine's own words, and have no definition to change.
            Err(error @ smr_engine::Error::Refused { .. })
                if self.images.is_from_docker(key).await =>
            {
                return Err(engine_problem(&error));
            }
            Err(error) => return Err(volumes::creation_error(key, &spec, error)),
        };

        VolumeSeeds::record_copied(self.files_of(key), first_seeds).await;
        self.shares.check(&self.control, engine, key, &spec, &id).await?;
        if role == smr_engine::Role::Main {
            crate::kept_files::restore(&self.control, engine, key, &id).await?;
        }
        if !spec.labels.contains_key(crate::helpers::LABEL)
            && let Err(error) =
                self.volume_seeds.pass_on_outgrown(self.files_of(key), &spec, &id, role).await
        {
            engine.remove(&id).await.map_err(failed)?;
            return Err(lost_files(&*error));
        }

        // A container that is not started at once is not inspected otherwise.
        let details = self.inspect(&id).await.as_ref().map(container_details).unwrap_or_default();
        Ok(ObservedContainer {
            details: Box::new(details),
            id,
            state: smr_model::EngineState::Created,
            exit_code: None,
            oom_killed: false,
            started_at: None,
            finished_at: None,
            spec_hash: hash,
            mounts: volumes::data_mounts(spec.mounts),
        })
    }

    /// Checks the data of an existing container, unless its creation has just done so.
    async fn recheck_data(&self, key: &ReplicaKey, id: &str) -> Result<(), ActionError> {
        if !self.control.has_row(&smr_keyspace::LOCATIONS.key(key)).unwrap_or(true) {
            return Ok(());
        }
        let found = self.engine.inspect(id).await.map_err(|error| action_error(&error))?;
        let Some(container) = found.filter(|it| !it.is_running()) else { return Ok(()) };
        let is_recent =
            |time| jiff::Timestamp::now().duration_since(time).unsigned_abs() < CHECK_LIFETIME;
        if container.started_at.is_none() && container.created_at.is_some_and(is_recent) {
            return Ok(());
        }
        check_start(&self.control, self.engine.as_ref(), key, &container.mounts).await.map(drop)
    }

    /// Starts a kept container. An earlier attempt with an unknown result may have started it
    /// already, and a short command must not run twice.
    async fn resume(
        &self,
        id: &str,
        last_start: Option<jiff::Timestamp>,
    ) -> Result<ObservedContainer, ActionError> {
        let inspect = async || {
            let what = format!("container `{id}`");
            let found = self.engine.inspect(id).await.map_err(|error| ActionError {
                // Without an answer, it is unknown whether the container was started.
                kind: ActionErrorKind::Unavailable,
                ..action_error(&error)
            })?;
            let gone = || action_error(&smr_engine::Error::NotFound { what, source: None });
            found.as_ref().map(observed_container).ok_or_else(gone)
        };
        let before = inspect().await?;
        if before.started_at != last_start {
            return Ok(before);
        }
        self.engine.start(id).await.map_err(|error| engine_problem(&error))?;
        inspect().await
    }

    async fn execute(
        &self,
        key: &ReplicaKey,
        action: Action,
        on_progress: Progress<'_>,
    ) -> Result<Outcome, ActionError> {
        let engine = self.engine.as_ref();
        let failed = |error| action_error(&error);

        match action {
            Action::Pull { image, auth, from_registry, if_missing, .. } => {
                self.images.prefetch_large_files(key, on_progress).await;
                if if_missing && self.images.is_present(key, &image).await? {
                    return Ok(Outcome::Done);
                }
                let _turn = acquire_permit(&self.pulls).await?;
                let last = Mutex::new(None::<Instant>);
                let throttled = |progress: PullProgress| {
                    let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
                    if last.is_none_or(|at| at.elapsed() >= PROGRESS_INTERVAL) {
                        *last = Some(Instant::now());
                        on_progress(progress);
                    }
                };
                let needed = NeededImage { replica: key, image: &image, auth, from_registry };
                self.images.get(&needed, &throttled).await?;
                Ok(Outcome::Done)
            }
            Action::Create { role, spec, hash, generation, service } => {
                let role = match role {
                    Role::Main => smr_engine::Role::Main,
                    Role::Init => smr_engine::Role::Init,
                };
                self.create(key, role, *spec, hash, generation, &service)
                    .await
                    .map(Outcome::Created)
            }
            Action::Start { id, .. } => self.start(key, &id).await.map(|()| Outcome::Started),
            Action::RestartOld { id } => match self.start(key, &id).await {
                // The planner would blame the successor for this check.
                Err(hook) if hook.kind == ActionErrorKind::CheckFailed => {
                    self.stop(key, &id, "", Duration::ZERO).await?;
                    Err(ActionError { kind: ActionErrorKind::Refused, ..hook })
                }
                started => started.map(|()| Outcome::Started),
            },
            Action::Resume { id, last_start } => {
                let _turn = acquire_permit(&self.operations).await?;
                self.recheck_data(key, &id).await?;
                self.resume(&id, last_start).await.map(Outcome::Resumed)
            }
            Action::Update { id, name, spec } => {
                let _turn = acquire_permit(&self.operations).await?;
                engine.rename(&id, &name).await.map_err(failed)?;
                if let Some(mut spec) = spec {
                    self.network.borrow().configure(key, &mut spec);
                    self.network.borrow().hide_own_names(&self.control, &key.group, &mut spec);
                    engine.update(&id, &spec).await.map_err(|error| engine_problem(&error))?;
                }
                Ok(Outcome::Done)
            }
            Action::Stop { id, signal, timeout } => {
                let _turn = acquire_permit(&self.stops).await?;
                self.stop(key, &id, &signal, timeout).await?;
                let container = engine.inspect(&id).await.map_err(failed)?;
                Ok(Outcome::Stopped(container.as_ref().map(observed_container)))
            }
            Action::RenameOld { id, name, image } => {
                let _turn = acquire_permit(&self.operations).await?;
                if !self.images.is_present(key, &image).await? {
                    return Err(action_error(&smr_engine::Error::ImageMissing {
                        image,
                        source: None,
                    }));
                }
                engine.rename(&id, &name).await.map_err(failed)?;
                Ok(Outcome::Done)
            }
            Action::RestoreName { id, name } => {
                let _turn = acquire_permit(&self.operations).await?;
                engine.rename(&id, &name).await.map_err(failed)?;
                Ok(Outcome::Done)
            }
            Action::RemoveOld { id, signal, timeout } => {
                self.remove(key, &id, false, &signal, timeout).await?;
                Ok(Outcome::Removed(vec![id]))
            }
            Action::Remove { ids, init, signal, timeout } => {
                for id in &ids {
                    self.remove(key, id, init.as_ref() == Some(id), &signal, timeout).await?;
                }
                Ok(Outcome::Removed(ids))
            }
            Action::Claim { claims } => volumes::claim(&self.control, engine, key, claims).await,
            Action::RemoveVolumes { volumes } => {
                volumes::discard(&self.control, engine, key, &volumes).await
            }
            Action::Readiness { id, target } => {
                Ok(probes::readiness(engine, &id, &target.rendered, &self.container_changes).await)
            }
            Action::Connect { id, ports, published } => {
                Ok(probes::connect(engine, &id, &ports, &published).await)
            }
            Action::Liveness { id, target } => {
                let _turn = acquire_permit(&self.probes).await?;
                Ok(probes::liveness(engine, &id, &target.rendered.liveness).await)
            }
        }
    }
}

fn lost_files(error: &(dyn std::error::Error + 'static)) -> ActionError {
    ActionError {
        kind: ActionErrorKind::Refused,
        code: ReasonCode::FilesNotRestored,
        message: format!(
            "cannot save or write the container's mounted files: {}",
            crate::convert::error_chain(error)
        ),
    }
}

/// Waits for a permit. Fails as cancelled once the executor is closed.
async fn acquire_permit(semaphore: &Semaphore) -> Result<SemaphorePermit<'_>, ActionError> {
    semaphore.acquire().await.map_err(|_| ActionError {
        kind: ActionErrorKind::Cancelled,
        code: ReasonCode::Cancelled,
        message: "the node is shutting down".to_owned(),
    })
}
