//! Parses user input into definitions and reports every error with its position.
//!
//! The parser is strict about types and lenient about spelling. Field names are case-insensitive,
//! scalars become strings exactly as written (`tag: 8.0` stays `8.0`), a misspelt or misplaced field
//! is an error, other unknown fields are warnings, and server-owned fields are ignored.

mod anomaly;
mod canonical;
mod document;
mod foreign;
mod load;
pub(crate) mod node;
mod report;
mod scalar;
mod syntax;
pub mod tree;
mod variables;
mod walk;

use std::collections::BTreeMap;

use serde_json::Value;

pub(crate) use self::report::Purpose;
use self::{
    node::{Content, Node, Position},
    report::Reporter,
};
pub use self::{
    scalar::ambiguous_mode,
    variables::{Variable, Variables, parse_variables},
    walk::field_path,
};
use crate::{
    definition::{Definition, Owner},
    issue::{Issue, SourceName},
};

/// A parsed definition and its position in the source.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// Number within the source, counted from 1, empty documents included.
    pub number: usize,
    /// 1-based start line; 0 when unknown.
    pub line: usize,
    /// The definition. [`Meta::owner`](crate::Meta::owner) is empty.
    pub definition: Definition,
    /// The owner written in `meta.owner` or `meta.runtime.owner`. The server sets owners itself;
    /// this is for callers that are allowed to act for one.
    pub owner: Option<Owner>,
    /// Start position of each field's value, by canonical path.
    positions: BTreeMap<String, Position>,
}

impl Document {
    /// Returns the 1-based line and column of a field's value, as in `position("spec.envs[1]")`, or
    /// 0 when unknown. Falls back to the innermost enclosing field present in the source. Use
    /// [`field_path`] to build paths.
    pub fn position(&self, path: &str) -> (usize, usize) {
        let known = |path: &str| self.positions.get(path).copied();
        let at = document::nearest_position(path, known)
            .unwrap_or(Position { line: self.line, column: self.line.min(1) });
        (at.line, at.column)
    }
}

/// The result of parsing: documents and issues.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Parsed {
    /// The documents without errors, in source order.
    pub documents: Vec<Document>,
    /// All errors and warnings, in source order.
    pub issues: Vec<Issue>,
}

impl Parsed {
    /// Returns whether any issue is an error.
    pub fn has_errors(&self) -> bool {
        self.issues.iter().any(Issue::is_error)
    }

    /// Returns the errors.
    pub fn errors(&self) -> impl Iterator<Item = &Issue> {
        self.issues.iter().filter(|i| i.is_error())
    }

    /// Returns the warnings.
    pub fn warnings(&self) -> impl Iterator<Item = &Issue> {
        self.issues.iter().filter(|i| !i.is_error())
    }

    /// Returns the definitions and warnings, or all issues if any of them is an error.
    pub fn into_result(self) -> Result<(Vec<Definition>, Vec<Issue>), Vec<Issue>> {
        if self.has_errors() {
            return Err(self.issues);
        }
        Ok((self.documents.into_iter().map(|d| d.definition).collect(), self.issues))
    }
}

/// Parses one or more YAML or JSON documents, checking syntax, types, [validity](crate::validate())
/// and [hazards](crate::hazards). Never fails: errors are returned as issues.
pub fn parse(text: &str, source: &SourceName) -> Parsed {
    parse_for(Purpose::Apply, text, source)
}

/// Like [`parse`], but accepts what only an apply refuses.
pub fn parse_for_removal(text: &str, source: &SourceName) -> Parsed {
    parse_for(Purpose::Removal, text, source)
}

pub(crate) fn parse_for(purpose: Purpose, text: &str, source: &SourceName) -> Parsed {
    let mut report = Reporter::new(source, purpose);
    let loaded = load::load(text, &mut report);
    let mut documents = Vec::new();
    let mut number = 0;
    let mut listed = 0;
    for document in loaded {
        let definitions = definitions(&document.node);
        for (index, node) in definitions.iter().enumerate() {
            number = document.number + listed + index;
            report.document = number;
            documents.extend(document::read(node, number, &mut report));
        }
        listed = number - document.number;
    }
    Parsed { documents, issues: report.into_issues() }
}

/// Returns the definitions in a document: the document itself, or the entries of a list as printed
/// by `smrctl list -o yaml`, where each definition is wrapped with server-side metadata.
fn definitions(node: &Node) -> Vec<&Node> {
    let get = |name: &str| match &node.content {
        Content::Map(entries) => entries.iter().find(|e| e.key == name).map(|e| &e.value),
        _ => None,
    };
    match &node.content {
        Content::List(items) if !items.is_empty() => items.iter().flat_map(definitions).collect(),
        Content::Map(_) if get("kind").is_none() => match (get("definition"), get("items")) {
            (Some(definition @ Node { content: Content::Map(_), .. }), _) => vec![definition],
            (None, Some(list @ Node { content: Content::List(_), .. })) => definitions(list),
            _ => vec![node],
        },
        _ => vec![node],
    }
}

/// Like [`parse`], for an already parsed JSON value holding one definition or a list of them.
/// Issues have no positions. The value may be a stored definition, so hazards are not reported.
pub fn parse_value(value: &Value, source: &SourceName) -> Parsed {
    let mut report = Reporter::new(source, Purpose::Change);
    let values = match value {
        Value::Array(values) => values.as_slice(),
        single => std::slice::from_ref(single),
    };
    let mut documents = Vec::new();
    for (index, value) in values.iter().enumerate() {
        report.document = index + 1;
        if !value.is_null() {
            documents.extend(document::read(&Node::from_json(value), index + 1, &mut report));
        }
    }
    Parsed { documents, issues: report.into_issues() }
}
