//! Tracks the values of pack variables through a template.
//!
//! A definition is YAML, so plain text substitution can change a value: `1.10` would become a
//! number, and `pass #1` would lose its end to a comment. Values of variables are therefore wrapped
//! in marker characters. After rendering, [`quote_marked_values`] finds the markers and quotes the values where
//! needed. The template's own text has no markers and stays YAML.
//!
//! Markers are removed in arithmetic, comparisons and conditions. There, a variable is the number
//! or boolean that YAML would parse it as.

mod quoting;

use std::collections::BTreeMap;
use std::sync::Arc;

use gotmpl::Value;
use serde_json::Value as Json;
use smr_model::{Variable, Variables};

pub(crate) use self::quoting::{Lines, quote_marked_values};
use crate::error::ErrorKind;
use crate::functions::encode;
use crate::value::from_json;

/// Start marker of a string.
const MARK_TEXT: char = '\u{fdd0}';
/// Start marker of a non-string scalar whose spelling is not canonical: `1.10`, `0644`, `yes`.
const MARK_PLAIN: char = '\u{fdd1}';
/// Start marker of a list or mapping, given as JSON and, after [`MARK_ALT`], as Go prints it.
const MARK_DATA: char = '\u{fdd2}';
/// Separator between those two forms. The second one is used inside strings.
const MARK_ALT: char = '\u{fdd3}';
/// End marker of any marked value.
const MARK_END: char = '\u{fdd4}';

/// Internal functions that the tree rewrite inserts for packs.
pub(crate) mod own {
    /// Evaluates `.name.name` on its first argument.
    pub(crate) const FIELD: &str = "@field";
    /// Replaces Go's `index`, for computed names.
    pub(crate) const INDEX: &str = "index";
    /// Converts a value for use as a condition.
    pub(crate) const TRUTH: &str = "@truth";
    /// Converts a value for printing.
    pub(crate) const PRINTED: &str = "@printed";
}

/// Functions that pass their arguments through or combine them, keeping the markers.
const PASS_THROUGH_FUNCTIONS: [&str; 21] = [
    "append", "coalesce", "compact", "default", "dict", "first", "get", "hasKey", "initial",
    "join", "keys", "last", "list", "prepend", "rest", "reverse", "set", "ternary", "uniq",
    "unset", "values",
];
/// Functions that take the typed values of their arguments, mostly numbers.
const NUMERIC_FUNCTIONS: [&str; 11] =
    ["add", "div", "empty", "max", "min", "mod", "mul", "sub", "toFloat64", "toInt", "toInt64"];
/// Functions that only take strings. Numbers are passed as written.
const STRING_FUNCTIONS: [&str; 20] = [
    "b64enc",
    "base",
    "base64encode",
    "clean",
    "contains",
    "dir",
    "ext",
    "hasPrefix",
    "hasSuffix",
    "isAbs",
    "lower",
    "quote",
    "regexMatch",
    "squote",
    "title",
    "trim",
    "trimPrefix",
    "trimSuffix",
    "upper",
    "urlquery",
];
/// Functions whose result is marked as a variable's value again. The others, such as `quote`,
/// `toJson` and `indent`, produce YAML or text that is safe anywhere.
const TRANSFORMING_FUNCTIONS: [&str; 22] = [
    "b64dec",
    "base",
    "base64decode",
    "clean",
    "dir",
    "ext",
    "fromJson",
    "lower",
    "regexFindAll",
    "regexReplaceAll",
    "regexSplit",
    "replace",
    "replaceAll",
    "split",
    "substr",
    "title",
    "toString",
    "toStrings",
    "trim",
    "trimPrefix",
    "trimSuffix",
    "upper",
];

/// Returns whether text contains marker characters.
pub(crate) fn has_markers(text: &str) -> bool {
    text.contains(is_marker)
}

/// Returns whether a character is a marker.
pub(crate) fn is_marker(character: char) -> bool {
    (MARK_TEXT..=MARK_END).contains(&character)
}

