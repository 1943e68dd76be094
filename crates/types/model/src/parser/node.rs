//! The untyped YAML tree: scalars, lists and mappings, each with its position.

use serde_json::{Map, Number, Value};

use super::anomaly::Anomaly;
use crate::issue::Severity;

/// Line and column, both counted from 1; 0 when unknown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Position {
    /// Line.
    pub line: usize,
    /// Column.
    pub column: usize,
}

/// A value and its position.
#[derive(Debug, Clone)]
pub struct Node {
    /// Start position.
    pub position: Position,
    /// The value.
    pub content: Content,
    /// A likely unintended YAML feature or character in the value.
    pub(crate) anomaly: Option<Anomaly>,
}

/// A value.
#[derive(Debug, Clone)]
pub enum Content {
    /// A scalar as written. Plain scalars may denote a number, a boolean or null.
    Scalar {
        /// The text.
        text: String,
        /// Whether the scalar is unquoted.
        plain: bool,
    },
    /// A list.
    List(Vec<Node>),
    /// A mapping with unique keys, in source order.
    Map(Vec<Entry>),
}

/// An entry of a mapping.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Key as written.
    pub key: String,
    /// Start position of the key.
    pub position: Position,
    /// Value.
    pub value: Node,
    /// Whether the value defines a YAML anchor, at any depth.
    pub has_anchor: bool,
}

impl Node {
    /// Creates a node without oddities.
    pub fn new(position: Position, content: Content) -> Self {
        Self { position, content, anomaly: None }
    }

    /// Creates a quoted string node.
    pub fn text(position: Position, text: impl Into<String>) -> Self {
        Self::new(position, Content::Scalar { text: text.into(), plain: false })
    }

    /// Returns the node's non-standard YAML tag as written, such as `!reset`.
    pub fn tag(&self) -> Option<&str> {
        match &self.anomaly {
            Some(Anomaly::Tag { name, .. }) => Some(name),
            _ => None,
        }
    }

    /// Returns the severity, message and hint for the node's oddity. Tags and null keywords are not
    /// reported.
    pub fn anomaly_issue(&self) -> Option<(Severity, String, String)> {
        match &self.anomaly {
            Some(Anomaly::Tag { .. } | Anomaly::Null) | None => None,
            Some(anomaly) => Some(anomaly.describe(false)),
        }
    }

    /// Returns whether the value is null: empty, `~` or `null`.
    pub fn is_null(&self) -> bool {
        match &self.content {
            Content::Scalar { text, plain } => {
                *plain && matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL")
            }
            _ => false,
        }
    }

    /// Returns the nesting depth; 1 for a scalar.
    pub(crate) fn height(&self) -> usize {
        match &self.content {
            Content::Scalar { .. } => 1,
            Content::List(items) => 1 + items.iter().map(Node::height).max().unwrap_or(0),
            Content::Map(entries) => {
                1 + entries.iter().map(|e| e.value.height()).max().unwrap_or(0)
            }
        }
    }

    /// Returns the approximate memory use in bytes.
    pub fn weight(&self) -> usize {
        32 + match &self.content {
            Content::Scalar { text, .. } => text.len(),
            Content::List(items) => items.iter().map(Node::weight).sum(),
            Content::Map(entries) => entries.iter().map(|e| e.key.len() + e.value.weight()).sum(),
        }
    }

    /// Converts JSON to a node without positions.
    pub(crate) fn from_json(value: &Value) -> Self {
        let scalar = |text: String, plain| Content::Scalar { text, plain };
        let content = match value {
            Value::Null => scalar("null".to_owned(), true),
            Value::Bool(value) => scalar(value.to_string(), true),
            Value::Number(number) => scalar(number.to_string(), true),
            Value::String(text) => scalar(text.clone(), false),
            Value::Array(items) => Content::List(items.iter().map(Self::from_json).collect()),
            Value::Object(map) => Content::Map(
                map.iter()
                    .map(|(key, value)| Entry {
                        key: key.clone(),
                        position: Position::default(),
                        value: Self::from_json(value),
                        has_anchor: false,
                    })
                    .collect(),
            ),
        };
        Self::new(Position::default(), content)
    }

