//! What a viewer sees of any response of Docker's API.
//!
//! Docker uses the same keys for the same values in containers, images, services, tasks and volumes.
//! Masking by key therefore hides a value in every response that has it, including those of new routes.

use serde_json::Value;
use smr_model::{MASK, is_confidential_label, is_login_label};

/// Clients decode the content of a config, and fail on anything but base64.
const MASK_IN_BASE64: &str = "KioqKioq";

/// Masks variables, commands, the output of health checks, configs, and the options of logs and volumes.
pub fn mask_for_viewer(response: &mut Value) {
    mask_below("", response);
}

/// Returns the values of the labels in a response that hold password hashes. [`mask_for_viewer`] leaves
/// them, because a proxy that reads its configuration as a viewer needs them.
pub fn login_labels(response: &mut Value) -> Vec<&mut Value> {
    match response {
        Value::Array(items) => items.iter_mut().flat_map(login_labels).collect(),
        Value::Object(fields) => {
            let found = fields.iter_mut().flat_map(|(name, value)| {
                if value.is_string() && is_login_label(name) {
                    vec![value]
                } else {
                    login_labels(value)
                }
            });
            found.collect()
        }
        _ => Vec::new(),
    }
}

fn mask_below(parent: &str, value: &mut Value) {
    let fields = match value {
        Value::Array(items) => return items.iter_mut().for_each(|it| mask_below(parent, it)),
        Value::Object(fields) => fields,
        _ => return,
    };
    let is_volume = parent == "DriverConfig" || fields.contains_key("Mountpoint");
    let is_process = fields.contains_key("Args");
    for (key, value) in fields {
        match (key.as_str(), value) {
            ("Labels", Value::Object(labels)) => {
                let is_command = |name: &str| is_confidential_label(name) && !is_login_label(name);
                for (_, command) in labels.iter_mut().filter(|(name, _)| is_command(name)) {
                    mask(command);
                }
            }
            // Users choose the keys of these.
            ("Labels" | "Annotations", _) => {}
            ("Env", Value::Array(variables)) => {
                for variable in variables {
                    let name = variable.as_str().and_then(|it| it.split_once('='));
                    *variable =
                        name.map_or(MASK.to_owned(), |it| format!("{}={MASK}", it.0)).into();
                }
            }
            ("Test", Value::Array(words)) => {
                let is_kind =
                    |it: &Value| matches!(it.as_str(), Some("NONE" | "CMD" | "CMD-SHELL"));
                let kinds = usize::from(words.first().is_some_and(is_kind));
                words.iter_mut().skip(kinds).for_each(mask);
            }
            ("Cmd" | "Command" | "Entrypoint" | "Args" | "CreatedBy" | "Output", value) => {
                mask(value)
            }
            ("Path", value) if is_process => mask(value),
            ("Options", value) if is_volume || matches!(parent, "LogDriver" | "IPAM") => {
                mask(value)
            }
            ("Config", value) if parent == "LogConfig" => mask(value),
            ("Data", value) if parent == "Spec" => *value = MASK_IN_BASE64.into(),
            ("Description", value) if parent == "BuildCache" => mask(value),
            (key, value) => mask_below(key, value),
        }
    }
}

fn mask(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(mask),
        Value::Object(fields) => fields.values_mut().for_each(mask),
        Value::String(text) if !text.is_empty() => MASK.clone_into(text),
        _ => {}
    }
}