fn marked(marker: char, text: &str) -> Value {
    if text.is_empty() { Value::from("") } else { Value::from(format!("{marker}{text}{MARK_END}")) }
}

fn without_markers(text: &str) -> String {
    text.chars().filter(|character| !is_marker(*character)).collect()
}

/// The typed values of the scalars marked with [`MARK_PLAIN`].
#[derive(Default)]
pub(crate) struct Pack {
    typed_values: BTreeMap<String, Value>,
}

impl Pack {
    /// Returns the pack state and the template's root value.
    pub(crate) fn new(variables: &Variables) -> (Self, Value) {
        let mut pack = Self::default();
        let root = pack.map(variables);
        (pack, root)
    }

    fn map(&mut self, variables: &Variables) -> Value {
        let entries = variables.iter().map(|(name, value)| {
            let name = if has_markers(name) { without_markers(name) } else { name.clone() };
            (Arc::from(name), self.value(value))
        });
        Value::Map(Arc::new(entries.collect()))
    }

    fn value(&mut self, variable: &Variable) -> Value {
        match variable {
            Variable::Text(text) => marked(MARK_TEXT, &without_markers(text)),
            Variable::Plain { text, value } => match from_json(value) {
                Value::String(text) => marked(MARK_TEXT, &without_markers(&text)),
                Value::Nil => Value::Nil,
                typed if typed.to_string() == *text => typed,
                typed => {
                    self.typed_values.insert(text.clone(), typed);
                    marked(MARK_PLAIN, text)
                }
            },
            Variable::List(items) => {
                Value::List(items.iter().map(|item| self.value(item)).collect())
            }
            Variable::Map(entries) => self.map(entries),
        }
    }

    /// Returns the number, boolean or string that a possibly marked value stands for.
    fn typed_value(&self, value: &Value) -> Value {
        let Value::String(text) = value else { return value.clone() };
        let plain = text.strip_prefix(MARK_PLAIN).and_then(|text| text.strip_suffix(MARK_END));
        match plain.and_then(|text| self.typed_values.get(text)) {
            Some(typed) => typed.clone(),
            None => unmarked(value),
        }
    }

    /// Runs one of the functions in [`own`]. Returns `None` for any other function.
    pub(crate) fn call(
        &self,
        function: &str,
        arguments: &[Value],
    ) -> Option<Result<Value, ErrorKind>> {
        Some(match (function, arguments) {
            (own::FIELD, [value, names @ ..]) => names.iter().try_fold(value.clone(), field),
            (own::INDEX, [value, keys @ ..]) => {
                keys.iter().try_fold(value.clone(), |value, key| self.item(&value, key))
            }
            (own::TRUTH, [value]) => {
                let typed = self.typed_value(value);
                Ok(if typed.is_truthy() { value.clone() } else { typed })
            }
            (own::PRINTED, [value]) => Ok(match value {
                Value::Nil => Value::from(""),
                Value::List(_) | Value::Map(_) => match encode(&self.data(value), false) {
                    Ok(json) => {
                        let printed = without_markers(&value.to_string());
                        marked(MARK_DATA, &format!("{json}{MARK_ALT}{printed}"))
                    }
                    Err(_) => value.clone(),
                },
                _ => value.clone(),
            }),
            _ => return None,
        })
    }

    fn item(&self, value: &Value, key: &Value) -> Result<Value, ErrorKind> {
        let evaluation = |message: &str| ErrorKind::Evaluation { message: message.to_owned() };
        match (value, self.typed_value(key)) {
            (Value::Map(_), _) => {
                let name = scalar(key).to_string();
                Ok(entry(value, &name).cloned().unwrap_or(Value::Nil))
            }
            (Value::List(items), Value::Int(index)) => usize::try_from(index)
                .ok()
                .and_then(|index| items.get(index).cloned())
                .ok_or_else(|| evaluation("index out of range")),
            (Value::List(_), _) => Err(evaluation("cannot index a list with a non-integer")),
            (Value::Nil, _) => Err(evaluation("index of untyped nil")),
            (other, _) => Err(evaluation(&format!("cannot index {}", other.type_name()))),
        }
    }

