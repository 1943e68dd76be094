//! Semantic validation of definitions. Files, API requests and Git all use the same function.

mod budget;
mod containers;
mod engine_options;
mod image;
mod lifecycle;
mod members;
mod mounts;
mod names;
mod other;
mod placement;
mod ports;
mod probes;
mod process;
mod route_guards;
mod routes;
mod schedules;

pub use self::budget::RequestBudget;
pub(crate) use self::routes::MAX_ROUTES;
use crate::{
    definition::{Definition, Spec},
    issue::{Problem, Severity},
    visible::escape_invisible,
};

/// Returns all errors and warnings for a definition, in field order. The definition may be stored
/// if no problem is an [error](Severity::Error), and it has no [new hazard](crate::new_hazard).
pub fn validate(definition: &Definition) -> Vec<Problem> {
    validate_within(definition, &mut RequestBudget::default())
}

/// Like [`validate()`], for one of several definitions that arrive together.
pub fn validate_within(definition: &Definition, budget: &mut RequestBudget) -> Vec<Problem> {
    let mut problems = Problems::default();
    names::identity(definition, &mut problems);
    names::annotations(&definition.meta.annotations, &mut problems);
    match &definition.spec {
        Spec::Containers(spec, init) => {
            budget.charge(spec, "spec", &mut problems);
            containers::spec(&definition.meta, spec, "spec", &mut problems);
            mounts::socket_labels(definition, &mut problems);
            if init.is_some() && spec.schedule.is_some() {
                problems.error(
                    "initContainer",
                    "cannot be combined with `schedule`",
                    "make its command part of the job",
                );
            }
            if let Some(init) = init {
                budget.charge(init, "initContainer", &mut problems);
                containers::init(&definition.meta, init, &mut problems);
            }
        }
        Spec::Configuration(spec) | Spec::Resource(spec) | Spec::Secret(spec) => {
            other::data(definition.kind(), spec, &mut problems);
        }
        Spec::Network(spec) => other::network(spec, &mut problems),
        Spec::Volume(spec) => other::volume(spec, &mut problems),
        Spec::Custom(_) => {}
        Spec::Gitops(spec) => other::gitops(spec, &mut problems),
        Spec::Certkey(spec) => other::certkey(spec, &mut problems),
        Spec::Httpauth(spec) => other::httpauth(spec, &mut problems),
        Spec::Backuptarget(spec) => schedules::backup_target(spec, &mut problems),
    }
    problems.0
}

/// Returns whether Docker accepts this container name.
pub fn is_container_name(name: &str) -> bool {
    (2..=255).contains(&name.len()) && mounts::engine_name(name)
}

/// Returns whether resolvers accept the name. Underscores are invalid in host names but allowed
/// here, because they are common in Compose files.
pub fn is_host_name(text: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'))
    };
    text.len() <= 200 && text.split('.').all(is_label)
}

/// Collects problems.
#[derive(Default)]
struct Problems(Vec<Problem>);

impl Problems {
    fn error(&mut self, path: impl Into<String>, message: impl Into<String>, hint: &str) {
        self.add(Severity::Error, path.into(), message.into(), hint);
    }

    fn warning(&mut self, path: impl Into<String>, message: impl Into<String>, hint: &str) {
        self.add(Severity::Warning, path.into(), message.into(), hint);
    }

    fn add(&mut self, severity: Severity, path: String, message: String, hint: &str) {
        let (message, hint) = (escape_invisible(&message), escape_invisible(hint));
        self.0.push(Problem { severity, path, message, hint });
    }
}

/// Returns whether the string contains a template, so that it cannot be validated until rendered.
fn is_template(text: &str) -> bool {
    text.contains("((") && text.contains("))")
}
