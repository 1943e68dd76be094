//! Validated values and their TOML formatting.

use std::{collections::BTreeMap, fmt, net::SocketAddr, time::Duration};

use crate::units::{format_duration, format_size};

/// A value that passed its field's checks.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Value {
    Text(String),
    Texts(Vec<String>),
    Bool(bool),
    Integer(i64),
    Number(f64),
    Duration(Duration),
    Size(u64),
    Addresses(Vec<SocketAddr>),
    Map(BTreeMap<String, String>),
    Tables(Tables),
}

impl Value {
    /// Formats the value as single-line TOML.
    pub(crate) fn to_toml(&self) -> String {
        let list = |items: Vec<String>| format!("[{}]", items.join(", "));
        match self {
            Self::Text(text) => quote(text),
            Self::Texts(texts) => list(texts.iter().map(|text| quote(text)).collect()),
            Self::Bool(value) => value.to_string(),
            Self::Integer(value) => value.to_string(),
            Self::Number(value) => format!("{value:?}"),
            Self::Duration(value) => quote(&format_duration(*value)),
            Self::Size(value) => quote(&format_size(*value)),
            Self::Addresses(values) => list(values.iter().map(|a| quote(&a.to_string())).collect()),
            Self::Tables(tables) => tables.to_toml(),
            Self::Map(map) if map.is_empty() => "{}".to_owned(),
            Self::Map(map) => inline_table(map),
        }
    }
}

/// Formats a string map as an inline table.
pub(crate) fn inline_table(map: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> =
        map.iter().map(|(k, v)| format!("{} = {}", bare_key(k), quote(v))).collect();
    format!("{{ {} }}", pairs.join(", "))
}

/// Quotes text as a TOML string.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    quoted.push('"');
    for c in text.chars() {
        match c {
            '"' => quoted.push_str("\\\""),
            '\\' => quoted.push_str("\\\\"),
            '\n' => quoted.push_str("\\n"),
            '\t' => quoted.push_str("\\t"),
            c if c.is_control() => quoted.push_str(&format!("\\u{:04X}", c as u32)),
            c => quoted.push(c),
        }
    }
    quoted.push('"');
    quoted
}

/// Formats a key, quoting it if TOML requires that.
pub(crate) fn bare_key(key: &str) -> String {
    let is_bare =
        !key.is_empty() && key.chars().all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    if is_bare { key.to_owned() } else { quote(key) }
}

/// Validated receiver tables by name, with their values as written.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct Tables(pub(crate) BTreeMap<String, BTreeMap<String, String>>);

impl fmt::Debug for Tables {
    /// Prints only the names, because URLs may contain tokens.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl Tables {
    pub(crate) fn to_toml(&self) -> String {
        if self.0.is_empty() {
            return "{}".to_owned();
        }
        let tables = self.0.iter().map(|(name, table)| {
            let table = inline_table(table);
            format!("{} = {table}", bare_key(name))
        });
        format!("{{ {} }}", tables.collect::<Vec<_>>().join(", "))
    }
}
