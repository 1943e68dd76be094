//! Helpers shared by Docker networks and volumes.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use serde_json::Value;
use smr_model::{Definition, Meta, NamePlace, ObjectKey, Spec, annotations, unread_label};

use crate::{Filters, InvalidRequest, identity::docker_request};

/// The maximum length of a name. A volume's name is used as a file name on its node.
const MAX_NAME_LEN: usize = 255;
/// The maximum size of a stored request.
const MAX_REQUEST_BYTES: usize = 64 << 10;

/// Reads a JSON object of strings. Any other JSON value yields an empty map.
pub fn string_map(value: &Value) -> BTreeMap<String, String> {
    let pairs = value.as_object().into_iter().flatten();
    pairs.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned())).collect()
}

/// Reads a filter whose value is true or false.
pub fn flag_filter(filters: &Filters, key: &str) -> Result<Option<bool>, InvalidRequest> {
    match filters.values(key) {
        [] => Ok(None),
        [value] if matches!(value.as_str(), "1" | "true") => Ok(Some(true)),
        [value] if matches!(value.as_str(), "0" | "false") => Ok(Some(false)),
        values => Err(InvalidRequest(format!("invalid filter '{key}=[{}]'", values.join(" ")))),
    }
}

/// Reads the `until` filter of a prune: a duration before `now`, a Unix time or a date.
pub fn until_filter(filters: &Filters, now: Timestamp) -> Result<Timestamp, InvalidRequest> {
    let text = match filters.values("until") {
        [] => return Ok(Timestamp::MAX),
        [text] => text,
        _ => return Err(InvalidRequest("more than one until filter specified".to_owned())),
    };
    let unix = || Timestamp::from_second(text.split('.').next()?.parse().ok()?).ok();
    let ago = || now.checked_sub(text.parse::<SignedDuration>().ok()?).ok();
    let date = || ["", "Z", "T00:00Z"].iter().find_map(|end| format!("{text}{end}").parse().ok());
    let time = ago().or_else(unix).or_else(date);
    time.ok_or_else(|| {
        InvalidRequest(format!("failed to parse value as time or duration: \"{text}\""))
    })
}

/// Checks the name of a network or volume. `kind` says which.
pub fn check_name(kind: &str, name: &str) -> Result<(), InvalidRequest> {
    if name.len() > MAX_NAME_LEN {
        return Err(InvalidRequest(format!("a {kind} name has at most {MAX_NAME_LEN} characters")));
    }
    if name.trim().is_empty() || name.contains(char::is_control) {
        return Err(InvalidRequest(format!("invalid {kind} name {name:?}")));
    }
    Ok(())
}

/// Refuses a label that seems meant for smr, but has no effect in this place.
pub fn check_labels(labels: &Value, place: NamePlace) -> Result<(), InvalidRequest> {
    let mut labels = labels.as_object().into_iter().flatten();
    let message = labels.find_map(|(name, _)| unread_label(name, place));
    message.map(InvalidRequest).map_or(Ok(()), Err)
}

/// Builds the definition of a network or volume. Its labels are kept only in the stored request,
/// because some keys are reserved in `meta.labels`.
pub(crate) fn definition(
    key: ObjectKey,
    spec: Spec,
    id: &str,
    request: &Value,
) -> Result<Definition, InvalidRequest> {
    let request = request.to_string();
    if request.len() > MAX_REQUEST_BYTES {
        return Err(InvalidRequest(format!("labels and options exceed {MAX_REQUEST_BYTES} bytes")));
    }
    let annotations = BTreeMap::from([
        (annotations::DOCKER_ID.to_owned(), id.to_owned()),
        (annotations::DOCKER_REQUEST.to_owned(), request),
    ]);
    let meta = Meta { group: key.group, name: key.name, annotations, ..Meta::default() };
    Ok(Definition { prefix: key.prefix, meta, spec })
}

/// Returns the labels of a network or volume.
pub fn labels(definition: &Definition) -> BTreeMap<String, String> {
    let mut labels = string_map(&docker_request(definition).unwrap_or_default()["Labels"]);
    labels.extend(definition.meta.labels.clone());
    labels
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn until_is_a_duration_a_unix_time_or_a_date() {
        let now = Timestamp::from_second(90_000).unwrap();
        let until = |text: &str| {
            let filters =
                Filters::parse(&format!(r#"{{"until":["{text}"]}}"#), &["until"]).unwrap();
            until_filter(&filters, now).ok().map(Timestamp::as_second)
        };
        for text in
            ["1h", "86400.5", "1970-01-02", "1970-01-02T00:00:00", "1970-01-02T01:00:00+01:00"]
        {
            assert_eq!(until(text), Some(86_400), "{text}");
        }
        assert_eq!(until("soon"), None);
    }
}
