//! Changes to an existing container. Each edits the definition, which the node applies in place.

use http::StatusCode;
use serde_json::json;
use smr_control::{Error, RelayBody, Transaction};
use smr_docker_spec::{identity::docker_id, lifecycle::apply_update};
use smr_model::{ReplicaStatus, Spec, spec::ContainersSpec};

use super::{ACTION_TIMEOUT, check_standalone, follower::Interruption};
use crate::{
    call::Call,
    container::Container,
    ignored::read_request,
    reply::{Failure, Reply, empty, json},
};

type Change<'a> = &'a (dyn Fn(&mut ContainersSpec) -> Result<(), Failure> + Sync);

pub(super) async fn rename(call: Call, _: RelayBody) -> Reply {
    let name = call.query.text("name").trim_start_matches('/');
    let container = call.api.find_container(&call.name).await?;
    check_standalone(&container, "rename", "edit")?;
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-');
    if name.len() < 2
        || !name.starts_with(|c: char| c.is_ascii_alphanumeric())
        || !name.chars().all(is_allowed)
    {
        return Err(Failure::invalid(format!(
            "Error when allocating new name: Invalid container name (/{name}), only [a-zA-Z0-9][a-zA-Z0-9_.-] are allowed"
        )));
    }
    if name == container.name {
        return Err(Failure::invalid(
            "Renaming a container with the same name as its current name",
        ));
    }
    let rename = |spec: &mut ContainersSpec| {
        name.clone_into(&mut spec.engine_name);
        Ok(())
    };
    call.change_definition(&container, rename).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn update(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "ContainerUpdate").await?;
    let container = call.api.find_container(&call.name).await?;
    call.change_definition(&container, |spec| Ok(apply_update(&request, spec)?)).await?;
    call.report_ignored(&container.object.key(), &warnings).await;
    Ok(json(StatusCode::OK, &json!({ "Warnings": Some(warnings).filter(|it| !it.is_empty()) })))
}

impl Call {
    /// Changes the definition of a `docker run` container, and waits until its node has applied it.
    /// `change` is called again after a write conflict. If the engine refuses, the change is rolled
    /// back; if the node is down, the change is applied when the node returns.
    pub(crate) async fn change_definition(
        &self,
        container: &Container,
        change: impl Fn(&mut ContainersSpec) -> Result<(), Failure> + Sync,
    ) -> Result<(), Failure> {
        check_standalone(container, "change", "edit")?;
        let Some((before, after, error)) = self.apply_change(container, &change).await? else {
            return Ok(());
        };
        let undo = |spec: &mut ContainersSpec| {
            if *spec == after {
                spec.clone_from(&before);
            }
            Ok(())
        };
        self.apply_change(container, &undo).await?;
        Err(Failure::internal(format!("Cannot update container {}: {error}", container.id)))
    }

    /// Stores a change and waits for the result. If the engine refuses the change, returns the
    /// previous spec, the new spec and the error.
    async fn apply_change(
        &self,
        container: &Container,
        change: Change<'_>,
    ) -> Result<Option<(ContainersSpec, ContainersSpec, String)>, Failure> {
        let subject = container.status.key.object().to_string();
        self.control()
            .update_optimistically(&subject, async |tx| {
                self.try_change(tx, container, change).await
            })
            .await
    }

    /// One attempt of [`apply_change`](Self::apply_change).
    async fn try_change(
        &self,
        tx: &mut Transaction,
        container: &Container,
        change: Change<'_>,
    ) -> Result<Option<(ContainersSpec, ContainersSpec, String)>, Failure> {
        let key = container.status.key.object();
        let removed = || Interruption::Removed.failure("change", container);
        let stored = self.control().object(&key).await?.ok_or_else(removed)?;
        let mut definition = stored.definition.clone();
        let Spec::Containers(spec, _) = &mut definition.spec else { return Err(removed()) };
        let before = (**spec).clone();
        change(spec)?;
        let after = (**spec).clone();
        if after == before {
            return Ok(None);
        }
        let mut follower = self.follow(container)?;
        let generation = match self
            .control()
            .releases()
            .replace_definition(&stored, definition, &self.actor)
            .await
        {
            Ok(generation) => generation,
            Err(Error::Contended { .. }) => return Err(tx.retry().into()),
            Err(Error::NameTaken { other, .. }) => {
                let holder = self.control().object(&other).await?;
                let id = holder.as_ref().and_then(|it| docker_id(&it.definition));
                return Err(Failure::conflict(format!(
                    "Error when allocating new name: Conflict. The container name \"/{}\" is already in use by \
                     container \"{}\". You have to remove (or rename) that container to be able to reuse that name.",
                    after.engine_name,
                    id.map_or_else(|| other.short(), str::to_owned)
                )));
            }
            Err(error) => return Err(error.into()),
        };
        let is_applied = |it: &ReplicaStatus| {
            it.container_id.is_empty() || it.run.iter().any(|run| run.generation >= generation)
        };
        if !follower.has_node() {
            return Ok(None);
        }
        let error = match follower.until(ACTION_TIMEOUT, &is_applied).await {
            Ok(status) => status.run.map(|run| run.update_error).unwrap_or_default(),
            Err(Interruption::Lost(_)) => String::new(),
            Err(other) => return Err(other.failure("change", container)),
        };
        Ok((!error.is_empty()).then_some((before, after, error)))
    }
}
