//! The variables that the cluster stores, and the references that have no value.
//!
//! Compose reads an unset variable as an empty text. Whether that takes something away depends on the
//! last apply, so the references are collected for the cluster to judge. What is wrong in any case is
//! refused here.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

use smr_model::{
    UnsetVariable, VariableUse,
    tree::{Content, Entry, Node, Position},
};

use crate::{
    convert::{object_name, service_object_name},
    location::{SourceFile, SourceLocation},
    model::Project,
    report::Report,
};

/// The maximum number of references without a value.
const MAX_UNSET: usize = 10_000;
/// Each reference has a copy of its keys, so longer ones are left out.
const MAX_KEY_LEN: usize = 255;

/// The option of a network that is the default address of its ports.
const HOST_BINDING: &str = "com.docker.network.bridge.host_binding_ipv4";

/// The variables that the cluster stores for a project.
#[derive(Clone, Default)]
pub struct StoredVariables {
    /// The name of the project.
    pub project: String,
    /// Their version; 0 if there are none.
    pub version: u64,
    /// Names and values, in the order in which they were added.
    pub values: Vec<(String, String)>,
}

impl fmt::Debug for StoredVariables {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredVariables").field("version", &self.version).finish_non_exhaustive()
    }
}

impl StoredVariables {
    /// Returns whether a variable is stored.
    pub fn has(&self, name: &str) -> bool {
        self.values.iter().any(|(stored, _)| stored == name)
    }

    /// Returns them for interpolation. They are found by the project's name, so they cannot change it.
    pub(crate) fn layer(&self) -> BTreeMap<String, String> {
        self.values.iter().filter(|(name, _)| name != "COMPOSE_PROJECT_NAME").cloned().collect()
    }

    /// Lays them over the lines of `.env`.
    ///
    /// Another order of its variables would replace a container. So a file that adds no variable has
    /// no say in the order, and gives the same result as none.
    pub(crate) fn laid_over(&self, mut lines: Vec<(String, String)>) -> Vec<(String, String)> {
        let names: BTreeSet<&String> = self.values.iter().map(|(name, _)| name).collect();
        if lines.iter().all(|(name, _)| names.contains(name)) {
            lines.clear();
        }
        lines.extend(self.values.iter().cloned());
        lines
    }

    /// Returns the names of those to which `other` gives another value, for a message.
    pub(crate) fn differing<'a>(&self, other: impl Fn(&str) -> Option<&'a String>) -> String {
        let layer = self.layer();
        let differing = layer.iter().filter(|&(name, own)| other(name).is_some_and(|it| it != own));
        differing.map(|(name, _)| format!("`{name}`")).collect::<Vec<_>>().join(", ")
    }
}

/// Where a reference stands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// In a Compose file, where it leaves a published port without its address.
    Address,
    /// Elsewhere in a Compose file, or in an `env_file`.
    Value,
    /// In `.env`, whose line may never be used.
    Dotenv,
    /// After a bare `$` in such a file, which may be a character of a password.
    Doubtful,
    /// Anywhere, with a default that takes its place and may have text.
    Default { is_filled: bool },
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Reference {
    name: String,
    place: Place,
    service: Option<String>,
    key: Option<String>,
}

/// What the files of a project have asked of its variables so far.
#[derive(Default)]
pub(crate) struct Usage {
    /// The variables that were looked up, and are not empty.
    pub(crate) given: BTreeSet<String>,
    unset: BTreeMap<Reference, SourceLocation>,
    defaulted: BTreeMap<Reference, SourceLocation>,
    /// The services that others extend.
    extended: BTreeSet<String>,
    /// By service, its first variable that is written as `secret://NAME`.
    secret_urls: BTreeMap<String, SourceLocation>,
}

impl Usage {
    /// Looks at the services of a document before it is interpolated.
    pub(crate) fn scan(&mut self, document: &Node, source: &Arc<SourceFile>) {
        for service in field(document, "services").map(entries).unwrap_or_default() {
            if let Some(extends) = field(&service.value, "extends") {
                self.extended.insert(text(field(extends, "service").unwrap_or(extends)).to_owned());
            }

            let Some(environment) = field(&service.value, "environment") else { continue };
            let found = match &environment.content {
                Content::List(items) => items.iter().find(|item| {
                    text(item).split_once('=').is_some_and(|(_, value)| is_secret_url(value))
                }),
                _ => {
                    let mut values = entries(environment).iter().map(|entry| &entry.value);
                    values.find(|value| is_secret_url(text(value)))
                }
            };
            if let Some(node) = found {
                let Position { line, column } = node.position;
                let location = SourceLocation { source: Arc::clone(source), line, column };
                self.secret_urls.insert(service.key.clone(), location);
            }
        }
    }

