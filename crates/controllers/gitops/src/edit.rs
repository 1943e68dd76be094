//! Pure editing of YAML fields that preserves comments, order and layout.
//!
//! The caller parses the result and verifies it, so unusual syntax is rejected there rather than
//! guessed at here.

use serde_json::{Map, Value};
use smr_model::ObjectKey;
use yaml_edit::{Mapping, ScalarValue, Sequence, YamlFile, YamlValue};

/// Applies a merge patch (RFC 7396) to the document of an object.
pub(crate) fn edit(text: &str, key: &ObjectKey, patch: &Value) -> Result<String, String> {
    let parsed = YamlFile::parse(text);
    if parsed.has_errors() {
        return Err(
            "the file is not valid YAML until its templates are rendered; edit it manually"
                .to_owned(),
        );
    }
    let file = parsed.tree();
    let documents: Vec<Mapping> = file.documents().filter_map(|it| it.as_mapping()).collect();
    let is_it = |document: &&Mapping| {
        let field_equals = |path: &[&str], wanted: &str| {
            scalar(document, path).is_some_and(|found| found.eq_ignore_ascii_case(wanted))
        };
        field_equals(&["kind"], key.kind.as_str())
            && field_equals(&["meta", "group"], &key.group)
            && field_equals(&["meta", "name"], &key.name)
    };
    let document = match (documents.iter().find(is_it), documents.as_slice()) {
        (Some(document), _) | (None, [document]) => document,
        _ => return Err(format!("no document defines `{key}` literally; edit the file manually")),
    };
    merge(document, patch.as_object().ok_or("the patch changes no field")?);
    Ok(file.to_string())
}

fn merge(mapping: &Mapping, patch: &Map<String, Value>) {
    for (name, value) in patch {
        let name = existing_spelling(mapping, name);
        let name = name.as_str();
        match value {
            Value::Null => drop(mapping.remove(name)),
            Value::Object(fields) if let Some(inner) = mapping.get_mapping(name) => {
                merge(&inner, fields);
            }
            Value::Array(items) if let Some(list) = mapping.get_sequence(name) => {
                replace(&list, items);
            }
            _ => {
                // The field is replaced as a whole, so strip the patch's nulls from the new value.
                let mut plain = Value::Null;
                json_patch::merge(&mut plain, value);
                mapping.set(name, yaml(&plain));
            }
        }
    }
}

/// Replaces the items of a list, preserving the formatting of unchanged strings.
fn replace(list: &Sequence, items: &[Value]) {
    while list.len() > items.len() {
        list.remove(list.len() - 1);
    }
    for (index, item) in items.iter().enumerate() {
        let before = list.get(index).and_then(|it| it.as_scalar().cloned());
        match (before, item) {
            _ if index == list.len() => list.push(yaml(item)),
            (Some(before), Value::String(text)) if before.as_string() == *text => {}
            (Some(before), Value::String(text)) if before.is_quoted() => {
                let quoted = if before.value().starts_with('"') {
                    ScalarValue::double_quoted(text)
                } else {
                    ScalarValue::single_quoted(text)
                };
                list.set(index, YamlValue::Scalar(quoted));
            }
            _ => {
                list.set(index, yaml(item));
            }
        }
    }
}

/// Returns the file's spelling of a field name, matched case-insensitively.
fn existing_spelling(mapping: &Mapping, name: &str) -> String {
    let keys = mapping.keys().filter_map(|key| key.as_scalar().map(|key| key.as_string()));
    keys.into_iter().find(|key| key.eq_ignore_ascii_case(name)).unwrap_or_else(|| name.to_owned())
}

fn scalar(mapping: &Mapping, path: &[&str]) -> Option<String> {
    let (first, rest) = path.split_first()?;
    let name = existing_spelling(mapping, first);
    match rest {
        [] => Some(mapping.get(name.as_str())?.as_scalar()?.as_string()),
        rest => scalar(&mapping.get_mapping(name.as_str())?, rest),
    }
}

