//! Conversion of a project to definitions: the project becomes a group, and each service a
//! `containers` object.

mod addresses;
mod checks;
mod content;
mod directories;
mod hooks;
mod host_config;
mod large_files;
mod logins;
mod members;
mod mount_options;
mod mounts;
mod network_mode;
mod network_options;
mod networks;
mod objects;
mod own_labels;
mod placement;
mod ports;
mod process;
mod project_data;
mod proxies;
mod proxy_routes;
mod routes;
mod schedules;
mod steps;
mod templates;
mod unsupported;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use smr_model::{DirectoryMount, annotations};

pub(crate) use self::directories::directory_volume_name;
use self::{
    content::{Contents, Directories},
    networks::Names,
    placement::Colocation,
    project_data::Heirs,
};
use crate::{
    budget::LimitExceeded,
    document::{Line, Map, Writer, Yaml},
    files::Files,
    location::{Located, SourceLocation},
    model::Project,
    mount::Mount,
    report::Report,
    service::Service,
};

/// Conversion options.
#[derive(Debug, Clone, Copy, Default)]
pub struct ConvertOptions {
    /// Whether the node that receives the definitions runs on the machine that has the files.
    pub local: bool,
    /// Whether to preserve the comments of the Compose files.
    pub comments: bool,
    /// Whether the definitions replace the Compose files. They then contain what an apply of the
    /// files would only suggest.
    pub is_standalone: bool,
}

/// A generated definition.
#[derive(Debug, Clone)]
pub struct Definition {
    /// The object kind, such as `containers` or `volume`.
    pub kind: &'static str,
    /// The object name.
    pub name: String,
    /// The lines of its YAML document.
    pub lines: Vec<Line>,
    /// The directories that a service mounts by a relative path.
    pub directories: Vec<DirectoryMount>,
}

/// Converts a project to definitions. Reports unsupported features and differences from Compose.
pub fn convert(
    project: &Project,
    target: ConvertOptions,
    files: &dyn Files,
    report: &mut Report,
) -> Vec<Definition> {
    report.raise_deferred_errors();
    own_labels::check(project, report);
    let (project, step_owners) = steps::expand(project, report);
    let project = &*project;
    let mut directories = Directories::default();
    directories.set_written(mounts::written_paths(project, target.local, files, &directories));
    let neighbours = Colocation::from_project(project, target.local, files, &directories);
    if directories.is_over_limit()
        && let Some((_, first)) = project.services.entries.first()
    {
        let max_lookups = Directories::MAX_LOOKUPS;
        let message = format!("the project mounts directories with more than {max_lookups} files");
        let excess = LimitExceeded::new(message, "put them into images or volumes");
        report.report_limit(&first.location, "services", &excess);
        return Vec::new();
    }
    let conditions = DependencyConditions::from_project(project);
    let is_data = |mount: &Mount| mounts::is_data(mount, target.local, files, &directories);
    let is_file = |mount: &Mount| mounts::is_file(mount, target.local, files, &directories);
    let heirs =
        Heirs::new(project, &step_owners, &conditions.completed, &is_data, &is_file, report);
    let converter = Converter {
        project,
        group: object_name(&project.name),
        step_owners,
        convert_options: target,
        files,
        conditions,
        heirs,
        colocation: neighbours,
        report,
        names: Names::from_project(project),
        directories,
        contents: Contents::default(),
        directory_volumes: BTreeMap::new(),
        directory_owners: directories::owners(project),
        directory_mounts: BTreeMap::new(),
        retried_jobs: BTreeSet::new(),
        traefik: proxies::TraefikProject::new(project),
        http_publisher: project
            .services
            .entries
            .iter()
            .find(|(_, it)| routes::publishes_http(it))
            .map(|(name, _)| name.as_str()),
    };
    converter.convert_all()
}

/// The services that others depend on, by `depends_on` condition.
#[derive(Default)]
struct DependencyConditions {
    healthy: BTreeSet<String>,
    completed: BTreeSet<String>,
}

