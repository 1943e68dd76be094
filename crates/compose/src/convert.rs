//! From a project to definitions: a project is a group, a service a `containers` object.

mod addresses;
mod checks;
mod content;
mod mounts;
mod network_mode;
mod networks;
mod objects;
mod placement;
mod process;
mod unsupported;

use std::collections::{BTreeMap, BTreeSet};

use self::{
    content::{Contents, Directories},
    networks::Names,
    placement::Neighbours,
};
use crate::{
    budget::Excess,
    document::{Line, Map, Writer, Yaml},
    files::Files,
    model::Project,
    place::{At, Place},
    report::Report,
    service::Service,
};

/// What decides besides the project.
#[derive(Debug, Clone, Copy, Default)]
pub struct Target {
    /// Whether the node that gets the definitions is on the machine that the files are on.
    pub local: bool,
    /// Whether comments of the Compose files are kept.
    pub comments: bool,
}

/// A definition.
#[derive(Debug, Clone)]
pub struct Definition {
    /// Its kind: `containers`, `volume`, ...
    pub kind: &'static str,
    /// Its name.
    pub name: String,
    /// Its YAML.
    pub lines: Vec<Line>,
}

/// Makes definitions of a project. What differs from Compose, and what cannot be, is reported.
pub fn convert(
    project: &Project,
    target: Target,
    files: &dyn Files,
    report: &mut Report,
) -> Vec<Definition> {
    let mut directories = Directories::default();
    directories.set_written(mounts::written(project, target.local, files, &directories));
    let neighbours = Neighbours::from_project(project, target.local, files, &directories);
    if directories.are_too_many()
        && let Some((_, first)) = project.services.entries.first()
    {
        let most = Directories::MOST;
        let message = format!("the project mounts directories with more than {most} files");
        let excess = Excess::new(message, "put them into images or volumes");
        report.refuse(&first.place, "services", &excess);
        return Vec::new();
    }
    let converter = Converter {
        project,
        group: object_name(&project.name),
        target,
        files,
        waited: Waited::from_project(project),
        neighbours,
        report,
        names: Names::from_project(project),
        directories,
        contents: Contents::default(),
        shared: BTreeMap::new(),
    };
    converter.all()
}

/// How services are waited for.
#[derive(Default)]
struct Waited {
    healthy: BTreeSet<String>,
    completed: BTreeSet<String>,
}

impl Waited {
    fn from_project(project: &Project) -> Self {
        let mut waited = Self::default();
        let services = project.services.entries.iter();
        let all = services.flat_map(|(_, it)| it.depends_on.iter().flat_map(|it| &it.entries));
        for (name, dependency) in all {
            match dependency.condition.as_ref().map_or("", |it| it.as_str()) {
                "service_healthy" => drop(waited.healthy.insert(name.clone())),
                "service_completed_successfully" => drop(waited.completed.insert(name.clone())),
                _ => {}
            }
        }
        waited
    }
}

struct Converter<'a> {
    project: &'a Project,
    group: String,
    target: Target,
    files: &'a dyn Files,
    waited: Waited,
    neighbours: Neighbours,
    names: Names,
    directories: Directories,
    report: &'a mut Report,
    /// Files that travel with the project.
    contents: Contents,
    /// Volumes made of directories: the path to the name.
    shared: BTreeMap<String, String>,
}

/// An object before it is written: kind, name, place and fields.
struct Object {
    kind: &'static str,
    name: String,
    place: Place,
    spec: Map,
}

