//! The labels with which a stack asks for `members`.

use serde_json::{Map, json};

use crate::{SourceName, Spec, parse, spec::Members};

/// The label that makes the replicas of a service members. `.set` and `.primary` give the fields.
pub const MEMBERS_LABEL: &str = "io.smr.members";

/// Reads the labels. Of two with the same name, the later one counts.
///
/// # Errors
/// A message that names the label with the first error.
pub fn members_in_labels<'a>(
    labels: impl IntoIterator<Item = (&'a str, &'a str)>,
) -> Result<Option<Box<Members>>, String> {
    let (mut fields, mut switch) = (Map::new(), None);
    for (label, text) in labels {
        let Some(rest) = label.strip_prefix(MEMBERS_LABEL) else { continue };
        match (rest.strip_prefix('.'), rest, text) {
            (Some(field), ..) => drop(fields.insert(field.to_owned(), text.into())),
            (None, "", "" | "true" | "{}") => switch = Some(true),
            (None, "", "false") => switch = Some(false),
            (None, "", _) => {
                return Err(format!(
                    "the label `{label}` must be `true` or `false`; `{label}.set` names a set"
                ));
            }
            (None, ..) => {}
        }
    }
    if !switch.unwrap_or(!fields.is_empty()) {
        return Ok(None);
    }

    let spec = json!({"image": "i", "tag": "t", "members": fields});
    let text = json!({"kind": "containers", "meta": {"group": "g", "name": "n"}, "spec": spec});
    let parsed = parse(&text.to_string(), &SourceName::new("labels"));
    // An unknown field is only a warning in a file.
    if let Some(error) = parsed.errors().chain(parsed.warnings()).next() {
        let label = error.path.replacen("spec.", "io.smr.", 1);
        let hint = if error.hint.is_empty() { String::new() } else { format!("; {}", error.hint) };
        return Err(format!("the label `{label}`: {}{hint}", error.message));
    }

    Ok(parsed.documents.into_iter().find_map(|document| match document.definition.spec {
        Spec::Containers(spec, _) => spec.members,
        _ => None,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_give_the_set_and_a_url_or_a_shell_command() {
        let read = |labels: &[(&str, &str)]| members_in_labels(labels.iter().copied());
        let primary = |text| read(&[("io.smr.members.primary", text)]).unwrap()?.primary;

        assert_eq!(read(&[("other", "x")]), Ok(None));
        assert_eq!(read(&[(MEMBERS_LABEL, "true")]), Ok(Some(Box::default())));
        assert_eq!(read(&[(MEMBERS_LABEL, "false"), ("io.smr.members.set", "a")]), Ok(None));
        assert_eq!(read(&[("io.smr.members.set", "etcd")]).unwrap().unwrap().set, "etcd");
        assert_eq!(primary("http://localhost/p").unwrap().url, "http://localhost/p");
        assert_eq!(primary("is-primary now").unwrap().command, ["/bin/sh", "-c", "is-primary now"]);

        assert!(read(&[(MEMBERS_LABEL, "etcd")]).unwrap_err().contains("io.smr.members.set"));
        assert!(read(&[("io.smr.members.primry", "x")]).unwrap_err().contains("primary"));
    }
}