    /// Converts to JSON, resolving numbers and booleans as in YAML 1.2. Scalars that would lose
    /// digits as numbers (`1.10`, `01234`, `1234e5`) stay strings, as do `yes`, `no`, `on` and
    /// `off`.
    pub fn to_json(&self) -> Value {
        match &self.content {
            Content::Scalar { .. } if self.is_null() => Value::Null,
            Content::Scalar { text, plain: false } => Value::String(text.clone()),
            Content::Scalar { text, plain: true } => plain(text),
            Content::List(items) => items.iter().map(Self::to_json).collect(),
            Content::Map(entries) => Value::Object(
                entries.iter().map(|e| (e.key.clone(), e.value.to_json())).collect::<Map<_, _>>(),
            ),
        }
    }
}

fn plain(text: &str) -> Value {
    if let Some(value) = boolean(text) {
        return Value::Bool(value);
    }
    let as_written = || Value::String(text.to_owned());
    let digits = text.trim_start_matches(['-', '+']);
    let zero_in_front = digits.strip_prefix('0').is_some_and(|rest| {
        rest.starts_with(|c: char| c.is_ascii_digit()) // 0x1f and 0o17 are unambiguous
    });
    if zero_in_front {
        return as_written();
    }
    if let Some(number) = parse_unsigned(text) {
        return Value::Number(number.into());
    }
    let negative = text.strip_prefix('-').and_then(parse_unsigned);
    if let Some(Ok(number)) = negative.map(|number| i64::try_from(-i128::from(number))) {
        return Value::Number(number.into());
    }
    let looks_like_float = digits.starts_with(|c: char| c.is_ascii_digit() || c == '.')
        && digits.contains(|c: char| c.is_ascii_digit())
        && text.chars().all(|c| c.is_ascii_digit() || matches!(c, '.' | 'e' | 'E' | '+' | '-'))
        && text.contains(['.', 'e', 'E']);
    if looks_like_float
        && let Some(number) = text.parse().ok().and_then(Number::from_f64)
        && (number.to_string() == text || !loses_digits(digits))
    {
        return Value::Number(number);
    }
    as_written()
}

/// Returns whether converting to a float would lose information, as for a version with trailing
/// zeros (`1.10`) or an identifier that contains an `e` (`1234e5`).
fn loses_digits(digits: &str) -> bool {
    let (mantissa, exponent) = digits.split_once(['e', 'E']).unwrap_or((digits, ""));
    match mantissa.split_once('.') {
        Some((_, fraction)) => fraction.len() > 1 && fraction.ends_with('0'),
        None => !exponent.starts_with(['+', '-']),
    }
}

/// Parses a YAML 1.2 boolean.
fn boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" => Some(true),
        "false" | "False" | "FALSE" => Some(false),
        _ => None,
    }
}

/// Parses an unsigned integer: decimal (even with leading zeros), `0x1f` or `0o17`.
pub(crate) fn parse_unsigned(text: &str) -> Option<u64> {
    let (digits, radix) = if let Some(rest) = text.strip_prefix("0x") {
        (rest, 16)
    } else if let Some(rest) = text.strip_prefix("0o") {
        (rest, 8)
    } else {
        (text, 10)
    };
    // `from_str_radix` would accept a sign after the radix prefix.
    if digits.starts_with(['+', '-']) {
        return None;
    }
    u64::from_str_radix(digits, radix).ok()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn untyped_data_keeps_what_a_number_would_lose() {
        for (text, value) in [
            ("10", json!(10)),
            ("-5", json!(-5)),
            ("1.5", json!(1.5)),
            ("1.0", json!(1.0)),
            (".5", json!(0.5)),
            ("1.5e-3", json!(0.0015)),
            ("1e+3", json!(1000.0)),
            ("0x1F", json!(31)),
            ("0o17", json!(15)),
            ("true", json!(true)),
            ("1.10", json!("1.10")),
            ("1.00", json!("1.00")),
            ("01234", json!("01234")),
            ("08123", json!("08123")),
            ("-007", json!("-007")),
            ("00.5", json!("00.5")),
            ("1234e5", json!("1234e5")),
            ("+4930123", json!("+4930123")),
            ("1.2.3", json!("1.2.3")),
            ("12:30", json!("12:30")),
            ("99999999999999999999", json!("99999999999999999999")),
            ("NO", json!("NO")),
            ("2024-01-02", json!("2024-01-02")),
        ] {
            assert_eq!(plain(text), value, "{text}");
        }
    }
}
