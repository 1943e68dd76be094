//! Checks that the JavaScript modules use only fields that the control API has. `types/api.d.ts` is
//! generated from the OpenAPI document, and the TypeScript compiler checks the modules against it
//! if it is installed.

use std::{collections::BTreeMap, fmt::Write as _, fs, path::Path};

use serde_json::Value;

/// Generates the text of `types/api.d.ts`.
fn declarations(description: &Value) -> String {
    let schemas = description["components"]["schemas"].as_object();
    // Sort the schemas, regardless of the map's order.
    let schemas: BTreeMap<_, _> = schemas.into_iter().flatten().collect();
    let mut text =
        "// Made of docs/openapi.json by `cargo xtask generate`.\n\ndeclare namespace Api {\n"
            .to_owned();
    for (name, schema) in schemas {
        if schema["properties"].is_object() {
            let _ = writeln!(text, "  interface {name} {{");
            for field in fields(schema) {
                let _ = writeln!(text, "    {field};");
            }
            text.push_str("  }\n");
        } else {
            let _ = writeln!(text, "  type {name} = {};", expression(schema));
        }
    }
    text + "}\n"
}

fn fields(schema: &Value) -> Vec<String> {
    let required = |name: &str| {
        schema["required"].as_array().is_some_and(|all| all.iter().any(|it| it == name))
    };
    let all: BTreeMap<_, _> = schema["properties"].as_object().into_iter().flatten().collect();
    let field = |(name, schema): (&String, &Value)| {
        format!("{name}{}: {}", if required(name) { "" } else { "?" }, expression(schema))
    };
    all.into_iter().map(field).collect()
}

/// Converts a schema to a TypeScript type.
fn expression(schema: &Value) -> String {
    let any_of = |all: &Vec<Value>, to: fn(&Value) -> String| {
        all.iter().map(to).collect::<Vec<_>>().join(" | ")
    };
    if let Some(name) = schema["$ref"].as_str() {
        return name.rsplit('/').next().unwrap_or(name).to_owned();
    }
    if let Some(value) = schema.get("const") {
        return value.to_string();
    }
    if let Some(all) = schema["enum"].as_array() {
        return any_of(all, Value::to_string);
    }
    if let Some(all) = schema["oneOf"].as_array().or(schema["anyOf"].as_array()) {
        return any_of(all, expression);
    }
    match &schema["type"] {
        Value::Array(all) => any_of(all, |it| word(it.as_str().unwrap_or_default()).to_owned()),
        Value::String(kind) if kind == "array" => {
            format!("Array<{}>", expression(&schema["items"]))
        }
        Value::String(kind) if kind == "object" && schema["properties"].is_object() => {
            format!("{{ {} }}", fields(schema).join("; "))
        }
        Value::String(kind) if kind == "object" => {
            let patterns = schema["patternProperties"].as_object();
            let values = patterns.and_then(|all| all.values().next());
            let values = values.unwrap_or(&schema["additionalProperties"]);
            format!("Record<string, {}>", expression(values))
        }
        Value::String(kind) => word(kind).to_owned(),
        _ => "any".to_owned(),
    }
}

fn word(kind: &str) -> &str {
    match kind {
        "integer" | "number" => "number",
        "string" | "boolean" | "null" => kind,
        _ => "any",
    }
}

#[test]
fn the_types_of_the_pages_are_up_to_date() {
    let crate_dir = Path::new(".");
    let description = fs::read_to_string(crate_dir.join("../../../docs/openapi.json")).unwrap();
    let made = declarations(&serde_json::from_str(&description).unwrap());
    let file = crate_dir.join("types/api.d.ts");
    if std::env::var_os("SMR_REGENERATE").is_some() {
        fs::write(&file, &made).unwrap();
    }
    let committed = fs::read_to_string(&file).unwrap_or_default();
    assert!(committed == made, "types/api.d.ts is stale; run `cargo xtask generate`");
}

#[test]
fn pages_use_fields_that_the_api_has() {
    let Some(mut tsc) = crate::npm_tool("tsc") else { return };
    let output = tsc.args(["--pretty", "false", "--project", "jsconfig.json"]).output().unwrap();
    assert!(
        output.status.success(),
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    );
}
