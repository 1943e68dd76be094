//! Finds the objects that Swarm clients see as services, secrets and configs.

use std::sync::Arc;

use serde_json::Value;
use smr_control::DecryptedObject;
use smr_docker_spec::identity::docker_id;
use smr_model::{DEFAULT_PREFIX, Definition, Kind};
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
        let objects = self.control.objects().await?.objects.into_iter().filter(|object| {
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
            && let Some(project) = self.control.project_in(stack).await?
            && (project == stack || definition.meta.group == stack)
        {
            return Err(Failure::conflict(format!(
                "the name {stack} is taken by the Compose project {project}; give the stack another name, or first \
                 remove the project with `smrctl remove`, which keeps its volumes"
            )));
        }
        self.deploy_warnings(definition, &[]).await
    }

    /// Returns warnings about the ports of a container or service that is about to be stored, and
    /// about the mounts that keep it from failing over.
    pub(crate) async fn deploy_warnings(
        &self,
        definition: &Definition,
        image_volumes: &[String],
    ) -> Result<Vec<String>, Failure> {
        let mut warnings = self.control.port_warnings(definition).await?;
        let pins =
            self.control.pin_warnings(std::slice::from_ref(definition), image_volumes).await?;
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
