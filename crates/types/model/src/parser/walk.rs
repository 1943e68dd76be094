//! Converts nodes to canonical data, checking each value against the shape of its field.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::{
    anomaly::Anomaly,
    document::nearest_position,
    foreign::{self, Rewritten},
    node::{Content, Entry, Node, Position},
    report::{Purpose, Reporter},
    syntax::missing_colon,
};
use crate::{
    issue::Severity,
    kind::Kind,
    quantity::{Bytes, Cpus, GoDuration},
    shape::{self, Field, ObjectShape, Shape},
    spelling::{self, Foreign},
    suggest::nearest,
    visible::escape_invisible,
};

/// Maximum length of a value quoted in a message, in characters.
const MAX_QUOTED_CHARS: usize = 40;

/// Checks nodes against shapes, reports mismatches and records the position of each field.
pub(super) struct Walk<'a> {
    pub(super) report: &'a mut Reporter,
    /// Canonical path to position, for messages about fields that parsed.
    pub(super) positions: BTreeMap<String, Position>,
    /// The kind of the document, once it is known.
    pub(super) kind: Option<Kind>,
    /// Whether values must not be shown.
    pub(super) confidential: bool,
    /// Whether the input is structured data rather than source text. It may be a stored definition,
    /// so it is taken literally.
    is_data: bool,
}

impl<'a> Walk<'a> {
    /// Creates a walker for `document`.
    pub(super) fn new(report: &'a mut Reporter, document: &Node) -> Self {
        let is_data = document.position == Position::default();
        Self { report, positions: BTreeMap::new(), kind: None, confidential: false, is_data }
    }

    /// Returns whether the input is structured data rather than source text.
    pub(super) fn is_data(&self) -> bool {
        self.is_data
    }

    /// Returns the canonical form of a value, or `None` after reporting a mismatch.
    pub(super) fn value(&mut self, node: &Node, shape: &Shape, path: &str) -> Option<Value> {
        self.positions.insert(path.to_owned(), node.position);
        match shape {
            Shape::Text => self.text(node, path).map(Value::String),
            Shape::Duration => self.quantity(node, path, "a duration", |text| {
                text.parse::<GoDuration>().map_err(|e| e.to_string())
            }),
            Shape::Size => self.quantity(node, path, "a size", |text| {
                text.parse::<Bytes>().map_err(|e| e.to_string())
            }),
            Shape::Processors => self.quantity(node, path, "a number of CPUs", |text| {
                text.parse::<Cpus>().map_err(|e| e.to_string())
            }),
            Shape::Integer { min, max } => self.integer(node, path, *min, *max),
            Shape::Mode => self.mode(node, path),
            Shape::Number => self.number(node, path),
            Shape::Boolean => self.boolean(node, path),
            Shape::Choice(choices) => self.choice(node, path, choices),
            Shape::List(inner) => self.list(node, path, inner),
            Shape::Map(inner) => self.map(node, path, inner),
            Shape::Object(object) => self.object(node, path, object).map(Value::Object),
            Shape::Any => {
                self.check_nested_anomalies(node, path);
                Some(node.to_json())
            }
        }
    }

