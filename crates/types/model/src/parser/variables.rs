//! Pack variables, keeping both the source text and its YAML interpretation.

use std::{collections::BTreeMap, fmt};

use serde_json::Value;

use super::{
    load::load,
    node::{Content, Entry, Node, Position},
    report::Reporter,
    walk::{field_path, truncate_for_message},
};
use crate::issue::{Issue, SourceName};

/// Variables by their names. No two differ in letter case only.
pub type Variables = BTreeMap<String, Variable>;

/// A variable, or a part of one. `Debug` shows no values, which are often passwords.
#[derive(Clone, PartialEq)]
pub enum Variable {
    /// A string: quoted, or given on the command line.
    Text(String),
    /// A scalar without quotes.
    Plain {
        /// The source text.
        text: String,
        /// Its YAML value: a number, boolean, string or null.
        value: Value,
    },
    /// A list.
    List(Vec<Variable>),
    /// A mapping.
    Map(Variables),
}

impl fmt::Debug for Variable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(_) => f.write_str("Text"),
            Self::Plain { .. } => f.write_str("Plain"),
            Self::List(items) => f.debug_list().entries(items).finish(),
            Self::Map(entries) => f.debug_map().entries(entries).finish(),
        }
    }
}

/// Parses the variables of a pack. Issues name fields, never values.
///
/// # Errors
/// Returns all issues with their positions.
pub fn parse_variables(text: &str, source: &SourceName) -> Result<Variables, Vec<Issue>> {
    let mut report = Reporter::new(source, super::Purpose::Apply);
    let mut documents = load(text, &mut report).into_iter().map(|document| document.node);
    let variables = match documents.next().map(|node| (node.position, node.content)) {
        None => Variables::new(),
        Some((_, Content::Map(entries))) => map(&entries, "", &mut report),
        Some((position, _)) => {
            let message = "expected variables as `NAME: VALUE` lines".to_owned();
            report.error(position, "", message, String::new());
            Variables::new()
        }
    };
    if let Some(second) = documents.next() {
        let message =
            "variables must be in a single document, but a second one starts here".to_owned();
        report.error(second.position, "", message, "remove the preceding `---` line".to_owned());
    }
    let issues = report.into_issues();
    if issues.iter().any(Issue::is_error) { Err(issues) } else { Ok(variables) }
}

fn map(entries: &[Entry], path: &str, report: &mut Reporter) -> Variables {
    let mut names: BTreeMap<String, (&str, Position)> = BTreeMap::new();
    let mut variables = Variables::new();
    for entry in entries {
        let path = field_path(path, &entry.key);
        let occurrence = (entry.key.as_str(), entry.position);
        if let Some((first, at)) = names.insert(entry.key.to_lowercase(), occurrence) {
            let message = format!(
                "`{}` and `{}` (line {}) are the same variable",
                truncate_for_message(&entry.key),
                truncate_for_message(first),
                at.line
            );
            report.error(entry.position, &path, message, "remove one of them".to_owned());
        }
        variables.insert(entry.key.clone(), variable(&entry.value, &path, report));
    }
    variables
}

fn variable(node: &Node, path: &str, report: &mut Reporter) -> Variable {
    match &node.content {
        Content::Scalar { text, plain: false, .. } => Variable::Text(text.clone()),
        Content::Scalar { text, .. } => {
            // The value that templates use in arithmetic and conditions. YAML 1.1 booleans are
            // accepted too.
            let value = serde_saphyr::from_str(text).ok().filter(is_scalar);
            let value = value.unwrap_or_else(|| Value::String(text.clone()));
            Variable::Plain { text: text.clone(), value }
        }
        Content::List(items) => {
            Variable::List(items.iter().map(|item| variable(item, path, report)).collect())
        }
        Content::Map(entries) => Variable::Map(map(entries, path, report)),
    }
}

fn is_scalar(value: &Value) -> bool {
    !matches!(value, Value::Array(_) | Value::Object(_))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<Variables, String> {
        parse_variables(text, &"v.yaml".into()).map_err(|issues| {
            issues.iter().map(|issue| format!("{issue}\n")).collect::<Vec<_>>().concat()
        })
    }

    #[test]
    fn a_variable_keeps_its_source_text_and_typed_value() {
        let variables =
            read("# of the shop\nTag: 1.10\nopen: yes\nend:\nname: \"7\"\n---\n").unwrap();
        let plain = |text: &str, value| Variable::Plain { text: text.to_owned(), value };
        assert_eq!(variables["Tag"], plain("1.10", json!(1.1)));
        assert_eq!(variables["open"], plain("yes", json!(true)));
        assert!(matches!(&variables["end"], Variable::Plain { value: Value::Null, .. }));
        assert_eq!(variables["name"], Variable::Text("7".to_owned()));
        assert_eq!(read("").unwrap(), Variables::new());
        assert_eq!(read("---\n# nothing\n").unwrap(), Variables::new());
    }

    #[test]
    fn errors_have_a_position_and_show_no_values() {
        for (text, expected) in [
            ("- hunter2\n", "v.yaml:1:1: expected variables as `NAME: VALUE` lines\n"),
            (
                "db: {User: a, user: hunter2}\n",
                "v.yaml:1:15: db.user: `user` and `User` (line 1) are the same variable; remove \
                 one of them\n",
            ),
            (
                "a: hunter2\n---\nb: 1\n",
                "v.yaml:3:1 (document 2): variables must be in a single document, but a second one starts here; \
                 remove the preceding `---` line\n",
            ),
        ] {
            assert_eq!(read(text).unwrap_err(), expected, "{text}");
        }
        for text in ["a: hunter2\nb: Shop: main\n", "a: hunter2\nb: 1\nb: 2\n", "a: [hunter2\n"] {
            let reported = read(text).unwrap_err();
            assert!(reported.starts_with("v.yaml:") && !reported.contains("hunter2"), "{reported}");
        }
        assert!(!format!("{:?}", read("a: hunter2\nb: [hunter2]\n")).contains("hunter2"));
    }
}
