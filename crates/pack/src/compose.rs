//! Detects Compose files and converts their projects to definitions.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use smr_compose::{Budget, ConvertOptions, Files, MemoryFiles, Options, convert, load};

use crate::{
    Error, LoadedSources, SourceText, confined_dir::ConfinedDir, directory::Decrypt, disk::Disk,
    file, project_files::ProjectFiles, render::parse_assignment,
};

/// Options for reading a Compose project.
#[derive(Debug, Clone, Default)]
pub struct ComposeOptions {
    /// The project name, which overrides all other sources.
    pub project_name: Option<String>,
    /// A directory name to use instead of the actual one, as the last fallback for the project
    /// name.
    pub directory_name: Option<String>,
    /// The active profiles.
    pub profiles: Vec<String>,
    /// Environment variables.
    pub environment: BTreeMap<String, String>,
    /// Whether the target node is on this machine.
    pub local: bool,
    /// Whether the files are untrusted (from a repository, archive or pack). They then cannot refer
    /// to files outside the directory being read.
    pub is_untrusted: bool,
    /// Whether comments are kept.
    pub comments: bool,
    /// Whether the definitions replace the files; see [`ConvertOptions::is_standalone`].
    pub is_standalone: bool,
    /// Limits on the size of a project. The same files give the same result on every node.
    pub budget: Budget,
}

/// Returns whether the text is a Compose file: it has `services` and no `kind`.
pub fn is_compose(text: &str) -> bool {
    let has_key = |name: &str| {
        text.lines().any(|line| {
            let line = line.trim_start_matches(['\u{feff}', '"', '{']);
            let rest =
                line.strip_prefix(name).map(|rest| rest.trim_start_matches('"').trim_start());
            rest.is_some_and(|rest| rest.starts_with(':'))
        })
    };
    has_key("services") && !has_key("kind")
}

/// Returns whether a file is a Compose file, by its name or its content.
pub fn is_compose_file(path: &Path) -> bool {
    let name = file::file_name(path);
    let is_named = smr_compose::DEFAULT_FILE_NAMES.contains(&name.as_str())
        || name.contains("compose.override.");
    path.is_file() && (is_named || file::read_text(path).is_ok_and(|text| is_compose(&text)))
}

/// Returns whether a path is a Compose file or a directory that contains one.
pub fn is_project(path: &Path) -> bool {
    if path.is_dir() {
        // An invalid `COMPOSE_FILE` is reported when the project is read.
        let found = ProjectFiles::find(path, &[], &ComposeOptions::default(), None, &Ok);
        !found.is_ok_and(|files| files.paths.is_empty())
    } else {
        is_compose_file(path)
    }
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
    let confined = if compose.is_untrusted { Some(ConfinedDir::new(parent(paths))?) } else { None };
    read_project_in(confined.as_ref(), paths, set, compose, decrypt)
}

/// Returns the directory of the first file, which is the base of relative paths.
fn parent(paths: &[PathBuf]) -> &Path {
    paths.first().and_then(|path| path.parent()).unwrap_or(Path::new(""))
}

/// Works like [`read_project`], but confines an untrusted project to the directory `confined`.
pub(crate) fn read_project_in(
    confined: Option<&ConfinedDir>,
    paths: &[PathBuf],
    set: &[String],
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let dir = parent(paths);
    let disk = Disk::new(dir, confined, decrypt)?;
    let absolute = |path: &PathBuf| match path.strip_prefix(dir) {
        Ok(inner) => disk.dir().join(inner),
        Err(_) => std::path::absolute(path).unwrap_or_else(|_| path.clone()),
    };
    let files: Vec<PathBuf> = paths.iter().map(absolute).collect();
    let found = project(&files, set, compose, &file::file_name(disk.dir()), &disk);
    match disk.failure.take() {
        Some(error) => Err(error),
        None => found,
    }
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
    project(&[path], set, compose, "", &memory)
}

/// Builds the Compose loader's options for a project in a directory of this name.
pub(crate) fn options(
    set: &[String],
    compose: &ComposeOptions,
    directory: &str,
) -> Result<Options, Error> {
    let mut overrides = BTreeMap::new();
    for text in set {
        let (key, value) = parse_assignment(text)?;
        overrides.insert(key.join("."), value.to_owned());
    }
    Ok(Options {
        project_name: compose.project_name.clone(),
        directory_name: compose.directory_name.clone().unwrap_or_else(|| directory.to_owned()),
        profiles: compose.profiles.clone(),
        variables: vec![overrides, compose.environment.clone()],
        budget: compose.budget,
    })
}

fn project(
    paths: &[PathBuf],
    set: &[String],
    compose: &ComposeOptions,
    directory: &str,
    files: &dyn Files,
) -> Result<LoadedSources, Error> {
    let (project, mut report) = load(paths, &options(set, compose, directory)?, files);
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
    if report.has_errors() {
        let issues = report.issues.iter().filter(|issue| issue.is_error());
        return Err(Error::Compose { issues: issues.map(ToString::to_string).collect() });
    }
    let file = paths.first().map(|path| files.name(path)).unwrap_or_default();
    let sources = definitions
        .into_iter()
        .map(|it| (it.kind, it.name, SourceText::from_lines(&file, it.lines)));
    Ok(LoadedSources {
        objects: sources.clone().map(|(kind, name, _)| (kind.to_owned(), name)).collect(),
        sources: sources.map(|(_, _, source)| source).collect(),
        warnings: report.issues.iter().map(ToString::to_string).collect(),
        notes: report.notes.iter().map(ToString::to_string).collect(),
        inactive: project.inactive,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compose_file_has_services_and_no_kind() {
        assert!(is_compose("# shop\nservices:\n  web: {image: a}\n"));
        assert!(is_compose("\u{feff}{\"services\": {}}"));
        assert!(!is_compose("kind: custom\nspec: {}\nservices: x\n"));
        assert!(!is_compose("spec:\n  services: x\n"));
    }
}
