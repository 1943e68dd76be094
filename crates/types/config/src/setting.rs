//! The values of all keys, with their origins.

use std::{collections::BTreeMap, net::SocketAddr, path::Path, time::Duration};

use toml::de::DeValue;

use crate::{
    Host, Problem, check,
    field::{Default, FIELDS, Field},
    value::Value,
};

/// The origin of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    Default,
    File {
        name: String,
        line: usize,
        column: usize,
    },
    /// A flag or an environment variable.
    Override(String),
}

impl Origin {
    /// Creates a problem located at this origin.
    pub(crate) fn problem(&self, key: String, message: String) -> Problem {
        let (origin, position) = match self {
            Self::Default => ("defaults".to_owned(), None),
            Self::File { name, line, column } => (name.clone(), Some((*line, *column))),
            Self::Override(name) => (name.clone(), None),
        };
        Problem { origin, position, key: Some(key), message }
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Setting {
    pub(crate) value: Value,
    pub(crate) origin: Origin,
}

/// One setting per key; keys without default may be absent.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Settings(BTreeMap<&'static str, Setting>);

const EXPECT_DEFAULT: &str = "a test checks that the key has a default of this type";

impl Settings {
    pub(crate) fn defaults(host: &Host) -> Self {
        let with_default = FIELDS.iter().filter_map(|field| {
            let value = default_of(field, host)?;
            Some((field.key, Setting { value, origin: Origin::Default }))
        });
        Self(with_default.collect())
    }

    pub(crate) fn set(&mut self, field: &'static Field, value: Value, origin: Origin) {
        self.0.insert(field.key, Setting { value, origin });
    }

    pub(crate) fn get(&self, key: &str) -> Option<&Setting> {
        self.0.get(key)
    }

    pub(crate) fn text(&self, key: &str) -> &str {
        self.optional_text(key).expect(EXPECT_DEFAULT)
    }

    pub(crate) fn optional_text(&self, key: &str) -> Option<&str> {
        match &self.get(key)?.value {
            Value::Text(text) => Some(text),
            _ => None,
        }
    }

    pub(crate) fn texts(&self, key: &str) -> &[String] {
        match self.get(key) {
            Some(Setting { value: Value::Texts(texts), .. }) => texts,
            _ => &[],
        }
    }

    pub(crate) fn addresses(&self, key: &str) -> &[SocketAddr] {
        match self.get(key) {
            Some(Setting { value: Value::Addresses(addresses), .. }) => addresses,
            _ => &[],
        }
    }

    pub(crate) fn net(&self, key: &str) -> ipnet::Ipv4Net {
        self.text(key).parse().expect(EXPECT_DEFAULT)
    }

    pub(crate) fn map(&self, key: &str) -> &BTreeMap<String, String> {
        match &self.get(key).expect(EXPECT_DEFAULT).value {
            Value::Map(map) => Some(map),
            _ => None,
        }
        .expect(EXPECT_DEFAULT)
    }

    pub(crate) fn bool(&self, key: &str) -> bool {
        matches!(self.get(key), Some(Setting { value: Value::Bool(true), .. }))
    }

    pub(crate) fn integer(&self, key: &str) -> Option<i64> {
        match self.get(key)?.value {
            Value::Integer(value) => Some(value),
            _ => None,
        }
    }

    pub(crate) fn number(&self, key: &str) -> f64 {
        match self.get(key).expect(EXPECT_DEFAULT).value {
            Value::Number(value) => Some(value),
            _ => None,
        }
        .expect(EXPECT_DEFAULT)
    }

    pub(crate) fn size(&self, key: &str) -> u64 {
        match self.get(key).expect(EXPECT_DEFAULT).value {
            Value::Size(value) => Some(value),
            _ => None,
        }
        .expect(EXPECT_DEFAULT)
    }

    pub(crate) fn duration(&self, key: &str) -> Duration {
        match self.get(key).expect(EXPECT_DEFAULT).value {
            Value::Duration(value) => Some(value),
            _ => None,
        }
        .expect(EXPECT_DEFAULT)
    }

    /// Returns the duration, or `None` if the value is `off`.
    pub(crate) fn age(&self, key: &str) -> Option<Duration> {
        match self.get(key).expect(EXPECT_DEFAULT).value {
            Value::Duration(value) => Some(value),
            _ => None,
        }
    }

    /// Returns whether the key was set explicitly.
    pub(crate) fn is_explicit(&self, key: &str) -> bool {
        self.get(key).is_some_and(|setting| setting.origin != Origin::Default)
    }
}

fn default_of(field: &Field, host: &Host) -> Option<Value> {
    match field.default {
        Default::Unset => None,
        Default::Hostname => Some(Value::Text(label_of(&host.hostname))),
        Default::ContextsDir => {
            // A relative home would make the context depend on where the node was started.
            let home = if host.home.is_absolute() { &host.home } else { Path::new("/root") };
            Some(Value::Text(home.join(".smrctl/contexts").display().to_string()))
        }
        Default::Literal(text) => {
            let value =
                DeValue::parse(text).expect("a test checks that every default is valid TOML");
            let checked = check::value(field.kind, value.get_ref(), text, field.example);
            Some(checked.expect("a test checks that every default passes validation"))
        }
    }
}

/// Converts the first label of a host name to a DNS label. Falls back to `node` if nothing is
/// usable.
fn label_of(hostname: &str) -> String {
    let first = hostname.split('.').next().unwrap_or_default().to_ascii_lowercase();
    let label: String =
        first.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).take(63).collect();
    match label.trim_matches('-') {
        "" => "node".to_owned(),
        label => label.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_host_name_gives_a_label() {
        assert_eq!(label_of("Web1.example.com"), "web1");
        assert_eq!(label_of("my_box"), "my-box");
        assert_eq!(label_of("..."), "node");
        assert_eq!(label_of(&"a".repeat(80)).len(), 63);
    }
}
