//! `docker create`: schedules a container.
//!
//! The object is stored first, and removed again if no node fits or the engine refuses it. Only the
//! leader's scheduler can arbitrate between concurrent requests for the same free capacity, and a
//! preceding dry run would take time proportional to the size of the cluster.

mod lookups;
mod outcome;

use http::StatusCode;
use serde_json::{Value, json};
use smr_control::ApplyRequest;
use smr_control::{Error, RelayBody};
use smr_docker_spec::{
    create::{ContainerRequest, check_name, generated_name},
    identity::{container_key, docker_id},
};
use smr_model::ObjectKey;

use crate::{
    call::{Call, read_json},
    ids::random_id,
    reply::{Failure, Reply, json},
    route::{Route, route},
};

pub(crate) const ROUTES: &[Route] = &[route!(POST "/containers/create", Operator, create)];

/// The maximum number of generated names to try.
const MAX_NAME_ATTEMPTS: usize = 6;

/// The error for a container that fits no node. Scripts for classic Swarm match its prefix.
fn no_resources(reason: &str) -> Failure {
    Failure::internal(format!("no resources available to schedule container: {reason}"))
}

async fn create(call: Call, body: RelayBody) -> Reply {
    let request = ContainerRequest::parse(&read_json(body).await?, call.query.text("platform"))?;
    // The handler is dropped if its client disconnects. Spawn a task so that the creation is still
    // either completed or rolled back.
    let task = tokio::spawn(async move { call.create_container(request).await });
    let (id, warnings) = task.await.map_err(|error| Failure::internal(error.to_string()))??;
    Ok(json(StatusCode::CREATED, &json!({ "Id": id, "Warnings": warnings })))
}

impl Call {
    /// A new node opens its socket a moment before it has reported its engine, and could not be chosen.
    async fn wait_for_own_status(&self) {
        const LIMIT: std::time::Duration = std::time::Duration::from_secs(5);

        let control = self.control();
        let status = smr_keyspace::NODES.key(control.node_id());
        if control.has_row(&status).unwrap_or(true) {
            return;
        }

        let mut changes = control.reflector([status.range()]);
        let reported = async {
            while !control.has_row(&status).unwrap_or(true) {
                changes.changed().await;
            }
        };
        let _ = tokio::time::timeout(LIMIT, reported).await;
    }

    /// Returns the id of the new container, and warnings.
    async fn create_container(
        &self,
        mut request: ContainerRequest,
    ) -> Result<(String, Vec<String>), Failure> {
        self.wait_for_own_status().await;

        let id = random_id()?;
        let name = Some(self.query.text("name")).filter(|name| !name.is_empty());
        let name = name.map(check_name).transpose()?;
        let image = self.find_image(&request.image).await?;
        let Some(image) = image else { return Err(self.missing_image(request, &id, name).await) };
        request.set_image(&image.reference, &image.config, &image.nodes)?;
        request.spec.registry_auth = self.pull_credentials(&request.image).unwrap_or_default();
        let client_node = self.resolve_references(&mut request, name).await?;
        // Validate the request first, so that no volumes are created for an invalid one.
        if !request.volumes.is_empty() {
            request.to_definition(&id, &generated_name(&id, 0), client_node)?;
            if let Some(name) = name
                && let Some(holder) = self.control().objects().object_with_container_name(name)?
            {
                return Err(self.name_conflict(name, &holder).await);
            }
        }
        let mut new_volumes = Vec::new();
        let created = async {
            self.create_volumes(&mut request, &mut new_volumes).await?;
            let mut warnings =
                self.store(&request, &image_volumes(&image.config), &id, name, client_node).await?;
            warnings.extend(self.api.wait_until_created(&id).await?);
            let options = &request.spec.engine.network_options;
            if !options.is_empty() {
                self.check_network_options(&self.api.find_container(&id).await?, options.values())?;
            }
            warnings.extend(self.host_path_warning(&request, &id, client_node)?);
            warnings.extend(self.random_port_warning(&request, &id)?);
            Ok::<_, Failure>(warnings)
        };
        match created.await {
            Ok(warnings) => {
                self.report_ignored(&container_key(&id), &request.warnings).await;
                Ok((id, [request.warnings, warnings].concat()))
            }
            Err(failure) => {
                self.discard(&id, new_volumes).await;
                Err(failure)
            }
        }
    }

