//! Variable interpolation: `$NAME`, `${NAME:-default}` and the other forms.

use std::{collections::BTreeMap, sync::Arc};

use smr_model::tree::{Content, Node};

use crate::budget::{BudgetMeter, LimitExceeded, MAX_DEPTH};

/// Layers of variables. Earlier layers take precedence.
#[derive(Clone, Default)]
pub(crate) struct Variables(Vec<Arc<BTreeMap<String, String>>>);

impl Variables {
    /// Returns the value of a variable.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find_map(|layer| layer.get(name)).map(String::as_str)
    }

    /// Returns a copy with an additional layer of lowest precedence.
    #[must_use]
    pub(crate) fn with(&self, more: BTreeMap<String, String>) -> Self {
        let mut layers = self.0.clone();
        layers.push(Arc::new(more));
        Self(layers)
    }
}

/// An interpolation error.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum InterpolationError {
    /// `${NAME:?reason}` without a value.
    Required { name: String, reason: String },
    /// A malformed variable reference.
    Syntax(String),
    /// An exceeded limit.
    Limit(LimitExceeded),
}

impl InterpolationError {
    /// Returns the error message and a hint.
    pub(crate) fn message_and_hint(&self) -> (String, String) {
        match self {
            Self::Required { name, reason } => {
                let why = if reason.is_empty() { String::new() } else { format!(": {reason}") };
                let hint =
                    format!("set it in `.env`, in the environment, or with `--set {name}=...`");
                (format!("variable `{name}` is required{why}"), hint)
            }
            Self::Syntax(text) => {
                let hint = "use `${NAME}` or `${NAME:-default}`; write `$$` for a literal `$`";
                (format!("invalid variable reference `{text}`"), hint.to_owned())
            }
            Self::Limit(LimitExceeded { message, hint }) => (message.clone(), (*hint).to_owned()),
        }
    }
}

/// The interpolation context, which looks up variables and records unset ones.
pub(crate) struct Lookup<'a> {
    pub(crate) get: &'a dyn Fn(&str) -> Option<String>,
    /// Variables that have neither a value nor a default.
    pub(crate) missing: Vec<String>,
    /// Variables that fall to their default, and whether that has any text.
    pub(crate) defaulted: Vec<(String, bool)>,
    /// Whether only the names of objects matter, so that most places can do without a required variable.
    pub(crate) is_removal: bool,
    /// Whether the present scalar is in such a place.
    has_placeholders: bool,
    /// The budget for the output: variables that reference each other repeatedly grow
    /// exponentially.
    meter: &'a mut BudgetMeter,
    /// The current nesting depth of variable references.
    depth: usize,
}

impl<'a> Lookup<'a> {
    pub(crate) fn new(get: &'a dyn Fn(&str) -> Option<String>, meter: &'a mut BudgetMeter) -> Self {
        let (missing, defaulted) = (Vec::new(), Vec::new());
        Self {
            get,
            missing,
            defaulted,
            is_removal: false,
            has_placeholders: false,
            meter,
            depth: 0,
        }
    }

    fn charge(&mut self, bytes: usize) -> Result<(), InterpolationError> {
        self.meter.charge(bytes).map_err(InterpolationError::Limit)
    }

    /// Interpolates text nested inside a variable reference.
    fn nested(&mut self, text: &str) -> Result<String, InterpolationError> {
        if self.depth == MAX_DEPTH {
            let hint = "define the inner variables in `.env` and reference them here";
            let message = format!("variables are nested deeper than {MAX_DEPTH} levels");
            return Err(InterpolationError::Limit(LimitExceeded::new(message, hint)));
        }
        self.depth += 1;
        let filled = expand(text, self);
        self.depth -= 1;
        filled
    }
}

