//! Creates, updates, rolls back and removes services.

use http::StatusCode;
use jiff::Timestamp;
use serde_json::{Value, json};
use smr_control::ApplyRequest;
use smr_control::{Error, RelayBody, is_rollback_unstored};
use smr_docker_spec::{InvalidRequest, create::generated_name, images::registry_auth, volume};
use smr_keyspace::UNCHANGED_UPDATES;
use smr_model::{Definition, Kind, ObjectKey, Spec, docker_names::GROUP};
use smr_swarm_spec::service;
use smr_wire::RolloutAction;

use super::{Generations, REPLACES, lookups::Lookups, port_claim::PortClaim};
use crate::{
    call::{Call, read_json},
    ids::{random_id, random_swarm_id},
    reply::{Failure, Reply, empty, json},
};

pub(super) async fn create(call: Call, body: RelayBody) -> Reply {
    let (request, id) = (read_json(body).await?, random_swarm_id()?);
    let claim = PortClaim::begin(&call).await?;
    let mut lookups = Lookups::all(&call, &id).await?;
    let mut spec = service::normalize(&request, &lookups).map_err(invalid_argument)?;
    if spec["Name"].as_str().is_none_or(str::is_empty) {
        let seed = random_id()?;
        let mut candidates = (0..8).map(|attempt| generated_name(&seed, attempt));
        spec["Name"] =
            candidates.find(|name| lookups.services.iter().all(|it| it.name != *name)).into();
    }
    let name = spec["Name"].as_str().unwrap_or_default();
    if lookups.services.iter().any(|it| it.name.eq_ignore_ascii_case(name)) {
        return Err(name_conflict(&format!("service {name} already exists")));
    }
    lookups.add_image(&call, &spec).await?;
    let (mut definition, mut warnings) =
        service::to_definition(&spec, &id, &lookups).map_err(invalid_argument)?;
    warnings.extend(service::ignored_fields(&spec));
    let ignored = warnings.clone();
    if let Spec::Containers(spec, _) = &mut definition.spec {
        spec.registry_auth = call.service_credentials(&mut warnings).unwrap_or_default();
    }
    warnings.extend(call.api.admit_service(&spec, &definition).await?);
    call.create_service_volumes(&spec, &id, &definition).await?;
    let key = definition.key();
    match claim.store(&call, definition, 0).await? {
        Ok(()) if warnings.is_empty() => Ok(json(StatusCode::CREATED, &json!({ "ID": id }))),
        Ok(()) => {
            call.report_ignored(&key, &ignored).await;
            Ok(json(StatusCode::CREATED, &json!({ "ID": id, "Warnings": warnings })))
        }
        Err(Error::Contended { .. }) => {
            Err(name_conflict(&format!("`{}` already exists", key.short())))
        }
        Err(error) => Err(error.into()),
    }
}

fn invalid_argument(error: InvalidRequest) -> Failure {
    Failure::invalid(format!("rpc error: code = InvalidArgument desc = {error}"))
}

fn name_conflict(detail: &str) -> Failure {
    Failure::conflict(format!(
        "rpc error: code = AlreadyExists desc = name conflicts with an existing object: {detail}"
    ))
}

