//! Converts Compose projects to definitions.

use std::path::{Path, PathBuf};

use smr_compose::{ConvertOptions, Files, MemoryFiles, convert, load};

use crate::{
    ComposeOptions, Decrypt, Error, LoadedSources, SourceText, compose_files::ComposeFiles,
    compose_options::options, disk::Disk, file, file_system::FileSystem, is_compose_file,
    project_files::ProjectFiles,
};

/// Returns whether a path is a Compose file or a directory that contains one.
pub fn is_project(path: &Path) -> bool {
    if path.is_dir() {
        // An invalid `COMPOSE_FILE` is reported when the project is read.
        let found = ProjectFiles::find(&Disk::TRUSTED, path, &[], &ComposeOptions::default(), &Ok);
        !found.is_ok_and(|files| files.paths.is_empty())
    } else {
        is_compose_file(path)
    }
}

/// Returns whether a file lies beside the usual Compose file of its directory, as `tools.yaml` may.
pub fn is_further_file(path: &Path) -> bool {
    let usual = smr_compose::DEFAULT_FILE_NAMES;
    path.is_file()
        && !usual.contains(&file::file_name(path).as_str())
        && usual.iter().any(|name| path.with_file_name(name).is_file())
}

/// Returns `start` if it has a Compose project, or else the nearest directory above it that has one.
pub fn find_project_directory(start: &Path) -> Option<PathBuf> {
    if is_project(start) {
        return Some(start.to_owned());
    }
    let absolute = std::path::absolute(start).ok()?;
    absolute.ancestors().skip(1).find(|dir| is_project(dir)).map(Path::to_owned)
}

/// Returns whether a warning about this field of a file can mean neither an exposure nor a loss.
fn is_harmless(path: &str) -> bool {
    const FIELDS: [&str; 10] = [
        "build",
        "container_name",
        "depends_on",
        "deploy",
        "develop",
        "healthcheck",
        "links",
        "logging",
        "platform",
        "restart",
    ];
    let mut parts = path.split(['.', '[']);
    parts.next() == Some("services") && parts.nth(1).is_some_and(|field| FIELDS.contains(&field))
}

/// Returns the name of the Compose project in a directory, or `None` if there is none. Unlike an apply,
/// this does not need the variables of its services.
///
/// # Errors
/// Errors in the files that leave the name in doubt.
pub fn project_name(dir: &Path, compose: &ComposeOptions) -> Result<Option<String>, Error> {
    let ProjectFiles { paths, variables: mut environment, .. } =
        ProjectFiles::find(&Disk::TRUSTED, dir, &[], compose, &Ok)?;
    if paths.is_empty() {
        return Ok(None);
    }
    environment.extend(compose.environment.clone());
    let compose = ComposeOptions { environment, ..compose.clone() };

    let files = ComposeFiles::new(&Disk::TRUSTED, parent(&paths), &Ok)?;
    let absolute = |path: &PathBuf| Disk::TRUSTED.absolute(path).unwrap_or_else(|_| path.clone());
    let paths: Vec<PathBuf> = paths.iter().map(absolute).collect();
    let (project, report) =
        load(&paths, &options(&[], &compose, &file::file_name(files.dir()))?, &files);

    // The name of a file that cannot be parsed would be taken from its directory.
    let is_unread = project.services.entries.is_empty() && project.inactive.is_empty();
    if is_unread && report.has_errors() {
        let issues = report.issues.iter().filter(|issue| issue.is_error());
        return Err(Error::Compose { issues: issues.map(ToString::to_string).collect() });
    }
    Ok(Some(project.name))
}

/// Reads a project from one or more Compose files. Later files override earlier ones.
///
/// # Errors
/// Errors in the files, with their positions.
pub fn read_project(
    paths: &[PathBuf],
    set: &[String],
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let disk = Disk::new(parent(paths), compose.is_untrusted)?;
    read_project_in(&disk, paths, set, compose, decrypt)
}

/// Returns the directory of the first file, which is the base of relative paths.
fn parent(paths: &[PathBuf]) -> &Path {
    paths.first().and_then(|path| path.parent()).unwrap_or(Path::new(""))
}

