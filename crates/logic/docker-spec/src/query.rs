//! Query strings, read as Docker reads them.

use std::fmt;

use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::{Filters, InvalidRequest};

/// The parameters of a request, in order. Displays as an encoded query string.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Query(Vec<(String, String)>);

impl Query {
    /// Parses a query string without its `?`.
    pub fn parse(text: &str) -> Self {
        let decode = |text: &str| {
            percent_decode_str(&text.replace('+', " ")).decode_utf8_lossy().into_owned()
        };
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            (decode(name), decode(value))
        });
        Self(pairs.collect())
    }

    /// Returns the first value of a parameter, or an empty string.
    pub fn text(&self, name: &str) -> &str {
        self.0.iter().find(|(key, _)| key == name).map_or("", |(_, value)| value)
    }

    /// Returns all values of a parameter.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.0.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns whether a parameter is present and not one of Docker's words for false.
    pub fn flag(&self, name: &str) -> bool {
        let value = self.text(name).trim();
        !["", "0", "no", "false", "none"].iter().any(|word| value.eq_ignore_ascii_case(word))
    }

    /// Parses the parameter `filters`, which may use the keys in `allowed`.
    pub fn filters(&self, allowed: &[&str]) -> Result<Filters, InvalidRequest> {
        Filters::parse(self.text("filters"), allowed)
    }

    /// Replaces all values of a parameter.
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.0.retain(|(key, _)| key != name);
        self.push(name, value);
        self
    }

    /// Adds a value of a parameter.
    pub fn push(&mut self, name: &str, value: impl Into<String>) {
        self.0.push((name.to_owned(), value.into()));
    }
}

impl fmt::Display for Query {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let encode = |text| utf8_percent_encode(text, NON_ALPHANUMERIC);
        for (index, (name, value)) in self.0.iter().enumerate() {
            write!(f, "{}{}={}", if index == 0 { "" } else { "&" }, encode(name), encode(value))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_query_survives_encoding() {
        let query = Query::parse("path=%2Fa+b%26c&all=True&size=0&t=a&t=b");
        assert_eq!(query.text("path"), "/a b&c");
        assert!(query.flag("all") && !query.flag("size") && !query.flag("absent"));
        assert_eq!(query.all("t").collect::<Vec<_>>(), ["a", "b"]);
        assert_eq!(Query::parse(&query.to_string()), query);
    }
}
