//! Regular expressions in RE2 syntax. Perl classes such as `\d` and `\w` are Unicode-aware here.

use std::sync::{PoisonError, atomic::Ordering};

use gotmpl::Value;
use smr_model::pattern::{Pattern, PatternError};

use super::{
    BoundedString, Environment, Failure, Function, MAX_ITEMS, MAX_VALUE, Outcome, argument_error,
    exactly, integer, strings, text,
};

/// Maximum number of steps that all searches of one rendering may take at worst.
const MAX_SEARCH_STEPS: u64 = 1 << 28;

pub(super) const FUNCTIONS: &[Function] = &[
    exactly("regexMatch", 2, |e, a| Ok(Value::Bool(compile(e, a, 1)?.is_match(text(a, 1)?)))),
    every_match("regexFindAll", find_all),
    every_match("regexReplaceAll", replace_all),
    every_match("regexSplit", split),
];

/// Declares a function that iterates over all matches. Its cost is quadratic, because each match
/// may scan the rest of the text.
const fn every_match(name: &'static str, run: fn(&Environment, &[Value]) -> Outcome) -> Function {
    Function { name, least: 3, max_args: 3, quadratic: true, run }
}

/// Compiles the first argument for a search in the argument at index `subject`.
fn compile(
    environment: &Environment,
    arguments: &[Value],
    subject: usize,
) -> Result<Pattern, Failure> {
    let mut budget = environment.patterns.lock().unwrap_or_else(PoisonError::into_inner);
    let pattern = budget.regex(text(arguments, 0)?).map_err(|error| match error {
        PatternError::Syntax { .. } => {
            argument_error("argument 1 is not a valid regular expression")
        }
        other => argument_error(format!("argument 1: {other}")),
    })?;
    let steps = pattern.steps_per_byte() * text(arguments, subject)?.len() as u64;
    if environment.search_steps.fetch_add(steps, Ordering::Relaxed) + steps > MAX_SEARCH_STEPS {
        return Err(Failure::TooLarge);
    }
    Ok(pattern)
}

/// Reads the `n` argument of Go's regexp functions, where a negative value means all.
fn count(arguments: &[Value], index: usize) -> Result<usize, Failure> {
    Ok(usize::try_from(integer(arguments, index)?).unwrap_or(usize::MAX))
}

fn find_all(environment: &Environment, arguments: &[Value]) -> Outcome {
    let (pattern, limit) = (compile(environment, arguments, 1)?, count(arguments, 2)?);
    let subject = text(arguments, 1)?;
    strings(pattern.find_iter(subject).take(limit).map(|found| &subject[found.range()]))
}

fn replace_all(environment: &Environment, arguments: &[Value]) -> Outcome {
    let pattern = compile(environment, arguments, 2)?;
    let (replacement, subject) = (text(arguments, 1)?, text(arguments, 2)?);
    let references = replacement.bytes().filter(|byte| *byte == b'$').count();
    let mut replaced = BoundedString::default();
    let mut copied = 0;
    for captures in pattern.captures_iter(subject) {
        let Some(found) = captures.get_match() else { continue };
        if replacement.len() + references.saturating_mul(found.len()) > MAX_VALUE {
            return Err(Failure::TooLarge);
        }
        let mut expanded = String::new();
        captures.interpolate_string_into(subject, replacement, &mut expanded);
        replaced.push(&subject[copied..found.start()])?;
        replaced.push(&expanded)?;
        copied = found.end();
    }
    replaced.push(&subject[copied..])?;
    replaced.finish()
}

/// Splits like Go's `Regexp.Split`: an empty match at the start produces no item.
fn split(environment: &Environment, arguments: &[Value]) -> Outcome {
    let (pattern, limit) = (compile(environment, arguments, 1)?, count(arguments, 2)?);
    let subject = text(arguments, 1)?;
    if limit == 0 {
        return Ok(Value::List(Vec::new().into()));
    }
    if subject.is_empty() && !text(arguments, 0)?.is_empty() {
        return Ok(Value::List(vec![Value::from("")].into()));
    }
    let mut parts: Vec<&str> = Vec::new();
    let (mut start, mut end) = (0, 0);
    for found in pattern.find_iter(subject) {
        if parts.len() > MAX_ITEMS {
            return Err(Failure::TooLarge);
        }
        if parts.len() + 1 >= limit {
            break;
        }
        end = found.start();
        if found.end() != 0 {
            parts.push(&subject[start..end]);
        }
        start = found.end();
    }
    if end != subject.len() {
        parts.push(&subject[start..]);
    }
    strings(parts.into_iter())
}