pub(super) async fn update(call: Call, body: RelayBody) -> Reply {
    let (request, version) = (read_json(body).await?, call.query.text("version"));
    let version: u64 = version
        .parse()
        .map_err(|_| Failure::invalid(format!("invalid service version '{version}'")))?;

    let claim = PortClaim::begin(&call).await?;
    let found = call.api.find_swarm_object(Kind::Containers, "service", &call.name).await?;
    let (stored, control) = (&*found.object, call.control());
    let generations = Generations::load(control, stored).await?;
    if generations.version(stored).0 != version {
        return Err(Failure::out_of_sequence());
    }

    let version = stored.revision;
    let running = &generations.restored.as_ref().unwrap_or(stored).definition;
    let (mut lookups, mut warnings) = (Lookups::all(&call, &found.id).await?, Vec::new());
    let (mut definition, ignored) = match call.query.text("rollback") {
        "previous" if generations.previous.is_none() && generations.unchanged_update.is_some() => {
            return Ok(json(StatusCode::OK, &json!({ "Warnings": null })));
        }
        "previous" => {
            let missing = || {
                Failure::invalid(format!(
                    "rpc error: code = FailedPrecondition desc = service {} does not have a previous spec",
                    found.id
                ))
            };
            let previous = generations.previous.as_ref().ok_or_else(missing)?;
            service::check_rollback(running, &previous.definition, &lookups)
                .map_err(invalid_argument)?;
            let key = stored.key();
            return match control
                .releases()
                .roll_back_exactly(&key, previous.generation, version, &call.actor)
                .await
            {
                Ok(_) => Ok(json(StatusCode::OK, &json!({ "Warnings": null }))),
                Err(Error::Contended { .. }) => Err(Failure::out_of_sequence()),
                Err(error) => Err(error.into()),
            };
        }
        "" | "none" => {
            let spec = service::normalize(&request, &lookups).map_err(invalid_argument)?;
            if let Some(refusal) = service::forbidden_change(running, &spec) {
                return Err(Failure::new(
                    StatusCode::NOT_IMPLEMENTED,
                    format!("rpc error: code = Unimplemented desc = {refusal}"),
                ));
            }

            lookups.add_image(&call, &spec).await?;
            let credentials = call.service_credentials(&mut warnings);
            let (definition, more) =
                service::updated(running, &spec, &found.id, credentials.as_deref(), &lookups)
                    .map_err(invalid_argument)?;
            let ignored = [more, service::ignored_fields(&spec)].concat();
            warnings.extend_from_slice(&ignored);
            warnings.extend(call.api.admit_service(&spec, &definition).await?);
            if smr_swarm_spec::identity::is_from_swarm_client(running) {
                call.create_service_volumes(&spec, &found.id, &definition).await?;
            }
            (definition, ignored)
        }
        other => return Err(Failure::invalid(format!("unrecognized rollback option {other}"))),
    };

    let (key, rollout) = (stored.key(), generations.rollout.as_ref());
    // Until a rollback is stored, the leader would treat a definition that is equivalent to the
    // rolled-back one as the same failed update. Mark it as a retry so that it is rolled out again.
    if let Some(rollout) = rollout.filter(|it| is_rollback_unstored(it))
        && let Some(failed) = control.objects().object_at(&key, rollout.to).await?
        && service::is_equivalent(&failed.definition, &definition)
    {
        service::retried(&mut definition, stored.generation + 1);
    }
    if let Some(restored) = &generations.restored {
        let note = format!("{}:{}", stored.generation + 1, restored.generation);
        definition.meta.annotations.insert(REPLACES.to_owned(), note);
    }

    let is_unchanged = definition == stored.definition && !stored.inputs.has_deferred_changes();
    match claim.store(&call, definition, version).await? {
        Ok(()) => {}
        Err(Error::Contended { .. }) => return Err(Failure::out_of_sequence()),
        Err(error) => return Err(error.into()),
    }

    if is_unchanged {
        let row = UNCHANGED_UPDATES.key((&key.group, &key.name));
        control.write(vec![row.put(&(version, Timestamp::now()))]).await?;
    } else {
        call.report_ignored(&key, &ignored).await;
    }
    // As in Swarm, an update without changes resumes a rollout that was paused by failures.
    if is_unchanged && rollout.is_some_and(|it| it.has_failed()) {
        control
            .releases()
            .change_rollout(&key.group, &key.name, RolloutAction::Resume, None, &call.actor)
            .await?;
    }
    Ok(json(StatusCode::OK, &json!({ "Warnings": Some(warnings).filter(|it| !it.is_empty()) })))
}

pub(super) async fn remove(call: Call, _: RelayBody) -> Reply {
    let found = call.api.find_swarm_object(Kind::Containers, "service", &call.name).await?;
    call.api.check_service_removal(&found, &call.name).await?;
    match call.control().objects().delete(&found.object.key(), None, &call.actor).await {
        Ok(_) => Ok(empty(StatusCode::OK)),
        Err(Error::NoObject { .. }) => {
            Err(Failure::not_found(format!("service {} not found", call.name)))
        }
        Err(error) => Err(error.into()),
    }
}

impl Call {
    /// Returns the credentials of `--with-registry-auth` as a value for `registryAuth`.
    fn service_credentials(&self, warnings: &mut Vec<String>) -> Option<String> {
        let credentials = registry_auth(self.headers.get("x-registry-auth")?.to_str().ok()?)?;
        if credentials.is_empty() {
            let warning = "nodes cannot pull with an identity token; use `smrctl registry login` with a password";
            warnings.push(warning.to_owned());
            return None;
        }
        Some(credentials)
    }

    /// Stores the settings of a service's volumes. As in Docker, existing volumes keep their
    /// settings.
    async fn create_service_volumes(
        &self,
        spec: &Value,
        id: &str,
        service: &Definition,
    ) -> Result<(), Failure> {
        let (requested, group) = (service::volumes(spec, id)?, &service.meta.group);
        if requested.is_empty() {
            return Ok(());
        }
        let known = self.api.volumes().await?;
        for mut it in requested {
            let existing =
                known.get(&it.name).filter(|it| it.object.is_some() || it.defined_by.is_some());
            if let Some(existing) = existing {
                (it.driver, it.options) = (existing.driver.clone(), existing.options.clone());
            }
            if group == GROUP
                || (matches!(it.driver.as_str(), "" | "local") && it.options.is_empty())
            {
                if existing.is_none() {
                    self.ensure_volume(&it.name, &it.driver, it.options, it.labels).await?;
                }
                continue;
            }
            // Replicas find the driver of a volume only in an object of their own group.
            if self
                .control()
                .object(&ObjectKey::new(Kind::Volume, group, &it.name))
                .await?
                .is_some()
            {
                continue;
            }
            let mut definition =
                volume::to_definition(&it.name, &it.driver, it.options, &it.labels, &random_id()?)?;
            (definition.meta.group, definition.meta.name) = (group.clone(), it.name.clone());
            if !smr_model::validate(&definition).is_empty() {
                return Err(Failure::invalid(format!(
                    "volume {} has driver options, so in a stack its name must be at most 63 characters in lower case",
                    it.name
                )));
            }
            match self
                .control()
                .objects()
                .apply_request(ApplyRequest::at_revision(definition, 0), &self.actor)
                .await
            {
                Ok(_) | Err(Error::Contended { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }
}