    /// Stores the object under the requested name, or under a generated one that is free. Returns
    /// warnings about its ports and mounts.
    async fn store(
        &self,
        request: &ContainerRequest,
        image_volumes: &[String],
        id: &str,
        requested: Option<&str>,
        client_node: u64,
    ) -> Result<Vec<String>, Failure> {
        let mut attempt = 0;
        loop {
            let name = requested.map_or_else(|| generated_name(id, attempt), str::to_owned);
            let definition = request.to_definition(id, &name, client_node)?;
            let warnings = self.api.deploy_warnings(&definition, image_volumes).await?;
            attempt += 1;
            match self
                .control()
                .objects()
                .apply_request(ApplyRequest::new(vec![definition]), &self.actor)
                .await
            {
                Ok(_) => return Ok(warnings),
                Err(Error::NameTaken { .. })
                    if requested.is_none() && attempt < MAX_NAME_ATTEMPTS => {}
                Err(Error::NameTaken { other, .. }) => {
                    return Err(self.name_conflict(&name, &other).await);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Removes the objects that a failed request has stored. This runs after any failure, because a
    /// write that timed out may still have taken effect.
    async fn discard(&self, id: &str, volumes: Vec<ObjectKey>) {
        for key in std::iter::once(container_key(id)).chain(volumes) {
            match self.control().objects().delete(&key, None, &self.actor).await {
                // Another container may have begun to use a volume.
                Ok(_) | Err(Error::NoObject { .. } | Error::InUse { .. }) => {}
                Err(error) => {
                    return tracing::warn!(%key, %error, "failed to remove the object of a refused container");
                }
            }
        }
    }

    /// Returns Docker's error for a name that is already used by `holder`.
    pub(crate) async fn name_conflict(&self, name: &str, holder: &ObjectKey) -> Failure {
        let object = self.control().object(holder).await.ok().flatten();
        let definition = object.as_ref().map(|it| &it.definition);
        let id = definition.and_then(docker_id);
        // A replica cannot be removed or renamed like a container, so Docker's advice does not help.
        let deployment = match definition.and_then(smr_model::Deployment::from_definition) {
            _ if id.is_some() => None,
            None => self.control().projects().deployment(&holder.group).await.ok().flatten(),
            stack => stack,
        };
        let advice = deployment.map_or_else(
            || {
                "You have to remove (or rename) that container to be able to reuse that name"
                    .to_owned()
            },
            |it| it.to_string(),
        );
        let id = id.map_or_else(|| holder.short(), str::to_owned);
        Failure::conflict(format!(
            "Conflict. The container name \"/{name}\" is already in use by container \"{id}\". {advice}."
        ))
    }

    /// Returns the 404 that makes the client pull the image, and directs that pull to the node
    /// where the container would be scheduled.
    async fn missing_image(
        &self,
        mut request: ContainerRequest,
        id: &str,
        name: Option<&str>,
    ) -> Failure {
        let image = request.image.clone();
        let planned = async {
            request.set_image(&image, &Value::Null, &[]).ok()?;
            let client_node = self.resolve_references(&mut request, name).await.ok()?;
            let definition = request.to_definition(id, &generated_name(id, 0), client_node).ok()?;
            let body = serde_json::to_string(&definition).ok()?;
            let plan = self.control().replicas().plan(&body, "request", &self.actor).await.ok()?;
            plan.replicas.into_iter().find(|replica| replica.key == definition.key())?.node_id
        };
        if let Some(node) = planned.await {
            self.expect_pull(&image, node);
        }
        let has_tag = image.rsplit('/').next().is_some_and(|last| last.contains(':'));
        Failure::not_found(format!(
            "No such image: {image}{}",
            if has_tag { "" } else { ":latest" }
        ))
    }
}

/// Returns the paths at which an image's `Config` declares volumes.
fn image_volumes(config: &Value) -> Vec<String> {
    config["Volumes"].as_object().into_iter().flat_map(|it| it.keys().cloned()).collect()
}
