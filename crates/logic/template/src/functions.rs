//! The functions of the language, by group. The piped value is the last argument.

mod convert;
mod format;
mod layout;
mod lists;
mod logic;
mod paths;
mod regexes;
mod strings;
mod times;

use std::sync::{Mutex, atomic::AtomicU64};

use gotmpl::Value;
use smr_model::pattern::PatternBudget;

pub(crate) use self::convert::encode;

/// Maximum size of a value built by one call, in bytes.
pub(crate) const MAX_VALUE: usize = 8 << 20;

/// Maximum number of items that one call may split a string into.
const MAX_ITEMS: usize = 1 << 18;

/// The reason a function failed.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The arguments are wrong. The message must not contain their values.
    Argument(String),
    /// The result would be larger than [`MAX_VALUE`].
    TooLarge,
}

/// Result of a function.
pub(crate) type Outcome = Result<Value, Failure>;

/// The inputs of functions other than their arguments.
#[derive(Default)]
pub(crate) struct Environment {
    /// The time of the rendering.
    pub(crate) now: jiff::Timestamp,
    /// The regular expressions of the rendering.
    pub(crate) patterns: Mutex<PatternBudget>,
    /// The steps that searches with them may have taken so far.
    pub(crate) search_steps: AtomicU64,
}

/// A function of the language.
#[derive(Clone, Copy)]
pub(crate) struct Function {
    /// Name in templates.
    pub(crate) name: &'static str,
    /// Minimum number of arguments.
    pub(crate) least: usize,
    /// Maximum number of arguments.
    pub(crate) max_args: usize,
    /// Whether the work grows with the square of the longest argument instead of its length.
    pub(crate) quadratic: bool,
    /// The implementation. The argument count is checked before the call.
    pub(crate) run: fn(&Environment, &[Value]) -> Outcome,
}

const fn exactly(
    name: &'static str,
    count: usize,
    run: fn(&Environment, &[Value]) -> Outcome,
) -> Function {
    Function { name, least: count, max_args: count, quadratic: false, run }
}

const fn at_least(
    name: &'static str,
    min_args: usize,
    run: fn(&Environment, &[Value]) -> Outcome,
) -> Function {
    Function { name, least: min_args, max_args: usize::MAX, quadratic: false, run }
}

/// Returns all functions except `lookup` and the built-ins of the Go template engine.
pub(crate) fn all() -> impl Iterator<Item = &'static Function> {
    [
        strings::FUNCTIONS,
        format::FUNCTIONS,
        convert::FUNCTIONS,
        lists::FUNCTIONS,
        logic::FUNCTIONS,
        paths::FUNCTIONS,
        regexes::FUNCTIONS,
        times::FUNCTIONS,
    ]
    .into_iter()
    .flatten()
}

/// Finds a function by name.
pub(crate) fn find(name: &str) -> Option<&'static Function> {
    all().find(|function| function.name == name)
}

fn argument_error(message: impl Into<String>) -> Failure {
    Failure::Argument(message.into())
}

/// Returns argument `index` as a string.
fn text(arguments: &[Value], index: usize) -> Result<&str, Failure> {
    match &arguments[index] {
        Value::String(text) => Ok(text),
        other => Err(wrong_type(index, "a string", other)),
    }
}

/// Returns argument `index` as an integer.
fn integer(arguments: &[Value], index: usize) -> Result<i64, Failure> {
    match &arguments[index] {
        Value::Int(number) => Ok(*number),
        Value::Uint(number) => {
            i64::try_from(*number).map_err(|_| wrong_type(index, "an int", &arguments[index]))
        }
        other => Err(wrong_type(index, "an int", other)),
    }
}

fn wrong_type(index: usize, expected: &str, found: &Value) -> Failure {
    argument_error(format!("argument {} must be {expected}, not {}", index + 1, found.type_name()))
}

/// Builds a list of strings. Fails if there are more than [`MAX_ITEMS`].
fn strings<'a>(parts: impl Iterator<Item = &'a str>) -> Outcome {
    let parts: Vec<Value> = parts.take(MAX_ITEMS + 1).map(Value::from).collect();
    if parts.len() > MAX_ITEMS {
        return Err(Failure::TooLarge);
    }
    Ok(Value::from(parts))
}

fn string(text: impl Into<String>) -> Outcome {
    Ok(Value::from(text.into()))
}

/// A string builder limited to [`MAX_VALUE`] bytes.
#[derive(Default)]
struct BoundedString(String);

impl BoundedString {
    fn push(&mut self, part: &str) -> Result<(), Failure> {
        if self.0.len() + part.len() > MAX_VALUE {
            return Err(Failure::TooLarge);
        }
        self.0.push_str(part);
        Ok(())
    }

    fn finish(self) -> Outcome {
        string(self.0)
    }
}
