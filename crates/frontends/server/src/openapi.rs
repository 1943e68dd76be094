//! The OpenAPI 3.1 document, generated from the endpoints and their types.

use schemars::{JsonSchema, Schema, SchemaGenerator, generate::SchemaSettings};
use serde_json::{Map, Value, json};
use smr_wire::{ErrorBody, Route, content::Format, endpoints};

/// Returns the OpenAPI document, as stored in `docs/openapi.json`.
pub fn openapi() -> String {
    let mut generator = generator();
    let mut paths = Map::new();
    for route in endpoints::ALL {
        let operation = operation(route, &mut generator);
        let path = paths.entry(route.path).or_insert_with(|| json!({}));
        if let Value::Object(methods) = path {
            methods.insert(route.method.as_str().to_ascii_lowercase(), operation);
        }
    }
    let error = reference::<ErrorBody>(&mut generator);
    let document = json!({
        "openapi": "3.1.0",
        "info": {
            "title": "simplecontainer control API",
            "version": "1",
            "description": "The control API of a node, served over HTTPS. It requires a client certificate issued by \
                the cluster. The role in the certificate determines what is allowed; each operation lists its roles \
                in `x-roles`.",
            "license": {"name": "Apache-2.0", "identifier": "Apache-2.0"},
        },
        "servers": [{"url": "https://localhost:1443"}],
        "security": [{"certificate": []}],
        "paths": paths,
        "components": {
            "responses": {
                "Error": {
                    "description": "An error; `code` determines the HTTP status.",
                    "content": {"application/json": {"schema": error}},
                },
            },
            "schemas": generator.take_definitions(true),
            "securitySchemes": {
                "certificate": {
                    "type": "mutualTLS",
                    "description": "A certificate issued by the cluster's authority.",
                },
            },
        },
    });
    let mut text = serde_json::to_string_pretty(&document).expect("a JSON value always serializes");
    text.push('\n');
    text
}

fn generator() -> SchemaGenerator {
    let settings = SchemaSettings::draft2020_12().with(|settings| {
        settings.definitions_path = "/components/schemas".into();
        settings.meta_schema = None;
    });
    settings.into_generator()
}

fn operation(route: &Route, generator: &mut SchemaGenerator) -> Value {
    let mut parameters: Vec<Value> = route
        .path_parameters()
        .map(|name| {
            let schema = json!({"type": "string"});
            json!({"name": name, "in": "path", "required": true, "schema": schema})
        })
        .collect();
    parameters.extend(query_parameters(route));
    let Format { media, schema, .. } = route.response;
    let content = match schema {
        Some(schema) => json!({media: {"schema": schema(generator)}}),
        None => json!({media: {}}),
    };
    let mut operation = json!({
        "operationId": route.operation_id(),
        "summary": route.summary(),
        "x-roles": route.access.roles().join(", "),
        "parameters": parameters,
        "responses": {
            "200": {"description": "Done.", "content": content},
            "default": {"$ref": "#/components/responses/Error"},
        },
    });
    if let Some(Format { media, schema, .. }) = route.body
        && let Value::Object(fields) = &mut operation
    {
        let schema = match schema {
            Some(schema) => schema(generator).to_value(),
            None if media.ends_with("json") => json!({"type": "object"}),
            None => json!({"type": "string"}),
        };
        let body = json!({"required": true, "content": {media: {"schema": schema}}});
        fields.insert("requestBody".to_owned(), body);
    }
    operation
}

fn query_parameters(route: &Route) -> Vec<Value> {
    let parameter = |(name, mut schema): (String, Value)| {
        let description = schema.as_object_mut().and_then(|map| map.shift_remove("description"));
        json!({"name": name, "in": "query", "description": description, "schema": schema})
    };
    route.query_parameters().into_iter().map(parameter).collect()
}

fn reference<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}
