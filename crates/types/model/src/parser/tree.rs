//! The YAML tree with positions, for parsers of other formats. They get the same anchors, merge
//! keys and syntax diagnostics as definitions.

pub use super::node::{Content, Entry, Node, Position};
use super::{load, report::Reporter};
use crate::issue::{Issue, Severity, SourceName};

/// Returns the non-empty documents of `text` and any YAML errors.
pub fn read(text: &str, source: &SourceName) -> (Vec<Node>, Vec<Issue>) {
    let mut report = Reporter::new(source, super::Purpose::Apply);
    let documents = load::load(text, &mut report).into_iter().map(|document| document.node);
    (documents.collect(), report.into_issues())
}

/// Creates an issue at a position. Invisible and control characters are escaped.
pub fn issue(
    severity: Severity,
    source: &SourceName,
    at: Position,
    path: &str,
    message: &str,
    hint: &str,
) -> Issue {
    let mut report = Reporter::new(source, super::Purpose::Apply);
    report.add(severity, at, path, message.to_owned(), hint.to_owned());
    report.into_issues().remove(0)
}

/// Returns the candidate closest to `word` for a "did you mean" hint, if one is close enough.
pub fn nearest<'a>(word: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    crate::suggest::nearest(word, candidates)
}
