//! Loading of files into one model: interpolation, multiple and override files, and `include`.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use smr_model::{
    Issue, Severity, SourceName, decode_text,
    tree::{self, Content, Node, Position},
};

use crate::{
    budget::{Budget, BudgetMeter, LOOKUP_COST, LimitExceeded, MAX_DEPTH, MAX_SERVICES},
    collection::MAX_NAME_LEN,
    dotenv,
    extend::ExtendsResolver,
    files::{Entry, Files, resolve},
    location::{Located, SourceFile, SourceLocation},
    model::{Include, Model, Project},
    normalize,
    reader::{Read, Reader},
    report::Report,
    usage::{Place, StoredVariables, Usage},
    variables::{Finding, InterpolationError, Lookup, Variables, interpolate_tree},
};

/// Minimum charge in bytes for invalid YAML: the tree built before the error may have been large.
const INVALID_YAML_COST: usize = 1 << 20;

/// Inputs other than the files.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The project name. Overrides all other sources of the name.
    pub project_name: Option<String>,
    /// The directory name, used as the fallback project name.
    pub directory_name: String,
    /// The active profiles.
    pub profiles: Vec<String>,
    /// A service that a command names. As in Compose, its profiles are active too.
    pub named_service: Option<String>,
    /// Layers of variables, highest precedence first. `stored` and then `.env` rank below all of them.
    pub variables: Vec<BTreeMap<String, String>>,
    /// The variables that the cluster has for the project that [`project_name`] names.
    pub stored: StoredVariables,
    /// Whether the project is read to remove it, so that unset variables take nothing away.
    pub is_removal: bool,
    /// The files that have taken the place of `.env`. Their contents are among `variables`.
    pub env_files: Vec<PathBuf>,
    /// Size limits. They do not measure time, so the same files give the same result everywhere.
    pub budget: Budget,
}

/// Default Compose file names, in order of preference.
pub const DEFAULT_FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Selects the Compose file and its override file from the entry names of a directory.
pub fn project_files(names: &[String]) -> Vec<String> {
    let has = |name: &&str| names.iter().any(|it| it == name);
    let Some(file) = DEFAULT_FILE_NAMES.iter().find(|name| has(name)) else { return Vec::new() };
    let overrides = [
        "compose.override.yml",
        "compose.override.yaml",
        "docker-compose.override.yml",
        "docker-compose.override.yaml",
    ];
    let of_file = overrides.iter().find(|name| has(name));
    std::iter::once(*file).chain(of_file.copied()).map(str::to_owned).collect()
}

