//! The envelope of a document: kind, prefix, meta, spec.

use serde_json::{Map, Value};

use super::{
    Document, canonical,
    node::{Content, Entry, Node, Position},
    report::{Purpose, Reporter},
    walk::{Walk, field_path, truncate_for_message},
};
use crate::{
    definition::{Definition, Owner},
    hazard::hazards,
    issue::{Problem, Severity},
    kind::{Kind, UnknownKind},
    shape::{self, same_word},
    spelling,
    suggest::nearest,
    validate::validate_within,
};

const FIELDS: [&str; 6] = ["kind", "prefix", "meta", "spec", "initContainer", "state"];

/// Parses one document. Returns `None` after reporting errors.
pub(super) fn read(node: &Node, number: usize, report: &mut Reporter) -> Option<Document> {
    let mut walk = Walk::new(report, node);
    let Content::Map(entries) = &node.content else {
        walk.type_mismatch(node, "", "a mapping with `kind`, `meta` and `spec`", "");
        return None;
    };

    let envelope = Envelope::new(entries, &mut walk);
    let kind = envelope.kind(node, &mut walk);
    walk.kind = kind;
    envelope.unknown.iter().for_each(|entry| report_unknown(entry, &mut walk));
    // A document without a kind might be a secret, so its values are never shown.
    walk.confidential = kind.is_none_or(Kind::is_confidential);
    for (name, entry) in &envelope.entries {
        walk.check_anomaly(&entry.value, name);
    }

    let owner = envelope.owner();
    let mut canonical = Map::new();
    if let Some(kind) = kind {
        canonical.insert("kind".to_owned(), Value::String(kind.as_str().to_owned()));
    }
    if let Some(prefix) = envelope.prefix(&mut walk) {
        canonical.insert("prefix".to_owned(), Value::String(prefix));
    }
    if let Some(meta) = envelope.meta(node, &mut walk) {
        canonical.insert("meta".to_owned(), Value::Object(meta));
    }
    let kind = kind?;
    if let Some(spec) = envelope.spec(kind, node, &mut walk) {
        canonical.insert("spec".to_owned(), spec);
    }
    if let Some(init) = envelope.init_container(kind, &mut walk) {
        canonical.insert("initContainer".to_owned(), init);
    }

    let positions = walk.positions;
    let typed: Result<Definition, _> = serde_path_to_error::deserialize(Value::Object(canonical));
    let definition = match typed {
        Ok(definition) => definition,
        Err(error) => {
            // Invalid fields were already reported; any other failure is a mismatch between the
            // shapes and the Rust types. For a confidential kind, serde's message could leak a
            // value.
            if !report.failed() {
                let path = error.path().to_string();
                let message = if kind.is_confidential() {
                    "cannot be read".to_owned()
                } else {
                    error.into_inner().to_string()
                };
                report.error(node.position, &path, message, String::new());
            }
            return None;
        }
    };

    for problem in find_problems(&definition, report) {
        if report.failed_at(&problem.path) {
            continue;
        }
        let at =
            nearest_position(&problem.path, |p| positions.get(p).copied()).unwrap_or(node.position);
        report.add(problem.severity, at, &problem.path, problem.message, problem.hint);
    }

    let line = node.position.line;
    (!report.failed()).then_some(Document { number, line, definition, owner, positions })
}

/// Validates a definition. Its hazards are errors if it is about to be applied.
fn find_problems(definition: &Definition, report: &mut Reporter) -> Vec<Problem> {
    let mut problems = validate_within(definition, &mut report.budget);
    if report.purpose == Purpose::Apply {
        problems.extend(hazards(definition).into_iter().map(|hazard| Problem {
            severity: Severity::Error,
            path: hazard.path,
            message: hazard.message,
            hint: hazard.hint.to_owned(),
        }));
    }
    problems
}

/// Returns the position of the field, or of the innermost enclosing field.
pub(super) fn nearest_position(
    path: &str,
    get: impl Fn(&str) -> Option<Position>,
) -> Option<Position> {
    let mut path = path;
    loop {
        if let Some(position) = get(path) {
            return Some(position);
        }
        path = &path[..path.rfind(['.', '['])?];
    }
}

/// Reports an entry beside `kind` and `spec`. Those that begin with `x-` hold YAML anchors.
fn report_unknown(entry: &Entry, walk: &mut Walk<'_>) {
    let suggestion = nearest(&entry.key, FIELDS).filter(|name| *name != "state");
    let correction = suggestion.map(|name| format!("did you mean `{name}`?"));
    let correction = correction.or_else(|| walk.proper_place(&entry.key));

    let correction = correction.filter(|_| !entry.key.starts_with("x-"));
    let fields = format!("fields: {}", FIELDS.join(", "));
    walk.report_unknown(entry, &field_path("", &entry.key), correction, fields);
}

/// The entries of a document, under their canonical names.
struct Envelope<'a> {
    entries: Vec<(&'static str, &'a Entry)>,
    unknown: Vec<&'a Entry>,
}

