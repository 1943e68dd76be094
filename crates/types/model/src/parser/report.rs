//! Collects issues of one source.

use std::{borrow::Cow, collections::BTreeSet};

use super::node::Position;
use crate::{
    issue::{Issue, Severity, SourceName},
    visible::escape_invisible,
};

/// What the definitions are read for, which decides what is refused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A user's file is applied.
    Apply,
    /// The input may repeat a stored definition, so its hazards are left to [`new_hazard`](crate::new_hazard).
    Change,
    /// Only the keys count. A file that an earlier version applied must still remove its objects.
    Removal,
}

/// Collects issues and tags them with the current source and document.
pub(super) struct Reporter {
    source: SourceName,
    pub(super) purpose: Purpose,
    /// The document being read, counted from 1.
    pub(super) document: usize,
    /// The ports and patterns of the documents read so far.
    pub(super) budget: crate::RequestBudget,
    issues: Vec<Issue>,
    /// The document and path of each error. Searching `issues` for each new one would be quadratic.
    failed: BTreeSet<(usize, String)>,
}

impl Reporter {
    pub(super) fn new(source: &SourceName, purpose: Purpose) -> Self {
        let budget = crate::RequestBudget::default();
        Self {
            source: source.clone(),
            purpose,
            document: 1,
            budget,
            issues: Vec::new(),
            failed: BTreeSet::new(),
        }
    }

    pub(super) fn error(&mut self, at: Position, path: &str, message: String, hint: String) {
        self.add(Severity::Error, at, path, message, hint);
    }

    /// Reports an error about something that earlier versions accepted.
    pub(super) fn refusal(&mut self, at: Position, path: &str, message: String, hint: String) {
        if self.purpose != Purpose::Removal {
            self.error(at, path, message, hint);
        }
    }

    pub(super) fn warning(&mut self, at: Position, path: &str, message: String, hint: String) {
        self.add(Severity::Warning, at, path, message, hint);
    }

    pub(super) fn add(
        &mut self,
        severity: Severity,
        at: Position,
        path: &str,
        message: String,
        hint: String,
    ) {
        let path = escape_invisible(&shortened(path));
        if severity == Severity::Error {
            self.failed.insert((self.document, path.clone()));
        }
        self.issues.push(Issue {
            severity,
            file: self.source.as_str().to_owned(),
            document: self.document,
            line: at.line,
            column: at.column,
            path,
            message: escape_invisible(&shortened(&message)),
            hint: escape_invisible(&shortened(&hint)),
        });
    }

    /// Returns whether an error was reported for the current document.
    pub(super) fn failed(&self) -> bool {
        self.first_failed_from(String::new()).is_some()
    }

    /// Returns whether an error was reported for this field, an ancestor or a descendant.
    pub(super) fn failed_at(&self, path: &str) -> bool {
        let mut ends = path.match_indices(['.', '[']).map(|(at, _)| at).chain([path.len()]);
        let has_failed = |path: &str| self.failed.contains(&(self.document, path.to_owned()));
        let has_failed_below = |separator: char| {
            let start = format!("{path}{separator}");
            self.first_failed_from(start.clone()).is_some_and(|it| it.starts_with(&start))
        };
        ends.any(|end| end > 0 && has_failed(&path[..end]))
            || ['.', '['].into_iter().any(has_failed_below)
    }

    fn first_failed_from(&self, start: String) -> Option<&str> {
        let (document, path) = self.failed.range((self.document, start)..).next()?;
        (*document == self.document).then_some(path)
    }

    /// Returns all issues in source order.
    pub(super) fn into_issues(mut self) -> Vec<Issue> {
        self.issues.sort_by_key(|i| (i.document, i.line, i.column));
        self.issues
    }
}

/// Elides the middle of a long string. Messages quote the offending value, which can be megabytes
/// long.
fn shortened(text: &str) -> Cow<'_, str> {
    const KEPT: usize = 500;
    if text.len() <= 2 * KEPT + 100 {
        return Cow::Borrowed(text);
    }
    let (start, end) =
        (text.floor_char_boundary(KEPT), text.floor_char_boundary(text.len() - KEPT));
    Cow::Owned(format!("{}...({} bytes)...{}", &text[..start], end - start, &text[end..]))
}

#[cfg(test)]
mod tests {
    use crate::{SourceName, parse};

    #[test]
    fn a_message_does_not_repeat_a_huge_value() {
        let tag = "\u{e9} ".repeat(100_000);
        let text = format!(
            "kind: containers\nmeta: {{group: g, name: n}}\nspec: {{image: i, tag: '{tag}'}}\n"
        );
        let parsed = parse(&text, &SourceName::new("test.yaml"));
        let lengths: Vec<usize> = parsed.errors().map(|issue| issue.to_string().len()).collect();
        assert!(!lengths.is_empty() && lengths.iter().all(|length| *length < 3000), "{lengths:?}");
    }
}