    /// Returns the canonical form of a mapping with known fields. Invalid fields are reported and
    /// omitted.
    pub(super) fn object(
        &mut self,
        node: &Node,
        path: &str,
        object: &ObjectShape,
    ) -> Option<Map<String, Value>> {
        let Content::Map(entries) = &node.content else {
            let hint = match object.title.as_str() {
                "Port" => {
                    "write `{container: \"80\"}`, and `host: \"8080\"` to publish it".to_owned()
                }
                _ => fields(object),
            };
            self.type_mismatch(node, path, "a mapping", &hint);
            return None;
        };

        let mut out = Map::new();
        let mut used: Vec<(&str, &str)> = Vec::new();
        for entry in entries {
            let Some(field) = self.field(entry, path, object) else { continue };
            let inner = field_path(path, &field.name);
            if let Some((_, first)) = used.iter().find(|(name, _)| *name == field.name) {
                let message = format!("`{first}` and `{}` are the same field", entry.key);
                self.report.error(entry.position, &inner, message, String::new());
                continue;
            }
            used.push((&field.name, &entry.key));

            // An unset variable leaves an empty value behind.
            if object.title == "Route"
                && matches!(&*field.name, "allow" | "auth" | "forwardAuth")
                && (entry.value.is_null()
                    || matches!(&entry.value.content, Content::List(it) if it.is_empty()))
            {
                let hint = "give it a value, or remove it to admit everybody".to_owned();
                self.report.error(entry.position, &inner, "is empty".to_owned(), hint);
            }

            if !self.check_anomaly(&entry.value, &inner) || entry.value.is_null() {
                continue;
            }
            let value = match foreign::rewrite(&object.title, &field.name, &entry.value) {
                Rewritten::No => self.value(&entry.value, &field.shape, &inner),
                Rewritten::To(node) => self.value(&node, &field.shape, &inner),
                Rewritten::Refused(message, hint) => {
                    self.report.error(entry.value.position, &inner, message, hint.to_owned());
                    None
                }
            };
            if let Some(value) = value {
                out.insert(field.name.clone(), value);
            }
        }

        self.report_missing_fields(node, path, object, &out);
        Some(out)
    }

    fn report_missing_fields(
        &mut self,
        node: &Node,
        path: &str,
        object: &ObjectShape,
        values: &Map<String, Value>,
    ) {
        for field in object.fields.iter().filter(|f| f.required) {
            let is_set = values.contains_key(&field.name);
            if !is_set && !self.report.failed_at(&field_path(path, &field.name)) {
                let message = "is missing".to_owned();
                self.report.error(
                    node.position,
                    &field_path(path, &field.name),
                    message,
                    field.description.trim_end_matches('.').to_owned(),
                );
            }
        }
    }

