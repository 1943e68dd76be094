//! Containers: list, create, start, stop, remove, wait.

use std::{
    collections::BTreeMap,
    sync::{Arc, PoisonError},
    time::Duration,
};

use bollard::{
    errors::Error as ApiError,
    models::{ContainerSummary, EndpointSettings, NetworkConnectRequest},
    query_parameters::{
        CreateContainerOptionsBuilder, DownloadFromContainerOptionsBuilder,
        InspectContainerOptions, KillContainerOptionsBuilder, ListContainersOptionsBuilder,
        RemoveContainerOptionsBuilder, RenameContainerOptionsBuilder, StopContainerOptionsBuilder,
        WaitContainerOptionsBuilder,
    },
};
use futures_util::{StreamExt, TryStreamExt, stream};
use jiff::Timestamp;
use smr_model::{EngineSpec, EngineState};

use super::{
    DockerEngine,
    caches::CachedInspection,
    client::{Api, ApiVersion},
    convert::{
        create_body, from_inspect, from_summary, network_plan, start_fingerprint, unsupported,
        user_networks,
    },
    failure::{OperationContext, is_status},
    file_volume::{FILES_LABEL, is_helper},
    files,
    secrets::SECRETS_LABEL,
    sysctls::move_sysctls_to_endpoint,
};
use crate::{
    error::Error,
    ownership::Ownership,
    reference::{is_image_reference, is_name},
    types::Container,
};

/// Number of archive bytes that suffices to tell whether a directory is empty.
pub(super) const ARCHIVE_PROBE_BYTES: usize = 16 << 10;
/// Maximum number of concurrent inspections while listing.
const MAX_CONCURRENT_INSPECTS: usize = 16;

impl DockerEngine {
    pub(super) async fn summaries(&self) -> Result<Vec<ContainerSummary>, Error> {
        let context = OperationContext::engine("list containers");
        let options =
            ListContainersOptionsBuilder::new().all(true).filters(&self.owner_filter()).build();
        self.connection
            .call(&context, self.connection.limits.read, |api| {
                let options = options.clone();
                async move { api.docker.list_containers(Some(options)).await }
            })
            .await
    }

    pub(super) async fn running_containers(&self) -> Result<Vec<Container>, Error> {
        let context = OperationContext::engine("list containers");
        let all = self.connection.call(&context, self.connection.limits.read, |api| async move {
            api.docker.list_containers(Some(ListContainersOptionsBuilder::new().build())).await
        });
        Ok(all.await?.iter().map(from_summary).collect())
    }

    pub(super) async fn list_containers(&self) -> Result<Vec<Container>, Error> {
        let mut summaries = self.summaries().await?;
        self.collect_file_volumes(&summaries).await;
        self.collect_secrets(&summaries).await;
        summaries.retain(|summary| !is_helper(summary));
        // Collected first: the compiler cannot prove a lazy stream of these futures `Send`.
        let inspections: Vec<_> =
            summaries.iter().map(|summary| self.complete_summary(summary)).collect();
        let containers: Vec<Option<Container>> = stream::iter(inspections)
            .buffer_unordered(MAX_CONCURRENT_INSPECTS)
            .try_collect()
            .await?;
        let mut containers: Vec<Container> = containers.into_iter().flatten().collect();
        containers.sort_by(|a, b| a.name.cmp(&b.name));
        let is_listed = |id: &String| summaries.iter().any(|s| s.id.as_ref() == Some(id));
        self.with_inspections(|cache| cache.retain(|id, _| is_listed(id)));
        self.paused().retain(|id, _| is_listed(id));
        Ok(containers)
    }

