//! Changes to an existing container. Each edits the definition, which the node applies in place.

use http::StatusCode;
use serde_json::json;
use smr_control::{Error, RelayBody, Transaction};
use smr_docker_spec::{identity::docker_id, lifecycle::apply_update, stored_request::Amendment};
use smr_model::{Definition, Feature, ReplicaStatus, Spec, spec::ContainersSpec};

use super::{ACTION_TIMEOUT, check_standalone, follower::Interruption};
use crate::{
    call::Call,
    container::Container,
    ignored::read_request,
    reply::{Failure, Reply, empty, json},
};

type Change<'a> = &'a (dyn Fn(&mut Definition) -> Result<(), Failure> + Sync);

/// A change that was stored, but that the node has not applied.
struct FailedChange {
    before: Definition,
    after: Definition,
    error: String,
}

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
    call.change_definition(&container, None, rename).await?;
    Ok(empty(StatusCode::NO_CONTENT))
}

pub(super) async fn update(call: Call, body: RelayBody) -> Reply {
    let (request, warnings) = read_request(body, "ContainerUpdate").await?;
    let container = call.api.find_container(&call.name).await?;
    call.change_definition(&container, Some(Amendment::Update(&request)), |spec| {
        Ok(apply_update(&request, spec)?)
    })
    .await?;
    call.report_ignored(&container.object.key(), &warnings).await;
    Ok(json(StatusCode::OK, &json!({ "Warnings": Some(warnings).filter(|it| !it.is_empty()) })))
}

impl Call {
    /// Changes the definition of a `docker run` container, and waits until its node has applied it.
    /// `change` is called again after a write conflict. If the engine refuses or the node takes too
    /// long, the change is rolled back; if the node is down, the change is applied when the node returns.
    pub(crate) async fn change_definition(
        &self,
        container: &Container,
        amendment: Option<Amendment<'_>>,
        change: impl Fn(&mut ContainersSpec) -> Result<(), Failure> + Sync,
    ) -> Result<(), Failure> {
        check_standalone(container, "change", "edit")?;
        // A leader of the previous release would take a changed request as a reason to move the container.
        let amendment = amendment
            .filter(|_| self.control().nodes().require_feature(Feature::SafeDefaults).is_ok());
        let edit = |definition: &mut Definition| -> Result<(), Failure> {
            let Spec::Containers(spec, _) = &mut definition.spec else {
                return Err(Interruption::Removed.failure("change", container));
            };
            change(spec)?;
            if let Some(amendment) = amendment {
                amendment.record(definition);
            }
            Ok(())
        };
        let Some(FailedChange { before, after, error }) =
            self.apply_change(container, &edit).await?
        else {
            return Ok(());
        };

        let undo = |definition: &mut Definition| {
            if definition.spec == after.spec {
                definition.spec.clone_from(&before.spec);
                definition.meta.annotations.clone_from(&before.meta.annotations);
            }
            Ok(())
        };
        self.apply_change(container, &undo).await?;
        Err(Failure::internal(format!("Cannot update container {}: {error}", container.id)))
    }

    /// Stores a change and waits for the result.
    async fn apply_change(
        &self,
        container: &Container,
        change: Change<'_>,
    ) -> Result<Option<FailedChange>, Failure> {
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
    ) -> Result<Option<FailedChange>, Failure> {
        let key = container.status.key.object();
        let removed = || Interruption::Removed.failure("change", container);
        let stored = self.control().object(&key).await?.ok_or_else(removed)?;
        let (before, mut after) = (stored.definition.clone(), stored.definition.clone());
        change(&mut after)?;
        if after == before {
            return Ok(None);
        }
        let mut follower = self.follow(container)?;
        let generation = match self
            .control()
            .releases()
            .replace_definition(&stored, after.clone(), &self.actor)
            .await
        {
            Ok(generation) => generation,
            Err(Error::Contended { .. }) => return Err(tx.retry().into()),
            Err(Error::NameTaken { other, .. }) => {
                let holder = self.control().object(&other).await?;
                let id = holder.as_ref().and_then(|it| docker_id(&it.definition));
                let Spec::Containers(spec, _) = &after.spec else { return Err(removed()) };
                return Err(Failure::conflict(format!(
                    "Error when allocating new name: Conflict. The container name \"/{}\" is already in use by \
                     container \"{}\". You have to remove (or rename) that container to be able to reuse that name.",
                    spec.engine_name,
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
            Err(Interruption::TimedOut(reason)) => {
                let reason = reason.map(|it| format!(" ({})", it.message)).unwrap_or_default();
                format!("its node has not applied the change in time{reason}; see `smrctl status`")
            }
            Err(other) => return Err(other.failure("change", container)),
        };
        Ok((!error.is_empty()).then_some(FailedChange { before, after, error }))
    }
}