impl DependencyConditions {
    fn from_project(project: &Project) -> Self {
        let mut conditions = Self::default();
        let services = project.services.entries.iter();
        let all = services.flat_map(|(_, it)| it.depends_on.iter().flat_map(|it| &it.entries));
        for (name, dependency) in all {
            match dependency.condition.as_ref().map_or("", |it| it.as_str()) {
                "service_healthy" => drop(conditions.healthy.insert(name.clone())),
                "service_completed_successfully" => drop(conditions.completed.insert(name.clone())),
                _ => {}
            }
        }
        conditions
    }
}

struct Converter<'a> {
    project: &'a Project,
    group: String,
    /// The service of each job that a step has become.
    step_owners: BTreeMap<String, &'a str>,
    convert_options: ConvertOptions,
    files: &'a dyn Files,
    conditions: DependencyConditions,
    heirs: Heirs<'a>,
    colocation: Colocation,
    names: Names,
    directories: Directories,
    report: &'a mut Report,
    /// Project files embedded in the definitions.
    contents: Contents,
    /// By path, the name of the volume created for a directory, and the path as written.
    directory_volumes: BTreeMap<PathBuf, (String, String)>,
    /// The user and group of those volumes, by path.
    directory_owners: BTreeMap<&'a Path, (u32, u32)>,
    /// The mounts of relative directories, by the object name of their service.
    directory_mounts: BTreeMap<String, Vec<DirectoryMount>>,
    /// The object names of the jobs that restart on failure.
    retried_jobs: BTreeSet<String>,
    traefik: proxies::TraefikProject<'a>,
    /// A service that publishes port 80 or 443, which rules out routes.
    http_publisher: Option<&'a str>,
}

/// An object before it is rendered as YAML.
struct Object {
    kind: &'static str,
    name: String,
    location: SourceLocation,
    spec: Map,
}