    /// Adds the fields that the list call omits. Only containers that have exited, or were started
    /// since the last inspection, need an extra call.
    async fn complete_summary(
        &self,
        summary: &ContainerSummary,
    ) -> Result<Option<Container>, Error> {
        let listed = from_summary(summary);
        if listed.state == EngineState::Created {
            self.with_owned_ids(|owned| owned.insert(listed.id.clone()));
            return Ok(Some(listed));
        }
        let fingerprint = start_fingerprint(summary);
        // Only an inspection tells a failing health check from the trace of a pause.
        let is_clear = listed.health != crate::types::Health::Unhealthy;
        if listed.state == EngineState::Running && is_clear && !fingerprint.is_empty() {
            let cache = self.with_inspections(|cache| cache.get(&listed.id).cloned());
            if let Some(cache) = cache.filter(|cache| cache.fingerprint == fingerprint) {
                let Container { name, health, .. } = listed;
                return Ok(Some(Container { name, health, ..cache.container }));
            }
        }
        let Some(container) = self.inspect_container(&listed.id).await? else { return Ok(None) };
        if container.state == EngineState::Running {
            let entry = CachedInspection { fingerprint, container: container.clone() };
            self.with_inspections(|cache| cache.insert(listed.id.clone(), entry));
        }
        Ok(Some(container))
    }

