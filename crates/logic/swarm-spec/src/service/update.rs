//! Updates and rollbacks.
//!
//! A definition can hold settings that a spec cannot express, such as routes added with `smrctl` or
//! fields from a definition file. An update therefore converts both the spec that the client saw
//! and the spec that it sent, and applies only the difference to the definition.

use std::borrow::Cow;

use serde_json::Value;
use smr_docker_spec::resource::string_map;
use smr_model::{
    Definition, Spec,
    annotations::{DOCKER_REQUEST, KEEPS_VOLUMES},
    is_anonymous_volume, is_scale_only, registry_of,
    spec::ContainersSpec,
};

use super::{
    Conversion, Names, Result, containers, current_spec,
    endpoint::{claim_ports, keep_dynamic_ports},
    invalid, items, normalize,
    shape::{is_job, list_mut, mode},
    validate,
};
use crate::identity::{self, STACK_LABEL};

/// The container label that counts the runs of a job.
const ITERATION_LABEL: &str = "io.smr.swarm.job-iteration";
/// The container label that distinguishes a second attempt at an update from the one that was
/// rolled back.
const ATTEMPT_LABEL: &str = "io.smr.swarm.attempt";
/// The annotation with which older versions marked a manual rollback. They replaced the `update`
/// policy with the `rollback` policy, and stored the replaced policy and the rollback's generation
/// here, as JSON.
const ROLLBACK: &str = "io.smr.swarm.rollback";

/// Returns how many times a job has been rerun.
pub fn job_iteration(definition: &Definition) -> u64 {
    let label = containers(definition).and_then(|spec| spec.labels.get(ITERATION_LABEL));
    label.and_then(|count| count.parse().ok()).unwrap_or(0)
}

/// Returns whether changing from one definition to the other needs no rollout.
pub fn is_equivalent(one: &Definition, other: &Definition) -> bool {
    one == other || is_scale_only(one, other)
}

/// Returns Swarm's error message if a normalized spec changes the service's name or mode.
pub fn forbidden_change(running: &Definition, spec: &Value) -> Option<&'static str> {
    let current = current_spec(running);
    if current["Name"] != spec["Name"] {
        return Some("renaming services is not supported");
    }
    (mode(&current) != mode(spec)).then_some("service mode change is not allowed")
}