/// Loads a project. Relative paths and `.env` are resolved against the first file's directory.
/// Problems go into the report; if it has errors, the project may be incomplete.
pub fn load(paths: &[PathBuf], options: &Options, files: &dyn Files) -> (Project, Report) {
    let (mut loader, mut variables) = Loader::new(options, files);
    let directory = parent_dir(paths.first().map_or(Path::new(""), PathBuf::as_path));
    let trees = loader.open(paths, options, &mut variables);
    let name = loader.explicit_name(&trees, options, &variables);
    let is_name_derived = name.is_none();
    let name = name.unwrap_or_else(|| loader.derived_name(&trees, options));
    if !options.stored.values.is_empty() && options.stored.project != name {
        let message =
            format!("the stored variables of `{}` rename the project", options.stored.project);
        let hint = "write its name without variables, or use `--project-name`";
        let (source, at) = (SourceName::new("name"), Position::default());
        loader.report.extend(vec![tree::issue(Severity::Error, &source, at, "", &message, hint)]);
    }
    variables = variables.with([("COMPOSE_PROJECT_NAME".to_owned(), name.clone())].into());
    let mut model = Model::default();
    for (path, (source, documents)) in paths.iter().zip(trees) {
        let mut chain = vec![path.clone()];
        model = model.merge(loader.model(path, &source, documents, &variables, &mut chain));
    }
    let services = model.services.iter().flat_map(|it| &it.entries);
    if let Some((_, first)) = services.clone().nth(MAX_SERVICES) {
        loader.report.report_limit(&first.location, "services", &too_many_services());
    }
    let dotenv = directory.join(".env");
    if !options.env_files.is_empty()
        && !options.env_files.contains(&dotenv)
        && !matches!(files.entry(&dotenv), Entry::Missing)
    {
        // A preview would get the passwords of production, and migrate its database.
        let read = services.flat_map(|(_, it)| &it.env_file).flat_map(|it| &it.0);
        for file in read.filter(|it| it.path.as_ref().is_some_and(|it| it.path == dotenv)) {
            let message = "gives the container the values of `.env`, not those of `--env-file`";
            let hint = "write `env_file: ${ENV_FILE:-.env}` and set `ENV_FILE` in your file; if this is intended, also pass `--env-file .env` first";
            loader.report.error(&file.location, "env_file", message, hint);
        }
    }
    if loader.report.should_stop() {
        return (Project { name, ..Project::default() }, loader.report);
    }
    let mut profiles = options.profiles.clone();
    if profiles.is_empty() {
        let from_env = variables.get("COMPOSE_PROFILES").unwrap_or_default();
        profiles = from_env.split(',').map(|name| name.trim().to_owned()).collect();
    }
    let named = options.named_service.as_deref().map(crate::convert::object_name);
    for (name, service) in model.services.iter().flat_map(|it| &it.entries) {
        if Some(crate::convert::object_name(name)) == named {
            profiles
                .extend(service.profiles.iter().flat_map(|it| &it.0).map(|it| it.value.clone()));
        }
    }
    let written_name = model.name.as_ref().map(|it| it.value.clone());
    let usual_name = written_name.unwrap_or_else(|| normalized_name(&options.directory_name));
    let project = normalize::project(name, model, &profiles, &variables, &mut loader);
    // Secrets, steps and builds take these by their names.
    let named = project.variables.iter().filter(|(name, it)| *name != "HOME" && !it.is_empty());
    loader.usage.given.extend(named.map(|(name, _)| name.clone()));
    let mut ignored = Report::default();
    let report = if options.is_removal { &mut ignored } else { &mut loader.report };
    let variable_use = loader.usage.check(&project, &options.stored, report);
    (Project { is_name_derived, usual_name, directory, variable_use, ..project }, loader.report)
}

/// Returns the name that [`load`] gives a project, unless it is invalid. It reads no services, because
/// they may need the variables that are stored under that name.
pub fn project_name(paths: &[PathBuf], options: &Options, files: &dyn Files) -> Option<String> {
    let (mut loader, mut variables) = Loader::new(options, files);
    let trees = loader.open(paths, options, &mut variables);
    let name = loader.explicit_name(&trees, options, &variables);
    let name = name.unwrap_or_else(|| normalized_name(&options.directory_name));
    is_name(&name).then_some(name)
}

/// Loads the variables of a file like `.env` in their order, to store them.
///
/// # Errors
/// As [`load_env`], and for a value that refers to an unset variable, which would be lost for good.
pub fn load_assignments(
    path: &Path,
    options: &Options,
    files: &dyn Files,
) -> Result<Vec<(String, String)>, Vec<Issue>> {
    let (mut loader, variables) = Loader::new(options, files);
    let lines = loader.env_file(path, false, &variables, &BTreeMap::new(), None);
    // A later line replaces the value of an earlier one, and keeps its place.
    let lines = indexmap::IndexMap::<String, String>::from_iter(lines).into_iter().collect();
    if loader.report.issues.is_empty() { Ok(lines) } else { Err(loader.report.issues) }
}

fn is_name(name: &str) -> bool {
    (1..=MAX_NAME_LEN).contains(&name.len()) && normalized_name(name) == name
}

/// Loads the variables of a `.env` file. A missing file yields no variables.
///
/// # Errors
/// Fails if the file is unreadable or has an invalid line.
pub fn load_env(
    path: &Path,
    options: &Options,
    files: &dyn Files,
) -> Result<BTreeMap<String, String>, Vec<Issue>> {
    let (mut loader, variables) = Loader::new(options, files);
    let env = loader.env_files(&[path.to_owned()], &variables, None);
    if loader.report.has_errors() { Err(loader.report.issues) } else { Ok(env) }
}