    /// Converts an argument for a built-in function of the Go engine.
    pub(crate) fn builtin_argument(&self, function: &str, value: &Value) -> Value {
        match function {
            "print" | "println" if matches!(value, Value::Nil) => Value::from(""),
            "print" | "println" | "call" => value.clone(),
            "html" | "js" | "len" | "slice" => unmarked(value),
            "not" => Value::Bool(self.typed_value(value).is_truthy()),
            _ => self.typed_value(value),
        }
    }

    /// Converts the arguments to the form that `function` expects.
    pub(crate) fn arguments(&self, function: &str, args: &[Value]) -> Vec<Value> {
        let convert_each = |convert: &dyn Fn(usize, &Value) -> Value| {
            args.iter().enumerate().map(|(index, value)| convert(index, value)).collect()
        };
        match function {
            "printf" => self.formatted(args),
            "toJson" | "toPrettyJson" => convert_each(&|_, value| self.data(value)),
            "ternary" => convert_each(&|index, value| match index {
                0 => self.typed_value(value),
                _ => value.clone(),
            }),
            "dict" => convert_each(&|index, value| match index % 2 {
                0 => scalar(value),
                _ => value.clone(),
            }),
            "get" | "hasKey" | "set" | "unset" => convert_each(&|index, value| match index {
                1 => existing_spelling(&args[0], scalar(value)),
                _ => value.clone(),
            }),
            _ if PASS_THROUGH_FUNCTIONS.contains(&function) => args.to_vec(),
            _ if NUMERIC_FUNCTIONS.contains(&function) => {
                convert_each(&|_, value| self.typed_value(value))
            }
            _ if STRING_FUNCTIONS.contains(&function) => convert_each(&|_, value| scalar(value)),
            _ => convert_each(&|_, value| unmarked(value)),
        }
    }

    /// Converts the arguments of `printf`. Strings keep their markers unless they are padded or
    /// quoted.
    fn formatted(&self, args: &[Value]) -> Vec<Value> {
        let Some((format, values)) = args.split_first() else { return Vec::new() };
        let format = unmarked(format);
        let verbs = format.as_str().map(verbs).unwrap_or_default();
        let mut arguments = vec![format];
        arguments.extend(values.iter().enumerate().map(|(index, value)| match verbs.get(index) {
            Some(('s' | 'v', true)) if matches!(value, Value::String(_)) => value.clone(),
            Some(('s' | 'q', _) | ('v', true)) => scalar(value),
            _ => self.typed_value(value),
        }));
        arguments
    }

    /// Converts a value for JSON encoding. Numbers keep their spelling if it is valid JSON.
    fn data(&self, value: &Value) -> Value {
        match value {
            Value::List(items) => Value::List(items.iter().map(|item| self.data(item)).collect()),
            Value::Map(entries) => Value::Map(Arc::new(
                entries.iter().map(|(key, value)| (key.clone(), self.data(value))).collect(),
            )),
            Value::String(text) if text.starts_with(MARK_PLAIN) => {
                let text = without_markers(text);
                match self.typed_values.get(&text) {
                    Some(Value::Bool(flag)) if !is_code(&text) => Value::Bool(*flag),
                    Some(_) if serde_json::from_str::<Json>(&text).is_ok() => value.clone(),
                    _ => Value::from(text),
                }
            }
            _ => unmarked(value),
        }
    }
}

/// Marks the result of a function if it is derived from marked arguments.
pub(crate) fn result(function: &str, args: &[Value], result: Value) -> Value {
    // A newline from the template itself means that the call does layout, as `indent` does.
    let lays_out = |value: &Value| match value {
        Value::String(text) => text.contains('\n') && !has_markers(text),
        _ => false,
    };
    let is_text = TRANSFORMING_FUNCTIONS.contains(&function)
        && args.iter().any(is_marked)
        && !args.iter().any(lays_out);
    if is_text { mark_all(result) } else { result }
}

