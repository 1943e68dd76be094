//! Diagnostics for a project: errors, warnings and notes, each with its location.

use std::collections::BTreeSet;

use smr_model::{
    Issue, Severity, SourceName,
    tree::{self, Position},
};

use crate::{
    budget::{Budget, BudgetMeter, LimitExceeded},
    location::SourceLocation,
};

/// Maximum number of errors, of warnings and of notes that are listed.
const MAX_ISSUES: usize = 1_000;

/// The diagnostics and the remaining budget of a project.
#[derive(Default)]
pub struct Report {
    /// Errors and warnings.
    pub issues: Vec<Issue>,
    /// Intentional differences from the behavior of `docker compose`.
    pub notes: Vec<Issue>,
    /// Mistakes that Compose reads without complaint. They become errors when the project is converted.
    deferred: Vec<Issue>,
    reported: BTreeSet<String>,
    errors: usize,
    warnings: usize,
    pub(crate) meter: BudgetMeter,
    is_limit_reported: bool,
}

impl Report {
    pub(crate) fn new(budget: Budget) -> Self {
        Self { meter: BudgetMeter::new(budget), ..Self::default() }
    }

    /// Returns whether any error was reported.
    pub fn has_errors(&self) -> bool {
        self.errors > 0
    }

    /// Returns the bytes produced from the files, as counted by [`Budget::produced_bytes`].
    pub fn produced_bytes(&self) -> usize {
        self.meter.produced_bytes()
    }

    /// Returns whether to stop loading, because a limit was exceeded or there are too many errors.
    pub(crate) fn should_stop(&self) -> bool {
        self.is_limit_reported || self.meter.is_exceeded() || self.errors > MAX_ISSUES
    }

    /// Charges `bytes` to the budget and returns whether they fit. If not, reports an error at
    /// `at`.
    pub(crate) fn charge(&mut self, at: &SourceLocation, bytes: usize) -> bool {
        let charged = self.meter.charge(bytes);
        charged.map_err(|excess| self.report_limit(at, "", &excess)).is_ok()
    }

    /// Reports an exceeded limit and stops loading. Only the first is reported, since later ones
    /// follow from it.
    pub(crate) fn report_limit(&mut self, at: &SourceLocation, path: &str, excess: &LimitExceeded) {
        if !std::mem::replace(&mut self.is_limit_reported, true) {
            self.error(at, path, &excess.message, excess.hint);
        }
    }

    /// Adds existing issues, such as those from the YAML parser.
    pub(crate) fn extend(&mut self, issues: Vec<Issue>) {
        for issue in issues {
            let count = if issue.is_error() { &mut self.errors } else { &mut self.warnings };
            list(&mut self.issues, count, issue);
        }
    }

    pub(crate) fn error(&mut self, at: &SourceLocation, path: &str, message: &str, hint: &str) {
        self.add(Severity::Error, at, path, message, hint);
    }

    pub(crate) fn warning(&mut self, at: &SourceLocation, path: &str, message: &str, hint: &str) {
        self.add(Severity::Warning, at, path, message, hint);
    }

    pub(crate) fn add(
        &mut self,
        severity: Severity,
        at: &SourceLocation,
        path: &str,
        message: &str,
        hint: &str,
    ) {
        let count = if severity == Severity::Error { self.errors } else { self.warnings };
        if count > MAX_ISSUES {
            return;
        }
        let issue = issue(severity, at, path, message, hint);
        if self.reported.insert(issue.to_string()) {
            self.extend(vec![issue]);
        }
    }

    /// Records an error that does not keep the project from being loaded, only from being converted.
    pub(crate) fn defer_error(
        &mut self,
        at: &SourceLocation,
        path: &str,
        message: &str,
        hint: &str,
    ) {
        let issue = issue(Severity::Error, at, path, message, hint);
        if self.deferred.len() < MAX_ISSUES && self.reported.insert(issue.to_string()) {
            self.deferred.push(issue);
        }
    }

    pub(crate) fn raise_deferred_errors(&mut self) {
        let deferred = std::mem::take(&mut self.deferred);
        self.extend(deferred);
    }

    pub(crate) fn note(&mut self, at: &SourceLocation, path: &str, message: &str, hint: &str) {
        let mut count = self.notes.len();
        if count > MAX_ISSUES {
            return;
        }
        let issue = issue(Severity::Warning, at, path, message, hint);
        if self.reported.insert(issue.to_string()) {
            list(&mut self.notes, &mut count, issue);
        }
    }
}

/// Appends an issue or, once the list is full, a single notice that there are more.
fn list(issues: &mut Vec<Issue>, count: &mut usize, mut issue: Issue) {
    *count += 1;
    if *count == MAX_ISSUES + 1 {
        issue.path = String::new();
        issue.message = format!("only the first {MAX_ISSUES} messages of this severity are shown");
        issue.hint = String::new();
    }
    if *count <= MAX_ISSUES + 1 {
        issues.push(issue);
    }
}

fn issue(severity: Severity, at: &SourceLocation, path: &str, message: &str, hint: &str) -> Issue {
    let source = SourceName::new(&at.source.name);
    let position = Position { line: at.line, column: at.column };
    tree::issue(severity, &source, position, path, message, hint)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::location::SourceFile;

    #[test]
    fn the_report_size_is_bounded() {
        let location = |line| SourceLocation {
            source: Arc::new(SourceFile::new("a.yaml".to_owned(), "".into(), "".into())),
            line,
            column: 1,
        };
        let mut report = Report::default();
        for line in 0..3 * MAX_ISSUES {
            report.warning(&location(line), "", "x", "");
            report.note(&location(line), "", "x", "");
        }
        assert!(!report.should_stop() && !report.has_errors(), "warnings end nothing");
        assert_eq!((report.issues.len(), report.notes.len()), (MAX_ISSUES + 1, MAX_ISSUES + 1));
        assert!(report.notes[MAX_ISSUES].message.starts_with("only the first"));
        report.error(&location(1), "", &"\u{e4}".repeat(2_000), "");
        assert!(report.issues[MAX_ISSUES + 1].message.chars().count() < 1_000);
        (0..MAX_ISSUES).for_each(|line| report.error(&location(line), "", "y", ""));
        assert!(report.should_stop());
    }
}
