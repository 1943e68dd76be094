//! The replicas of the cluster as Docker containers, and their lookup by name or id.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};

use jiff::Timestamp;
use smr_control::{DecryptedObject, ReplicaView};
use smr_docker_spec::{
    identity::{container_key, docker_id, is_full_id, short_id},
    show::{ContainerState, RequestSummary},
};
use smr_keyspace::{STATUSES, service_of};
use smr_model::{ReplicaKey, ReplicaStatus, Spec, annotations::SWARM_NAME, spec::ContainersSpec};
use smr_swarm_spec::{identity, task};

use crate::{DockerApi, reply::Failure};

/// A replica, with the identity that Docker clients see.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    /// The cluster-wide id for a `docker run` container, otherwise the engine's id.
    pub(crate) id: String,
    /// The name, without a leading slash.
    pub(crate) name: String,
    pub(crate) status: ReplicaStatus,
    /// The object, with its secret values unmasked.
    pub(crate) object: Arc<DecryptedObject>,
}

impl Container {
    /// Returns `None` if the object is not of kind `containers`.
    fn new(view: ReplicaView, object: Arc<DecryptedObject>) -> Option<Self> {
        let status = view.status;
        let Spec::Containers(spec, _) = &object.definition.spec else { return None };
        let name = match spec.engine_name.as_str() {
            "" if identity::is_from_swarm_client(&object.definition) => {
                let (service, slot) =
                    (identity::name(&object.definition), task::slot(spec, status.key.index));
                task::task_name(
                    &service,
                    slot,
                    &status.node,
                    &task::current_id(&object.uid, &status),
                )
            }
            "" => status.key.generated_name(),
            name => name.to_owned(),
        };
        let id = match docker_id(&object.definition).filter(|_| status.key.index == 1) {
            Some(id) => id.to_owned(),
            // Clients need an id for every row, also while the replica has no container.
            None if status.container_id.is_empty() => {
                let key = format!("{}/{}", object.uid, status.key.index);
                hex::encode(ring::digest::digest(&ring::digest::SHA256, key.as_bytes()))
            }
            None => status.container_id.clone(),
        };
        Some(Self { id, name, status, object })
    }

    /// Returns the container of a `docker create` that the leader has not processed yet.
    fn unassigned(object: Arc<DecryptedObject>) -> Option<Self> {
        docker_id(&object.definition)?;
        let key = object.key();
        let (group, name) = service_of(&key)?;
        let status = ReplicaStatus::new(ReplicaKey::new(group, name, 1), "", 0, object.created);
        let view = ReplicaView { status, assignment: None, is_reported: false };
        Self::new(view, object).filter(|it| it.spec().replica_count() > 0)
    }

    /// Returns the state that clients see.
    pub(crate) fn state(&self) -> ContainerState {
        ContainerState::new(&self.status)
    }

    /// Returns the creation time. Unless it comes from `docker run`, a replica gets a new container
    /// on every start, so its start time is used.
    pub(crate) fn created(&self) -> Timestamp {
        match self.status.started_at {
            _ if self.is_standalone() => self.object.created,
            started => started.unwrap_or(self.status.since),
        }
    }

