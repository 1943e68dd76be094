//! Finds the networks, containers, images and volumes that a `create` request refers to.

use http::StatusCode;
use smr_docker_spec::{
    create::{ContainerRequest, Neighbor, replaced_id},
    identity::container_key,
    volume::Volume,
};
use smr_model::{ObjectKey, Spec, docker_names::volume_key, is_on_one_node};

use super::no_resources;
use crate::{call::Call, reply::Failure};

/// Turns "not found" into `None`. A 404 from `create` would make the client pull the image.
fn optional<T>(found: Result<T, Failure>) -> Result<Option<T>, Failure> {
    match found {
        Err(failure) if failure.status == StatusCode::NOT_FOUND => Ok(None),
        found => found.map(Some),
    }
}

impl Call {
    /// Resolves the request's references, and returns the node that its host paths refer to. Does
    /// not change the cluster's state.
    pub(super) async fn resolve_references(
        &self,
        request: &mut ContainerRequest,
        name: Option<&str>,
    ) -> Result<u64, Failure> {
        if self.api.is_mounted {
            // The caller lists only this node's containers, and must find its own among them.
            request.require_node(self.control().node_id());
        }
        for requested in request.networks.clone() {
            let missing = || Failure::invalid(format!("network {} not found", requested.name));
            let network =
                optional(self.api.find_network(&requested.name).await)?.ok_or_else(missing)?;
            request.join(&requested, network.reference)?;
        }
        for reference in request.references.clone() {
            let found = optional(self.api.find_container(&reference.target).await)?;
            // The variables of other containers may be templates that only their own object can render.
            if let Some(linked) = found.as_ref().filter(|it| it.is_standalone()) {
                request.inherit_variables(
                    &reference,
                    linked.spec(),
                    &linked.status.container.ports,
                );
            }
            let neighbor = found.as_ref().map(|it| Neighbor {
                name: &it.name,
                object: (it.spec().replica_count() == 1 && !it.spec().is_global())
                    .then(|| it.object.key()),
                node: it.status.node_id,
                mounts: &it.status.container.mounts,
            });
            request.resolve(&reference, neighbor.as_ref())?;
        }
        for affinity in request.image_affinities.clone() {
            let nodes = self.nodes_with_image(&affinity.target).await?;
            if !request.prefer_image(&affinity, &nodes) {
                return Err(no_resources(&format!("no node has the image {}", affinity.target)));
            }
        }
        if let Some(key) = name.and_then(replaced_id).map(container_key)
            && let Some(previous) = self.control().object(&key).await?
            && let Spec::Containers(spec, _) = &previous.definition.spec
            && request.replace(&key.name, spec)
            && let Some(node) = self.node_of(&key)?
        {
            return Ok(node);
        }
        Ok(self.control().node_id())
    }

    /// Creates the volumes that do not exist, and adds their objects to `created`.
    pub(super) async fn create_volumes(
        &self,
        request: &mut ContainerRequest,
        created: &mut Vec<ObjectKey>,
    ) -> Result<(), Failure> {
        if request.volumes.is_empty() {
            return Ok(());
        }
        let known = self.api.volumes().await?;
        for volume in request.volumes.clone() {
            let existing = known.get(&volume.name);
            if let Some(existing) = existing
                && let Some(node) = self.future_node(existing)?
            {
                request.require_node(node);
            }
            if existing.is_some_and(|it| it.object.is_some() || it.is_image_declared) {
                continue;
            }
            let (options, labels) = (volume.options.clone(), volume.labels.clone());
            let name = self.ensure_volume(&volume.name, &volume.driver, options, labels).await?;
            created.extend(existing.is_none().then(|| volume_key(&name)));
            request.mount(&volume, name);
        }
        Ok(())
    }

    /// Returns the node where a volume without data will be created. The scheduler only tracks
    /// volumes that have data, but Compose creates all containers that share a volume before it
    /// starts any of them.
    fn future_node(&self, volume: &Volume) -> Result<Option<u64>, Failure> {
        let is_unwritten =
            volume.nodes.is_empty() && is_on_one_node(&volume.driver, &volume.options);
        volume.users.first().filter(|_| is_unwritten).map_or(Ok(None), |user| self.node_of(user))
    }

    /// Returns a warning if another container has drawn this one, which mounts host paths, away from
    /// the client's node. A backup would otherwise end up on a machine that the user does not expect.
    pub(super) fn host_path_warning(
        &self,
        request: &ContainerRequest,
        id: &str,
        client_node: u64,
    ) -> Result<Option<String>, Failure> {
        let (Some(path), Some(other)) = (request.host_path(), request.references.first()) else {
            return Ok(None);
        };
        Ok(self.other_node(id, client_node)?.map(|node| {
            format!(
                "the container runs on {node} because of {}, so {path} is a path on {node}; to get files to this \
                 machine, write them to standard output or use `docker cp`",
                other.target
            )
        }))
    }

    /// Returns a warning if a container with a random port is not on this node, where the same number
    /// may belong to another container.
    pub(super) fn random_port_warning(
        &self,
        request: &ContainerRequest,
        id: &str,
    ) -> Result<Option<String>, Failure> {
        if !request.has_random_port() {
            return Ok(None);
        }
        Ok(self.other_node(id, self.control().node_id())?.map(|node| {
            format!(
                "the container runs on {node}, so its random ports are open only there; connect to the address that \
                 `docker port` shows"
            )
        }))
    }

    /// Returns the name of a new container's node, unless that is `expected`.
    fn other_node(&self, id: &str, expected: u64) -> Result<Option<String>, Failure> {
        let node = self.node_of(&container_key(id))?.filter(|node| *node != expected);
        Ok(self
            .control()
            .nodes()
            .members()?
            .into_iter()
            .find(|it| Some(it.id) == node)
            .map(|it| it.name))
    }

    /// Returns the node of an object's first replica.
    fn node_of(&self, object: &ObjectKey) -> Result<Option<u64>, Failure> {
        let (_, views) =
            self.control().replicas().replica_views(Some(&object.group), Some(&object.name))?;
        Ok(views.into_iter().find_map(|view| view.assignment?.node))
    }
}