impl Converter<'_> {
    fn convert_all(mut self) -> Vec<Definition> {
        let mut names: BTreeMap<String, &str> = BTreeMap::new();
        let mut objects = self.networks();
        objects.extend(self.volumes());

        let (mut containers, mut steps) = (Vec::new(), BTreeMap::new());
        for (name, service) in &self.project.services.entries {
            if self.report.should_stop() {
                break;
            }
            let object = service_object_name(&self.group, name);
            if let Some(other) = names.insert(object.clone(), name) {
                let message =
                    format!("`{other}` and `{name}` both map to the object name `{object}`");
                let path = format!("services.{name}");
                self.report.error(&service.location, &path, &message, "rename one of them");
            }
            if object != object_name(name) {
                let message =
                    format!("is too long for a host name, so its object is named `{object}`");
                self.report.note(&service.location, &format!("services.{name}"), &message, "");
            }

            let owner = self.step_owners.get(name).map(|it| service_object_name(&self.group, it));
            // A step would repeat every message about its service.
            if owner.is_some() && self.report.has_errors() {
                break;
            }
            let reported = (self.report.issues.len(), self.report.notes.len());
            let spec = self.service(name, service);
            if let Some(owner) = owner.filter(|_| !self.report.has_errors()) {
                self.report.issues.truncate(reported.0);
                self.report.notes.truncate(reported.1);
                steps.insert(object.clone(), owner);
            }
            let location = service.location.clone();
            containers.push(Object { kind: "containers", name: object, location, spec });
        }

        objects.extend(std::mem::take(&mut self.contents.objects));
        self.check_fixed_addresses(containers.iter().chain(&objects));
        self.unsupported_files();
        self.check_name_collisions(&objects);
        objects.extend(containers);
        if self.report.should_stop() {
            return Vec::new();
        }

        let container_names = self.container_names();
        let services = self.project.services.entries.iter();
        let unprepared: Vec<String> = services
            .filter(|(_, service)| steps::accepts_unprepared_volumes(service))
            .map(|(name, _)| service_object_name(&self.group, name))
            .collect();

        let mut writer = Writer::new(self.convert_options.comments);
        let write = |object: Object| {
            let mut meta = Map::default()
                .with("group", self.group.as_str())
                .with("name", object.name.as_str());
            let step = steps.get(&object.name).map(|owner| (annotations::STEP_OF, owner.as_str()));
            let job =
                self.retried_jobs.contains(&object.name).then_some((annotations::JOB, "true"));
            let container_name = container_names
                .get(&object.name)
                .map(|name| (annotations::CONTAINER_NAME, name.as_str()));

            let accepted = step.filter(|(_, owner)| unprepared.iter().any(|it| it == owner));
            let accepted = accepted.map(|_| (annotations::UNPREPARED_VOLUMES, "true"));

            let annotations = step.or(job).into_iter().chain(accepted).chain(container_name);
            let annotations =
                annotations.fold(Map::default(), |map, (key, value)| map.with(key, value));
            if object.kind == "containers" && !annotations.is_empty() {
                meta = meta.with("annotations", annotations);
            }

            let mut document = Map::default().with("kind", object.kind).with("meta", meta);
            if !object.spec.is_empty() {
                document = document.with("spec", object.spec);
            }
            let lines = writer.document(&document, &object.location);
            let mounts =
                self.directory_mounts.get(&object.name).filter(|_| object.kind == "containers");
            let directories = mounts.cloned().unwrap_or_default();
            Definition { kind: object.kind, name: object.name, lines, directories }
        };
        objects.into_iter().map(write).collect()
    }

    fn check_name_collisions(&mut self, objects: &[Object]) {
        let mut declared = BTreeMap::new();
        for Object { kind, name, location, .. } in objects {
            if let Some(other) = declared.insert((*kind, name), location) {
                let message = format!(
                    "maps to the object name `{name}`, as does the {kind} at {}:{}",
                    other.source.name, other.line
                );
                self.report.error(location, &format!("{kind}s"), &message, "rename one of them");
            }
        }
    }

    /// Returns `container_name` by the name of the object. Only an apply of the Compose file can make use of it.
    fn container_names(&self) -> BTreeMap<String, String> {
        let services = self.project.services.entries.iter();
        let services = services.filter(|_| !self.convert_options.is_standalone);

        services
            .filter_map(|(name, service)| {
                let container = service.container_name.as_ref()?.value.clone();
                Some((service_object_name(&self.group, name), container))
            })
            .collect()
    }

    fn service(&mut self, name: &str, service: &Located<Service>) -> Map {
        let mut spec = Map::default();
        self.unsupported(name, service);
        self.image(name, service, &mut spec);
        checks::replicas(service, &mut spec);
        self.restart(name, service, &mut spec);
        self.process(name, service, &mut spec);
        self.network_mode(name, service, &mut spec);
        self.attachments(name, service, &mut spec);
        self.network_options(name, service, &mut spec);
        let uncloud = self.uncloud_ports(name, service);
        self.ports(name, service, &uncloud.ports, &mut spec);
        self.routes(name, service, &uncloud.routes, &mut spec);
        self.schedules(name, service, &mut spec);
        self.members(name, service, &mut spec);
        self.mounts(name, service, &mut spec);
        self.dependencies(name, service, &mut spec);
        self.health(name, service, &mut spec);
        process::limits(service, &mut spec);
        self.host_config(name, service, &mut spec);
        self.options(name, service, &mut spec);
        self.hooks(service, &mut spec);
        self.placement(name, service, &mut spec);
        self.update(name, service, &mut spec);
        spec
    }

    fn error(&mut self, name: &str, field: &str, at: &SourceLocation, message: &str, hint: &str) {
        self.report.error(at, &format!("services.{name}.{field}"), message, hint);
    }

    fn warning(&mut self, name: &str, field: &str, at: &SourceLocation, message: &str, hint: &str) {
        self.report.warning(at, &format!("services.{name}.{field}"), message, hint);
    }

    fn note(&mut self, name: &str, field: &str, at: &SourceLocation, message: &str, hint: &str) {
        self.report.note(at, &format!("services.{name}.{field}"), message, hint);
    }
}

/// Converts a Compose name to the name of a `containers` object or group.
pub(crate) fn object_name(name: &str) -> String {
    let name = name.to_lowercase().replace(['_', '.'], "-");
    name.trim_matches('-').to_owned()
}

/// Maximum length of an object name and of a host name.
const LONGEST_NAME: usize = 63;

