//! Formatting helpers for error messages.

use std::fmt::Write as _;

use smr_wire::{ApiError, Code, ErrorDetail};

/// Formats a count with its noun: `1 node`, `3 nodes`.
pub fn count(number: usize, noun: &str) -> String {
    if number == 1 { format!("1 {noun}") } else { format!("{number} {noun}s") }
}

/// Returns `: message`, or an empty string if the message is empty.
pub(super) fn after_colon(message: &str) -> String {
    if message.is_empty() { String::new() } else { format!(": {message}") }
}

/// Lists the upgraded and the untouched nodes.
pub(super) fn upgrade_progress(done: &[String], rest: &[String]) -> String {
    let part = |names: &[String], what: &str| match names {
        [] => String::new(),
        names => format!("; {what}: {}", join_names(names)),
    };
    part(done, "upgraded") + &part(rest, "unchanged")
}

/// Joins the first ten names and counts the rest.
pub(super) fn join_names(names: &[String]) -> String {
    const SHOWN: usize = 10;
    let mut text = names.iter().take(SHOWN).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > SHOWN {
        let _ = write!(text, " and {} more", names.len() - SHOWN);
    }
    text
}

pub(super) fn config_message(errors: &smr_config::ConfigErrors) -> String {
    match errors.problems() {
        [problem] => problem.to_string(),
        problems => format!("{} in the configuration", count(problems.len(), "error")),
    }
}

/// Returns the definition errors among the details of an API error.
pub(super) fn definition_errors(err: &ApiError) -> Vec<&ErrorDetail> {
    let invalid = err.code == Code::Invalid;
    err.details.iter().filter(|detail| invalid && detail.is_error()).collect()
}
