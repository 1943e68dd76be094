//! Checks template syntax at apply time, so that errors reach the user instead of surfacing when a
//! replica is rendered.

use std::collections::BTreeSet;

use smr_model::{
    Definition, Kind, ObjectKey, Spec, field_path,
    spec::{ContainersSpec, VolumeType},
};
use smr_template::{Delimiters, ErrorKind, check};

/// A template that can never be rendered.
pub(crate) struct TemplateIssue {
    /// Path of the field.
    pub(crate) path: String,
    /// Description and position of the error.
    pub(crate) message: String,
    /// Advice in case the text was not meant as a template; may be empty.
    pub(crate) hint: &'static str,
    /// Whether this is an error or a warning. A `resource` gets only warnings, because it may be
    /// mounted without rendering (`raw: true`).
    pub(crate) is_error: bool,
}

/// Hint for files, which can be mounted unrendered.
const RAW_HINT: &str = "text between `((` and `))` is a template; if that is not intended, set `raw: true` where the file \
    is mounted";

/// Hint for all other fields.
const LITERAL_HINT: &str =
    "text between `((` and `))` is a template; for a literal `((`, write `(( \"((\" ))`";

/// Returns the templates in a definition that can never be rendered, and text that was probably not
/// meant as a template.
pub(crate) fn find_issues(definition: &Definition) -> Vec<TemplateIssue> {
    let mut found = TemplateFindings::default();
    match &definition.spec {
        Spec::Containers(spec, init) => {
            for (name, text) in &definition.meta.labels {
                found.check(&field_path("meta.labels", name), text);
            }
            check_containers(&mut found, "spec", spec);
            if let Some(init) = init {
                check_containers(&mut found, "initContainer", init);
            }
        }
        Spec::Configuration(spec) | Spec::Resource(spec) => {
            found.only_warn = definition.kind() == Kind::Resource;
            for (name, text) in &spec.data {
                found.check(&field_path("spec.data", name), text);
            }
            for (name, text) in &spec.binary_data {
                found.check(&field_path("spec.binaryData", name), text);
            }
        }
        // Not rendered, or so confidential that no error may quote it.
        Spec::Secret(_)
        | Spec::Network(_)
        | Spec::Volume(_)
        | Spec::Custom(_)
        | Spec::Gitops(_)
        | Spec::Certkey(_)
        | Spec::Httpauth(_)
        | Spec::Backuptarget(_) => {}
    }
    found.issues
}

/// Returns the resources that these definitions use, but never as templates, like the files of a Compose project.
pub(crate) fn raw_resources<'a>(
    definitions: impl Iterator<Item = &'a Definition>,
) -> BTreeSet<ObjectKey> {
    let mut raw = BTreeSet::new();
    let mut rendered = BTreeSet::new();
    for definition in definitions {
        let Spec::Containers(spec, _) = &definition.spec else { continue };
        for file in &spec.resources {
            if file.raw { &mut raw } else { &mut rendered }.insert(ObjectKey::new(
                Kind::Resource,
                &file.group,
                &file.name,
            ));
        }
        let directories = spec
            .volumes
            .iter()
            .map(|it| if it.kind == VolumeType::Files { &it.name } else { &it.seed });
        raw.extend(
            directories.map(|name| ObjectKey::new(Kind::Resource, &definition.meta.group, name)),
        );
    }
    &raw - &rendered
}

fn check_containers(found: &mut TemplateFindings, root: &str, spec: &ContainersSpec) {
    for (name, text) in &spec.configuration {
        found.check(&field_path(&format!("{root}.configuration"), name), text);
    }
    for (i, text) in spec.envs.iter().enumerate() {
        found.check(&format!("{root}.envs[{i}]"), text);
    }
    for (name, text) in &spec.labels {
        found.check(&field_path(&format!("{root}.labels"), name), text);
    }
    for (i, volume) in spec.volumes.iter().enumerate() {
        found.check(&format!("{root}.volumes[{i}].name"), &volume.name);
        found.check(&format!("{root}.volumes[{i}].hostPath"), &volume.host_path);
    }
    for (i, file) in spec.resources.iter().enumerate() {
        found.check(&format!("{root}.resources[{i}].hostPath"), &file.host_path);
    }
    found.check(&format!("{root}.hostname"), &spec.engine.hostname);
    found.check(&format!("{root}.registryAuth"), &spec.registry_auth);
    for (field, probe) in spec.probes() {
        let path = format!("{root}.{field}");
        found.check(&format!("{path}.url"), &probe.url);
        found.check(&format!("{path}.tcp"), &probe.tcp);
        for (j, text) in probe.command.iter().enumerate() {
            found.check(&format!("{path}.command[{j}]"), text);
        }
        for (name, text) in &probe.body {
            found.check(&field_path(&format!("{path}.body"), name), text);
        }
    }
}

