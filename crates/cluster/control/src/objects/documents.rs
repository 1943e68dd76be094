//! Parses a request body into definitions and reports errors in the API's format.

use std::collections::{BTreeMap, BTreeSet};

use smr_model::{
    Definition, Document, Issue, ObjectKey, Parsed, Severity, SourceName, parse, parse_for_removal,
    parse_value,
};
use smr_wire::{ErrorDetail, Warning};

use crate::{Error, objects::templates};

/// The definitions and warnings of a request.
#[derive(Debug)]
pub(crate) struct Documents {
    /// Definitions in request order, at most one per object.
    pub(crate) definitions: Vec<Definition>,
    pub(crate) warnings: Vec<Warning>,
}

impl Documents {
    /// Parses YAML or JSON documents.
    pub(crate) fn read(body: &str, source: &str) -> Result<Self, Error> {
        check_decrypted(body, source)?;
        Self::from_parsed(parse(body, &SourceName::new(source)), source)
    }

    /// Like [`read`](Self::read), but accepts SOPS-encrypted values and what only an apply refuses. For
    /// callers that need only the object keys.
    pub(crate) fn read_encrypted(body: &str, source: &str) -> Result<Self, Error> {
        Self::from_parsed(parse_for_removal(body, &SourceName::new(source)), source)
    }

    /// Parses one definition from JSON.
    pub(crate) fn from_value(value: &serde_json::Value, source: &str) -> Result<Self, Error> {
        Self::from_parsed(parse_value(value, &SourceName::new(source)), source)
    }

    fn from_parsed(parsed: Parsed, source: &str) -> Result<Self, Error> {
        let mut issues = parsed.issues;
        let raw = templates::raw_resources(parsed.documents.iter().map(|it| &it.definition));
        for document in parsed.documents.iter().filter(|it| !raw.contains(&it.definition.key())) {
            for problem in templates::find_issues(&document.definition) {
                let (line, column) = document.position(&problem.path);
                issues.push(Issue {
                    severity: if problem.is_error { Severity::Error } else { Severity::Warning },
                    file: source.to_owned(),
                    document: document.number,
                    line,
                    column,
                    path: problem.path,
                    message: problem.message,
                    hint: problem.hint.to_owned(),
                });
            }
        }
        let twice = duplicate_errors(&parsed.documents, source);
        if !twice.is_empty() || issues.iter().any(Issue::is_error) {
            let mut details: Vec<ErrorDetail> = issues.iter().map(detail).chain(twice).collect();
            details.sort_by_key(|detail| (detail.document, detail.line, detail.column));
            return Err(Error::Invalid { details: truncate_errors(details) });
        }
        let warnings = issues.iter().map(|issue| Warning { message: issue.to_string() }).collect();
        if parsed.documents.is_empty() {
            return Err(Error::NoDocuments);
        }
        let definitions = parsed.documents.into_iter().map(|d| d.definition).collect();
        Ok(Self { definitions, warnings })
    }

    /// Validates definitions that were not parsed from text.
    pub(crate) fn check(definitions: &[Definition]) -> Result<Vec<Warning>, Error> {
        let mut mistakes = Vec::new();
        let mut warnings = Vec::new();
        let mut seen = BTreeSet::new();
        let mut budget = smr_model::RequestBudget::default();
        for (index, definition) in definitions.iter().enumerate() {
            let key = definition.key();
            for problem in smr_model::validate_within(definition, &mut budget) {
                if problem.severity == Severity::Error {
                    mistakes.push(ErrorDetail {
                        document: saturating_u32(index + 1),
                        path: problem.path,
                        message: format!("`{key}`: {}", problem.message),
                        hint: non_empty(problem.hint),
                        ..ErrorDetail::default()
                    });
                } else {
                    warnings.push(Warning { message: format!("{key}: {problem}") });
                }
            }
            for issue in templates::find_issues(definition) {
                let message = format!("`{key}`: {}", issue.message);
                if issue.is_error {
                    mistakes.push(ErrorDetail {
                        document: saturating_u32(index + 1),
                        path: issue.path,
                        message,
                        hint: non_empty(issue.hint.to_owned()),
                        ..ErrorDetail::default()
                    });
                } else {
                    let hint = issue.hint;
                    let separator = if hint.is_empty() { "" } else { "; " };
                    let message = format!("{}: {message}{separator}{hint}", issue.path);
                    warnings.push(Warning { message });
                }
            }
            if !seen.insert(key.clone()) {
                let message = format!("`{key}` appears twice in the request");
                mistakes.push(ErrorDetail {
                    document: saturating_u32(index + 1),
                    message,
                    ..ErrorDetail::default()
                });
            }
        }
        if mistakes.is_empty() { Ok(warnings) } else { Err(Error::Invalid { details: mistakes }) }
    }
}

