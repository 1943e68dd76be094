//! Small inputs that expand to much work, and JSON bodies with such an input in each field.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

/// The maximum size of a generated request.
pub(super) const SIZE: usize = 64 << 10;
/// The size to which inputs are repeated. It leaves room for the rest of a request.
const FILL: usize = SIZE - (8 << 10);

/// Texts that are costly where a pattern, a placement rule, a range or a template is expected. `#`
/// becomes a number, so that repeated ones differ.
pub(super) const TEXTS: [&str; 5] = [
    r"(?i)\p{Any}\w{9}#",
    r"node.hostname==/(?i)\p{Any}\w{9}#/",
    "#-65535",
    "(( range until 9999 ))(( repeat 99999 \"#\" ))(( end ))",
    "4294967#",
];

/// Returns variants of `text`, of which each takes `overhead` more bytes, up to `size` bytes.
pub(super) fn variants(text: &str, overhead: usize, size: usize) -> impl Iterator<Item = String> {
    let count = size / (json!(text).to_string().len() + 4 + overhead);
    (1..=count).map(move |number| text.replace('#', &number.to_string()))
}

/// Returns bodies that are costly to parse, for any route.
pub(super) fn documents() -> Vec<String> {
    let aliases = (1..40).map(|it| format!("a{it}: &a{it} [*a{0}, *a{0}, *a{0}]\n", it - 1));
    vec![
        "[".repeat(FILL),
        "{\"a\":".repeat(FILL / 5),
        "- ".repeat(FILL / 2),
        "--- {}\n".repeat(FILL / 7),
        format!("kind: secret\na0: &a0 x\n{}", aliases.collect::<String>()),
        variants("k#", 3, FILL).map(|key| (key, 1)).collect::<Value>().to_string(),
    ]
}

/// One step of the way to a field.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Field(String),
    /// The items of a list.
    Items,
    /// The values of a map with free keys.
    Values,
    /// The end, if the field is a number.
    Number,
}

/// Collects the ways to all fields of a JSON Schema. `root` resolves its references.
pub(super) fn schema_fields(
    root: &Value,
    schema: &Value,
    way: &[Step],
    all: &mut BTreeSet<Vec<Step>>,
) {
    let next = |step| [way, &[step]].concat();
    if let Some(target) = schema["$ref"].as_str() {
        return schema_fields(root, root.pointer(&target[1..]).unwrap(), way, all);
    }
    for choices in ["oneOf", "anyOf", "allOf"].iter().filter_map(|it| schema[it].as_array()) {
        for choice in choices {
            schema_fields(root, choice, way, all);
        }
    }
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        schema_fields(root, field, &next(Step::Field(name.clone())), all);
    }
    for (keyword, step) in [("items", Step::Items), ("additionalProperties", Step::Values)] {
        if schema[keyword].is_object() {
            schema_fields(root, &schema[keyword], &next(step), all);
        }
    }
    let types = schema["type"].to_string();
    if types.contains("string") && schema["enum"].is_null() && schema["const"].is_null() {
        all.insert(way.to_vec());
    } else if types.contains("integer") {
        all.insert(next(Step::Number));
    }
}

/// Collects the ways to all fields of an example. `null` may stand for a list or a map.
pub(super) fn example_fields(example: &Value, way: &[Step], all: &mut BTreeSet<Vec<Step>>) {
    let next = |step| [way, &[step]].concat();
    match example {
        Value::Object(fields) if fields.is_empty() => all.extend([next(Step::Values)]),
        Value::Object(fields) => {
            for (name, field) in fields {
                example_fields(field, &next(Step::Field(name.clone())), all);
            }
        }
        Value::Array(items) => {
            example_fields(items.first().unwrap_or(&json!("")), &next(Step::Items), all);
        }
        Value::Null => all.extend([next(Step::Items), next(Step::Values)]),
        Value::Number(_) => all.extend([next(Step::Number)]),
        Value::String(_) => all.extend([way.to_vec()]),
        Value::Bool(_) => {}
    }
}

/// Returns `base` with each of [`TEXTS`] in one field. The outermost list or map on the way to it is
/// filled with variants; without one, the text itself is repeated.
pub(super) fn bodies(base: &Value, way: &[Step]) -> Vec<String> {
    let texts = if way.last() == Some(&Step::Number) { &TEXTS[4..] } else { &TEXTS[..] };
    let has_many = way.iter().any(|it| matches!(it, Step::Items | Step::Values));
    let body = |text: &&str| {
        let text = if has_many { (*text).to_owned() } else { variants(text, 0, FILL).collect() };
        with_field(base, way, &text, true).to_string()
    };
    texts.iter().map(body).collect()
}

fn with_field(base: &Value, way: &[Step], text: &str, should_fill: bool) -> Value {
    let Some((step, rest)) = way.split_first() else { return json!(text) };
    let one = |text: &str| with_field(&base[0], rest, text, false);
    let texts = |overhead: usize| -> Vec<String> {
        if !should_fill {
            return vec![text.to_owned()];
        }
        let around = one(text).to_string().len().saturating_sub(json!(text).to_string().len());
        variants(text, around + overhead, FILL).collect()
    };
    match step {
        Step::Number => json!(i32::MAX),
        Step::Items => texts(12).iter().map(|it| one(it)).collect(),
        Step::Values => {
            let texts = texts(json!(text).to_string().len() + 12);
            texts.iter().map(|it| (it.clone(), one(it))).collect()
        }
        Step::Field(name) => {
            let mut fields = base.as_object().cloned().unwrap_or_else(Map::new);
            fields.insert(name.clone(), with_field(&base[name], rest, text, should_fill));
            fields.into()
        }
    }
}