    /// Returns the user-defined labels. The engine's labels may contain rendered secrets.
    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        let request = RequestSummary::new(&self.object.definition).with_labels(self.task_labels());
        request.labels(&self.object.definition, self.spec())
    }

    /// For a task of a service that a Swarm client created, returns its labels, including the
    /// `com.docker.swarm.*` labels that Swarm adds.
    pub(crate) fn task_labels(&self) -> Option<BTreeMap<String, String>> {
        let definition =
            Some(&self.object.definition).filter(|it| identity::is_from_swarm_client(it))?;
        let mut labels = RequestSummary::default().labels(definition, self.spec());
        let added = [
            ("node.id", task::node_id(&self.status.node)),
            ("service.id", identity::id(definition, &self.object.uid)),
            ("service.name", identity::name(definition)),
            ("task", String::new()),
            ("task.id", self.name.rsplit('.').next().unwrap_or_default().to_owned()),
            ("task.name", self.name.clone()),
        ];
        labels.extend(added.map(|(key, value)| (format!("com.docker.swarm.{key}"), value)));
        Some(labels)
    }

    pub(crate) fn spec(&self) -> &ContainersSpec {
        match &self.object.definition.spec {
            Spec::Containers(spec, _) => spec,
            _ => unreachable!("`Container::new` accepts only `containers` objects"),
        }
    }

    /// Returns whether `docker run` or `docker create` created it.
    pub(crate) fn is_standalone(&self) -> bool {
        docker_id(&self.object.definition).is_some()
    }

    /// Returns the node that has the container and its id on that node's engine.
    pub(crate) fn location(&self) -> Result<(u64, &str), Failure> {
        let (name, status) = (&self.name, &self.status);
        if status.container_id.is_empty() {
            let reason = status.reason.as_ref().map(|it| format!(": {}", it.message));
            let (state, reason) = (status.state, reason.unwrap_or_default());
            return Err(Failure::conflict(format!(
                "container {name} is not running ({state}{reason})"
            )));
        }
        Ok((status.node_id, &status.container_id))
    }
}

impl DockerApi {
    /// Returns all containers of the cluster, from the local copy of the keyspace.
    pub(crate) async fn containers(&self) -> Result<Vec<Container>, Failure> {
        let objects = self.control.objects().snapshot().await?.objects;
        let mut objects: HashMap<_, _> =
            objects.into_iter().map(|it| (it.key(), (it, false))).collect();
        let (_, views) = self.control.replicas().replica_views(None, None)?;
        let containers = views.into_iter().filter_map(|view| {
            let (object, has_replica) = objects.get_mut(&view.status.key.object())?;
            *has_replica = true;
            Container::new(view, Arc::clone(object))
        });
        let mut containers: Vec<Container> = containers.collect();
        let others = objects.into_values().filter(|(_, has_replica)| !has_replica);
        containers.extend(others.filter_map(|(object, _)| Container::unassigned(object)));
        Ok(containers)
    }

    /// Returns the containers of one object, from the local copy. Reads no other replica.
    fn containers_of(&self, object: Arc<DecryptedObject>) -> Result<Vec<Container>, Failure> {
        let key = object.key();
        let Some((group, name)) = service_of(&key) else { return Ok(Vec::new()) };
        let (_, views) = self.control.replicas().replica_views(Some(group), Some(name))?;
        if views.is_empty() {
            return Ok(Container::unassigned(object).into_iter().collect());
        }
        Ok(views.into_iter().filter_map(|view| Container::new(view, Arc::clone(&object))).collect())
    }

    /// Waits until the container passes `test` or the timeout expires, and returns its latest
    /// state.
    pub(crate) async fn await_status(
        &self,
        mut container: Container,
        timeout: Duration,
        test: &(dyn Fn(&Container) -> bool + Sync),
    ) -> Container {
        let key = container.status.key.clone();
        let mut changes = self.control.reflector([STATUSES.under(&key).range()]);
        let deadline = tokio::time::Instant::now() + timeout;
        while !test(&container)
            && tokio::time::timeout_at(deadline, changes.changed()).await.is_ok()
        {
            let replicas = self.containers_of(Arc::clone(&container.object)).unwrap_or_default();
            let Some(current) = replicas.into_iter().find(|it| it.status.key == key) else { break };
            container = current;
        }
        container
    }

    /// Waits until the local copy has all committed changes. Without a quorum it returns anyway,
    /// because that is when users most need to look at their containers.
    pub(crate) async fn catch_up(&self) {
        const TIMEOUT: Duration = Duration::from_secs(1);
        let _ = tokio::time::timeout(TIMEOUT, self.control.barrier()).await;
    }

    /// Finds a container by id, name, `node/name` or a unique prefix of its id.
    pub(crate) async fn find_container(&self, reference: &str) -> Result<Container, Failure> {
        self.catch_up().await;
        self.find_local_container(reference)
            .await
            .inspect(|it| smr_control::audit::note(&it.object.key()))
    }