    /// Records an unset variable of a Compose file. `node` is the interpolated scalar under the keys `path`.
    pub(crate) fn add_unset(
        &mut self,
        name: &str,
        place: Place,
        path: &[String],
        node: &Node,
        at: &SourceLocation,
    ) {
        let path: Vec<&str> = path.iter().map(String::as_str).collect();
        let value = text(node);
        let (service, field) = match path.as_slice() {
            ["services", service, field @ ..] => (Some(*service), field),
            // An anchor is seen again wherever it is used.
            [first, ..] if first.starts_with("x-") && *first != "x-smr" => return,
            field => (None, field),
        };

        let lacks_address = match field {
            ["ports"] => !has_address(value),
            ["x-ports"] => !has_address(value) && !value.contains("/http"),
            ["ports", "host_ip"] | ["networks", _, "driver_opts", HOST_BINDING] => value.is_empty(),
            _ => false,
        };
        let key = match field {
            ["environment", key] => Some(*key),
            ["environment"] => value.split_once('=').map(|(key, _)| key),
            _ => None,
        };

        let place = if lacks_address && place == Place::Value { Place::Address } else { place };
        let [service, key] =
            [service, key].map(|it| it.filter(|it| it.len() <= MAX_KEY_LEN).map(str::to_owned));
        self.add(Reference { name: name.to_owned(), place, service, key }, at);
    }

    /// Records an unset variable of a `KEY=VALUE` file.
    pub(crate) fn add_unset_in_file(&mut self, name: String, place: Place, at: &SourceLocation) {
        self.add(Reference { name, place, service: None, key: None }, at);
    }

    fn add(&mut self, reference: Reference, at: &SourceLocation) {
        let has_default = matches!(reference.place, Place::Default { .. });
        let references = if has_default { &mut self.defaulted } else { &mut self.unset };
        if references.len() <= MAX_UNSET {
            references.entry(reference).or_insert_with(|| at.clone());
        }
    }

    /// Refuses what is wrong whatever the project had before, and returns what the cluster needs for the rest.
    pub(crate) fn check(
        self,
        project: &Project,
        stored: &StoredVariables,
        report: &mut Report,
    ) -> VariableUse {
        let is_applied = |service: &String| {
            project.services.get(service).is_some() || self.extended.contains(service)
        };
        let store = |name: &str| format!("`smrctl var set {} {name}`", project.name);

        for (service, at) in self.secret_urls.iter().filter(|(service, _)| is_applied(service)) {
            let message = "`secret://` names no secret here, and would be the container's value";
            let hint = format!(
                "write `${{NAME}}`, and store its value with {}; if the text is meant, write `${{NAME:-secret://...}}`",
                store("NAME")
            );
            report.defer_error(at, &format!("services.{service}.environment"), message, &hint);
        }
        if let Some(at) = self.unset.values().nth(MAX_UNSET) {
            let message = format!("more than {MAX_UNSET} references to variables have no value");
            report.error(at, "", &message, "set them, or write `$$` for a literal `$`");
        }

        let group = object_name(&project.name);
        let mut used = VariableUse { version: stored.version, ..VariableUse::default() };
        // A line of `.env` such as `A=${A:-1}` gives the variable its value.
        let defaulted = self.defaulted.iter().filter(|(it, _)| !self.given.contains(&it.name));
        for (Reference { name, place, service, key }, at) in self.unset.iter().chain(defaulted) {
            if !service.as_ref().is_none_or(is_applied) {
                used.inactive.insert(name.clone());
                continue;
            }

            if *place == Place::Address {
                let message = format!(
                    "variable `{name}` is not set, so the port would be published on all addresses"
                );
                let hint = format!(
                    "set it in `.env` or with {}; if that is intended, write `${{{name}:-}}`",
                    store(name)
                );
                report.defer_error(at, "", &message, &hint);
            } else if *place == Place::Value && !stored.values.is_empty() {
                let message = format!("variable `{name}` is not set");
                let hint = format!(
                    "store it with {}, write `${{{name}:-}}` if it may be empty, or `$$` for a literal `$`",
                    store(name)
                );
                report.error(at, "", &message, &hint);
            }

            let service = service.as_ref().filter(|it| !self.extended.contains(*it));
            let has_default = matches!(place, Place::Default { .. });
            let references = if has_default { &mut used.defaulted } else { &mut used.unset };
            references.push(UnsetVariable {
                name: name.clone(),
                position: format!("{at:?}"),
                service: service.map(|it| service_object_name(&group, it)),
                key: key.clone(),
                is_doubtful: *place == Place::Doubtful,
                is_filled: matches!(place, Place::Default { is_filled: true }),
            });
        }
        VariableUse { group, given: self.given, ..used }
    }
}

/// Returns whether a port in short syntax, `[[ADDRESS:]HOST:]CONTAINER`, has an address.
fn has_address(port: &str) -> bool {
    port.rsplitn(3, ':').nth(2).is_some_and(|it| !it.trim_matches(['[', ']']).is_empty())
}

/// Returns whether a value is what uncloud replaces with a secret.
fn is_secret_url(value: &str) -> bool {
    value.starts_with("secret://")
}

fn entries(node: &Node) -> &[Entry] {
    match &node.content {
        Content::Map(entries) => entries,
        _ => &[],
    }
}

fn field<'n>(node: &'n Node, key: &str) -> Option<&'n Node> {
    entries(node).iter().find(|entry| entry.key == key).map(|entry| &entry.value)
}

fn text(node: &Node) -> &str {
    match &node.content {
        Content::Scalar { text, .. } => text,
        _ => "",
    }
}
