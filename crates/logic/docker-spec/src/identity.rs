//! Maps Docker containers, networks and volumes to cluster objects.
//!
//! A Docker name can change and may contain characters that object names do not allow. A
//! container's object is therefore named after the container's id, and the Docker name is stored as
//! `engineName`. The cluster assigns the id, not an engine, so that the id survives a move to
//! another node.

use serde_json::Value;
pub use smr_model::docker_names::{GROUP, is_container_key};
use smr_model::{Definition, Kind, ObjectKey, annotations};

/// The number of digits in a short id.
const SHORT_ID: usize = 12;

/// Returns the first 12 digits of an id.
pub fn short_id(id: &str) -> &str {
    id.get(..SHORT_ID).unwrap_or(id)
}

/// Returns the key of the object for a container with this full or short id.
pub fn container_key(id: &str) -> ObjectKey {
    ObjectKey::new(Kind::Containers, GROUP, format!("c{}", short_id(id)))
}

/// Returns the id of an object that a Docker client created, or `None` for any other object.
pub fn docker_id(definition: &Definition) -> Option<&str> {
    let id = definition.meta.annotations.get(annotations::DOCKER_ID)?;
    (definition.meta.group == GROUP && is_full_id(id)).then_some(id)
}

/// Returns the body of the request with which a Docker client created the object.
pub fn docker_request(definition: &Definition) -> Option<Value> {
    serde_json::from_str(definition.meta.annotations.get(annotations::DOCKER_REQUEST)?).ok()
}

/// Returns whether the text consists of exactly 64 lower-case hex digits.
pub fn is_full_id(text: &str) -> bool {
    text.len() == 64 && text.bytes().all(|digit| matches!(digit, b'0'..=b'9' | b'a'..=b'f'))
}