    pub(super) async fn inspect_container(&self, id: &str) -> Result<Option<Container>, Error> {
        let context = OperationContext::container("inspect", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }
        if let Some(paused) = self.cached_if_paused(id).await? {
            return Ok(Some(paused));
        }
        let result = self
            .connection
            .try_call(&context, self.connection.limits.read, |api| async move {
                api.docker.inspect_container(id, None::<InspectContainerOptions>).await
            })
            .await?;
        match result {
            Ok(response) => {
                let container = from_inspect(response);
                if self.owner.owns(&container.labels) {
                    self.record_file_volume(&container.id, container.labels.get(FILES_LABEL));
                    self.secrets.record(&container.id, container.labels.get(SECRETS_LABEL));
                    self.with_owned_ids(|owned| owned.insert(container.id.clone()));
                }
                Ok(Some(container))
            }
            Err(error) if is_status(&error, 404) => Ok(None),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    /// Returns the container's id if it exists, or an error if it has another owner. Labels are
    /// immutable, so verified ids are cached.
    pub(super) async fn owned_id(
        &self,
        context: &OperationContext,
        id: &str,
    ) -> Result<Option<String>, Error> {
        if self.with_owned_ids(|owned| owned.contains(id)) {
            return Ok(Some(id.to_owned()));
        }
        match self.inspect_container(id).await? {
            None => Ok(None),
            Some(container) if self.owner.owns(&container.labels) => Ok(Some(container.id)),
            Some(_) => Err(context.not_ours()),
        }
    }

    pub(super) async fn create_container(
        &self,
        spec: &EngineSpec,
        ownership: &Ownership,
    ) -> Result<String, Error> {
        let context = OperationContext::container("create", &spec.name).with_image(&spec.image);
        if ownership.owner() != self.owner {
            return Err(context.not_ours());
        }
        if !is_name(&spec.name) {
            return Err(context
                .refused("a container name may contain only letters, digits, `.`, `_` and `-`"));
        }
        if !is_image_reference(&spec.image) {
            return Err(context.refused(format!("invalid image reference `{}`", spec.image)));
        }
        if let Some(reason) = spec.files.iter().find_map(files::path_error) {
            return Err(context.refused(reason));
        }
        if let Some(reason) = unsupported(spec, self.connection.api().await?.version) {
            return Err(context.refused(reason));
        }
        self.check_networks(&context, spec).await?;
        self.check_neighbours(&context, &ownership.replica.group, spec).await?;
        let labels = ownership.labels(Timestamp::now());
        if spec.secret_paths.is_empty() {
            return self.create_with_secrets(&context, spec, labels).await;
        }
        let in_memory = spec.with_secrets_in_memory();
        // An engine that may not read the node's directory refuses the mounts.
        let cause = match self.create_with_secrets(&context, &in_memory, labels.clone()).await {
            Err(cause @ (Error::Secrets { .. } | Error::Refused { .. })) => cause,
            created => return created,
        };
        let id = self.create_with_secrets(&context, spec, labels).await?;
        let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
        let warning = format!("the secrets of `{}` are on the node's disk: {cause}", spec.name);
        all.entry(id.clone()).or_default().push(warning);
        Ok(id)
    }

    /// Creates a container that mounts its secrets from memory.
    async fn create_with_secrets(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
        mut labels: BTreeMap<String, String>,
    ) -> Result<String, Error> {
        let Some(secrets) = self.reserve_secrets(spec)? else {
            return self.create_with_originals(context, spec, labels).await;
        };
        labels.insert(SECRETS_LABEL.to_owned(), secrets.label());
        let created = self.create_with_originals(context, &secrets.mounted_in(spec), labels).await;
        secrets.keep_for(created)
    }

    /// Creates a container that mounts the originals of its files, as far as they still exist.
    async fn create_with_originals(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
        labels: BTreeMap<String, String>,
    ) -> Result<String, Error> {
        if spec.originals.is_empty() {
            return self.create_with_files(context, spec, labels).await;
        }
        let mut spec = spec.clone();
        loop {
            let mounted = spec.with_originals_mounted();
            let created = self.create_with_files(context, &mounted, labels.clone()).await;
            let Err(Error::NoDirectory { path, .. }) = &created else { return created };
            let count = spec.originals.len();
            // The original was moved or deleted after the definition was applied: fall back to the
            // copy.
            spec.originals.retain(|_, original| original.path.trim_end_matches('/') != path);
            if spec.originals.len() == count {
                return created;
            }
            tracing::info!(container = %spec.name, path, "bind mount source no longer exists; using the stored copy");
        }
    }

    /// Creates a container with its files, which are copied in or mounted from a dedicated volume.
    async fn create_with_files(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
        mut labels: BTreeMap<String, String>,
    ) -> Result<String, Error> {
        self.check_bind_directories(context, spec).await?;
        let Some((spec, file_volume)) = self.create_file_volume(context, spec).await? else {
            return self.create_from(context, spec, labels).await;
        };
        labels.insert(FILES_LABEL.to_owned(), file_volume.clone());
        let created = self.create_from(context, &spec, labels).await;
        match &created {
            Ok(id) => self.record_file_volume(id, Some(&file_volume)),
            Err(_) => self.clear_file_volume(&file_volume).await,
        }
        created
    }

    /// Creates a container whose files can all be copied in.
    async fn create_from(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
        labels: BTreeMap<String, String>,
    ) -> Result<String, Error> {
        let options = CreateContainerOptionsBuilder::new().name(&spec.name).build();
        let entrypoint = self.missing_entrypoint(spec).await?;
        let default_log = match spec.logging {
            Some(_) => None,
            None => self.default_log_config(context, &spec.image).await?,
        };
        let created = self
            .connection
            .call(context, self.connection.limits.write, |api| {
                let plan = network_plan(spec, api.version);
                let mut body = create_body(spec, labels.clone(), plan.mode, plan.at_creation);
                if let Some(entrypoint) = &entrypoint {
                    body.entrypoint = Some(entrypoint.clone());
                }
                if let (Some(host), Some(log)) = (&mut body.host_config, &default_log) {
                    host.log_config = Some(log.clone());
                }
                move_sysctls_to_endpoint(&mut body, api.version);
                let options = options.clone();
                async move {
                    let response = api.docker.create_container(Some(options), body).await?;
                    Ok((response.id, response.warnings, plan.after_creation))
                }
            })
            .await;
        let (id, warnings, deferred_networks) = match created {
            Ok(created) => created,
            Err(error) => return Err(self.explain_name_conflict(context, error).await),
        };
        self.with_owned_ids(|owned| owned.insert(id.clone()));
        let finished = self.finish_creation(context, &id, spec, deferred_networks).await;
        if let Err(error) = finished {
            if let Err(left) = self.remove_container(&id, false).await {
                tracing::warn!(container = %spec.name, error = %left, "failed to remove a partially created container");
            }
            return Err(error);
        }
        if !warnings.is_empty() {
            let mut all = self.warnings.lock().unwrap_or_else(PoisonError::into_inner);
            all.insert(id.clone(), warnings);
        }
        Ok(id)
    }

    /// Verifies that the user-defined networks exist, which the engine would check only at start.
    /// Makes no call if there are none.
    async fn check_networks(
        &self,
        context: &OperationContext,
        spec: &EngineSpec,
    ) -> Result<(), Error> {
        let wanted = user_networks(spec);
        if let Some(invalid) = wanted.iter().find(|name| !is_name(name)) {
            return Err(context.refused(format!("invalid network name `{invalid}`")));
        }
        if wanted.is_empty() {
            return Ok(());
        }
        let existing = self.networks_named(context, &wanted).await?;
        match wanted.iter().find(|name| !existing.iter().any(|network| &network.name == *name)) {
            Some(missing) => Err(OperationContext::network("join", missing).not_found()),
            None => Ok(()),
        }
    }

    async fn finish_creation(
        &self,
        context: &OperationContext,
        id: &str,
        spec: &EngineSpec,
        networks: Vec<(String, EndpointSettings)>,
    ) -> Result<(), Error> {
        let limit = self.connection.limits.write;
        for (network, settings) in networks {
            let network = network.as_str();
            let request =
                NetworkConnectRequest { container: id.to_owned(), endpoint_config: Some(settings) };
            let connect = |api: Arc<Api>| {
                let request = request.clone();
                async move { api.docker.connect_network(network, request).await }
            };
            match self.connection.try_call(context, limit, connect).await? {
                Ok(()) => {}
                Err(error) if is_status(&error, 404) => {
                    return Err(self.classify(&OperationContext::network("join", network), error));
                }
                Err(error) => return Err(self.classify(context, error)),
            }
        }
        self.seed_new_volumes(context, id, spec).await?;
        if spec.files.is_empty() {
            return Ok(());
        }
        let owned = self.owned_files(context, id, spec).await?;
        let archive = files::archive(&owned).map_err(|e| context.refused(e.to_string()))?;
        self.upload(context, id, "/", archive).await
    }

    /// Returns whether a directory or mount in a container is empty.
    pub(super) async fn is_empty(
        &self,
        context: &OperationContext,
        id: &str,
        path: &str,
    ) -> Result<bool, Error> {
        Ok(files::is_empty_directory(&self.archive_head(context, id, path).await?))
    }

    /// Returns the archive of a path in a container, or at least its first [`ARCHIVE_PROBE_BYTES`].
    pub(super) async fn archive_head(
        &self,
        context: &OperationContext,
        id: &str,
        path: &str,
    ) -> Result<Vec<u8>, Error> {
        let options = DownloadFromContainerOptionsBuilder::new().path(path).build();
        self.connection
            .call(context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move {
                    let mut archive = api.docker.download_from_container(id, Some(options));
                    let mut beginning = Vec::new();
                    while beginning.len() < ARCHIVE_PROBE_BYTES
                        && let Some(bytes) = archive.try_next().await?
                    {
                        beginning.extend_from_slice(&bytes);
                    }
                    Ok(beginning)
                }
            })
            .await
    }

    pub(super) async fn start_container(&self, id: &str) -> Result<(), Error> {
        let context = OperationContext::container("start", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }
        self.connection.check_listening(&context).await?;
        self.evict_inspection(id);
        self.connection
            .call(&context, self.connection.limits.write, |api| async move {
                api.docker.start_container(id, None).await.map(drop)
            })
            .await
    }

    pub(super) async fn stop_container(
        &self,
        id: &str,
        signal: Option<&str>,
        timeout: Duration,
    ) -> Result<(), Error> {
        let context = OperationContext::container("stop", id);
        let Some(id) = self.owned_id(&context, id).await? else { return Ok(()) };
        let id = id.as_str();
        self.evict_inspection(id);
        let api = self.connection.api().await?;
        let native = signal.is_none() || api.version >= ApiVersion::STOP_SIGNAL;
        let mut seconds = timeout.as_secs_f64().ceil() as i32;
        if let (false, Some(signal)) = (native, signal) {
            if self.signal_and_wait(&context, id, signal, timeout).await? {
                return Ok(());
            }
            seconds = 0;
        }
        let mut options = StopContainerOptionsBuilder::new().t(seconds);
        if let (true, Some(signal)) = (native, signal) {
            options = options.signal(signal);
        }
        let options = options.build();
        let limit = timeout + self.connection.limits.write;
        let result = self
            .connection
            .try_call(&context, limit, |api| {
                let options = options.clone();
                async move { api.docker.stop_container(id, Some(options)).await.map(drop) }
            })
            .await?;
        match result {
            Ok(()) => Ok(()),
            Err(error) if is_status(&error, 404) => Ok(()),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    /// Sends `signal` and waits, for engines whose stop call accepts no signal. Returns whether the
    /// container has exited.
    async fn signal_and_wait(
        &self,
        context: &OperationContext,
        id: &str,
        signal: &str,
        timeout: Duration,
    ) -> Result<bool, Error> {
        let options = KillContainerOptionsBuilder::new().signal(signal).build();
        let result = self
            .connection
            .try_call(context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move { api.docker.kill_container(id, Some(options)).await }
            })
            .await?;
        match result {
            Ok(()) => {}
            // Gone, or not running.
            Err(error) if is_status(&error, 404) || is_status(&error, 409) => return Ok(true),
            Err(error) => return Err(self.classify(context, error)),
        }
        match tokio::time::timeout(timeout, self.wait_for(id, "not-running")).await {
            Ok(exited) => exited.map(|_| true),
            Err(_) => Ok(false),
        }
    }

    pub(super) async fn rename_container(&self, id: &str, name: &str) -> Result<(), Error> {
        let context =
            OperationContext { name: name.to_owned(), ..OperationContext::container("rename", id) };
        if !is_name(name) {
            return Err(context.refused(format!("invalid container name `{name}`")));
        }
        let Some(id) = self.owned_id(&context, id).await? else { return Err(context.not_found()) };
        let id = id.as_str();
        let options = RenameContainerOptionsBuilder::new().name(name).build();
        let result = self
            .connection
            .try_call(&context, self.connection.limits.write, |api| {
                let options = options.clone();
                async move { api.docker.rename_container(id, options).await }
            })
            .await?;
        match result {
            Ok(()) => Ok(()),
            Err(error) if error.to_string().contains("same name as") => Ok(()),
            Err(error) => Err(self.classify(&context, error)),
        }
    }

    pub(super) async fn remove_container(&self, id: &str, with_volumes: bool) -> Result<(), Error> {
        let context = OperationContext::container("remove", id);
        let Some(id) = self.owned_id(&context, id).await? else { return Ok(()) };
        let id = id.as_str();
        let limit = self.connection.limits.write;
        let options = RemoveContainerOptionsBuilder::new().force(true).v(with_volumes).build();
        let result = self
            .connection
            .try_call(&context, limit, |api| {
                let options = options.clone();
                async move { api.docker.remove_container(id, Some(options)).await }
            })
            .await?;
        let removed = match result {
            Ok(()) => Ok(()),
            Err(error) if is_status(&error, 404) => Ok(()),
            // A removal is already in progress: wait for it.
            Err(error) if is_status(&error, 409) && error.to_string().contains("progress") => {
                let wait = self.wait_for(id, "removed");
                match tokio::time::timeout(limit, wait).await {
                    Ok(Ok(_) | Err(Error::NotFound { .. })) => Ok(()),
                    // The error may come from the container's last run. Ignore it if the container
                    // is gone.
                    Ok(Err(_)) if matches!(self.inspect_container(id).await, Ok(None)) => Ok(()),
                    Ok(Err(error)) => Err(error),
                    Err(_) => Err(context.timeout(limit)),
                }
            }
            Err(error) => Err(self.classify(&context, error)),
        };
        if removed.is_ok() {
            self.with_owned_ids(|owned| owned.remove(id));
            self.evict_inspection(id);
            self.secrets.remove_of(id);
            self.remove_file_volume_of(id).await;
        }
        removed
    }

    /// Waits for `condition` without a timeout and returns the exit code.
    pub(super) async fn wait_for(&self, id: &str, condition: &str) -> Result<i64, Error> {
        let context = OperationContext::container("wait for", id);
        if !is_name(id) {
            return Err(context.refused("invalid container name"));
        }
        let api = self.connection.api().await?;
        let options = WaitContainerOptionsBuilder::new().condition(condition).build();
        let mut responses = Box::pin(api.docker.wait_container(id, Some(options)));
        match responses.next().await {
            Some(Ok(answer)) => Ok(answer.status_code),
            Some(Err(ApiError::DockerContainerWaitError { code, error })) if error.is_empty() => {
                Ok(code)
            }
            Some(Err(ApiError::DockerContainerWaitError { error, .. })) => {
                Err(context.other(error))
            }
            Some(Err(error)) => {
                self.connection.invalidate(&api);
                Err(self.classify(&context, error))
            }
            None => Err(self.stream_ended_error()),
        }
    }

    pub(super) fn evict_inspection(&self, id: &str) {
        self.with_inspections(|cache| cache.remove(id));
    }
}