/// Normalizes a project name exactly as Compose does. It must match, because it prefixes volume
/// names.
fn normalized_name(text: &str) -> String {
    let mut name = text.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_'));
    name.trim_start_matches(['-', '_']).to_owned()
}

fn too_many_services() -> LimitExceeded {
    let message = format!("the project has more than {MAX_SERVICES} services");
    LimitExceeded::new(message, "split it into several projects")
}

/// Returns the parent directory of a file.
pub(crate) fn parent_dir(path: &Path) -> PathBuf {
    path.parent().map(Path::to_owned).unwrap_or_default()
}

/// A file loader that collects problems in a report.
pub(crate) struct Loader<'a> {
    files: &'a dyn Files,
    pub(crate) report: Report,
    home: Option<String>,
    is_removal: bool,
    /// Unset variables that were already reported.
    missing: BTreeSet<String>,
    usage: Usage,
    stored: Arc<StoredVariables>,
    /// The path of the project's `.env`.
    dotenv: PathBuf,
    /// A cache of file contents, since many services may reference one file.
    texts: BTreeMap<PathBuf, Text>,
}

/// The text of a file, `None` if it does not exist, or the reason it cannot be read.
type Text = Result<Option<Arc<str>>, String>;

impl<'a> Loader<'a> {
    /// Creates a loader and returns it with the variables from `options`.
    fn new(options: &Options, files: &'a dyn Files) -> (Self, Variables) {
        let mut variables = Variables::default();
        for layer in &options.variables {
            variables = variables.with(layer.clone());
        }
        let home = variables.get("HOME").map(str::to_owned);
        let loader = Self {
            files,
            report: Report::new(options.budget),
            home,
            is_removal: options.is_removal,
            missing: BTreeSet::new(),
            usage: Usage::default(),
            stored: Arc::new(options.stored.clone()),
            dotenv: PathBuf::new(),
            texts: BTreeMap::new(),
        };
        (loader, variables.with(options.stored.layer()))
    }

    /// Adds `.env` to the variables, and parses the files that the caller has named.
    fn open(
        &mut self,
        paths: &[PathBuf],
        options: &Options,
        variables: &mut Variables,
    ) -> Vec<(Arc<SourceFile>, Vec<Node>)> {
        let first = paths.first().map_or(Path::new(""), PathBuf::as_path);
        let directory = parent_dir(first);
        let dotenv = directory.join(".env");
        self.dotenv.clone_from(&dotenv);

        let own =
            options.stored.differing(|name| options.variables.iter().find_map(|it| it.get(name)));
        self.note_overridden(
            first,
            "`--set`, the shell or `--env-file` overrides the stored",
            &own,
        );
        if options.env_files.is_empty() {
            let env = self.env_files(std::slice::from_ref(&dotenv), variables, None);
            let is_set_above =
                |name: &str| options.variables.iter().any(|it| it.contains_key(name));
            let ignored =
                options.stored.differing(|name| env.get(name).filter(|_| !is_set_above(name)));
            self.note_overridden(&dotenv, "the stored variables override", &ignored);
            *variables = variables.with(env);
        }

        paths.iter().filter_map(|path| self.parse_yaml(path, &directory, None)).collect()
    }

    fn note_overridden(&mut self, file: &Path, what: &str, names: &str) {
        if !names.is_empty() {
            let (source, at) = (SourceName::new(self.files.name(file)), Position::default());
            let message = format!("{what} {names}");
            self.report.notes.push(tree::issue(Severity::Warning, &source, at, "", &message, ""));
        }
    }

    /// Returns the stored variables, if there are any and `path` is the project's `.env`.
    pub(crate) fn stored_over(
        &mut self,
        path: &Path,
        at: &SourceLocation,
    ) -> Option<Arc<StoredVariables>> {
        if path != self.dotenv || self.stored.values.is_empty() {
            return None;
        }
        let size = self.stored.values.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.report.charge(at, size).then(|| Arc::clone(&self.stored))
    }