/// Returns whether a YAML 1.1 boolean is more likely a code, such as the country code `NO`.
fn is_code(text: &str) -> bool {
    text.len() < 3 && !matches!(text, "no" | "No" | "on" | "On")
}

/// Unquotes the numbers that [`Pack::data`] left as marked strings in JSON text.
pub(crate) fn unquote_numbers(json: String) -> String {
    if !json.contains(MARK_PLAIN) {
        return json;
    }
    json.replace(&format!("\"{MARK_PLAIN}"), "").replace(&format!("{MARK_END}\""), "")
}

/// Strips the markers from a string. Other values are unchanged.
fn unmarked(value: &Value) -> Value {
    match value {
        Value::String(text) if has_markers(text) => Value::from(without_markers(text)),
        _ => value.clone(),
    }
}

/// Converts a scalar to an unmarked string. Lists and mappings are unchanged.
fn scalar(value: &Value) -> Value {
    match value {
        Value::Nil => Value::from(""),
        Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Float(_) => {
            Value::from(value.to_string())
        }
        _ => unmarked(value),
    }
}

fn is_marked(value: &Value) -> bool {
    match value {
        Value::String(text) => has_markers(text),
        Value::List(items) => items.iter().any(is_marked),
        _ => false,
    }
}

fn mark_all(value: Value) -> Value {
    match value {
        Value::String(text) if !has_markers(&text) => marked(MARK_TEXT, &text),
        Value::List(items) => Value::List(items.iter().cloned().map(mark_all).collect()),
        Value::Map(entries) => Value::Map(Arc::new(
            entries.iter().map(|(key, value)| (key.clone(), mark_all(value.clone()))).collect(),
        )),
        other => other,
    }
}

/// Evaluates `.name` on a value. Variable names are case-insensitive.
fn field(value: Value, name: &Value) -> Result<Value, ErrorKind> {
    let name = name.as_str().unwrap_or_default();
    match (&value, entry(&value, name)) {
        (_, Some(found)) => Ok(found.clone()),
        (Value::Nil, None) => Ok(Value::Nil),
        (Value::Map(_), None) => Err(ErrorKind::MissingKey { key: name.to_owned() }),
        (other, None) => {
            let message = format!("can't evaluate field {name} in type {}", other.type_name());
            Err(ErrorKind::Evaluation { message })
        }
    }
}

fn entry<'a>(value: &'a Value, name: &str) -> Option<&'a Value> {
    let Value::Map(entries) = value else { return None };
    entries.get(name).or_else(|| {
        let name = name.to_lowercase();
        entries.iter().find(|(key, _)| key.to_lowercase() == name).map(|(_, value)| value)
    })
}

/// Returns the mapping's own spelling of a key that differs only in case.
fn existing_spelling(value: &Value, name: Value) -> Value {
    let (Value::Map(entries), Some(wanted)) = (value, name.as_str()) else { return name };
    if entries.contains_key(wanted) {
        return name;
    }
    let wanted = wanted.to_lowercase();
    let found = entries.keys().find(|key| key.to_lowercase() == wanted).cloned();
    found.map_or(name, Value::String)
}

/// Returns the format verb for each argument, and whether it has no flags: `%s`, but not `%-8s`.
fn verbs(format: &str) -> Vec<(char, bool)> {
    let mut verbs = Vec::new();
    let mut rest = format.chars().peekable();
    while let Some(character) = rest.next() {
        if character != '%' {
            continue;
        }
        let mut has_no_flags = true;
        while let Some(flag) = rest.next_if(|c| !c.is_alphabetic() && *c != '%') {
            has_no_flags = false;
            if flag == '*' {
                verbs.push(('*', false));
            }
        }
        verbs.extend(rest.next().filter(|verb| *verb != '%').map(|verb| (verb, has_no_flags)));
    }
    verbs
}
