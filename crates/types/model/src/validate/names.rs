//! Validation of prefix, group, name, labels and annotations.

use super::Problems;
use crate::{
    definition::{Definition, Spec},
    key::ReplicaKey,
    kind::Kind,
    parser::field_path,
};

/// Maximum length of a group or name.
const MAX_NAME_LEN: usize = 63;
/// Maximum length of a host name label (RFC 1035).
const MAX_HOST_LABEL_LEN: usize = 63;
/// Network names that engines reserve.
const RESERVED_NETWORKS: [&str; 4] = ["bridge", "default", "host", "none"];

/// Maximum size of all annotations of an object. Every node keeps them in memory, with their history.
const MAX_ANNOTATION_BYTES: usize = 512 << 10;
/// Maximum length of an annotation's key.
const MAX_ANNOTATION_KEY_LEN: usize = 253;

pub(super) fn identity(definition: &Definition, problems: &mut Problems) {
    prefix(&definition.prefix, "prefix", problems);
    let strict = definition.kind() == Kind::Containers;
    let meta = &definition.meta;
    let before = problems.0.len();
    name(&meta.group, "meta.group", strict, problems);
    name(&meta.name, "meta.name", strict, problems);
    if let (Spec::Containers(spec, _), true) = (&definition.spec, problems.0.len() == before) {
        let host = ReplicaKey::new(&meta.group, &meta.name, spec.replica_count().max(1));
        let length = host.generated_name().len();
        if length > MAX_HOST_LABEL_LEN {
            problems.error(
                "meta.name",
                format!("host name `{}` has {length} characters", host.generated_name()),
                "group, name and replica number together must not exceed 63 characters",
            );
        }
    }
    if definition.kind() == Kind::Network && RESERVED_NETWORKS.contains(&meta.name.as_str()) {
        let message = format!("`{}` is a predefined Docker network", meta.name);
        problems.error("meta.name", message, "choose another name");
    }
    if definition.kind() == Kind::Volume {
        let engine = meta.group.len() + 1 + meta.name.len();
        if engine > 128 {
            problems.error("meta.name", "volume name is longer than 128 characters", "");
        }
    }
    labels(&meta.labels, "meta.labels", problems);
}

/// Validates a `prefix/version` pair.
pub(super) fn prefix(text: &str, path: &str, problems: &mut Problems) {
    let element = |e: &str| {
        !e.is_empty()
            && e.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_'))
    };
    let valid = text.split_once('/').is_some_and(|(prefix, version)| {
        element(prefix) && element(version) && !version.contains('/')
    });
    if !valid {
        problems.error(
            path,
            format!("`{text}` is not a prefix and version"),
            "use exactly one `/`, as in `simplecontainer.io/v1`",
        );
    }
}

/// Validates a group or name. `strict` names become part of host names, so they cannot contain `.`
/// or `_`.
pub(super) fn name(text: &str, path: &str, strict: bool, problems: &mut Problems) {
    if text.is_empty() {
        problems.error(path, "is empty", "");
        return;
    }
    if text.len() > MAX_NAME_LEN {
        let message = format!("has {} characters", text.len());
        problems.error(path, message, "at most 63 are allowed");
        return;
    }
    let inner = |c: char| {
        c.is_ascii_lowercase() || c.is_ascii_digit() || (!strict && matches!(c, '.' | '_'))
    };
    let edge = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let valid = text.chars().all(|c| inner(c) || c == '-')
        && text.starts_with(edge)
        && text.ends_with(edge);
    if valid {
        return;
    }
    // Suggest a valid name: lower case, with a dash for each run of invalid characters.
    let allowed = |c: char| if inner(c) { c } else { ' ' };
    let words: String = text.to_ascii_lowercase().chars().map(allowed).collect();
    let name = words.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join("-");
    let name = name.trim_matches(|c| !edge(c));
    let hint = match name {
        name if text.is_ascii() && !name.is_empty() => format!("write `{name}`"),
        _ if strict => {
            "allowed: lower-case letters, digits and `-`, beginning and ending with a letter or digit"
                .to_owned()
        }
        _ => "allowed: lower-case letters, digits, `-`, `.` and `_`, beginning and ending with a \
              letter or digit"
            .to_owned(),
    };
    problems.error(path, format!("`{text}` is not a valid name"), &hint);
}

/// Validates labels. The keys that mark ownership are reserved.
pub(super) fn labels(
    labels: &std::collections::BTreeMap<String, String>,
    path: &str,
    problems: &mut Problems,
) {
    for key in labels.keys() {
        let path = field_path(path, key);
        if key.is_empty() {
            problems.error(path, "a label needs a key", "");
        } else if key == "managed" || key.starts_with("smr.") {
            problems.error(
                path,
                format!("label `{key}` is reserved"),
                "`managed` and labels beginning with `smr.` mark which containers smr owns",
            );
        }
    }
}

/// Validates annotations. Their values may be confidential, so they are not shown.
pub(super) fn annotations(
    annotations: &std::collections::BTreeMap<String, String>,
    problems: &mut Problems,
) {
    const PATH: &str = "meta.annotations";
    let bytes: usize = annotations.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > MAX_ANNOTATION_BYTES {
        problems.error(PATH, format!("has {bytes} bytes"), "at most 524288 (512 KiB) are allowed");
    }
    if annotations.keys().any(|key| key.is_empty() || key.len() > MAX_ANNOTATION_KEY_LEN) {
        problems.error(PATH, "a key is empty or too long", "allowed: 1 to 253 characters");
    }
    let is_digit = |digit: u8| matches!(digit, b'0'..=b'9' | b'a'..=b'f');
    let id = annotations.get(crate::annotations::DOCKER_ID);
    if id.is_some_and(|id| id.len() != 64 || !id.bytes().all(is_digit)) {
        let path = field_path(PATH, crate::annotations::DOCKER_ID);
        problems.error(path, "is not a Docker id", "allowed: 64 lower-case hex digits");
    }
}
