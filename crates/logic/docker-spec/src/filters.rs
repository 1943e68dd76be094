//! The `filters` parameter of list requests.

use std::collections::BTreeMap;

use serde_json::Value;
use smr_model::pattern::{Pattern, PatternBudget, PatternError};

use crate::InvalidRequest;

/// The maximum number of values in one request. Each may be a regular expression that is matched
/// against every container.
const MAX_VALUES: usize = 1000;

/// The values of each filter key. An item must match at least one value of every key.
#[derive(Debug, Clone, Default)]
pub struct Filters {
    values: BTreeMap<String, Vec<String>>,
    /// The values of `name` and `id` that are valid regular expressions and not plain text.
    patterns: BTreeMap<String, Pattern>,
}

impl PartialEq for Filters {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl Eq for Filters {}

fn is_plain(value: &str) -> bool {
    value.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '-'))
}

impl Filters {
    /// Parses `{"name":{"web":true}}` from the `docker` command, or `{"name":["web"]}` from
    /// libraries.
    pub fn parse(text: &str, allowed: &[&str]) -> Result<Self, InvalidRequest> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let invalid = || InvalidRequest("invalid filter".to_owned());
        let keys = match smr_model::parse_request_json(text.as_bytes()) {
            Ok(Value::Object(keys)) => keys,
            Ok(Value::Null) => return Ok(Self::default()),
            _ => return Err(invalid()),
        };
        let mut filters: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (key, values) in keys {
            if !allowed.contains(&key.as_str()) {
                return Err(InvalidRequest(format!("invalid filter '{key}'")));
            }
            let values: Option<Vec<String>> = match values {
                Value::Object(set) => Some(set.into_iter().map(|(value, _)| value).collect()),
                Value::Array(list) => {
                    list.iter().map(|it| it.as_str().map(str::to_owned)).collect()
                }
                _ => None,
            };
            filters.insert(key, values.ok_or_else(invalid)?);
        }
        if filters.values().map(Vec::len).sum::<usize>() > MAX_VALUES {
            return Err(InvalidRequest(format!("more than {MAX_VALUES} filter values")));
        }
        let (mut budget, mut patterns) = (PatternBudget::default(), BTreeMap::new());
        for key in ["name", "id"] {
            for value in filters.get(key).into_iter().flatten().filter(|it| !is_plain(it)) {
                match budget.regex(value) {
                    Ok(pattern) => drop(patterns.insert(value.clone(), pattern)),
                    // As in Docker, an invalid regular expression matches nothing.
                    Err(PatternError::Syntax { .. }) => {}
                    Err(error) => {
                        return Err(InvalidRequest(format!("invalid filter '{key}': {error}")));
                    }
                }
            }
        }
        Ok(Self { values: filters, patterns })
    }

    /// Returns whether a value of `name` or `id`, as a regular expression, occurs in `text`.
    pub(crate) fn is_match(&self, value: &str, text: &str) -> bool {
        match self.patterns.get(value) {
            Some(pattern) => pattern.is_match(text),
            None => is_plain(value) && text.contains(value),
        }
    }

    /// Returns whether the key is absent, or one of its values occurs in `text` literally or as a
    /// regular expression.
    pub(crate) fn matches_text(&self, key: &str, text: &str) -> bool {
        self.matches(key, |value| text.contains(value) || self.is_match(value, text))
    }

    /// Returns the values of a key.
    pub fn values(&self, key: &str) -> &[String] {
        self.values.get(key).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the key is absent or one of its values passes `test`.
    pub fn matches(&self, key: &str, test: impl Fn(&str) -> bool) -> bool {
        let values = self.values(key);
        values.is_empty() || values.iter().any(|value| test(value))
    }

    /// Returns whether the labels match every `label` filter (`key` or `key=value`) and are not
    /// excluded. A prune request excludes an item that matches all of its `label!` filters.
    pub fn matches_labels(&self, labels: &BTreeMap<String, String>) -> bool {
        let has = |filter: &String| match filter.split_once('=') {
            Some((key, value)) => labels.get(key).is_some_and(|found| found == value),
            None => labels.contains_key(filter),
        };
        let excluded = self.values("label!");
        self.values("label").iter().all(has) && (excluded.is_empty() || !excluded.iter().all(has))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_patterns_with_one_budget() {
        let parse = |names: Vec<String>| {
            Filters::parse(&serde_json::json!({ "name": names }).to_string(), &["name"])
        };
        let filters =
            parse(vec!["^web-[0-9]+$".to_owned(), "db".to_owned(), "(".to_owned()]).unwrap();
        let matches = ["web-1", "my-db-1", "web-x"].map(|it| filters.matches_text("name", it));
        assert_eq!(matches, [true, true, false]);
        let error = parse((0..100).map(|it| format!(r"\w{{5}}{it}")).collect()).unwrap_err();
        assert!(error.0.contains("too complex in total"), "{}", error.0);
    }

    #[test]
    fn both_forms_are_read_and_unknown_keys_are_named() {
        let set = Filters::parse(r#"{"label":{"a=1":true,"b":true}}"#, &["label"]).unwrap();
        assert_eq!(Filters::parse(r#"{"label":["a=1","b"]}"#, &["label"]).unwrap(), set);
        let mut labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        assert!(!set.matches_labels(&labels));
        labels.insert("b".to_owned(), String::new());
        assert!(set.matches_labels(&labels));
        let unknown = Filters::parse(r#"{"bogus":["x"]}"#, &["label"]).unwrap_err();
        assert_eq!(unknown.0, "invalid filter 'bogus'");
    }
}
