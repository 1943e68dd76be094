//! Maps Swarm services, secrets and configs to cluster objects.
//!
//! Swarm clients also see objects from definition files, under derived names and ids.

use std::collections::BTreeMap;

use serde_json::Value;
use smr_model::{
    Definition, Kind, ObjectKey,
    annotations::{DOCKER_REQUEST, SWARM_ID, SWARM_NAME},
    docker_names::{GROUP, object_name, swarm_id},
};

/// The label with which `docker stack` marks everything that belongs to a stack.
pub use smr_model::STACK_LABEL;

/// The key that holds the content of a secret or config that a Swarm client created.
pub const DATA_KEY: &str = "data";

/// Returns the key for a new object. The service `app_web` of the stack `app` is
/// `containers/app/web`; anything outside a stack is in the group `docker`.
pub fn object_key(kind: Kind, name: &str, labels: &BTreeMap<String, String>) -> ObjectKey {
    let in_stack = labels.get(STACK_LABEL).and_then(|stack| {
        let rest = name.strip_prefix(stack)?.strip_prefix('_')?;
        (stack != GROUP).then_some((stack.as_str(), rest))
    });
    let (group, name) = in_stack.unwrap_or((GROUP, name));
    match kind {
        // The group, the name and a replica's index must together fit in a 63-character DNS label.
        Kind::Containers => ObjectKey::new(kind, host_label(group, 22), host_label(name, 34)),
        _ => ObjectKey::new(kind, object_name(group), object_name(name)),
    }
}

/// Returns `name` if it is a valid DNS label of at most `max_len` characters. Otherwise returns a
/// sanitized, shortened form with a hash suffix.
fn host_label(name: &str, max_len: usize) -> String {
    const HASH_LEN: usize = 6;
    let convert = |c: char| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' };
    let label: String = name.chars().map(convert).collect();
    let label = label.trim_matches('-');
    if label == name && (1..=max_len).contains(&label.len()) {
        return name.to_owned();
    }
    let start = &label[..label.len().min(max_len - HASH_LEN - 1)];
    format!("{start}-{}", &swarm_id(name)[..HASH_LEN]).trim_start_matches('-').to_owned()
}

/// Returns the name that Swarm clients see.
pub fn name(definition: &Definition) -> String {
    let meta = &definition.meta;
    meta.annotations
        .get(SWARM_NAME)
        .cloned()
        .unwrap_or_else(|| format!("{}_{}", meta.group, meta.name))
}

/// Returns the id that Swarm clients see, for the object with this uid.
pub fn id(definition: &Definition, uid: &str) -> String {
    definition.meta.annotations.get(SWARM_ID).cloned().unwrap_or_else(|| swarm_id(uid))
}

/// Returns whether a Swarm client created the object.
pub fn is_from_swarm_client(definition: &Definition) -> bool {
    definition.meta.annotations.contains_key(SWARM_ID)
}

/// Returns the spec that a Swarm client last sent for the object.
pub fn request(definition: &Definition) -> Option<Value> {
    let text = definition
        .meta
        .annotations
        .get(DOCKER_REQUEST)
        .filter(|_| is_from_swarm_client(definition))?;
    serde_json::from_str(text).ok()
}

/// Returns the labels of the service, secret or config itself. An object from a definition file
/// belongs to the stack with the same name as its group.
pub fn labels(definition: &Definition) -> BTreeMap<String, String> {
    if let Some(mut request) = request(definition) {
        return request
            .get_mut("Labels")
            .and_then(|it| serde_json::from_value(it.take()).ok())
            .unwrap_or_default();
    }
    let mut labels = definition.meta.labels.clone();
    // An imported object may have no stored request, so its stack is derived from its group too.
    // The group `docker` means that it belongs to no stack.
    if !is_from_swarm_client(definition) || definition.meta.group != GROUP {
        labels.entry(STACK_LABEL.to_owned()).or_insert_with(|| definition.meta.group.clone());
    }
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stack_is_a_group() {
        let key = |name, stack: &str| {
            let labels = BTreeMap::from([(STACK_LABEL.to_owned(), stack.to_owned())]);
            object_key(Kind::Containers, name, &labels).short()
        };
        assert_eq!(key("app_web", "app"), "containers/app/web");
        assert_eq!(key("web", "app"), "containers/docker/web");
        assert_eq!(key("docker_web", "docker"), "containers/docker/docker-web-u69p93");
    }
}
