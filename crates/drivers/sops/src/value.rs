//! SOPS values: how they are hashed into the MAC and how they are formatted.

use base64::{Engine, engine::general_purpose::STANDARD};
use sha2::{Digest, Sha512};
use zeroize::Zeroizing;

/// A plaintext value.
pub(crate) enum Value {
    /// A string or arbitrary bytes.
    Text(Zeroizing<Vec<u8>>),
    /// An integer.
    Integer(i64),
    /// A floating-point number.
    Float(f64),
    /// A boolean.
    Bool(bool),
}

impl Value {
    /// Interprets a plain scalar as SOPS does. Returns `None` for null.
    pub(crate) fn from_plain(text: &str) -> Option<Self> {
        Some(match text {
            "" | "~" | "null" | "Null" | "NULL" => return None,
            "true" | "True" | "TRUE" => Self::Bool(true),
            "false" | "False" | "FALSE" => Self::Bool(false),
            ".nan" | ".NaN" | ".NAN" => Self::Float(f64::NAN),
            ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Self::Float(f64::INFINITY),
            "-.inf" | "-.Inf" | "-.INF" => Self::Float(f64::NEG_INFINITY),
            _ => number(text).unwrap_or_else(|| Self::from_text(text)),
        })
    }

    /// Creates a string value.
    pub(crate) fn from_text(text: &str) -> Self {
        Self::Text(text.as_bytes().to_vec().into())
    }

    /// Adds the value to the digest of the file.
    pub(crate) fn hash_into(&self, digest: &mut Sha512) {
        match self {
            Self::Text(bytes) => digest.update(bytes),
            Self::Integer(number) => digest.update(number.to_string()),
            Self::Float(f64::INFINITY) => digest.update("+Inf"),
            Self::Float(f64::NEG_INFINITY) => digest.update("-Inf"),
            Self::Float(number) => digest.update(number.to_string()),
            Self::Bool(true) => digest.update("True"),
            Self::Bool(false) => digest.update("False"),
        }
    }

    /// Returns the value if it is a UTF-8 string.
    pub(crate) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Formats the value without quotes. Non-UTF-8 bytes are encoded as base64.
    pub(crate) fn plain(&self) -> Zeroizing<String> {
        match self {
            Self::Text(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => Zeroizing::new(text.to_owned()),
                Err(_) => Zeroizing::new(STANDARD.encode(bytes)),
            },
            other => other.to_yaml(),
        }
    }

    /// Formats the value as single-line YAML. Except for non-UTF-8 bytes, this is also valid JSON.
    pub(crate) fn to_yaml(&self) -> Zeroizing<String> {
        match self {
            Self::Text(bytes) => match std::str::from_utf8(bytes) {
                Ok(text) => quoted(text),
                Err(_) => {
                    let encoded = Zeroizing::new(STANDARD.encode(bytes));
                    Zeroizing::new(["!!binary \"", encoded.as_str(), "\""].concat())
                }
            },
            Self::Integer(number) => number.to_string().into(),
            Self::Float(number) if number.is_nan() => ".nan".to_owned().into(),
            Self::Float(f64::INFINITY) => ".inf".to_owned().into(),
            Self::Float(f64::NEG_INFINITY) => "-.inf".to_owned().into(),
            Self::Float(number) => number.to_string().into(),
            Self::Bool(truth) => truth.to_string().into(),
        }
    }
}

/// Parses a number in any YAML 1.1 or 1.2 notation.
fn number(text: &str) -> Option<Value> {
    if !text.starts_with(|c: char| c.is_ascii_digit() || matches!(c, '+' | '-' | '.')) {
        return None;
    }
    let text = text.replace('_', "");
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.strip_prefix('+').unwrap_or(&text)),
    };
    let (radix, digits) = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &digits[2..]),
        [b'0', b'o' | b'O', ..] => (8, &digits[2..]),
        [b'0', b'b' | b'B', ..] => (2, &digits[2..]),
        [b'0', _, ..] => (8, &digits[1..]),
        _ => (10, digits),
    };
    if let Ok(number) = i64::from_str_radix(&format!("{sign}{digits}"), radix) {
        return Some(Value::Integer(number));
    }
    let is_float = text.bytes().all(|b| b.is_ascii_digit() || b".eE+-".contains(&b));
    let number = text.parse::<f64>().ok().filter(|number| is_float && number.is_finite())?;
    Some(Value::Float(number))
}

/// Quotes text so that YAML and JSON read it identically.
fn quoted(text: &str) -> Zeroizing<String> {
    let is_special = |c: char| {
        c.is_control()
            || matches!(
                c,
                '"' | '\\' | '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
            )
    };
    // Allocate the maximum size up front: reallocating would leave plaintext copies in memory.
    let specials = text.chars().filter(|c| is_special(*c)).count();
    let mut quoted = Zeroizing::new(String::with_capacity(text.len() + 5 * specials + 2));
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\r' => quoted.push_str("\\r"),
            '\t' => quoted.push_str("\\t"),
            c if is_special(c) => quoted.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}