    /// Reads a file as text, through the cache.
    pub(crate) fn text(&mut self, path: &Path) -> Text {
        if let Some(text) = self.texts.get(path) {
            return text.clone();
        }
        let text = self.files.read(path).and_then(|bytes| {
            let text = bytes.map(decode_text).transpose().map_err(|why| why.to_string())?;
            Ok(text.map(Arc::from))
        });
        self.texts.insert(path.to_owned(), text.clone());
        text
    }

    /// Formats a path for messages.
    pub(crate) fn display_name(&self, path: &Path) -> String {
        self.files.name(path)
    }

    /// Parses the YAML of a required file. `referenced_at` is the location of the reference to it, if any.
    pub(crate) fn parse_yaml(
        &mut self,
        path: &Path,
        dir: &Path,
        referenced_at: Option<&SourceLocation>,
    ) -> Option<(Arc<SourceFile>, Vec<Node>)> {
        if self.report.should_stop() {
            return None;
        }
        let name = self.files.name(path);
        let text = match self.text(path) {
            Ok(Some(text)) => text,
            other => {
                let why = other.err().unwrap_or_else(|| "file not found".to_owned());
                let at = Position::default();
                let issue = tree::issue(Severity::Error, &SourceName::new(name), at, "", &why, "");
                self.report.extend(vec![issue]);
                return None;
            }
        };
        let source = Arc::new(SourceFile::new(name, dir.to_owned(), text));
        let top = SourceLocation { source: Arc::clone(&source), line: 1, column: 1 };
        if let Err(excess) = self.report.meter.charge_file(source.text.len()) {
            self.report.report_limit(referenced_at.unwrap_or(&top), "", &excess);
            return None;
        }
        let (documents, issues) = tree::read(&source.text, &SourceName::new(&source.name));
        // The tree holds a copy for each use of an alias. Invalid YAML leaves no tree to measure.
        let is_broken = issues.iter().any(Issue::is_error);
        let size: usize = documents.iter().map(Node::weight).sum();
        let size = if is_broken { size.max(INVALID_YAML_COST) } else { size };
        self.report.extend(issues);
        self.report.charge(&top, size).then_some((source, documents))
    }

    /// Returns the project name from the options, the environment or a file, in that order.
    fn explicit_name(
        &mut self,
        trees: &[(Arc<SourceFile>, Vec<Node>)],
        options: &Options,
        variables: &Variables,
    ) -> Option<String> {
        let explicit = options.project_name.as_deref().or(variables.get("COMPOSE_PROJECT_NAME"));
        let hint =
            "allowed: lower-case letters, digits, `-` and `_`, beginning with a letter or digit";
        let message = |name: &str| format!("invalid project name `{name}`");
        if let Some(name) = explicit.filter(|name| !name.is_empty()) {
            if !is_name(name) {
                let source = SourceName::new("--project-name");
                let at = Position::default();
                let issue = tree::issue(Severity::Error, &source, at, "", &message(name), hint);
                self.report.extend(vec![issue]);
            }
            return Some(name.to_owned());
        }
        let written = trees.iter().rev().find_map(|(source, documents)| {
            let entries = documents.iter().rev().filter_map(|node| match &node.content {
                Content::Map(entries) => Some(entries),
                _ => None,
            });
            let entry = entries.flatten().find(|entry| entry.key == "name")?;
            Some((source, entry.value.clone()))
        });
        if let Some((source, mut node)) = written {
            let get = |name: &str| variables.get(name).map(str::to_owned);
            // Errors are reported later, when the whole file is interpolated.
            let mut meter = BudgetMeter::default();
            let mut lookup = Lookup::new(&get, &mut meter);
            interpolate_tree(&mut node, &mut Vec::new(), &mut lookup, &mut |_, _, _| {});
            if let Content::Scalar { text, .. } = &node.content
                && !text.is_empty()
            {
                let Position { line, column } = node.position;
                let location = SourceLocation { source: Arc::clone(source), line, column };
                let name = normalized_name(text);
                if !is_name(&name) {
                    self.report.error(&location, "name", &message(text), hint);
                } else if name != *text {
                    let message =
                        format!("the project name is normalized to `{name}`, as in Compose");
                    self.report.note(&location, "name", &message, "");
                }
                return Some(name);
            }
        }
        None
    }

