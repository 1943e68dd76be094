//! YAML output of definitions.

use serde_json::Value;

use crate::{definition::Definition, digest::canonical_json, kind::Kind};

/// Serializes a definition as one YAML document with sorted keys, no defaults and a trailing
/// newline. Parsing the result gives an equal definition.
pub fn to_yaml(definition: &Definition) -> String {
    value_to_yaml(definition)
}

/// Serializes any value as YAML with sorted keys. File modes in definitions are written in octal.
pub fn value_to_yaml<T: serde::Serialize>(value: &T) -> String {
    let mut sorted: Value =
        serde_json::from_str(&canonical_json(value)).expect("canonical JSON is valid JSON");
    octal_modes(&mut sorted);
    let mut text =
        serde_saphyr::to_string(&sorted).expect("a JSON value always serializes to YAML");
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

/// Finds the definitions of `containers` in the data, and writes their modes in octal.
fn octal_modes(value: &mut Value) {
    if value.get("kind").and_then(Value::as_str) == Some(Kind::Containers.as_str()) {
        for section in ["spec", "initContainer"] {
            let mounts =
                [("resources", "permissions"), ("secrets", "permissions"), ("volumes", "fileInfo")];
            for (list, owner) in mounts {
                let items = value.get_mut(section).and_then(|spec| spec.get_mut(list));
                for item in items.and_then(Value::as_array_mut).into_iter().flatten() {
                    let mode = item.get_mut(owner).and_then(|owner| owner.get_mut("permissions"));
                    if let Some(mode) = mode
                        && let Some(number) = mode.as_u64()
                    {
                        *mode = Value::String(format!("0{number:o}"));
                    }
                }
            }
        }
        return;
    }
    match value {
        Value::Array(items) => items.iter_mut().for_each(octal_modes),
        Value::Object(map) if !map.contains_key("kind") => {
            map.values_mut().for_each(octal_modes);
        }
        _ => {}
    }
}
