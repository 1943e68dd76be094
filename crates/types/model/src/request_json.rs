//! Parsing of the JSON in requests.
//!
//! Three bytes of text, such as `{},`, become a hundred in memory, so a limit on the size of a body does
//! not bound what it costs. A first pass therefore counts the values without keeping any, and stops at the limit.

use std::fmt;

use serde::de::{
    DeserializeOwned, DeserializeSeed, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};

/// The maximum number of entries in one list or map.
const MAX_ENTRIES: usize = 20_000;
/// The maximum number of entries in all lists and maps together.
const MAX_TOTAL_ENTRIES: usize = 100_000;

/// Parses JSON that a client has sent.
///
/// # Errors
/// It is no valid `T`, or has too many entries.
pub fn parse_request_json<T: DeserializeOwned>(text: &[u8]) -> Result<T, serde_json::Error> {
    Counter { total: &mut 0 }.deserialize(&mut serde_json::Deserializer::from_slice(text))?;
    serde_json::from_slice(text)
}

struct Counter<'a> {
    total: &'a mut usize,
}

impl Counter<'_> {
    /// Counts a further entry of a list or map that has `entries` so far.
    fn count<E: Error>(&mut self, entries: &mut usize) -> Result<(), E> {
        *entries += 1;
        *self.total += 1;

        if *entries > MAX_ENTRIES {
            Err(E::custom(format_args!("a list or map has more than {MAX_ENTRIES} entries")))
        } else if *self.total > MAX_TOTAL_ENTRIES {
            Err(E::custom(format_args!("there are more than {MAX_TOTAL_ENTRIES} values")))
        } else {
            Ok(())
        }
    }
}

impl<'de> DeserializeSeed<'de> for Counter<'_> {
    type Value = ();

    fn deserialize<D: serde::Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Counter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    accept!(
        visit_unit(),
        visit_bool(bool),
        visit_i64(i64),
        visit_u64(u64),
        visit_f64(f64),
        visit_str(&str)
    );

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut list: A) -> Result<(), A::Error> {
        let mut entries = 0;
        while list.next_element_seed(Counter { total: self.total })?.is_some() {
            self.count(&mut entries)?;
        }
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        let mut entries = 0;
        while map.next_key::<IgnoredAny>()?.is_some() {
            self.count(&mut entries)?;
            map.next_value_seed(Counter { total: self.total })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn parse(text: &str) -> Result<Value, String> {
        parse_request_json(text.as_bytes()).map_err(|error| error.to_string())
    }

    #[test]
    fn json_within_the_limits_is_read_unchanged() {
        let value = json!({"a": [null, true, -1, 1, 0.5, "x\n"], "b": vec![0; MAX_ENTRIES]});
        assert_eq!(parse(&value.to_string()), Ok(value));
        assert!(parse("{} x").unwrap_err().starts_with("trailing characters"));
        assert!(parse(&"[".repeat(10_000)).unwrap_err().starts_with("recursion limit"));
    }

    #[test]
    fn parsing_stops_at_the_limit() {
        // Each text is unfinished, which a parser that read on would report.
        let list = format!("[{}", "{},".repeat(MAX_ENTRIES + 1));
        let map = format!("{{{}", "\"a\":0,".repeat(MAX_ENTRIES + 1));
        for text in [list, map] {
            assert!(parse(&text).unwrap_err().starts_with("a list or map has more than 20000"));
        }

        let nested = format!("[{}", format!("{},", json!(vec![0; 1000])).repeat(101));
        assert!(parse(&nested).unwrap_err().starts_with("there are more than 100000 values"));
    }
}