fn yaml(value: &Value) -> YamlValue {
    match value {
        Value::Null => YamlValue::Scalar(ScalarValue::null()),
        Value::Bool(value) => YamlValue::Scalar(ScalarValue::from(*value)),
        Value::Number(value) => YamlValue::Scalar(ScalarValue::parse(value.to_string())),
        Value::String(value) => YamlValue::Scalar(ScalarValue::string(value)),
        Value::Array(items) => YamlValue::Sequence(items.iter().map(yaml).collect()),
        Value::Object(fields) => {
            let fields = fields.iter().map(|(name, value)| (name.clone(), yaml(value)));
            YamlValue::Mapping(fields.collect())
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use smr_model::Kind;

    use super::*;

    const TEXT: &str = "\
# The shop
---
kind: containers   # a comment
meta: {group: shop, name: web}
spec:
  image: nginx
  tag: '1.27'  # pinned
  # How many
  replicas: 2

  ports:
  - container: \"80\"
  envs:
    - A=1   # first
  args: ['x', \"y\"]
  resources:
    limits: {cpus: 1, memory: 64M}
---
kind: containers
meta:
  group: shop
  name: db
spec:
  image: postgres
";

    #[track_caller]
    fn check(name: &str, patch: Value, changes: &[(&str, &str)]) {
        let key = ObjectKey::new(Kind::Containers, "shop", name);
        let mut expected = TEXT.to_owned();
        for (old, new) in changes {
            assert!(expected.contains(old), "{old}");
            expected = expected.replacen(old, new, 1);
        }
        assert_eq!(edit(TEXT, &key, &patch).unwrap(), expected);
    }

    #[test]
    fn only_the_value_changes() {
        check("web", json!({"spec": {"tag": "1.28"}}), &[("'1.27'", "'1.28'")]);
        check("web", json!({"spec": {"replicas": 3}}), &[("replicas: 2", "replicas: 3")]);
        check("web", json!({"spec": {"image": "caddy"}}), &[("image: nginx", "image: caddy")]);
        check(
            "db",
            json!({"spec": {"image": "maria db"}}),
            &[("image: postgres", "image: maria db")],
        );
        let limits = json!({"spec": {"resources": {"limits": {"memory": "1G"}}}});
        check("web", limits, &[("memory: 64M", "memory: 1G")]);
    }

    #[test]
    fn fields_are_added_and_removed() {
        check("web", json!({"spec": {"replicas": null}}), &[("  replicas: 2\n", "")]);
        check("web", json!({"spec": {"nothing": null}}), &[]);
        check(
            "db",
            json!({"spec": {"tag": "16"}}),
            &[("image: postgres\n", "image: postgres\n  tag: '16'\n")],
        );
        check(
            "db",
            json!({"meta": {"labels": {"team": "a"}}}),
            &[("  name: db\n", "  name: db\n  labels:\n    team: a\n")],
        );
        check(
            "web",
            json!({"spec": {"envs": ["A=1", "B=two words"]}}),
            &[(
                "  envs:\n    - A=1   # first\n",
                "  envs:\n    - A=1   # first\n    - B=two words\n",
            )],
        );
        check(
            "web",
            json!({"spec": {"args": ["x", "z"]}}),
            &[("args: ['x', \"y\"]", "args: ['x', \"z\"]")],
        );
        check(
            "web",
            json!({"spec": {"ports": [{"container": "80", "host": "8080"}]}}),
            &[("  - container: \"80\"\n", "  - container: '80'\n    host: '8080'\n")],
        );
    }

    #[test]
    fn crlf_is_preserved_and_ambiguous_files_are_rejected() {
        let key = ObjectKey::new(Kind::Secret, "g", "s");
        let windows =
            "kind: secret\r\nmeta:\r\n  group: g\r\n  name: s\r\nspec:\r\n  data:\r\n    a: b\r\n";
        let changed = edit(windows, &key, &json!({"spec": {"data": {"a": "x\ny"}}})).unwrap();
        assert_eq!(changed, windows.replace("a: b", "a: |-\r\n      x\r\n      y"));
        let two = "kind: secret\nmeta: {group: g, name: '{{ .a }}'}\n---\nkind: secret\nmeta: {group: g, name: t}\n";
        assert!(edit(two, &key, &json!({"spec": {"data": {"a": "b"}}})).is_err());
    }
}
