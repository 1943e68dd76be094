//! Finds the objects that Swarm clients see as services, secrets and configs.

use std::sync::Arc;

use serde_json::Value;
use smr_control::DecryptedObject;
use smr_docker_spec::identity::docker_id;
use smr_model::{DEFAULT_PREFIX, Definition, Deployment, Kind};
use smr_swarm_spec::identity;

use crate::{DockerApi, reply::Failure};

/// The label that `docker stack deploy`, and no other command, puts on a service.
const STACK_IMAGE_LABEL: &str = "com.docker.stack.image";

/// An object, with the identity that Swarm clients see.
#[derive(Debug, Clone)]
pub(crate) struct SwarmObject {
    pub(crate) id: String,
    pub(crate) name: String,
    /// The object, with its secret values unmasked.
    pub(crate) object: Arc<DecryptedObject>,
}

impl DockerApi {
    /// Returns the objects of a kind from the local copy. Omits `docker run` containers, which are
    /// not services.
    pub(crate) async fn swarm_objects(&self, kind: Kind) -> Result<Vec<SwarmObject>, Failure> {
        let objects =
            self.control.objects().snapshot().await?.objects.into_iter().filter(|object| {
                let it = &object.definition;
                it.kind() == kind && it.prefix == DEFAULT_PREFIX && docker_id(it).is_none()
            });
        let identify = |object: Arc<DecryptedObject>| SwarmObject {
            id: identity::id(&object.definition, &object.uid),
            name: identity::name(&object.definition),
            object,
        };
        Ok(objects.map(identify).collect())
    }

    /// Checks a service that is about to be stored, and returns its warnings.
    ///
    /// The services of a Compose project are listed as a stack, so `docker stack deploy` with that
    /// name would replace them, and with the project's own name it would write to their volumes. Both
    /// are refused.
    pub(crate) async fn admit_service(
        &self,
        spec: &Value,
        definition: &Definition,
    ) -> Result<Vec<String>, Failure> {
        let stored = self.control.object(&definition.key()).await?;
        if spec["Labels"][STACK_IMAGE_LABEL].is_string()
            && let Some(stack) = spec["Labels"][identity::STACK_LABEL].as_str()
            && !stored.is_some_and(|it| identity::is_from_swarm_client(&it.definition))
            && let Some(project @ (Deployment::Applied(_) | Deployment::Synced(..))) =
                self.control.projects().deployment(stack).await?
            && (project.name() == stack || definition.meta.group == stack)
        {
            return Err(Failure::conflict(format!("the name {stack} is taken: {project}")));
        }
        self.deploy_warnings(definition, &[]).await
    }

    /// Refuses to remove a service from a file, if `docker stack rm` could not remove all that
    /// belongs to it. That command begins with the services, so it then removes nothing.
    pub(crate) async fn check_service_removal(
        &self,
        service: &SwarmObject,
        named_as: &str,
    ) -> Result<(), Failure> {
        let key = service.object.key();
        if identity::is_from_swarm_client(&service.object.definition) {
            return Ok(());
        }
        let is_kept = |it: &Definition| {
            matches!(it.kind(), Kind::Secret | Kind::Resource)
                && it.meta.group == key.group
                && !identity::is_from_swarm_client(it)
        };
        let objects = self.control.objects().snapshot().await?.objects;
        let cause = match self.control.projects().deployment(&key.group).await? {
            Some(project @ (Deployment::Applied(_) | Deployment::Synced(..))) => {
                project.to_string()
            }
            _ if objects.iter().any(|it| is_kept(&it.definition)) => {
                format!("the group `{}` has secrets or configs from definition files", key.group)
            }
            // `stack rm` and `stack deploy --prune` remove by full id, and their user has not named this service.
            _ if named_as == service.id => format!("`{key}` comes from a definition file"),
            _ => return Ok(()),
        };
        Err(Failure::new(
            http::StatusCode::FORBIDDEN,
            format!("{cause}; `smrctl remove {key}` removes only the service {}", service.name),
        ))
    }

    /// Adds to a name conflict how the project of a request was deployed, if that was another way.
    pub(crate) async fn explain_conflict(&self, request: &Value, message: String) -> Failure {
        let Some(wanted) = Deployment::from_request(request) else {
            return Failure::conflict(message);
        };
        match self.control.projects().deployment(wanted.name()).await {
            Ok(Some(other)) if other != wanted => Failure::conflict(format!("{message}: {other}")),
            _ => Failure::conflict(message),
        }
    }

    /// Returns warnings about the ports of a container or service that is about to be stored, and
    /// about the mounts that keep it from failing over.
    pub(crate) async fn deploy_warnings(
        &self,
        definition: &Definition,
        image_volumes: &[String],
    ) -> Result<Vec<String>, Failure> {
        let mut warnings = self.control.network().port_warnings(definition).await?;
        let pins =
            self.control.data().pin_warnings(std::slice::from_ref(definition), image_volumes)?;
        warnings.extend(pins.into_iter().map(|it| it.message));
        Ok(warnings)
    }

    /// Finds an object by id, name or a unique prefix of its id. `noun` names the kind in errors.
    pub(crate) async fn find_swarm_object(
        &self,
        kind: Kind,
        noun: &str,
        reference: &str,
    ) -> Result<SwarmObject, Failure> {
        self.catch_up().await;
        let objects = self.swarm_objects(kind).await?;
        let tests: [&dyn Fn(&SwarmObject) -> bool; 3] =
            [&|it| it.id == reference, &|it| it.name == reference, &|it| {
                !reference.is_empty() && it.id.starts_with(reference)
            }];
        for test in tests {
            match objects.iter().filter(|it| test(it)).collect::<Vec<_>>()[..] {
                [] => {}
                [only] => return Ok(only.clone()),
                ref all => {
                    let count = all.len();
                    return Err(Failure::invalid(format!(
                        "{noun} {reference} is ambiguous ({count} matches found)"
                    )));
                }
            }
        }
        Err(Failure::not_found(format!("{noun} {reference} not found")))
    }
}