impl Converter<'_> {
    fn all(mut self) -> Vec<Definition> {
        let mut names: BTreeMap<String, &str> = BTreeMap::new();
        let mut objects = self.networks();
        objects.extend(self.volumes());
        let mut containers = Vec::new();
        for (name, service) in &self.project.services.entries {
            if self.report.is_done() {
                break;
            }
            let object = service_object_name(&self.group, name);
            if let Some(other) = names.insert(object.clone(), name) {
                let message = format!("`{other}` and `{name}` are both `{object}` in the cluster");
                let path = format!("services.{name}");
                self.report.error(&service.place, &path, &message, "rename one of them");
            }
            if object != object_name(name) {
                let message =
                    format!("is too long for a host name, so its object is called `{object}`");
                self.report.note(&service.place, &format!("services.{name}"), &message, "");
            }
            let spec = self.service(name, service);
            let place = service.place.clone();
            containers.push(Object { kind: "containers", name: object, place, spec });
        }
        self.check_fixed_addresses();
        objects.extend(std::mem::take(&mut self.contents.objects));
        objects.extend(containers);
        if self.report.is_done() {
            return Vec::new();
        }
        let mut writer = Writer::new(self.target.comments);
        let write = |object: Object| {
            let meta = Map::default()
                .with("group", self.group.as_str())
                .with("name", object.name.as_str());
            let mut document = Map::default().with("kind", object.kind).with("meta", meta);
            if !object.spec.is_empty() {
                document = document.with("spec", object.spec);
            }
            let lines = writer.document(&document, &object.place);
            Definition { kind: object.kind, name: object.name, lines }
        };
        objects.into_iter().map(write).collect()
    }

    fn service(&mut self, name: &str, service: &At<Service>) -> Map {
        let mut spec = Map::default();
        self.unsupported(name, service);
        self.image(name, service, &mut spec);
        checks::replicas(service, &mut spec);
        self.restart(name, service, &mut spec);
        process::process(service, &mut spec);
        self.network_mode(name, service, &mut spec);
        self.attachments(name, service, &mut spec);
        self.ports(name, service, &mut spec);
        self.mounts(name, service, &mut spec);
        self.dependencies(name, service, &mut spec);
        self.health(name, service, &mut spec);
        self.limits(name, service, &mut spec);
        self.options(name, service, &mut spec);
        self.placement(name, service, &mut spec);
        self.update(name, service, &mut spec);
        spec
    }

    fn error(&mut self, name: &str, field: &str, at: &Place, message: &str, hint: &str) {
        self.report.error(at, &format!("services.{name}.{field}"), message, hint);
    }

    fn warning(&mut self, name: &str, field: &str, at: &Place, message: &str, hint: &str) {
        self.report.warning(at, &format!("services.{name}.{field}"), message, hint);
    }

    fn note(&mut self, name: &str, field: &str, at: &Place, message: &str, hint: &str) {
        self.report.note(at, &format!("services.{name}.{field}"), message, hint);
    }
}

/// A name of Compose as that of a `containers` object or a group.
pub(crate) fn object_name(name: &str) -> String {
    let name = name.to_lowercase().replace(['_', '.'], "-");
    name.trim_matches('-').to_owned()
}

/// Longest name of an object, and longest host name.
const LONGEST_NAME: usize = 63;

/// The name of a service's object. It is shortened only if `GROUP-NAME-1` is too long for a host name.
pub(crate) fn service_object_name(group: &str, service: &str) -> String {
    let name = object_name(service);
    let room = |suffix: &str| LONGEST_NAME.saturating_sub(group.len() + 1 + suffix.len());
    if name.len() <= room("-1") { name } else { shortened(name, room("-999")) }
}

/// The name of a network, volume or resource, shortened if it is too long for an object.
fn fitted(name: String) -> String {
    shortened(name, LONGEST_NAME)
}

/// A name cut to `room` characters, with a hash (FNV-1a) that keeps it apart from others. Stored objects and volumes are
/// found by it, so the result must never change.
fn shortened(name: String, room: usize) -> String {
    if name.len() <= room {
        return name;
    }
    let hash = name
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let start: String = name.chars().take(room.saturating_sub(7).max(1)).collect();
    format!("{}-{:06x}", start.trim_end_matches('-'), hash & 0xff_ffff)
}

/// A name of Compose as that of another object, in which `.` and `_` may be.
pub(crate) fn loose_name(name: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' };
    let name: String = name.to_lowercase().chars().map(allowed).collect();
    name.trim_matches(['-', '.', '_']).to_owned()
}

/// A text that nobody renders: `((` begins a template otherwise.
pub(crate) fn literal(text: &str) -> String {
    let mut literal = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("((") {
        // `$((` has a meaning of its own, so the dollars go with the parentheses.
        let start = rest[..at].trim_end_matches('$').len();
        let end = at + rest[at..].len() - rest[at..].trim_start_matches('(').len();
        literal.push_str(&rest[..start]);
        literal.push_str(&format!("(( \"{}\" ))", &rest[start..end]));
        rest = &rest[end..];
    }
    literal.push_str(rest);
    literal
}

/// Texts with their places, as a list.
fn texts(items: &[At<String>]) -> Yaml {
    Yaml::List(items.iter().map(|it| (it.as_str().into(), Some(it.place.clone()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_the_cluster_takes() {
        assert_eq!(object_name("My_App.web"), "my-app-web");
        assert_eq!(object_name("_x_"), "x");
        assert_eq!(loose_name("./Nginx/site.conf"), "nginx-site.conf");
    }

    #[test]
    fn templates_of_others_are_texts() {
        assert_eq!(literal("a (b) $(c)"), "a (b) $(c)");
        assert_eq!(literal("(( .x ))"), "(( \"((\" )) .x ))");
        assert_eq!(literal("a$$((1+(2))) ((("), "a(( \"$$((\" ))1+(2))) (( \"(((\" ))");
    }
}