/// Works like [`read_project`], for the files of `fs`.
pub(crate) fn read_project_in(
    fs: &dyn FileSystem,
    paths: &[PathBuf],
    set: &[String],
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let dir = parent(paths);
    let access = ComposeFiles::new(fs, dir, decrypt)?;
    let absolute = |path: &PathBuf| match path.strip_prefix(dir) {
        Ok(inner) => access.dir().join(inner),
        Err(_) => fs.absolute(path).unwrap_or_else(|_| path.clone()),
    };
    let files: Vec<PathBuf> = paths.iter().map(absolute).collect();
    // The engine would create a directory of the node's container anew on the host, empty.
    let local = compose.local && smr_host::Host::get().shares(access.dir());
    let compose = &ComposeOptions { local, ..compose.clone() };
    let found = project(&files, set, compose, &file::file_name(access.dir()), &access);
    if let Some(error) = access.failure.take() {
        return Err(error);
    }

    let mut found = found?;
    if let Some(first) = found.sources.first_mut() {
        first.large_images = access.large_images.take();
    }
    Ok(found)
}

/// Reads a project from a standalone text that has no directory.
///
/// # Errors
/// As [`read_project`].
pub fn read_project_text(
    source: SourceText,
    set: &[String],
    compose: &ComposeOptions,
) -> Result<LoadedSources, Error> {
    let path = PathBuf::from(&source.file);
    let memory = MemoryFiles([(path.clone(), source.text.into_bytes())].into());
    let found = project(&[path], set, compose, "", &memory)?;
    let mut mounts = found.sources.iter().flat_map(|it| &it.directories);
    match mounts.find(|it| compose.local && !compose.is_untrusted && it.written.starts_with('.')) {
        None => Ok(found),
        Some(it) => Err(Error::Compose {
            issues: vec![format!(
                "{}: `{}` is relative, but a file from standard input or a URL has no directory; apply the project's directory, \
             or use a named volume",
                it.position, it.written
            )],
        }),
    }
}

fn project(
    paths: &[PathBuf],
    set: &[String],
    compose: &ComposeOptions,
    directory: &str,
    files: &dyn Files,
) -> Result<LoadedSources, Error> {
    let options = options(set, compose, directory)?;
    if compose.stops_at_name
        && let Some(name) = smr_compose::project_name(paths, &options, files)
    {
        return Ok(LoadedSources { unread_project: Some(name), ..LoadedSources::default() });
    }

    let (project, mut report) = load(paths, &options, files);
    let target = ConvertOptions {
        local: compose.local && !compose.is_untrusted,
        comments: compose.comments,
        is_standalone: compose.is_standalone,
    };
    let definitions = if report.has_errors() {
        Vec::new()
    } else {
        convert(&project, target, files, &mut report)
    };
    let selection =
        if compose.is_untrusted { &smr_compose::BuildSelection::None } else { &compose.builds };
    let builds = if compose.is_removal {
        Vec::new()
    } else {
        smr_compose::builds(&project, selection, files, &mut report)
    };
    if report.has_errors() {
        let issues = report.issues.iter().filter(|issue| issue.is_error());
        return Err(Error::Compose { issues: issues.map(ToString::to_string).collect() });
    }
    let file = paths.first().map(|path| files.name(path)).unwrap_or_default();
    let sources = definitions.into_iter().map(|it| {
        let source = SourceText::from_lines(&project.name, &file, it.lines);
        let build = builds
            .iter()
            .find(|plan| it.kind == "containers" && plan.service == it.name)
            .cloned()
            .map(Box::new);
        (it.kind, it.name, SourceText { build, directories: it.directories, ..source })
    });
    let origin = smr_model::ProjectOrigin {
        project: project.name.clone(),
        place: String::new(),
        is_name_derived: project.is_name_derived,
        inactive: project.inactive.clone(),
    };
    let mut loaded = LoadedSources {
        objects: sources.clone().map(|(kind, name, _)| (kind.to_owned(), name)).collect(),
        sources: sources.map(|(_, _, source)| source).collect(),
        warnings: report.issues.iter().map(ToString::to_string).collect(),
        harmless: (report.issues.iter().enumerate())
            .filter(|(_, issue)| is_harmless(&issue.path))
            .map(|(at, issue)| (at, format!("{}: {}", issue.path, issue.message)))
            .collect(),
        notes: report.notes.iter().map(ToString::to_string).collect(),
        inactive: project.inactive,
        is_name_derived: project.is_name_derived,
        unread_project: None,
    };
    if let Some(first) = loaded.sources.first_mut() {
        first.variables = Some(Box::new(project.variable_use));
    }
    // A removal may leave the volumes out.
    if let Some(index) = loaded.objects.iter().position(|(kind, _)| kind != "volume") {
        loaded.sources[index].origin = Some(Box::new(origin));
    }
    Ok(loaded)
}
