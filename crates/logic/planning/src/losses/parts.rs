//! The changes of a service by the names of its parts. A diff goes by positions, so one new variable
//! shifts all that follow it.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_model::{ChangeOp, Definition, Spec};
use smr_wire::{ChangeSubject, FieldChange, ServiceChange};

/// The values of each part. A name can occur twice, as a port does for TCP and UDP.
type Parts = BTreeMap<(ChangeSubject, String), Vec<Value>>;

/// Returns the parts that differ, in the order of their subjects. Other kinds than `containers` have none.
pub(super) fn changes(old: &Definition, new: &Definition) -> Vec<ServiceChange> {
    let (old, new) = (parts(old), parts(new));
    let mut ops = BTreeMap::new();

    for (part, values) in &new {
        if old.get(part) != Some(values) {
            ops.insert(
                part,
                if old.contains_key(part) { ChangeOp::Replace } else { ChangeOp::Add },
            );
        }
    }
    for part in old.keys().filter(|part| !new.contains_key(*part)) {
        ops.insert(part, ChangeOp::Remove);
    }

    let changes = ops.into_iter();
    changes.map(|(part, op)| ServiceChange { subject: part.0, name: part.1.clone(), op }).collect()
}

/// Adds what changes outside of the definition: the digest of an image, looked-up objects and the node.
pub(super) fn with_inputs(
    mut changes: Vec<ServiceChange>,
    fields: &[FieldChange],
) -> Vec<ServiceChange> {
    for FieldChange { path, .. } in fields {
        let (subject, name) = match path.split([' ', '.', '[']).next() {
            Some("spec" | "meta" | "initContainer") => continue,
            Some("image") => (ChangeSubject::Image, String::new()),
            _ if path.contains('/') => (ChangeSubject::File, path.clone()),
            _ => (ChangeSubject::Setting, path.clone()),
        };
        if changes.iter().all(|it| it.subject != subject || it.name != name) {
            changes.push(ServiceChange { subject, name, op: ChangeOp::Replace });
        }
    }
    changes.sort_by_key(|it| it.subject);
    changes
}

fn parts(definition: &Definition) -> Parts {
    let mut parts = Parts::new();
    let Spec::Containers(spec, init) = &definition.spec else { return parts };
    let mut add = |subject: ChangeSubject, name: &str, value: Value| {
        parts.entry((subject, name.to_owned())).or_default().push(value);
    };

    add(ChangeSubject::Image, "", json!(spec.image_reference()));
    add(ChangeSubject::Replicas, "", json!(spec.replica_count()));
    for entry in &spec.envs {
        add(ChangeSubject::Variable, entry.split('=').next().unwrap_or_default(), json!(entry));
    }
    for route in &spec.routes {
        add(ChangeSubject::Route, &route.key(), json!(route));
    }
    for port in &spec.ports {
        let name = if port.host.is_empty() { &port.container } else { &port.host };
        add(ChangeSubject::Port, name, json!(port));
    }
    for mount in &spec.volumes {
        add(ChangeSubject::Mount, &mount.mount_point, json!(mount));
    }
    for job in &spec.jobs {
        add(ChangeSubject::Job, &job.name, json!(job));
    }

    let fields = json!(spec);
    for (field, value) in fields.as_object().into_iter().flatten() {
        match field.as_str() {
            "image" | "tag" | "replicas" | "envs" | "routes" | "ports" | "volumes" | "jobs" => {}
            "backup" => add(ChangeSubject::Backup, "", value.clone()),
            "standby" => add(ChangeSubject::Standby, "", value.clone()),
            _ => add(ChangeSubject::Setting, field, value.clone()),
        }
    }
    if let Some(init) = init {
        add(ChangeSubject::Setting, "initContainer", json!(init));
    }
    if !definition.meta.labels.is_empty() {
        add(ChangeSubject::Setting, "labels", json!(definition.meta.labels));
    }
    parts
}
