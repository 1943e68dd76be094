//! Validation of `hostConfig`, `updatedLimits`, `networkOptions`, `links` and `stdinOnce`.

use serde_json::Value;

use super::{Problems, is_container_name};
use crate::{
    parser::field_path,
    spec::{EngineOptions, HOST_CONFIG_KEYS, UPDATABLE_KEYS},
    suggest::nearest,
};

/// An entry of `networkOptions` with every key that it may have.
const NETWORK_OPTIONS: &str = r#"{"MacAddress": "02:00:00:00:00:01", "LinkLocalIPs": ["169.254.0.1"], "Links": ["db:alias"], "DriverOpts": {}, "IPv4Address": "192.0.2.5", "IPv6Address": "2001:db8::5"}"#;

pub(super) fn all(options: &EngineOptions, root: &str, problems: &mut Problems) {
    for (key, value) in &options.host_config {
        let path = field_path(&format!("{root}.hostConfig"), key);
        let Some((_, example)) = HOST_CONFIG_KEYS.iter().find(|(known, _)| known == key) else {
            let keys = || HOST_CONFIG_KEYS.iter().map(|(key, _)| *key);
            let hint = match nearest(key, keys()) {
                Some(key) => format!("did you mean `{key}`?"),
                None => format!("allowed: {}", keys().collect::<Vec<_>>().join(", ")),
            };
            problems.error(path, "is not passed to the engine", &hint);
            continue;
        };
        let own_field = match key.as_str() {
            "MemorySwap" if options.memory_swap.is_some() => "memorySwap",
            "DeviceRequests" if !options.gpus.is_empty() => "gpus",
            _ => "",
        };
        if !own_field.is_empty() {
            let message = format!("cannot be combined with `{own_field}`");
            problems.error(path, message, "remove one of the two");
        } else if !has_type_of(value, &serde_json::from_str(example).unwrap_or_default()) {
            problems.error(path, "has the wrong type", &format!("write a value like `{example}`"));
        }
    }
    for (key, value) in &options.updated_limits {
        let path = field_path(&format!("{root}.updatedLimits"), key);
        let mut updatable = HOST_CONFIG_KEYS.iter().filter(|it| UPDATABLE_KEYS.contains(&it.0));
        let Some((_, example)) = updatable.find(|(known, _)| known == key) else {
            let hint = format!("allowed: {}", UPDATABLE_KEYS.join(", "));
            problems.error(path, "cannot be changed on an existing container", &hint);
            continue;
        };
        if !has_type_of(value, &serde_json::from_str(example).unwrap_or_default()) {
            problems.error(path, "has the wrong type", &format!("write a value like `{example}`"));
        }
    }
    for (network, value) in &options.network_options {
        let example: Value = serde_json::from_str(NETWORK_OPTIONS).unwrap_or_default();
        let is_known = |(key, value)| example.get(key).is_some_and(|it| has_type_of(value, it));
        if !value.as_object().is_some_and(|it| it.iter().all(is_known)) {
            let path = field_path(&format!("{root}.networkOptions"), network);
            let hint = format!("write a value like `{NETWORK_OPTIONS}`");
            problems.error(path, "has an unknown key or a wrong type", &hint);
        }
    }
    for (index, link) in options.links.iter().enumerate() {
        let parts = link.split_once(':');
        if !parts.is_some_and(|(name, alias)| is_container_name(name) && !alias.is_empty()) {
            let message = format!("`{link}` is not `CONTAINER:ALIAS`");
            problems.error(format!("{root}.links[{index}]"), message, "");
        }
    }
    if options.stdin_once && !options.stdin_open {
        problems.warning(format!("{root}.stdinOnce"), "has no effect without `stdinOpen`", "");
    }
}

/// Returns whether a value and its list items have the JSON types of the example.
fn has_type_of(value: &Value, example: &Value) -> bool {
    match (value, example) {
        (Value::Array(items), _) => {
            items.iter().all(|item| has_type_of(item, &example[0])) && example.is_array()
        }
        (Value::Number(number), _) => number.is_i64() && example.is_number(),
        _ => std::mem::discriminant(value) == std::mem::discriminant(example),
    }
}