    /// Returns the field that an entry sets, or `None` after reporting it as unknown.
    fn field<'s>(
        &mut self,
        entry: &Entry,
        path: &str,
        object: &'s ObjectShape,
    ) -> Option<&'s Field> {
        if let Some(field) = object.field(&entry.key) {
            return Some(field);
        }
        let at = field_path(path, &entry.key);
        match spelling::foreign(&object.title, &entry.key) {
            Some(Foreign::Same(name)) => return object.field(name),
            Some(Foreign::Like(name, hint)) => {
                let message = format!("is read as `{name}`");
                self.report.warning(entry.position, &at, message, hint.to_owned());
                return object.field(name);
            }
            Some(Foreign::Refused(hint)) => {
                let message = "unknown field that cannot be ignored".to_owned();
                self.report.error(entry.position, &at, message, hint.to_owned());
            }
            None if spelling::is_silently_ignored(&object.title, &entry.key) => {}
            None => self.unknown(entry, &at, object),
        }
        None
    }

    fn unknown(&mut self, entry: &Entry, at: &str, object: &ObjectShape) {
        let (title, written) = (object.title.as_str(), entry.key.as_str());
        let names = || object.fields.iter().map(|f| f.name.as_str());
        let suggestion = spelling::suggested_field(title, written)
            .or_else(|| nearest(written, names()))
            .or_else(|| spelling::field_within(written, names()));
        let suggestion = suggestion.map(|name| format!("did you mean `{name}`?"));

        if spelling::is_harmless(title, written) {
            return self.report_unknown(entry, at, None, suggestion.unwrap_or_default());
        }

        let correction = match suggestion {
            // In a data object, entries outside `data` would be lost.
            None if title == "DataSpec" => {
                Some("nest `data:` under `spec:`, and the values under `data:`".to_owned())
            }
            None => self.proper_place(written),
            suggestion => suggestion,
        };
        let is_guard = spelling::is_meant_as_guard(title, written);
        let correction = correction.or_else(|| is_guard.then(|| fields(object)));
        self.report_unknown(entry, at, correction, fields(object));
    }

    /// Reports an unknown field. One with a `correction` was meant to have an effect, so it is an error.
    pub(super) fn report_unknown(
        &mut self,
        entry: &Entry,
        at: &str,
        correction: Option<String>,
        hint: String,
    ) {
        match correction {
            Some(hint) => self.report.refusal(entry.position, at, "unknown field".to_owned(), hint),
            None => {
                self.report.warning(entry.position, at, "unknown field, ignored".to_owned(), hint)
            }
        }
    }

    /// Returns a hint if the kind has this field at another depth, as after a wrong indentation.
    pub(super) fn proper_place(&self, written: &str) -> Option<String> {
        /// Many objects have these, so they tell nothing about the writer's intent.
        const COMMON: [&str; 5] = ["group", "key", "name", "prefix", "type"];

        let spec = shape::spec(self.kind?).object().filter(|_| !COMMON.contains(&written))?;
        Some(format!("did you mean `spec.{}`?", spec.path_of(written)?))
    }

    /// Reports an issue for a field that was already parsed.
    pub(super) fn report_at(
        &mut self,
        severity: Severity,
        path: &str,
        message: String,
        hint: &str,
    ) {
        let at = nearest_position(path, |path| self.positions.get(path).copied());
        self.report.add(severity, at.unwrap_or_default(), path, message, hint.to_owned());
    }

    /// Reports the value's oddity, if any. Returns `false` if the value is unusable.
    pub(super) fn check_anomaly(&mut self, node: &Node, path: &str) -> bool {
        match &node.anomaly {
            // For a field, a null keyword just means "not set".
            None | Some(Anomaly::Null) => true,
            Some(anomaly) => self.report_anomaly(anomaly, node, path),
        }
    }

    fn report_anomaly(&mut self, anomaly: &Anomaly, node: &Node, path: &str) -> bool {
        if self.report.purpose == Purpose::Removal && !matches!(anomaly, Anomaly::Tag { .. }) {
            return true;
        }
        let (severity, message, hint) = anomaly.describe(self.confidential);
        self.report.add(severity, node.position, path, message, hint);
        severity != Severity::Error
    }

    /// Reports oddities recursively in untyped data.
    fn check_nested_anomalies(&mut self, node: &Node, path: &str) {
        match &node.content {
            Content::Scalar { .. } => {}
            Content::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    let path = format!("{path}[{index}]");
                    self.check_anomaly(item, &path);
                    self.check_nested_anomalies(item, &path);
                }
            }
            Content::Map(entries) => {
                for entry in entries {
                    let path = field_path(path, &entry.key);
                    self.check_anomaly(&entry.value, &path);
                    self.check_nested_anomalies(&entry.value, &path);
                }
            }
        }
    }

    fn list(&mut self, node: &Node, path: &str, inner: &Shape) -> Option<Value> {
        let Content::List(items) = &node.content else {
            let hint = match (&node.content, inner) {
                (Content::Scalar { .. }, Shape::Text) => {
                    "write each item on its own line after `- `"
                }
                (Content::Map(_), Shape::Text) => "write the items as `[ITEM, ITEM]`",
                _ => "write each item after `- `",
            };
            self.type_mismatch(node, path, "a list", hint);
            return None;
        };
        let mut out = Vec::with_capacity(items.len());
        let mut complete = true;
        for (index, item) in items.iter().enumerate() {
            let path = format!("{path}[{index}]");
            if !self.check_anomaly(item, &path) {
                complete = false;
                continue;
            }
            if item.is_null() {
                let hint = match inner {
                    Shape::Text => "write `''` for an empty string",
                    _ => "",
                };
                self.type_mismatch(item, &path, expected(inner), hint);
                complete = false;
                continue;
            }
            match self.value(item, inner, &path) {
                Some(value) => out.push(value),
                None => complete = false,
            }
        }
        complete.then_some(Value::Array(out))
    }

    fn map(&mut self, node: &Node, path: &str, inner: &Shape) -> Option<Value> {
        let Content::Map(entries) = &node.content else {
            let hint = match &node.content {
                Content::List(_) => "write each item as `KEY: VALUE`, without `- `",
                _ => "",
            };
            self.type_mismatch(node, path, "a mapping", hint);
            return None;
        };
        let mut out = Map::new();
        for entry in entries {
            let path = field_path(path, &entry.key);
            if !self.check_anomaly(&entry.value, &path) {
                continue;
            }
            let value = if entry.value.is_null() && matches!(inner, Shape::Text) {
                if entry.value.anomaly == Some(Anomaly::Null) {
                    self.report_anomaly(&Anomaly::Null, &entry.value, &path);
                }
                self.positions.insert(path, entry.value.position);
                Some(Value::String(String::new()))
            } else {
                self.value(&entry.value, inner, &path)
            };
            if let Some(value) = value {
                out.insert(entry.key.clone(), value);
            }
        }
        Some(Value::Object(out))
    }

    /// Reports a value of the wrong type.
    pub(super) fn type_mismatch(&mut self, node: &Node, path: &str, expected: &str, hint: &str) {
        let found = self.describe_value(node);
        let message = format!("expected {expected}, found {found}");
        let hint = string_hint(node).unwrap_or_else(|| hint.to_owned());
        self.report.error(node.position, path, message, hint);
    }

    fn describe_value(&self, node: &Node) -> String {
        match &node.content {
            Content::List(_) => "a list".to_owned(),
            Content::Map(_) => "a mapping".to_owned(),
            Content::Scalar { .. } if node.is_null() => "nothing".to_owned(),
            Content::Scalar { .. } if self.confidential => "another value (not shown)".to_owned(),
            Content::Scalar { text, plain } if *plain => {
                format!("`{}`", truncate_for_message(text))
            }
            Content::Scalar { text, .. } => format!("the string `{}`", truncate_for_message(text)),
        }
    }
}