    /// Returns the project name that follows from the directory.
    fn derived_name(
        &mut self,
        trees: &[(Arc<SourceFile>, Vec<Node>)],
        options: &Options,
    ) -> String {
        let name = normalized_name(&options.directory_name);
        if name.is_empty() {
            let source = trees.first().map_or("", |(source, _)| &source.name);
            let hint = "write `name: shop` at the top of the file, or use `--project-name`";
            let (source, at) = (SourceName::new(source), Position::default());
            let message = "the project has no name";
            let issue = tree::issue(Severity::Error, &source, at, "", message, hint);
            self.report.extend(vec![issue]);
        }
        name
    }

    /// Interpolates, parses and merges the documents of a file.
    pub(crate) fn read(
        &mut self,
        source: &Arc<SourceFile>,
        documents: Vec<Node>,
        variables: &Variables,
    ) -> Model {
        let mut model = Model::default();
        for mut document in documents {
            // A service takes far more memory than its name in the file, so count before parsing.
            if let Some(position) = first_excess_service(&document) {
                let Position { line, column } = position;
                let location = SourceLocation { source: Arc::clone(source), line, column };
                self.report.report_limit(&location, "services", &too_many_services());
            }
            if self.report.should_stop() {
                break;
            }
            self.interpolate(&mut document, source, variables);
            let mut reader = Reader::new(source, self.home.as_deref(), &mut self.report);
            if let Some(more) = Model::read(&document, &mut reader) {
                model = model.merge(more);
            }
        }
        model
    }

    /// Interpolates variables and warns about unset ones.
    fn interpolate(
        &mut self,
        document: &mut Node,
        source: &Arc<SourceFile>,
        variables: &Variables,
    ) {
        self.usage.scan(document, source);
        let given = RefCell::new(mem::take(&mut self.usage.given));
        let get = |name: &str| noting(&given, name, variables.get(name));
        let mut meter = mem::take(&mut self.report.meter);
        let mut lookup = Lookup::new(&get, &mut meter);
        lookup.is_removal = self.is_removal;
        let (report, missing, usage) = (&mut self.report, &mut self.missing, &mut self.usage);
        interpolate_tree(document, &mut Vec::new(), &mut lookup, &mut |node, path, found| {
            let Position { line, column } = node.position;
            let location = SourceLocation { source: Arc::clone(source), line, column };
            if let Finding::Unset(name) = found {
                usage.add_unset(name, Place::Value, path, node, &location);
            }
            match found {
                Finding::Defaulted(name, is_filled) => {
                    usage.add_unset(name, Place::Default { is_filled }, path, node, &location);
                }
                Finding::Fault(InterpolationError::Limit(excess)) => {
                    report.report_limit(&location, "", excess)
                }
                Finding::Fault(fault) => {
                    let (message, hint) = fault.message_and_hint();
                    report.error(&location, "", &message, &hint);
                }
                Finding::Unset(name) if missing.insert(name.to_owned()) => {
                    let message =
                        format!("variable `{name}` is not set, defaulting to an empty string");
                    let hint = format!(
                        "set it in `.env`, use `${{{name}:-default}}`, or write `$$` for a literal `$`"
                    );
                    report.warning(&location, "", &message, &hint);
                }
                Finding::Unset(_) => {}
            }
        });
        self.report.meter = meter;
        self.usage.given = given.take();
    }

    /// Builds the model of a file, resolving `include` and `extends`. `chain` lists the files being
    /// included, outermost first.
    fn model(
        &mut self,
        path: &Path,
        source: &Arc<SourceFile>,
        documents: Vec<Node>,
        variables: &Variables,
        chain: &mut Vec<PathBuf>,
    ) -> Model {
        let mut model = self.read(source, documents, variables);
        let mut included = Model::default();
        for include in mem::take(&mut model.include).map(|it| it.value.0).unwrap_or_default() {
            included = included.merge(self.include(&include, source, variables, chain));
        }
        self.extend(path, &mut model, &included, variables);
        self.refuse_included_settings(&model, &included);
        included.merge(model)
    }

