//! The shape of JSON: its fields and their types, without values.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The field that stands for the elements of an array.
const ELEMENTS: &str = "[]";

/// Fields of progress messages that appear only if a transfer takes long enough.
const TIMING_DEPENDENT: &[&str] = &["progress", "progressDetail"];

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Shape {
    /// The types that were seen. Empty if the client did not wait for the value.
    pub(super) types: BTreeSet<String>,
    pub(super) fields: BTreeMap<String, Shape>,
    /// Whether some engine omits this field.
    pub(super) is_optional: bool,
}

impl Shape {
    pub(super) fn of_type(name: &str) -> Self {
        Self { types: BTreeSet::from([name.to_owned()]), ..Self::default() }
    }

    /// Adds the types and fields of `value`. Keys can contain ids and names, so they are masked.
    pub(super) fn add(&mut self, value: &Value, mask: &dyn Fn(&str) -> String) {
        let name = match value {
            Value::Null => "null",
            Value::Bool(_) => "bool",
            Value::Number(_) => "num",
            Value::String(_) => "str",
            Value::Array(elements) => {
                for element in elements {
                    self.fields.entry(ELEMENTS.to_owned()).or_default().add(element, mask);
                }
                "arr"
            }
            Value::Object(fields) => {
                for (key, value) in fields {
                    if !TIMING_DEPENDENT.contains(&key.as_str()) {
                        self.fields.entry(mask(key)).or_default().add(value, mask);
                    }
                }
                "obj"
            }
        };
        self.types.insert(name.to_owned());
    }

    /// Widens this shape so that it also accepts that of another engine.
    pub(super) fn merge(&mut self, other: &Self) {
        let had_fields = self.is_collection();
        for (key, field) in &mut self.fields {
            field.is_optional |= other.is_collection() && !other.fields.contains_key(key);
        }
        for (key, field) in &other.fields {
            let new = || Self { is_optional: had_fields, ..field.clone() };
            self.fields.entry(key.clone()).and_modify(|own| own.merge(field)).or_insert_with(new);
        }
        self.types.extend(other.types.iter().cloned());
    }

    /// Describes each field that `actual` lacks or has with another type. Go writes `null` for an
    /// unset list, map or pointer, so a field that was only ever `null` may have any type.
    pub(super) fn differences(&self, actual: &Self, path: &str) -> Vec<String> {
        let has_known_type = self.types.iter().any(|name| name != "null");
        let mut unexpected = actual.types.difference(&self.types);
        if let Some(name) = unexpected.next().filter(|_| has_known_type) {
            return vec![format!("{path} is {name}")];
        }
        let mut found = Vec::new();
        for (key, field) in self.fields.iter().filter(|_| actual.is_collection()) {
            let path = format!("{path}{}{key}", if key == ELEMENTS { "" } else { "." });
            match actual.fields.get(key) {
                Some(actual) => found.extend(field.differences(actual, &path)),
                None if field.is_optional => {}
                None => found.push(format!("{path} is missing")),
            }
        }
        found
    }

    fn is_collection(&self) -> bool {
        self.types.contains("obj") || self.types.contains("arr")
    }
}

#[test]
fn any_engine_is_right_and_additional_fields_are_allowed() {
    use serde_json::json;
    let shape = |value: Value| {
        let mut shape = Shape::default();
        shape.add(&value, &str::to_owned);
        shape
    };
    let mut recorded = shape(json!({"A": 1, "Old": "", "L": [{"X": true}], "M": null, "U": null}));
    recorded
        .merge(&shape(json!({"A": 1, "New": "", "L": [{"X": true}], "M": {"K": 1}, "U": null})));
    let check = |value: Value| recorded.differences(&shape(value), "");
    assert!(check(json!({"A": 2, "L": [{"X": false}], "M": null, "U": [], "More": 1})).is_empty());
    assert_eq!(
        check(json!({"A": "2", "New": 1, "L": [{}], "M": {}})),
        [".A is str", ".L[].X is missing", ".M.K is missing", ".New is num", ".U is missing"]
    );
    assert_eq!(check(json!({"A": 2, "L": null, "M": null, "U": null})), [".L is null"]);
}
