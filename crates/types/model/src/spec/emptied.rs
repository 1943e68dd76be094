//! Serde support for lists that override, or clear, an image default.
//!
//! In a definition, `[]` clears the image's value, while omitting the field keeps it. In memory,
//! "cleared" is a single empty string, as in Docker's API, so that a `Vec` can represent both.

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// Returns whether the list clears the image's default.
pub fn is_emptied(list: &[String]) -> bool {
    matches!(list, [only] if only.is_empty())
}

pub(crate) fn serialize<S: Serializer>(list: &[String], to: S) -> Result<S::Ok, S::Error> {
    if is_emptied(list) { [(); 0].serialize(to) } else { list.serialize(to) }
}

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(from)?;
    Ok(if list.is_empty() { vec![String::new()] } else { list })
}

#[cfg(test)]
mod tests {
    use super::super::ContainersSpec;

    #[test]
    fn an_empty_list_differs_from_an_absent_one() {
        let read = |text: &str| serde_json::from_str::<ContainersSpec>(text).unwrap();
        let silent = read(r#"{"image": "a"}"#);
        assert!(silent.args.is_empty() && silent.entrypoint.is_empty());
        let emptied = read(r#"{"image": "a", "args": [], "entrypoint": []}"#);
        assert!(super::is_emptied(&emptied.args) && super::is_emptied(&emptied.entrypoint));
        let written = serde_json::to_value(&emptied).unwrap();
        assert_eq!(written, serde_json::json!({"image": "a", "args": [], "entrypoint": []}));
        let some = read(r#"{"image": "a", "args": ["x", ""]}"#);
        assert_eq!(some.args, ["x", ""]);
    }
}
