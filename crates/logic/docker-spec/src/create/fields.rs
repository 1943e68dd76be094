//! Reads a JSON object as Docker does: keys are case-insensitive, and `null` is the zero value.

use std::collections::BTreeMap;

use serde_json::Value;

use super::{Result, invalid};
use crate::request::{MAX_WARNINGS, no_effect};

/// The fields of an object that have not been read yet.
pub(super) struct Fields<'a> {
    /// The object's path with a trailing dot, for use in messages.
    prefix: String,
    fields: Vec<(&'a str, &'a Value)>,
}

/// Returns whether a value is what clients send for an option that the user did not give.
pub(super) fn is_unset(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::Bool(true) => false,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.iter().all(is_unset),
        Value::Object(fields) => fields.is_empty(),
    }
}

impl<'a> Fields<'a> {
    pub(super) fn new(path: &str, value: &'a Value) -> Result<Self> {
        if !value.is_object() && !value.is_null() {
            let what = if path.is_empty() { "the request" } else { path };
            return invalid(format!("invalid JSON: {what} must be an object"));
        }
        let fields = value.as_object().into_iter().flatten();
        Ok(Self {
            prefix: if path.is_empty() { String::new() } else { format!("{path}.") },
            fields: fields.map(|(key, value)| (key.as_str(), value)).collect(),
        })
    }

    /// Removes a field and returns its raw value, or `null` if it is absent.
    pub(super) fn value(&mut self, key: &str) -> &'a Value {
        let position = self.fields.iter().position(|(name, _)| name.eq_ignore_ascii_case(key));
        position.map_or(&Value::Null, |position| self.fields.remove(position).1)
    }

    fn wrong_type<T>(&self, key: &str, expected: &str) -> Result<T> {
        invalid(format!("invalid JSON: {}{key} must be {expected}", self.prefix))
    }

    pub(super) fn text(&mut self, key: &str) -> Result<String> {
        match self.value(key) {
            Value::Null => Ok(String::new()),
            Value::String(text) => Ok(text.clone()),
            _ => self.wrong_type(key, "a string"),
        }
    }

    pub(super) fn flag(&mut self, key: &str) -> Result<bool> {
        match self.value(key) {
            Value::Null => Ok(false),
            Value::Bool(flag) => Ok(*flag),
            _ => self.wrong_type(key, "true or false"),
        }
    }

    pub(super) fn optional_number(&mut self, key: &str) -> Result<Option<i64>> {
        match self.value(key) {
            Value::Null => Ok(None),
            Value::Number(number) if number.is_i64() => Ok(number.as_i64()),
            _ => self.wrong_type(key, "an integer"),
        }
    }

    pub(super) fn number(&mut self, key: &str) -> Result<i64> {
        Ok(self.optional_number(key)?.unwrap_or(0))
    }

    /// Takes a non-negative integer. Zero means unset and is returned as `None`.
    pub(super) fn amount(&mut self, key: &str) -> Result<Option<u64>> {
        match u64::try_from(self.number(key)?) {
            Ok(amount) => Ok(Some(amount).filter(|amount| *amount > 0)),
            Err(_) => invalid(format!("{}{key} cannot be negative", self.prefix)),
        }
    }

    /// Takes a list of strings; a single string counts as a list. Returns `None` for `null`.
    pub(super) fn optional_list(&mut self, key: &str) -> Result<Option<Vec<String>>> {
        let items = match self.value(key) {
            Value::Null => return Ok(None),
            Value::Array(items) => items.as_slice(),
            single => std::slice::from_ref(single),
        };
        match items.iter().map(|item| item.as_str().map(str::to_owned)).collect() {
            None => self.wrong_type(key, "a list of strings"),
            list => Ok(list),
        }
    }

    pub(super) fn list(&mut self, key: &str) -> Result<Vec<String>> {
        Ok(self.optional_list(key)?.unwrap_or_default())
    }

    pub(super) fn object(&mut self, key: &str) -> Result<Self> {
        let value = self.value(key);
        Self::new(&format!("{}{key}", self.prefix), value)
    }

    /// Takes the entries of an object that is used as a map.
    pub(super) fn entries(&mut self, key: &str) -> Result<Vec<(&'a str, &'a Value)>> {
        // PHP and Lua encode an empty object as an empty list.
        match self.value(key) {
            value if is_unset(value) => Ok(Vec::new()),
            value => Ok(Self::new(&format!("{}{key}", self.prefix), value)?.fields),
        }
    }

    pub(super) fn map(&mut self, key: &str) -> Result<BTreeMap<String, String>> {
        let mut map = BTreeMap::new();
        for (name, value) in self.entries(key)? {
            let Some(text) = value.as_str().or(value.is_null().then_some("")) else {
                return self.wrong_type(key, "an object of strings");
            };
            map.insert(name.to_owned(), text.to_owned());
        }
        Ok(map)
    }

    /// Takes a list of objects.
    pub(super) fn objects(&mut self, key: &str) -> Result<Vec<Self>> {
        let value = self.value(key);
        Self::list_of(&format!("{}{key}", self.prefix), value)
    }

    pub(super) fn list_of(path: &str, value: &'a Value) -> Result<Vec<Self>> {
        if !value.is_array() && !value.is_null() {
            return invalid(format!("invalid JSON: {path} must be a list"));
        }
        value.as_array().into_iter().flatten().map(|item| Self::new(path, item)).collect()
    }

    /// Returns a warning for each field that is set but was not read.
    pub(super) fn unused(&self) -> impl Iterator<Item = String> {
        let set = self.fields.iter().filter(|(_, value)| !is_unset(value)).take(MAX_WARNINGS);
        set.map(|(key, _)| no_effect(&self.prefix, key))
    }
}
