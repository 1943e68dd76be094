//! Diffs between two definitions, for display and for deciding how to apply a change.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::{
    definition::{Definition, Spec},
    spec::Port,
};

/// The kind of change to a field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ChangeOp {
    /// The field was added.
    Add,
    /// The field was removed.
    Remove,
    /// The field's value changed.
    Replace,
}

/// One change, as in RFC 6902, plus the previous value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Change {
    /// JSON pointer (RFC 6901) in the canonical form, for example `/spec/ports/0/host`.
    pub path: String,
    /// The kind of change.
    pub op: ChangeOp,
    /// The previous value; absent for [`ChangeOp::Add`]. Confidential values are masked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Value>,
    /// The new value; absent for [`ChangeOp::Remove`]. Confidential values are masked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<Value>,
}

/// Returns the changes from `old` to `new`, in canonical field order. The result is empty if and
/// only if the two are equal.
pub fn diff(old: &Definition, new: &Definition) -> Vec<Change> {
    let mut changes = Vec::new();
    compare("", &canonical(old), &canonical(new), &mut changes);
    let confidential = old.kind().is_confidential() || new.kind().is_confidential();
    for change in &mut changes {
        let secret = (confidential && change.path.starts_with("/spec"))
            || change.path.ends_with("/registryAuth")
            || change.path == "/initContainer";
        if secret {
            let hide = |value: &mut Value| mask(value, confidential);
            change.old.iter_mut().for_each(hide);
            change.new.iter_mut().for_each(hide);
        }
        if change.path == "/spec/repoURL" {
            for value in change.old.iter_mut().chain(&mut change.new) {
                if let Some(redacted) = value.as_str().and_then(crate::redact::hide_login) {
                    *value = Value::String(redacted);
                }
            }
        }
    }
    changes
}

/// Returns whether only the replica count changed, or how clients reach the replicas: the endpoint
/// mode, routes and the publishing of ingress ports. Annotations, `members` and what is movable or shared may
/// change too. The remaining replicas then need no update.
pub fn is_scale_only(old: &Definition, new: &Definition) -> bool {
    let scale = |definition: &Definition| {
        let mut definition = definition.clone();
        let annotations = std::mem::take(&mut definition.meta.annotations);
        match &mut definition.spec {
            Spec::Containers(spec, _) => {
                let routes = std::mem::take(&mut spec.routes);
                let outside =
                    (spec.replica_count(), spec.endpoint.take(), routes, spec.ports.clone());
                spec.replicas = None;
                for port in &mut spec.ports {
                    // Keep only what the engine gets.
                    let host = if port.is_ingress() { String::new() } else { port.host.clone() };
                    *port = Port { container: port.container.clone(), host, ..Port::default() };
                }
                let marks = spec
                    .volumes
                    .iter_mut()
                    .map(|it| (std::mem::take(&mut it.movable), std::mem::take(&mut it.shared)));
                let marks: Vec<_> = marks.collect();
                let label = spec.labels.remove(crate::MOVABLE_LABEL);
                let movable = (std::mem::take(&mut spec.movable), label, marks);
                let for_leader = (spec.members.take(), spec.auto_update.take());
                Some(((outside, annotations, movable, for_leader), definition))
            }
            _ => None,
        }
    };
    match (scale(old), scale(new)) {
        (Some((from, old)), Some((to, new))) => from != to && old == new,
        _ => false,
    }
}

fn canonical(definition: &Definition) -> Value {
    serde_json::to_value(definition).expect("a definition always serializes to JSON")
}

fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<Change>) {
    match (old, new) {
        (Value::Object(before), Value::Object(after)) => {
            for (key, value) in before {
                let path = format!("{path}/{}", escape(key));
                match after.get(key) {
                    Some(other) => compare(&path, value, other, changes),
                    None => changes.push(change(path, Some(value), None)),
                }
            }
            for (key, value) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
                changes.push(change(format!("{path}/{}", escape(key)), None, Some(value)));
            }
        }
        (Value::Array(before), Value::Array(after)) => {
            for (index, value) in before.iter().enumerate() {
                let path = format!("{path}/{index}");
                match after.get(index) {
                    Some(other) => compare(&path, value, other, changes),
                    None => changes.push(change(path, Some(value), None)),
                }
            }
            for (index, value) in after.iter().enumerate().skip(before.len()) {
                changes.push(change(format!("{path}/{index}"), None, Some(value)));
            }
        }
        (before, after) if before == after => {}
        (before, after) => changes.push(change(path.to_owned(), Some(before), Some(after))),
    }
}

fn change(path: String, old: Option<&Value>, new: Option<&Value>) -> Change {
    let op = match (old, new) {
        (None, _) => ChangeOp::Add,
        (_, None) => ChangeOp::Remove,
        _ => ChangeOp::Replace,
    };
    Change { path, op, old: old.cloned(), new: new.cloned() }
}

fn escape(key: &str) -> String {
    key.replace('~', "~0").replace('/', "~1")
}

/// Masks every value if `all` is set, otherwise only the registry credentials of an init container.
fn mask(value: &mut Value, all: bool) {
    match value {
        Value::Object(map) if all => map.values_mut().for_each(|v| mask(v, all)),
        Value::Object(map) => {
            if let Some(auth) = map.get_mut("registryAuth") {
                mask(auth, true);
            }
        }
        Value::Array(items) => items.iter_mut().for_each(|v| mask(v, all)),
        other => *other = Value::String(crate::redact::MASK.to_owned()),
    }
}
