//! Keeps secrets and the cluster's ownership labels out of images created by `docker commit`.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use smr_model::spec::ContainersSpec;

use super::list::is_ownership_label;

/// Returns whether a container's variables or labels may contain values rendered from other objects
/// or from `configuration`, which may be secrets. Engines copy variables and labels into a
/// committed image, including into fields that the commit request cannot override.
pub fn has_rendered_values(spec: &ContainersSpec, meta_labels: &BTreeMap<String, String>) -> bool {
    let has_variables = !spec.configuration.is_empty() || !spec.configurations.is_empty();
    let texts = spec.envs.iter().chain(spec.labels.values()).chain(meta_labels.values());
    let mut templates = texts.filter_map(|text| Some(text.split_once("((")?.1));
    templates.any(|template| has_variables || template.contains("lookup"))
}

/// Returns the configuration for a commit with the cluster's labels cleared. A container created
/// from the image would otherwise inherit the labels and be mistaken for a replica.
pub fn without_ownership(mut config: Value, container_labels: &Value) -> Value {
    if !config.is_object() {
        config = json!({});
    }
    if !config["Labels"].is_object() {
        config["Labels"] = json!({});
    }
    for (name, value) in container_labels.as_object().into_iter().flatten() {
        if is_ownership_label(name) && (name != "managed" || value == "smr") {
            config["Labels"][name] = "".into();
        }
    }
    config
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_templates_that_can_read_a_secret_count() {
        let has = |spec: Value| {
            has_rendered_values(&serde_json::from_value(spec).unwrap(), &BTreeMap::new())
        };
        let lookup = r#"(( lookup "secret/a/b:c" ))"#;
        assert!(has(json!({"image": "a", "labels": {"key": lookup}})));
        assert!(has(
            json!({"image": "a", "envs": ["KEY=(( .key ))"], "configuration": {"key": lookup}})
        ));
        assert!(!has(json!({"image": "a", "envs": ["N=(( .index ))", "MODE=lookup"]})));
        assert!(!has(
            json!({"image": "a", "registryAuth": "(( .r ))", "configuration": {"r": lookup}})
        ));
    }

    #[test]
    fn the_labels_of_the_cluster_are_cleared() {
        let labels = json!({"managed": "smr", "smr.node": "1", "own": "x"});
        let cleared = json!({"Labels": {"managed": "", "smr.node": ""}});
        assert_eq!(without_ownership(Value::Null, &labels), cleared);
    }
}