    /// An included file must not decide where the data of the whole project is sent.
    fn refuse_included_settings(&mut self, model: &Model, included: &Model) {
        for (key, own, theirs) in [
            ("x-backup", &model.x_backup, &included.x_backup),
            ("x-standby", &model.x_standby, &included.x_standby),
        ] {
            if let (None, Some(theirs)) = (own, theirs) {
                let message = "is in an included file, but would apply to the whole project";
                let hint = format!("also write `{key}` in the including file, or `{key}: off`");
                self.report.error(&theirs.location, key, message, &hint);
            }
        }
    }

    /// Resolves `extends`. Separate from [`Self::model`], which recurses for each included file and
    /// must keep its stack frame small.
    fn extend(&mut self, path: &Path, model: &mut Model, included: &Model, variables: &Variables) {
        let Some(services) = &mut model.services else { return };
        let included = included.services.as_ref().map(|it| &it.value);
        let entries = services.entries.iter().filter(|(_, it)| it.extends.is_some());
        let names: Vec<String> = entries.map(|(name, _)| name.clone()).collect();
        let mut extending = ExtendsResolver::new(self, variables, path, &services.value, included);
        let resolved: Vec<_> = names.iter().map(|name| extending.service(name)).collect();
        for (name, resolved) in names.iter().zip(resolved) {
            if let Some(service) = services.value.entries.get_mut(name) {
                service.value = resolved;
            }
        }
    }

    fn include(
        &mut self,
        include: &Located<Include>,
        source: &Arc<SourceFile>,
        variables: &Variables,
        chain: &mut Vec<PathBuf>,
    ) -> Model {
        let paths = include.path.iter().flat_map(|it| &it.0);
        let paths: Vec<PathBuf> = paths.map(|path| resolve(&source.dir, path)).collect();
        let Some(first) = paths.first() else {
            self.report.error(
                &include.location,
                "include",
                "`path` is missing",
                "specify a Compose file",
            );
            return Model::default();
        };
        if chain.contains(first) {
            let message = format!("`{}` includes itself", self.files.name(first));
            self.report.error(&include.location, "include", &message, "");
            return Model::default();
        }
        if chain.len() > MAX_DEPTH {
            let message = format!("includes are nested more than {MAX_DEPTH} levels deep");
            let excess = LimitExceeded::new(message, "include the files from the top-level file");
            self.report.report_limit(&include.location, "include", &excess);
        }
        if self.report.should_stop() {
            return Model::default();
        }
        let dir = match &include.project_directory {
            Some(dir) => resolve(&source.dir, dir),
            None => parent_dir(first),
        };
        let env: Vec<PathBuf> = match &include.env_file {
            Some(files) => files.0.iter().map(|file| resolve(&source.dir, file)).collect(),
            None => vec![dir.join(".env")],
        };
        let at = include.env_file.as_ref().map(|it| &it.location);
        let variables = variables.with(self.env_files(&env, variables, at));
        let mut model = Model::default();
        for path in &paths {
            if let Ok(None) = self.text(path) {
                let message = format!("`{}` does not exist", self.files.name(path));
                self.report.error(&include.location, "include", &message, "");
                continue;
            }
            if let Some((source, documents)) = self.parse_yaml(path, &dir, Some(&include.location))
            {
                chain.push(path.clone());
                model = model.merge(self.model(path, &source, documents, &variables, chain));
                chain.pop();
            }
        }
        // The including project determines the name.
        model.name = None;
        model
    }

    /// Loads the variables of `KEY=VALUE` files. If `required_at` is set, the files must exist.
    pub(crate) fn env_files(
        &mut self,
        paths: &[PathBuf],
        variables: &Variables,
        required_at: Option<&SourceLocation>,
    ) -> BTreeMap<String, String> {
        let mut all = BTreeMap::new();
        for path in paths {
            let more = self.env_file(path, false, variables, &all, required_at);
            all.extend(more);
        }
        all
    }

