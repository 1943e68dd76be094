//! Regular expressions in RE2 syntax. Perl classes such as `\d` and `\w` are Unicode-aware here.

use gotmpl::Value;
use regex::{Regex, RegexBuilder};

use super::{
    BoundedString, Environment, Failure, Function, MAX_ITEMS, MAX_VALUE, Outcome, argument_error,
    exactly, integer, strings, text,
};

/// Maximum size of a compiled expression in bytes.
const MAX_COMPILED: usize = 1 << 20;

pub(super) const FUNCTIONS: &[Function] = &[
    exactly("regexMatch", 2, |_, a| Ok(Value::Bool(compile(a)?.is_match(text(a, 1)?)))),
    every_match("regexFindAll", find_all),
    every_match("regexReplaceAll", replace_all),
    every_match("regexSplit", split),
];

/// Declares a function that iterates over all matches. Its cost is quadratic, because each match
/// may scan the rest of the text.
const fn every_match(name: &'static str, run: fn(&Environment, &[Value]) -> Outcome) -> Function {
    Function { name, least: 3, max_args: 3, quadratic: true, run }
}

fn compile(arguments: &[Value]) -> Result<Regex, Failure> {
    // The error would quote the pattern, which is a value.
    RegexBuilder::new(text(arguments, 0)?).size_limit(MAX_COMPILED).build().map_err(|_| {
        argument_error("argument 1 is not a valid regular expression, or is too large")
    })
}

/// Reads the `n` argument of Go's regexp functions, where a negative value means all.
fn count(arguments: &[Value], index: usize) -> Result<usize, Failure> {
    Ok(usize::try_from(integer(arguments, index)?).unwrap_or(usize::MAX))
}

fn find_all(_: &Environment, arguments: &[Value]) -> Outcome {
    let (pattern, limit) = (compile(arguments)?, count(arguments, 2)?);
    strings(pattern.find_iter(text(arguments, 1)?).take(limit).map(|found| found.as_str()))
}

fn replace_all(_: &Environment, arguments: &[Value]) -> Outcome {
    let pattern = compile(arguments)?;
    let (replacement, subject) = (text(arguments, 1)?, text(arguments, 2)?);
    let references = replacement.bytes().filter(|byte| *byte == b'$').count();
    let mut replaced = BoundedString::default();
    let mut copied = 0;
    for captures in pattern.captures_iter(subject) {
        let Some(found) = captures.get(0) else { continue };
        if replacement.len() + references.saturating_mul(found.len()) > MAX_VALUE {
            return Err(Failure::TooLarge);
        }
        let mut expanded = String::new();
        captures.expand(replacement, &mut expanded);
        replaced.push(&subject[copied..found.start()])?;
        replaced.push(&expanded)?;
        copied = found.end();
    }
    replaced.push(&subject[copied..])?;
    replaced.finish()
}

/// Splits like Go's `Regexp.Split`: an empty match at the start produces no item.
fn split(_: &Environment, arguments: &[Value]) -> Outcome {
    let (pattern, limit) = (compile(arguments)?, count(arguments, 2)?);
    let subject = text(arguments, 1)?;
    if limit == 0 {
        return Ok(Value::List(Vec::new().into()));
    }
    if subject.is_empty() && !pattern.as_str().is_empty() {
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
