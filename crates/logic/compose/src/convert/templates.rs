//! Swarm's templates, such as `{{.Task.Slot}}`, in host names, variables and volume sources.
//!
//! Compose files can contain `{{ }}` in values that other programs interpret. Only the placeholders
//! that Swarm defines are therefore replaced; everything else is kept as literal text.

use smr_model::docker_names::swarm_id;

use super::{Converter, escape_template, service_object_name};

/// The label with which `docker stack` marks the services of a stack.
use smr_model::STACK_LABEL;

/// Literal text, followed by a template that the node renders. Either may be empty.
type Replacement = (String, &'static str);

impl Converter<'_> {
    /// Converts `text` from service `name` to a template. Returns `None` if it has no placeholder.
    pub(super) fn swarm_template(&self, name: &str, text: &str) -> Option<String> {
        let (mut template, mut literal, mut is_replaced) = (String::new(), String::new(), false);
        for piece in text.split_inclusive("}}") {
            let found = piece.strip_suffix("}}").and_then(|it| it.rsplit_once("{{"));
            let found =
                found.and_then(|(before, it)| Some((before, self.replacement(name, it.trim())?)));
            let Some((before, (value, variable))) = found else {
                literal.push_str(piece);
                continue;
            };
            is_replaced = true;
            literal.extend([before, &value]);
            if !variable.is_empty() {
                template.push_str(&escape_before_template(&std::mem::take(&mut literal)));
                template.push_str(variable);
            }
        }
        is_replaced.then(|| template + &escape_template(&literal))
    }

    fn replacement(&self, name: &str, placeholder: &str) -> Option<Replacement> {
        let deploy = self.project.services.get(name)?.deploy.as_ref();
        let is_global =
            deploy.and_then(|it| it.mode.as_ref()).is_some_and(|it| it.starts_with("global"));
        let service = || format!("{}_{name}", self.project.name);
        let text = |text: String| Some((text, ""));
        let variable = |template| Some((String::new(), template));
        match placeholder {
            ".Service.Name" => text(service()),
            ".Service.ID" => text(swarm_id(&format!(
                "service/{}/{}",
                self.group,
                service_object_name(&self.group, name)
            ))),
            ".Node.ID" => variable("(( .nodeId ))"),
            ".Node.Hostname" => variable("(( .node ))"),
            ".Node.Platform.OS" => text("linux".to_owned()),
            ".Node.Platform.Architecture" => variable("(( .nodeArch ))"),
            ".Task.ID" => variable("(( .taskId ))"),
            // The tasks of a global service have the id of their node in place of a slot.
            ".Task.Slot" if is_global => variable("(( .nodeId ))"),
            ".Task.Slot" => variable("(( .index ))"),
            ".Task.Name" if is_global => Some((service(), ".(( .nodeId )).(( .taskId ))")),
            ".Task.Name" => Some((service(), ".(( .index )).(( .taskId ))")),
            other => {
                let key = label_key(other)?;
                let labels = deploy.and_then(|it| it.labels.as_ref());
                let value = labels.and_then(|it| it.0.with_values().find(|(it, _)| *it == key));
                let value = value.map(|(_, it)| it.value);
                text(value.or((key == STACK_LABEL).then_some(&self.project.name))?.to_owned())
            }
        }
    }
}

/// Returns the key of `.Service.Labels.KEY` or `index .Service.Labels "KEY"`.
fn label_key(placeholder: &str) -> Option<&str> {
    placeholder.strip_prefix(".Service.Labels.").or_else(|| {
        let rest =
            placeholder.strip_prefix("index ")?.trim_start().strip_prefix(".Service.Labels ")?;
        rest.trim_start().strip_prefix('"')?.strip_suffix('"')
    })
}

/// Escapes text that precedes a template. A trailing `$` or `(` would change the meaning of the
/// template's opening `((`.
fn escape_before_template(text: &str) -> String {
    let (start, end) = text.split_at(text.trim_end_matches(['$', '(']).len());
    let start = escape_template(start);
    if end.is_empty() { start } else { format!("{start}(( \"{end}\" ))") }
}