/// Returns a hint on why an intended list or mapping was parsed as a string.
fn string_hint(node: &Node) -> Option<String> {
    let Content::Scalar { text, plain: true } = &node.content else { return None };
    match text.strip_prefix(['–', '—', '−', '•', '·']) {
        Some(item) if item.starts_with(' ') => {
            Some(format!("`{}` is not `-`", text.chars().next().unwrap_or_default()))
        }
        _ => missing_colon(text).map(|(_, message)| message),
    }
}

/// Returns a hint that lists the valid fields, unless there are too many for one line.
fn fields(object: &ObjectShape) -> String {
    if object.title == "ContainersSpec" {
        return "see `smrctl explain containers`".to_owned();
    }
    let names: Vec<&str> = object.fields.iter().map(|f| f.name.as_str()).collect();
    format!("fields: {}", names.join(", "))
}

fn expected(shape: &Shape) -> &'static str {
    match shape {
        Shape::Text => "a string",
        Shape::Duration => "a duration",
        Shape::Size => "a size",
        Shape::Processors => "a number of CPUs",
        Shape::Integer { .. } => "a whole number",
        Shape::Mode => "a mode",
        Shape::Number => "a number",
        Shape::Boolean => "`true` or `false`",
        Shape::Choice(_) => "a word",
        Shape::List(_) => "a list",
        Shape::Map(_) | Shape::Object(_) => "a mapping",
        Shape::Any => "a value",
    }
}

/// Formats a value for a message: one line, truncated.
pub(super) fn truncate_for_message(text: &str) -> String {
    let line: String = text.chars().take(MAX_QUOTED_CHARS).collect();
    let more = if text.chars().nth(MAX_QUOTED_CHARS).is_some() { "..." } else { "" };
    format!("{}{more}", escape_invisible(&line))
}

/// Appends a field to a path: `spec.data.port`, or `spec.data["server.conf"]` where the name has
/// other characters than letters, digits, `_` and `-`.
pub fn field_path(path: &str, field: &str) -> String {
    let simple = !field.is_empty()
        && field.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    match (path.is_empty(), simple) {
        (true, true) => field.to_owned(),
        (false, true) => format!("{path}.{field}"),
        (_, false) => format!("{path}[\"{}\"]", truncate_for_message(field)),
    }
}