/// Interpolates the variables in `text`.
pub(crate) fn expand(text: &str, lookup: &mut Lookup<'_>) -> Result<String, InterpolationError> {
    lookup.charge(text.len())?;
    let mut filled = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('$') {
        filled.push_str(&rest[..at]);
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('$') {
            filled.push('$');
            rest = after;
        } else if rest.starts_with('{') {
            let end = closing_brace(rest)
                .ok_or_else(|| InterpolationError::Syntax(format!("${rest}")))?;
            let value = expand_braced(&rest[1..end], lookup)?;
            lookup.charge(value.len())?;
            filled.push_str(&value);
            rest = &rest[end + 1..];
        } else {
            let name = &rest[..name_length(rest)];
            if name.is_empty() {
                filled.push('$');
            } else {
                let value = value(name, lookup);
                lookup.charge(value.len())?;
                filled.push_str(&value);
            }
            rest = &rest[name.len()..];
        }
    }
    filled.push_str(rest);
    Ok(filled)
}

/// Returns the length in bytes of the variable name at the start of `text`.
fn name_length(text: &str) -> usize {
    if !text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_') {
        return 0;
    }
    text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(text.len())
}

/// Returns the index of the brace that closes the one at the start of `text`. If a default value
/// has unbalanced braces, returns the last closing brace.
fn closing_brace(text: &str) -> Option<usize> {
    let mut depth = 0;
    for (at, c) in text.char_indices() {
        match c {
            '{' => depth += 1,
            '}' if depth == 1 => return Some(at),
            '}' => depth -= 1,
            _ => {}
        }
    }
    text.rfind('}')
}

fn value(name: &str, lookup: &mut Lookup<'_>) -> String {
    (lookup.get)(name).unwrap_or_else(|| {
        lookup.missing.push(name.to_owned());
        String::new()
    })
}

/// Evaluates the text between the braces: a name and an optional operator.
fn expand_braced(text: &str, lookup: &mut Lookup<'_>) -> Result<String, InterpolationError> {
    let (name, rest) = text.split_at(name_length(text));
    let syntax_error = || InterpolationError::Syntax(format!("${{{text}}}"));
    if name.is_empty() {
        return Err(syntax_error());
    }
    if rest.is_empty() {
        return Ok(value(name, lookup));
    }
    let (counts_empty, rest) = match rest.strip_prefix(':') {
        Some(rest) => (false, rest),
        None => (true, rest),
    };
    let mut operator = rest.chars();
    let current = (lookup.get)(name).filter(|value| counts_empty || !value.is_empty());
    match (operator.next(), current) {
        (Some('-' | '?'), Some(value)) => Ok(value),
        (Some('-'), None) => {
            let default = lookup.nested(operator.as_str())?;
            lookup.defaulted.push((name.to_owned(), !default.is_empty()));
            Ok(default)
        }
        (Some('+'), Some(_)) => lookup.nested(operator.as_str()),
        (Some('+'), None) => Ok(String::new()),
        // This one is valid as an image, a tag, a port, a count and a host.
        (Some('?'), None) if lookup.has_placeholders => Ok("1".to_owned()),
        (Some('?'), None) => {
            let reason = lookup.nested(operator.as_str())?;
            Err(InterpolationError::Required { name: name.to_owned(), reason })
        }
        _ => Err(syntax_error()),
    }
}

