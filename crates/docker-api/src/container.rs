//! The replicas of the cluster as Docker containers, and their lookup by name or id.

use std::{collections::HashMap, sync::Arc};

use smr_control::{DecryptedObject, ReplicaView};
use smr_docker_spec::identity::{container_key, docker_id, is_full_id};
use smr_model::{Assignment, ReplicaStatus, Spec, spec::ContainersSpec};

use crate::{DockerApi, reply::Failure};

/// A replica, with the identity that Docker clients see.
#[derive(Debug, Clone)]
pub(crate) struct Container {
    /// The cluster's id if `docker run` created it, otherwise the engine's.
    pub(crate) id: String,
    /// The name, without a leading slash.
    pub(crate) name: String,
    pub(crate) status: ReplicaStatus,
    pub(crate) assignment: Option<Assignment>,
    /// The object, not masked.
    pub(crate) object: Arc<DecryptedObject>,
}

impl Container {
    /// Returns `None` if the object is not of kind `containers`.
    fn new(view: ReplicaView, object: Arc<DecryptedObject>) -> Option<Self> {
        let ReplicaView { status, assignment, .. } = view;
        let Spec::Containers(spec, _) = &object.definition.spec else { return None };
        let name = match spec.engine_name.as_str() {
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
        Some(Self { id, name, status, assignment, object })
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
        let objects = self.control.objects().await?.objects;
        let objects: HashMap<_, _> = objects.into_iter().map(|it| (it.key(), it)).collect();
        let (_, views) = self.control.replica_views(None, None)?;
        let containers = views.into_iter().filter_map(|view| {
            let object = Arc::clone(objects.get(&view.status.key.object())?);
            Container::new(view, object)
        });
        Ok(containers.collect())
    }

    /// Waits until the local copy has all committed changes. Without a quorum it returns anyway,
    /// because that is when users most need to look at their containers.
    pub(crate) async fn catch_up(&self) {
        const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);
        let _ = tokio::time::timeout(TIMEOUT, self.control.barrier()).await;
    }

    /// Finds a container by id, name, `node/name` or a unique prefix of its id.
    pub(crate) async fn find_container(&self, reference: &str) -> Result<Container, Failure> {
        self.catch_up().await;
        if is_full_id(reference)
            && let Some(container) = self.standalone_container(reference).await?
        {
            return Ok(container);
        }
        select(self.containers().await?, reference)
    }

    /// Returns the container of `docker run` with this full id, from the local copy. Reads no other
    /// replica.
    pub(crate) async fn standalone_container(
        &self,
        id: &str,
    ) -> Result<Option<Container>, Failure> {
        let key = container_key(id);
        let Some(object) = self.control.object(&key).await? else { return Ok(None) };
        let (_, views) = self.control.replica_views(Some(&key.group), Some(&key.name))?;
        let container =
            views.into_iter().next().and_then(|it| Container::new(it, Arc::new(object)));
        Ok(container.filter(|container| container.id == id))
    }
}

fn select(mut containers: Vec<Container>, reference: &str) -> Result<Container, Failure> {
    let name = reference.trim_start_matches('/');
    let tests: [&dyn Fn(&Container) -> bool; 4] = [
        &|it| it.id == reference || it.status.container_id == reference,
        &|it| it.name == name || name.split_once('/') == Some((&it.status.node, &it.name)),
        &|it| it.status.key.generated_name() == name,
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