/// Returns the object name of a service, shortened only if `GROUP-NAME-1` is too long for a host
/// name.
pub fn service_object_name(group: &str, service: &str) -> String {
    let name = object_name(service);
    let max_len = |suffix: &str| LONGEST_NAME.saturating_sub(group.len() + 1 + suffix.len());
    if name.len() <= max_len("-1") { name } else { shortened(name, max_len("-999")) }
}

/// Shortens the name of a network, volume or resource if it is too long for an object.
fn fit_object_name(name: String) -> String {
    shortened(name, LONGEST_NAME)
}

/// Truncates a name to `max_len` characters, including an FNV-1a hash that keeps it distinct. Stored
/// objects and volumes are looked up by the result, so it must never change.
fn shortened(name: String, max_len: usize) -> String {
    if name.len() <= max_len {
        return name;
    }
    let hash = name
        .bytes()
        .fold(0x811c_9dc5_u32, |hash, byte| (hash ^ u32::from(byte)).wrapping_mul(0x0100_0193));
    let start: String = name.chars().take(max_len.saturating_sub(7).max(1)).collect();
    format!("{}-{:06x}", start.trim_end_matches('-'), hash & 0xff_ffff)
}

/// Converts a Compose name to the name of an object of a kind that allows `.` and `_`.
pub(crate) fn sanitized_name(name: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || "._-".contains(c) { c } else { '-' };
    let name: String = name.to_lowercase().chars().map(allowed).collect();
    name.trim_matches(['-', '.', '_']).to_owned()
}

/// Escapes `((` so that the text is not rendered as a template.
pub fn escape_template(text: &str) -> String {
    let mut literal = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find("((") {
        // `$((` has its own meaning, so escape the dollar signs along with the parentheses.
        let start = rest[..at].trim_end_matches('$').len();
        let end = at + rest[at..].len() - rest[at..].trim_start_matches('(').len();
        literal.push_str(&rest[..start]);
        literal.push_str(&format!("(( \"{}\" ))", &rest[start..end]));
        rest = &rest[end..];
    }
    literal.push_str(rest);
    literal
}

/// Converts strings to a YAML list, keeping their source locations.
fn string_list(items: &[Located<String>]) -> Yaml {
    Yaml::List(items.iter().map(|it| (it.as_str().into(), Some(it.location.clone()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_valid_cluster_names() {
        assert_eq!(object_name("My_App.web"), "my-app-web");
        assert_eq!(object_name("_x_"), "x");
        assert_eq!(sanitized_name("./Nginx/site.conf"), "nginx-site.conf");
    }

    fn issues(text: &str) -> Vec<String> {
        let files = crate::MemoryFiles([("compose.yaml".into(), text.into())].into());
        let options = crate::Options { directory_name: "shop".to_owned(), ..Default::default() };
        let (project, mut report) = crate::load(&["compose.yaml".into()], &options, &files);
        convert(&project, ConvertOptions::default(), &files, &mut report);
        report.issues.iter().filter(|it| it.is_error()).map(ToString::to_string).collect()
    }

    #[test]
    fn volumes_and_networks_that_would_be_one_object_are_refused() {
        for (service, declared) in [
            ("volumes: ['Data:/a', 'data:/b']", "volumes:\n  Data:\n  data:"),
            ("networks: [Back, back]", "networks:\n  Back:\n  back:"),
            ("networks: [a, b]", "networks:\n  a: {name: lan}\n  b: {name: LAN}"),
        ] {
            let found =
                issues(&format!("services: {{web: {{image: web, {service}}}}}\n{declared}\n"));
            assert!(found.len() == 1 && found[0].contains("maps to the object name"), "{found:?}");
        }
    }

    #[test]
    fn template_delimiters_in_compose_values_are_escaped() {
        assert_eq!(escape_template("a (b) $(c)"), "a (b) $(c)");
        assert_eq!(escape_template("(( .x ))"), "(( \"((\" )) .x ))");
        assert_eq!(escape_template("a$$((1+(2))) ((("), "a(( \"$$((\" ))1+(2))) (( \"(((\" ))");
    }
}