/// What the interpolation of a scalar has met.
#[derive(Clone, Copy)]
pub(crate) enum Finding<'a> {
    /// A variable with neither a value nor a default.
    Unset(&'a str),
    /// A variable that falls to its default, and whether that has any text.
    Defaulted(&'a str, bool),
    /// An error.
    Fault(&'a InterpolationError),
}

/// Returns whether the value under these keys can decide which objects a project has.
fn names_objects(path: &[String]) -> bool {
    const KEYS: [&str; 6] = ["name", "include", "extends", "profiles", "volumes", "networks"];
    path.iter().any(|key| KEYS.contains(&key.as_str()))
}

/// Receives an interpolated scalar, the keys that lead to it, and a finding.
type OnProblem<'f> = dyn FnMut(&Node, &[String], Finding<'_>) + 'f;

/// Interpolates all scalars of a tree, which lies under the keys `path`. A scalar with an error is left
/// unchanged.
pub(crate) fn interpolate_tree(
    node: &mut Node,
    path: &mut Vec<String>,
    lookup: &mut Lookup<'_>,
    on_problem: &mut OnProblem<'_>,
) {
    if lookup.meter.is_exceeded() {
        return;
    }
    match &mut node.content {
        Content::Scalar { text, .. } if text.contains('$') => {
            lookup.has_placeholders = lookup.is_removal && !names_objects(path);
            let fault = match expand(text, lookup) {
                Ok(text) => {
                    node.content = Content::Scalar { text, plain: false };
                    None
                }
                Err(fault) => Some(fault),
            };
            for name in std::mem::take(&mut lookup.missing) {
                on_problem(node, path, Finding::Unset(&name));
            }
            for (name, is_filled) in std::mem::take(&mut lookup.defaulted) {
                on_problem(node, path, Finding::Defaulted(&name, is_filled));
            }
            if let Some(fault) = fault {
                on_problem(node, path, Finding::Fault(&fault));
            }
        }
        Content::Scalar { .. } => {}
        Content::List(items) => {
            for item in items {
                interpolate_tree(item, path, lookup, on_problem);
            }
        }
        Content::Map(entries) => {
            for entry in entries {
                path.push(entry.key.clone());
                interpolate_tree(&mut entry.value, path, lookup, on_problem);
                path.pop();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::Budget;

    #[test]
    fn every_interpolation_form_matches_compose() {
        let get = |name: &str| match name {
            "A" => Some("a".to_owned()),
            "EMPTY" => Some(String::new()),
            "Dollar" => Some("$A".to_owned()),
            _ => None,
        };
        let filled = |text: &str| {
            let mut meter = BudgetMeter::default();
            let mut lookup = Lookup::new(&get, &mut meter);
            let filled = match expand(text, &mut lookup) {
                Ok(text) => text,
                Err(fault) => fault.message_and_hint().0,
            };
            (filled, lookup.missing.join(" "))
        };
        for (text, expected, missing) in [
            ("$A-${A}b", "a-ab", ""),
            ("$$A $${A}", "$A ${A}", ""),
            ("costs 5$ or $5", "costs 5$ or $5", ""),
            ("[$X]", "[]", "X"),
            ("${X:-d} ${EMPTY:-d} ${A:-d}", "d d a", ""),
            ("${X-d} ${EMPTY-d} ${A-d}", "d  a", ""),
            ("${X:+s} ${EMPTY:+s} ${A:+s}", "  s", ""),
            ("${X+s} ${EMPTY+s} ${A+s}", " s s", ""),
            ("${X:-${EMPTY:-${A}!}}", "a!", ""),
            ("${X:-{\"a\": 1}}", "{\"a\": 1}", ""),
            ("${X:-a:-b?c}", "a:-b?c", ""),
            ("${Dollar}", "$A", ""),
            ("${X:?set $A}", "variable `X` is required: set a", ""),
            ("${EMPTY:?}", "variable `EMPTY` is required", ""),
            ("${EMPTY?}", "", ""),
            ("${A", "invalid variable reference `${A`", ""),
            ("${A b}", "invalid variable reference `${A b}`", ""),
            ("${}", "invalid variable reference `${}`", ""),
            ("${1}", "invalid variable reference `${1}`", ""),
        ] {
            assert_eq!(filled(text), (expected.to_owned(), missing.to_owned()), "{text}");
        }
    }

    #[test]
    fn nested_interpolation_is_bounded() {
        let get = |name: &str| (name == "LONG").then(|| "x".repeat(100));
        let filled = |text: &str| {
            let mut meter =
                BudgetMeter::new(Budget { produced_bytes: 5 << 20, ..Budget::default() });
            expand(text, &mut Lookup::new(&get, &mut meter))
                .map_err(|fault| fault.message_and_hint().0)
        };
        let nested = |levels: usize| format!("{}a{}", "${A:-".repeat(levels), "}".repeat(levels));
        assert_eq!(filled(&nested(MAX_DEPTH)).unwrap(), "a");
        for levels in [MAX_DEPTH + 1, 10_000] {
            let refused = filled(&nested(levels)[..]).unwrap_err();
            assert!(refused.contains("nested deeper than 20 levels"), "{refused}");
        }
        assert_eq!(filled(&"$LONG".repeat(40_000)).unwrap().len(), 4_000_000);
        let refused = filled(&"$LONG".repeat(60_000)).unwrap_err();
        assert!(refused.contains("exceeds 5 MiB"), "{refused}");
    }
}