/// Keeps the anonymous volumes that a take-over has mounted by their ids. No stack file names them, so its
/// next deploy would start a database empty.
fn keep_anonymous_volumes(sent: &mut Value, seen: &Value) {
    const MOUNTS: &str = "/TaskTemplate/ContainerSpec/Mounts";
    if sent["Labels"][STACK_LABEL].is_null()
        || sent["Mode"]["Replicated"]["Replicas"].as_u64().is_none_or(|count| count > 1)
    {
        return;
    }

    let before = seen.pointer(MOUNTS).and_then(Value::as_array).into_iter().flatten();
    for kept in before.filter(|mount| mount["Source"].as_str().is_some_and(is_anonymous_volume)) {
        let mut mounts =
            sent.pointer(MOUNTS).and_then(Value::as_array).cloned().unwrap_or_default();
        let is_anonymous = |mount: &Value| {
            mount["Type"] == "volume" && mount["Source"].as_str().is_none_or(str::is_empty)
        };

        mounts.retain(|mount| mount["Target"] != kept["Target"] || !is_anonymous(mount));
        if mounts.iter().all(|mount| mount["Target"] != kept["Target"]) {
            mounts.push(kept.clone());
            sent["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts.into();
        }
    }
}

/// Applies a client's spec to the running definition. Returns the new definition and any warnings.
/// `credentials`, if given, replaces `registryAuth`.
pub fn updated(
    running: &Definition,
    spec: &Value,
    id: &str,
    credentials: Option<&str>,
    names: &dyn Names,
) -> Result<(Definition, Vec<String>)> {
    let plain = without_rollback(running);
    let Some(stored) = containers(&plain) else { return invalid("the object is not a service") };
    let (seen, mut sent) = (normalize(&current_spec(running), names)?, normalize(spec, names)?);
    if running.meta.annotations.contains_key(KEEPS_VOLUMES) {
        keep_anonymous_volumes(&mut sent, &seen);
    }
    keep_mount_order(&mut sent, &seen);

    let (mut before, mut after) =
        (Conversion::run(&seen, id, names)?, Conversion::run(&sent, id, names)?);
    if let Some(error) = after.errors.iter().find(|error| !before.errors.contains(error)) {
        return invalid(error);
    }
    keep_dynamic_ports(&mut before.spec, stored);
    keep_dynamic_ports(&mut after.spec, stored);

    let json = |spec: &ContainersSpec| {
        serde_json::to_value(spec).expect("a specification serializes to JSON")
    };
    let mut merged = json(stored);
    // A route that 0.6 stored has `verify: false`, which its label lacks. That must not block a new label.
    if before.spec.routes != after.spec.routes && before.spec.routes.len() == stored.routes.len() {
        for (index, seen) in
            before.spec.routes.iter().enumerate().filter(|it| it.1.verifies_target())
        {
            merged["routes"][index]["verify"] = seen.verify.into();
        }
    }
    let merged =
        merge(&mut merged, &json(&before.spec), &json(&after.spec), "spec").and_then(|()| {
            serde_json::from_value::<ContainersSpec>(merged).map_err(|_| "spec".to_owned())
        });
    let mut merged = match merged {
        Ok(merged) => merged,
        Err(field) => {
            let object = running.key().short();
            return invalid(format!(
                "this update would drop settings in `{field}` of `{object}` that a service cannot express; \
                 change its definition with `smrctl apply`"
            ));
        }
    };
    claim_ports(&mut merged, stored, names)?;
    // Older versions dropped the guards of a label.
    smr_model::keep_guards(&mut merged.routes, &after.spec.routes);

    let mut definition = plain.clone().into_owned();
    if identity::is_from_swarm_client(running) {
        // The stored health check may have inherited its command from the previous image.
        if merged.image_reference() != stored.image_reference() {
            merged.healthcheck = after.spec.healthcheck;
        }
        if identity::request(running).as_ref() != Some(&sent) {
            definition.meta.annotations.insert(DOCKER_REQUEST.to_owned(), sent.to_string());
        }
    } else {
        update_labels(&mut definition, &seen, &sent);
    }

    match credentials {
        Some(credentials) => credentials.clone_into(&mut merged.registry_auth),
        // Do not send the previous registry's password to a different registry.
        None if registry_of(&merged.image) != registry_of(&stored.image) => {
            merged.registry_auth.clear()
        }
        None => {}
    }
    // An update reruns a job. An unchanged job in a stack is the exception, because
    // `docker stack deploy` sends every service, changed or not.
    if is_job(&sent) && (sent != seen || sent["Labels"][STACK_LABEL].is_null()) {
        let iteration = job_iteration(running).saturating_add(1);
        merged.labels.insert(ITERATION_LABEL.to_owned(), iteration.to_string());
    }

    edit(&mut definition, &|spec| spec.clone_from(&merged));
    // If this update needs no rollout, keep the rollback's policy in place: restoring the original
    // update policy would itself start a rollout.
    if let Some(note) = running.meta.annotations.get(ROLLBACK)
        && is_equivalent(&plain, &definition)
    {
        definition.meta.annotations.insert(ROLLBACK.to_owned(), note.clone());
        edit(&mut definition, &|spec| {
            spec.update = containers(running).and_then(|it| it.update.clone())
        });
    }

    validate(&definition)?;
    Ok((definition, after.warnings))
}

/// Applies the client's changes to the service's labels, and leaves the others as they are stored.
fn update_labels(definition: &mut Definition, seen: &Value, sent: &Value) {
    let (old, mut new) = (string_map(&seen["Labels"]), string_map(&sent["Labels"]));
    definition.meta.labels.retain(|key, _| new.contains_key(key));
    new.retain(|key, value| old.get(key) != Some(value));
    let escape = |(key, value): (String, String)| (key, smr_docker_spec::escape_template(&value));
    definition.meta.labels.extend(new.into_iter().map(escape));
}

/// Checks that no other service has taken a port of the definition that a rollback returns to.
pub fn check_rollback(running: &Definition, previous: &Definition, names: &dyn Names) -> Result {
    let (Some(spec), Some(stored)) = (containers(previous), containers(running)) else {
        return invalid("the object is not a service");
    };
    claim_ports(&mut spec.clone(), stored, names)
}

/// Adds a label to a definition that was rolled back before, so that it counts as changed and is
/// rolled out again.
pub fn retried(definition: &mut Definition, generation: u64) {
    edit(definition, &|spec| {
        drop(spec.labels.insert(ATTEMPT_LABEL.to_owned(), generation.to_string()))
    });
}

fn edit(definition: &mut Definition, change: &dyn Fn(&mut ContainersSpec)) {
    if let Spec::Containers(spec, _) = &mut definition.spec {
        change(spec);
    }
}

fn rollback_note(definition: &Definition) -> Option<Value> {
    serde_json::from_str(definition.meta.annotations.get(ROLLBACK)?).ok()
}

/// Returns whether an older version stored this generation as a manual rollback.
pub(super) fn is_rollback(definition: &Definition, generation: u64) -> bool {
    rollback_note(definition).is_some_and(|note| note["generation"] == generation)
}

/// Returns a definition with its own update policy instead of a rollback's.
pub(super) fn without_rollback(definition: &Definition) -> Cow<'_, Definition> {
    let Some(note) = rollback_note(definition) else { return Cow::Borrowed(definition) };
    let mut plain = definition.clone();
    plain.meta.annotations.remove(ROLLBACK);
    edit(&mut plain, &|spec| spec.update = serde_json::from_value(note["update"].clone()).ok());
    Cow::Owned(plain)
}