#[derive(Default)]
struct TemplateFindings {
    issues: Vec<TemplateIssue>,
    only_warn: bool,
}

impl TemplateFindings {
    fn check(&mut self, path: &str, text: &str) {
        let (message, is_error, may_be_text) = match check(text, Delimiters::Object, true) {
            Err(error) => {
                let may_be_text = match error.kind() {
                    ErrorKind::Syntax { .. } => true,
                    ErrorKind::UnknownFunction { .. } => self.only_warn,
                    _ => false,
                };
                (format!("template: {error}"), !self.only_warn, may_be_text)
            }
            Ok(_) => match shell_arithmetic_line(text) {
                Some(line) => {
                    let message = format!("line {line} has only a number between `((` and `))`");
                    (message, false, true)
                }
                None => return,
            },
        };
        let hint = match may_be_text {
            true if self.only_warn => RAW_HINT,
            true => LITERAL_HINT,
            false => "",
        };
        self.issues.push(TemplateIssue { path: path.to_owned(), message, hint, is_error });
    }
}

/// Returns the line of a template that is just a number, such as `while ((1))`. That is shell
/// arithmetic, which rendering would replace with the number. `$((1))` is not a template.
fn shell_arithmetic_line(text: &str) -> Option<usize> {
    let is_number = |inner: &str| {
        let inner = inner.trim().trim_start_matches(['-', '+', '!']);
        !inner.is_empty() && inner.chars().all(|c| c.is_ascii_digit())
    };
    let open = text.match_indices("((").find(|(at, _)| {
        let inner = text[at + 2..].split_once("))").map(|(inner, _)| inner);
        !text[..*at].ends_with('$') && inner.is_some_and(is_number)
    });
    open.map(|(at, _)| text[..at].matches('\n').count() + 1)
}

#[cfg(test)]
mod tests {
    use smr_model::{SourceName, parse};

    use super::*;

    #[track_caller]
    fn check_one(text: &str, expected: &[(&str, bool)]) {
        let parsed = parse(text, &SourceName::new("test"));
        assert!(!parsed.has_errors(), "{:?}", parsed.issues);
        let got: Vec<_> = find_issues(&parsed.documents[0].definition)
            .into_iter()
            .map(|m| (m.path, m.is_error))
            .collect();
        let got: Vec<_> = got.iter().map(|(path, error)| (path.as_str(), *error)).collect();
        assert_eq!(got, expected);
    }

    #[test]
    fn templates_of_containers_are_checked_everywhere() {
        check_one(
            "kind: containers\nmeta: {group: a, name: b}\nspec:\n  image: x\n  \
             envs: ['A=(( .name ))', 'B=(( nope ))']\n  configuration: {c: '(( .x'}\n  \
             readiness: [{command: ['(( end ))']}]\n",
            &[
                ("spec.configuration.c", true),
                ("spec.envs[1]", true),
                ("spec.readiness[0].command[0]", true),
            ],
        );
    }

    #[test]
    fn shell_arithmetic_is_distinguished_from_templates() {
        check_one(
            "kind: resource\nmeta: {group: a, name: b}\nspec:\n  data:\n    \
             run: 'while ((1)); do :; done'\n    \
             loop: 'for ((i=0; i<3; i++)); do :; done'\n    sum: 'echo $((1))$((1+1))'\n    \
             page: '(( 1 | print ))(( \"((\" ))'\n",
            &[("spec.data.loop", false), ("spec.data.run", false)],
        );
        assert_eq!(shell_arithmetic_line("a\nb ((1)) c"), Some(2));
        assert_eq!(shell_arithmetic_line("(( .a ))((.b)) ((0"), None);
    }

    #[test]
    fn resources_are_only_warned_about_and_secrets_are_not_templates() {
        check_one(
            "kind: resource\nmeta: {group: a, name: b}\nspec: {data: {a: '(( nope ))'}}\n",
            &[("spec.data.a", false)],
        );
        check_one("kind: secret\nmeta: {group: a, name: b}\nspec: {data: {a: '(( nope'}}\n", &[]);
    }
}