    /// Like [`find_container`](Self::find_container), but reads the local copy without catching up.
    pub(crate) async fn find_local_container(&self, reference: &str) -> Result<Container, Failure> {
        if is_full_id(reference)
            && let Some(container) = self.standalone_container(reference).await?
        {
            return Ok(container);
        }
        if let Some(key) = self.control.objects().object_with_container_name(reference)?
            && let Some(object) = self.control.object(&key).await?
            && let Some(container) = self.containers_of(Arc::new(object))?.pop()
        {
            return Ok(container);
        }
        // Decoding every status is slow in a large cluster, so look at the objects first.
        let mut named = Vec::new();
        for object in self.control.objects().snapshot().await?.objects {
            if may_be_named(&object, reference) {
                named.extend(self.containers_of(object)?);
            }
        }
        let may_be_id = !reference.is_empty() && reference.bytes().all(|it| it.is_ascii_hexdigit());
        let is_certain =
            |it: &Container| it.name == reference || short_id(&it.id) == short_id(reference);
        if may_be_id && !named.iter().any(is_certain) {
            named = self.containers().await?;
        }
        select(named, reference)
    }

    /// Returns the `docker run` container with this full id from the local copy, without reading
    /// other replicas.
    pub(crate) async fn standalone_container(
        &self,
        id: &str,
    ) -> Result<Option<Container>, Failure> {
        let key = container_key(id);
        let Some(object) = self.control.object(&key).await? else { return Ok(None) };
        Ok(self.containers_of(Arc::new(object))?.into_iter().find(|container| container.id == id))
    }
}

/// Returns whether `reference` may be the name or short id of one of the object's containers.
fn may_be_named(object: &DecryptedObject, reference: &str) -> bool {
    let Spec::Containers(spec, _) = &object.definition.spec else { return false };
    let (meta, name) = (&object.definition.meta, reference.rsplit('/').next().unwrap_or_default());
    let after_group = name.strip_prefix(&meta.group).and_then(|rest| rest.strip_prefix('-'));
    let service = meta.annotations.get(SWARM_NAME);
    (spec.engine_name == name && !name.is_empty())
        || name.split_once('.').is_some_and(|(first, _)| service.is_some_and(|it| it == first))
        || after_group.is_some_and(|rest| rest.starts_with(&meta.name))
        || docker_id(&object.definition).is_some_and(|id| short_id(id) == short_id(reference))
}

fn select(mut containers: Vec<Container>, reference: &str) -> Result<Container, Failure> {
    let name = reference.trim_start_matches('/');
    let tests: [&dyn Fn(&Container) -> bool; 4] = [
        &|it| it.id == reference || it.status.container_id == reference,
        &|it| it.name == name || name.split_once('/') == Some((&it.status.node, &it.name)),
        // `docker service ps` shows a task as `web.1`, and its logs as `web.1.<short id>`.
        &|it| {
            it.status.key.generated_name() == name
                || it.name.rsplit_once('.').is_some_and(|(slot, id)| {
                    let rest = name
                        .strip_prefix(slot)
                        .filter(|_| identity::is_from_swarm_client(&it.object.definition));
                    rest.is_some_and(|rest| {
                        rest.is_empty() || rest.strip_prefix('.') == id.get(..12)
                    })
                })
        },
        &|it| it.id.starts_with(reference) || it.status.container_id.starts_with(reference),
    ];
    for test in tests.into_iter().filter(|_| !name.is_empty()) {
        let mut matches = (0..containers.len()).filter(|index| test(&containers[*index]));
        match (matches.next(), matches.next()) {
            (Some(index), None) => return Ok(containers.swap_remove(index)),
            (Some(_), Some(_)) => {
                return Err(Failure::invalid(format!(
                    "multiple IDs found with provided prefix: {reference}"
                )));
            }
            (None, _) => {}
        }
    }
    Err(Failure::not_found(format!("No such container: {reference}")))
}