/// Restores the order of mounts that the client saw. `docker service update` always sorts the
/// mounts, and a change of order alone would replace the containers.
fn keep_mount_order(sent: &mut Value, seen: &Value) {
    let seen = items(&seen["TaskTemplate"]["ContainerSpec"]["Mounts"]);
    let position = |mount: &Value| seen.iter().position(|it| it["Target"] == mount["Target"]);
    list_mut(&mut sent["TaskTemplate"]["ContainerSpec"], "Mounts")
        .sort_by_cached_key(|mount| position(mount).unwrap_or(usize::MAX));
}

/// Performs a three-way merge: applies the difference between `before` and `after` to `stored`.
/// `before` is a simplified copy of `stored`, and null stands for an absent field. Fails with the
/// name of a field whose details would be lost.
fn merge(
    stored: &mut Value,
    before: &Value,
    after: &Value,
    name: &str,
) -> std::result::Result<(), String> {
    if before == after {
        return Ok(());
    }
    if stored != before && (before.is_array() || after.is_array()) {
        *stored = merge_list(items(stored), items(before), items(after), name == "ports")
            .ok_or(name)?
            .into();
    } else if stored != before && (before.is_object() || after.is_object()) {
        let mut fields = stored.as_object_mut().map(std::mem::take).unwrap_or_default();
        let added =
            after.as_object().into_iter().flatten().filter(|(key, _)| before[key].is_null());
        for (key, _) in before.as_object().into_iter().flatten().chain(added) {
            merge(fields.entry(key).or_insert(Value::Null), &before[key], &after[key], key)?;
        }
        fields.retain(|_, value| !value.is_null());
        *stored = if fields.is_empty() && after.is_null() { Value::Null } else { fields.into() };
    } else {
        after.clone_into(stored);
    }
    Ok(())
}

fn merge_list(
    stored: &[Value],
    before: &[Value],
    after: &[Value],
    are_ports: bool,
) -> Option<Vec<Value>> {
    /// Bounds the running time of the quadratic searches below.
    const MAX_COMPARISONS: usize = 1 << 22;
    if before.len().max(stored.len()) * before.len().max(after.len()) > MAX_COMPARISONS {
        return None;
    }
    let added = || after.iter().filter(|item| !before.contains(item));
    let is_removed = |item: &Value| before.contains(item) && !after.contains(item);
    // Clients see a port range as separate ports and do not see unpublished ports, so lists of
    // equal length may still not correspond item by item.
    let is_same_port = |(full, seen): (&Value, &Value)| {
        full["container"] == seen["container"] && full["host"] == seen["host"]
    };
    if stored.len() != before.len() || (are_ports && !stored.iter().zip(before).all(is_same_port)) {
        // The lists do not correspond, so an item can be removed only if it is stored exactly as
        // the client saw it.
        let is_exact = before.iter().all(|item| !is_removed(item) || stored.contains(item));
        let kept = stored.iter().filter(|item| !is_removed(item));
        return is_exact
            .then(|| kept.chain(added().filter(|it| !stored.contains(it))).cloned().collect());
    }
    // A removal plus an addition may be an edit of one item. Fail if that would lose fields of the
    // stored item that the client cannot see.
    let loses_details =
        |(full, seen): (&Value, &Value)| full.is_object() && full != seen && is_removed(seen);
    if added().next().is_some() && stored.iter().zip(before).any(loses_details) {
        return None;
    }
    let full = |item: &Value| {
        before.iter().position(|it| it == item).map_or(item, |at| &stored[at]).clone()
    };
    Some(after.iter().map(full).collect())
}
