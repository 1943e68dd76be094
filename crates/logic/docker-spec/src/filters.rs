//! The `filters` parameter of list requests.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::InvalidRequest;

/// The maximum number of values in one request. Each may be a regular expression that is matched
/// against every container.
const MAX_VALUES: usize = 1000;

/// The values of each filter key. An item must match at least one value of every key.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Filters(BTreeMap<String, Vec<String>>);

impl Filters {
    /// Parses `{"name":{"web":true}}` from the `docker` command, or `{"name":["web"]}` from
    /// libraries.
    pub fn parse(text: &str, allowed: &[&str]) -> Result<Self, InvalidRequest> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let invalid = || InvalidRequest("invalid filter".to_owned());
        let keys = match serde_json::from_str(text) {
            Ok(Value::Object(keys)) => keys,
            Ok(Value::Null) => return Ok(Self::default()),
            _ => return Err(invalid()),
        };
        let mut filters = BTreeMap::new();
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
        Ok(Self(filters))
    }

    /// Returns the values of a key.
    pub fn values(&self, key: &str) -> &[String] {
        self.0.get(key).map_or(&[], Vec::as_slice)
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