    /// Loads the variables of one file.
    pub(crate) fn env_file(
        &mut self,
        path: &Path,
        raw: bool,
        variables: &Variables,
        previous: &BTreeMap<String, String>,
        required_at: Option<&SourceLocation>,
    ) -> Vec<(String, String)> {
        if self.report.should_stop() {
            return Vec::new();
        }

        let name = self.files.name(path);
        let text = match self.text(path) {
            Ok(Some(text)) => text,
            Ok(None) => {
                if let Some(location) = required_at {
                    let hint = "create it, or set `required: false` next to its path";
                    self.report.error(
                        location,
                        "env_file",
                        &format!("`{name}` does not exist"),
                        hint,
                    );
                }
                return Vec::new();
            }
            Err(why) => {
                if let Some(location) = required_at {
                    self.report.error(location, "env_file", &format!("`{name}`: {why}"), "");
                } else if !matches!(self.files.entry(path), Entry::Directory(_)) {
                    // Treating an unreadable file as empty could start a database without its
                    // password. A directory named `.env` is a Python virtual environment and is
                    // ignored.
                    let (source, at) = (SourceName::new(name), Position::default());
                    self.report.extend(vec![tree::issue(
                        Severity::Error,
                        &source,
                        at,
                        "",
                        &why,
                        "",
                    )]);
                }
                return Vec::new();
            }
        };

        let given = RefCell::new(mem::take(&mut self.usage.given));
        let outside = |name: &str| {
            noting(&given, name, variables.get(name)).or_else(|| previous.get(name).cloned())
        };
        let parsed = dotenv::parse(&text, raw, &outside, &mut self.report.meter);
        self.usage.given = given.take();
        match parsed {
            Ok((pairs, unset)) => {
                let source = Arc::new(SourceFile::new(name, parent_dir(path), text));
                for dotenv::UnsetVariable { line, name, is_braced, is_filled } in unset {
                    let location = SourceLocation { source: Arc::clone(&source), line, column: 1 };
                    if let Some(is_filled) = is_filled {
                        self.usage.add_unset_in_file(name, Place::Default { is_filled }, &location);
                        continue;
                    }
                    if !self.report.charge(&location, LOOKUP_COST) {
                        break;
                    }
                    let (variable, place) = if !is_braced {
                        ("a variable".to_owned(), Place::Doubtful)
                    } else if path == self.dotenv {
                        (format!("variable `{name}`"), Place::Dotenv)
                    } else {
                        (format!("variable `{name}`"), Place::Value)
                    };
                    self.usage.add_unset_in_file(name, place, &location);
                    let message = format!("{variable} is not set, defaulting to an empty string");
                    let hint = "set it, or put the value in single quotes if the `$` is literal";
                    self.report.warning(&location, "", &message, hint);
                }
                pairs
            }
            Err(mistake) => {
                let position = Position { line: mistake.line, column: 1 };
                let (source, severity) = (SourceName::new(name), Severity::Error);
                let issue =
                    tree::issue(severity, &source, position, "", &mistake.message, mistake.hint);
                self.report.extend(vec![issue]);
                Vec::new()
            }
        }
    }
}

/// Returns the value of a variable, and adds its name to `given` unless it is empty.
fn noting(given: &RefCell<BTreeSet<String>>, name: &str, value: Option<&str>) -> Option<String> {
    if value.is_some_and(|it| !it.is_empty()) {
        given.borrow_mut().insert(name.to_owned());
    }
    value.map(str::to_owned)
}

/// Returns the position of the first service that exceeds the limit.
fn first_excess_service(document: &Node) -> Option<Position> {
    let entries = |node: &Node| match &node.content {
        Content::Map(entries) => entries.get(MAX_SERVICES).map(|it| it.position),
        _ => None,
    };
    let Content::Map(top) = &document.content else { return None };
    top.iter().filter(|entry| entry.key == "services").find_map(|it| entries(&it.value))
}
