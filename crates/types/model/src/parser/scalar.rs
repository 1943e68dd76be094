//! Checks scalars against the shapes of their fields.

use serde_json::{Number, Value};

use super::{
    node::{Content, Node, parse_unsigned},
    walk::Walk,
};
use crate::{mode, shape::Choice, shape::same_word, spelling};

impl Walk<'_> {
    pub(super) fn text(&mut self, node: &Node, path: &str) -> Option<String> {
        let hint = match &node.content {
            Content::Scalar { text, .. } => return Some(text.clone()),
            Content::Map(_) => {
                "`: ` turns a string into a mapping; quote the whole string, or use `|` for multiple lines"
            }
            Content::List(_) => "quote strings that begin with `[` or `- `",
        };
        self.type_mismatch(node, path, "a string", hint);
        None
    }

    pub(super) fn quantity<T: ToString>(
        &mut self,
        node: &Node,
        path: &str,
        what: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Option<Value> {
        let Content::Scalar { text, .. } = &node.content else {
            self.type_mismatch(node, path, what, "");
            return None;
        };
        match parse(text) {
            Ok(value) => Some(Value::String(value.to_string())),
            Err(message) => {
                self.report.error(node.position, path, message, String::new());
                None
            }
        }
    }

    pub(super) fn integer(&mut self, node: &Node, path: &str, min: u64, max: u64) -> Option<Value> {
        let limits = match max {
            u64::MAX => format!("a whole number of at least {min}"),
            max => format!("a whole number from {min} to {max}"),
        };
        if let Content::Scalar { text, .. } = &node.content
            && let Some(number) = parse_unsigned(text.trim())
            && (min..=max).contains(&number)
        {
            return Some(Value::Number(number.into()));
        }
        self.type_mismatch(node, path, &limits, "");
        None
    }

    /// Parses a file mode. A number in structured input is already decimal.
    pub(super) fn mode(&mut self, node: &Node, path: &str) -> Option<Value> {
        let Content::Scalar { text, plain } = &node.content else {
            self.type_mismatch(node, path, "a mode", "write it in octal, for example `0644`");
            return None;
        };
        if self.is_data()
            && *plain
            && let Ok(decimal) = text.parse::<u32>()
            && decimal <= mode::MAX_MODE
        {
            return Some(Value::Number(decimal.into()));
        }
        match mode::parse(text.trim()) {
            Ok(mode) => Some(Value::Number(mode.into())),
            Err(error) => {
                self.report.error(node.position, path, error.to_string(), String::new());
                None
            }
        }
    }

    pub(super) fn number(&mut self, node: &Node, path: &str) -> Option<Value> {
        if let Content::Scalar { text, .. } = &node.content
            && let Some(number) = text.trim().parse::<f64>().ok().and_then(Number::from_f64)
        {
            return Some(Value::Number(number));
        }
        self.type_mismatch(node, path, "a number", "");
        None
    }

    pub(super) fn boolean(&mut self, node: &Node, path: &str) -> Option<Value> {
        if let Content::Scalar { text, .. } = &node.content {
            match text.trim().to_ascii_lowercase().as_str() {
                "true" | "yes" | "on" => return Some(Value::Bool(true)),
                "false" | "no" | "off" => return Some(Value::Bool(false)),
                _ => {}
            }
        }
        self.type_mismatch(node, path, "`true` or `false`", "");
        None
    }

    pub(super) fn choice(&mut self, node: &Node, path: &str, choices: &[Choice]) -> Option<Value> {
        let words = || choices.iter().map(|c| c.word.as_str());
        let allowed = format!("allowed: {}", words().collect::<Vec<_>>().join(", "));
        let Content::Scalar { text, .. } = &node.content else {
            self.type_mismatch(node, path, "a word", &allowed);
            return None;
        };
        let word = words()
            .find(|w| same_word(w, text))
            .or_else(|| words().find(|w| spelling::choice(w).iter().any(|a| same_word(a, text))));
        if let Some(word) = word {
            return Some(Value::String(word.to_owned()));
        }
        self.type_mismatch(node, path, "one of the allowed values", &allowed);
        None
    }
}

/// Returns a number in a patch that was meant as an octal file mode, such as 644. JSON has only decimal
/// numbers. The patched definition cannot be checked instead, because a stored mode may look the same.
pub fn ambiguous_mode(patch: &Value) -> Option<u32> {
    let in_field = |(name, value): (&String, &Value)| match value.as_u64() {
        Some(number) if name == "permissions" || name == "mode" => {
            u32::try_from(number).ok().filter(|it| mode::intended_octal(*it).is_some())
        }
        _ => ambiguous_mode(value),
    };

    match patch {
        Value::Array(items) => items.iter().find_map(ambiguous_mode),
        Value::Object(fields) => fields.iter().find_map(in_field),
        _ => None,
    }
}