/// Rejects values that are still SOPS-encrypted, whatever their source. A container would otherwise
/// receive the ciphertext as its password.
fn check_decrypted(body: &str, source: &str) -> Result<(), Error> {
    if !smr_sops::has_encrypted_value(body) {
        return Ok(());
    }
    let is_encrypted =
        |line: &&str| !line.trim_start().starts_with('#') && smr_sops::has_encrypted_value(line);
    let Some((index, _)) = body.lines().enumerate().find(|(_, line)| is_encrypted(line)) else {
        return Ok(());
    };
    let hint = "decrypt it with `sops decrypt` before applying it, or sync it from a repository using a `gitops` \
        object with `ageKeyRef`";
    let detail = ErrorDetail {
        file: source.to_owned(),
        document: 1,
        line: saturating_u32(index + 1),
        column: 1,
        message: "a value is still encrypted with SOPS".to_owned(),
        hint: Some(hint.to_owned()),
        ..ErrorDetail::default()
    };
    Err(Error::Invalid { details: vec![detail] })
}

/// Maximum number of errors reported. A hostile body could contain hundreds of thousands.
const MAX_ERRORS: usize = 200;

/// Truncates the error list and appends an entry with the number omitted.
fn truncate_errors(mut details: Vec<ErrorDetail>) -> Vec<ErrorDetail> {
    if details.len() > MAX_ERRORS {
        let more = details.len() - MAX_ERRORS;
        details.truncate(MAX_ERRORS);
        let message = format!("{more} more errors are not shown; fix these first");
        details.push(ErrorDetail { message, ..ErrorDetail::default() });
    }
    details
}

/// Returns an error for each document that repeats an earlier document's object.
fn duplicate_errors(documents: &[Document], source: &str) -> Vec<ErrorDetail> {
    let mut seen: BTreeMap<ObjectKey, (usize, usize)> = BTreeMap::new();
    let mut errors = Vec::new();
    for document in documents {
        let key = document.definition.key();
        if let Some((number, line)) = seen.get(&key) {
            errors.push(ErrorDetail {
                file: source.to_owned(),
                document: self::saturating_u32(document.number),
                line: self::saturating_u32(document.line),
                column: 1,
                message: format!(
                    "`{key}` is defined twice, first in document {number} on line {line}"
                ),
                hint: Some("keep one of the two, or give them different names".to_owned()),
                ..ErrorDetail::default()
            });
        } else {
            seen.insert(key, (document.number, document.line));
        }
    }
    errors
}

fn detail(issue: &Issue) -> ErrorDetail {
    ErrorDetail {
        file: issue.file.clone(),
        document: saturating_u32(issue.document),
        line: saturating_u32(issue.line),
        column: saturating_u32(issue.column),
        path: issue.path.clone(),
        message: match issue.severity {
            Severity::Error => issue.message.clone(),
            Severity::Warning => format!("{}{}", ErrorDetail::WARNING, issue.message),
        },
        hint: non_empty(issue.hint.clone()),
        severity: Some(issue.severity),
    }
}

fn saturating_u32(value: usize) -> u32 {
    u32::try_from(value).unwrap_or(u32::MAX)
}

fn non_empty(hint: String) -> Option<String> {
    (!hint.is_empty()).then_some(hint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_error_list_is_truncated() {
        let body = "---\na: 1\n".repeat(1000);
        let Err(Error::Invalid { details }) = Documents::read(&body, "flood") else {
            panic!("a document without kind is a mistake")
        };
        assert_eq!(details.len(), MAX_ERRORS + 1);
        assert!(details[MAX_ERRORS].message.contains("more errors"));
    }
}