impl<'a> Envelope<'a> {
    fn new(entries: &'a [Entry], walk: &mut Walk<'_>) -> Self {
        let mut known: Vec<(&'static str, &Entry)> = Vec::new();
        let mut unknown = Vec::new();
        for entry in entries {
            let Some(name) = FIELDS.into_iter().find(|f| same_word(f, &entry.key)) else {
                unknown.push(entry);
                continue;
            };
            if let Some((_, first)) = known.iter().find(|(n, _)| *n == name) {
                let message = format!("`{}` and `{}` are the same field", first.key, entry.key);
                walk.report.error(entry.position, name, message, String::new());
                continue;
            }
            known.push((name, entry));
        }
        Self { entries: known, unknown }
    }

    /// Returns the value of a field, unless absent or null.
    fn get(&self, name: &str) -> Option<&'a Node> {
        let (_, entry) = self.entries.iter().find(|(n, _)| *n == name)?;
        (!entry.value.is_null()).then_some(&entry.value)
    }

    fn kind(&self, node: &Node, walk: &mut Walk<'_>) -> Option<Kind> {
        let allowed = || {
            let names: Vec<&str> = Kind::ALL.iter().map(|k| k.as_str()).collect();
            format!("allowed: {}", names.join(", "))
        };
        let Some(value) = self.get("kind") else {
            walk.report.error(node.position, "kind", "is missing".to_owned(), allowed());
            return None;
        };
        let Content::Scalar { text, .. } = &value.content else {
            walk.type_mismatch(value, "kind", "a word", &allowed());
            return None;
        };
        match text.trim().parse::<Kind>() {
            Ok(kind) => Some(kind),
            Err(UnknownKind { suggestion, .. }) => {
                let hint = match suggestion {
                    Some(kind) => format!("did you mean `{kind}`?"),
                    None => allowed(),
                };
                let message = format!("unknown kind `{}`", truncate_for_message(text));
                walk.report.error(value.position, "kind", message, hint);
                None
            }
        }
    }

    fn prefix(&self, walk: &mut Walk<'_>) -> Option<String> {
        let Some(node) = self.get("prefix") else { return Some(spelling::prefix("")) };
        let written = walk.text(node, "prefix")?;
        walk.positions.insert("prefix".to_owned(), node.position);
        let prefix = spelling::prefix(&written);
        if spelling::is_word(&written) {
            let message =
                format!("`{written}` has no version, so it would name the object of `{prefix}`");
            let hint = "omit the prefix, or add a version, as in `example.com/v1`".to_owned();
            walk.report.refusal(node.position, "prefix", message, hint);
        }
        Some(prefix)
    }

    fn meta(&self, node: &Node, walk: &mut Walk<'_>) -> Option<Map<String, Value>> {
        let Some(meta) = self.get("meta") else {
            let hint = "write `meta: {group: GROUP, name: NAME}`".to_owned();
            walk.report.error(node.position, "meta", "is missing".to_owned(), hint);
            return None;
        };
        walk.positions.insert("meta".to_owned(), meta.position);
        // Group and name are not confidential, and messages are useless without them.
        let confidential = std::mem::replace(&mut walk.confidential, false);
        let meta = walk.object(meta, "meta", shape::meta());
        walk.confidential = confidential;
        meta
    }

    fn spec(&self, kind: Kind, node: &Node, walk: &mut Walk<'_>) -> Option<Value> {
        match self.get("spec") {
            Some(spec) => {
                let mut value = walk.value(spec, shape::spec(kind), "spec")?;
                canonical::specification(kind, &mut value, "spec", walk);
                Some(value)
            }
            None => {
                if !matches!(kind, Kind::Network | Kind::Volume) {
                    let hint = format!("see `smrctl explain {kind}`");
                    walk.report.error(node.position, "spec", "is missing".to_owned(), hint);
                }
                None
            }
        }
    }

    fn init_container(&self, kind: Kind, walk: &mut Walk<'_>) -> Option<Value> {
        let init = self.get("initContainer")?;
        if kind != Kind::Containers {
            let message = "unknown field, ignored".to_owned();
            let hint = "only `containers` have an init container".to_owned();
            walk.report.warning(init.position, "initContainer", message, hint);
            return None;
        }
        let mut value = walk.value(init, shape::spec(kind), "initContainer")?;
        canonical::specification(kind, &mut value, "initContainer", walk);
        Some(value)
    }

    /// Returns the owner from `meta.owner`, or from upstream's `meta.runtime.owner`.
    fn owner(&self) -> Option<Owner> {
        let meta = self.get("meta")?;
        let owner = field(meta, "owner").or_else(|| field(field(meta, "runtime")?, "owner"))?;
        let text = |name: &str| match &field(owner, name)?.content {
            Content::Scalar { text, .. } if !text.is_empty() => Some(text.clone()),
            _ => None,
        };
        Some(Owner {
            kind: text("kind")?.parse().ok()?,
            group: text("group")?,
            name: text("name")?,
        })
    }
}

fn field<'a>(node: &'a Node, name: &str) -> Option<&'a Node> {
    match &node.content {
        Content::Map(entries) => entries.iter().find(|e| same_word(&e.key, name)).map(|e| &e.value),
        _ => None,
    }
}
