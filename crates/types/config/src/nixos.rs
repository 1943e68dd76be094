//! Generates `nix/options.json`, the data for the options of the NixOS module.

use serde_json::{Map, Value, json};

use crate::{
    field::{Default, FIELDS, Field, Kind},
    reference::type_of,
    schema::schema,
};

/// Returns all keys as NixOS options, each with its JSON Schema, a type description and an example.
pub fn nixos_options() -> Value {
    let schema = schema();
    let options: Map<String, Value> =
        FIELDS.iter().map(|field| (field.key.to_owned(), option(field, &schema))).collect();
    options.into()
}

fn option(field: &Field, schema: &Value) -> Value {
    let path = format!("/properties/{}", field.key.replace('.', "/properties/"));
    let mut option = schema.pointer(&path).cloned().unwrap_or_default();
    option["words"] = json!(type_of(field.kind));
    option["example"] = example(field);
    // Nix has a path type; a string could not refer to a directory next to the configuration.
    if matches!(field.kind, Kind::Path | Kind::SecretFile) {
        option["format"] = json!("path");
    }
    match field.kind {
        Kind::SecretFile => option["secret"] = json!(true),
        Kind::Addresses { public: true, .. } => option["listens"] = json!(true),
        _ => {}
    }
    let default = match field.default {
        Default::Literal(_) | Default::Unset => None,
        Default::Hostname => Some("the first label of `networking.hostName`"),
        Default::ContextsDir => Some("`/root/.smrctl/contexts`"),
    };
    if let Some(words) = default {
        option["defaultWords"] = json!(words);
    }
    option
}

fn example(field: &Field) -> Value {
    let (_, name) = field.split();
    let line = format!("{name} = {}", field.example);
    toml::from_str::<Map<String, Value>>(&line)
        .ok()
        .and_then(|mut table| table.remove(name))
        .expect("a test checks that every example is valid TOML")
}
