//! Determines which Compose files form a project, in a directory or in a list of arguments.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use smr_compose::{DEFAULT_FILE_NAMES, Outline, load_env, project_files, resolve};
use smr_model::{
    Severity, SourceName, decode_text,
    tree::{Position, issue},
};

use crate::{
    ComposeOptions, Decrypt, Error,
    compose_files::{ComposeFiles, MAX_FILE_BYTES},
    compose_options::options,
    disk::{Disk, read_text},
    file,
    file_system::FileSystem,
};

/// Returns whether the text is a Compose file: it has `services` and no `kind`.
pub fn is_compose(text: &str) -> bool {
    let has_key = |name: &str| {
        text.lines().any(|line| {
            let line = line.trim_start_matches(['"', '{']);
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
    path.is_file() && (is_named || read_text(path).is_ok_and(|text| is_compose(&text)))
}

/// The Compose project of a directory.
#[derive(Default)]
pub(crate) struct ProjectFiles {
    /// The Compose files. Empty if the directory is not a project.
    pub(crate) paths: Vec<PathBuf>,
    /// Variables from the directory's `.env`, if the first file is in another directory. They take
    /// precedence over the `.env` there.
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) warnings: Vec<String>,
}

impl ProjectFiles {
    /// Finds the files listed in `COMPOSE_FILE` (from the environment or `.env`), or else those
    /// with the default names.
    pub(crate) fn find(
        fs: &dyn FileSystem,
        dir: &Path,
        set: &[String],
        compose: &ComposeOptions,
        decrypt: &Decrypt<'_>,
    ) -> Result<Self, Error> {
        let defaults = Self::with_default_names(fs, dir);
        let env = dir.join(".env");
        let access = ComposeFiles::new(fs, dir, decrypt)?;

        // Next to plain definitions, `.env` may belong to another program, so parse it only if it
        // sets `COMPOSE_FILE`.
        let line = if fs.is_allowed(&env) && compose.env_files.is_empty() {
            line_of_compose_file(fs, &env)
        } else {
            None
        };
        let read_env = || {
            load_env(&access.dir().join(".env"), &options(set, compose, "")?, &access).map_err(
                |issues| {
                    let issues = issues.iter().map(ToString::to_string).collect();
                    access.failure.take().unwrap_or(Error::Compose { issues })
                },
            )
        };
        let written = if line.is_some() { read_env()? } else { BTreeMap::new() };

        let separator = [&compose.environment, &written]
            .into_iter()
            .find_map(|it| it.get("COMPOSE_PATH_SEPARATOR").filter(|it| !it.is_empty()))
            .map_or(":", String::as_str);
        let list = |variables: &BTreeMap<String, String>| -> Option<Vec<PathBuf>> {
            let configured = variables.get("COMPOSE_FILE")?.trim().trim_matches(['"', '\'']);
            let names = configured.split(separator).filter(|name| !name.is_empty());
            // One file over the limit is enough for the loader to reject the project.
            Some(names.take(compose.budget.files + 1).map(|name| dir.join(name)).collect())
        };

        // The user's shell variable may refer to a different project.
        let from_shell = list(&compose.environment).filter(|paths| {
            if fs.is_confined() {
                return paths.iter().all(|path| fs.is_allowed(path) && fs.is_file(path));
            }
            line.is_some() || !defaults.paths.is_empty() || paths.iter().any(|it| fs.is_file(it))
        });
        let line = line.filter(|_| from_shell.is_none());
        let Some(paths) = from_shell.or_else(|| list(&written)).filter(|it| !it.is_empty()) else {
            return Ok(defaults);
        };

        for path in &paths {
            let (problem, hint) = if !fs.is_allowed(path) {
                (
                    "is outside the project directory",
                    "use files in the directory of `.env` or its subdirectories",
                )
            } else if !fs.is_file(path) {
                ("does not exist or is not a file", "correct the name, or remove it from the list")
            } else {
                continue;
            };
            let message = format!("`COMPOSE_FILE` lists `{}`, which {problem}", path.display());
            let (source, at) = match line {
                Some(line) => (env.display().to_string(), Position { line, column: 1 }),
                None => ("environment".to_owned(), Position::default()),
            };
            let issue = issue(Severity::Error, &SourceName::new(source), at, "", &message, hint);
            return Err(Error::Compose { issues: vec![issue.to_string()] });
        }

        let mut files = Self { paths, ..Self::default() };
        if directory(fs, &files.paths[0]) != access.dir() {
            files.variables = read_env()?;
            // Honouring it would rename an already deployed project and give it new, empty volumes.
            if files.variables.remove("COMPOSE_PROJECT_NAME").is_some() {
                files.warnings.push(format!(
                    "{}: `COMPOSE_PROJECT_NAME` only applies in the directory of the first Compose file; set `name:` \
                     in `{}`",
                    env.display(),
                    files.paths[0].display()
                ));
            }
        }
        Ok(files)
    }

    fn with_default_names(fs: &dyn FileSystem, dir: &Path) -> Self {
        let entries = fs.list(dir).unwrap_or_default();
        let names: Vec<String> = entries.iter().map(|path| file::file_name(path)).collect();
        let paths = project_files(&names).into_iter().map(|name| dir.join(name));
        let paths: Vec<PathBuf> = paths.filter(|path| fs.is_file(path)).collect();
        let mut warnings = Vec::new();
        for path in &paths {
            for other in ["yaml", "yml"].map(|extension| path.with_extension(extension)) {
                if other != *path && names.contains(&file::file_name(&other)) {
                    let reason = format!("`{}` is read instead", file::file_name(path));
                    warnings.push(file::skipped_warning(&(other, reason)));
                }
            }
        }
        Self { paths, warnings, ..Self::default() }
    }
}

/// Returns the number of the last line that sets `COMPOSE_FILE`, even if other lines are not UTF-8.
fn line_of_compose_file(fs: &dyn FileSystem, env: &Path) -> Option<usize> {
    fs.file_size(env).filter(|size| *size <= MAX_FILE_BYTES)?;
    let bytes = fs.read(env).ok()?;
    let text =
        decode_text(bytes.clone()).unwrap_or_else(|_| String::from_utf8_lossy(&bytes).into_owned());
    let sets_it = |line: &str| {
        line.trim_start().trim_start_matches("export").trim_start().starts_with("COMPOSE_FILE")
    };
    (1..).zip(text.lines()).filter(|(_, line)| sets_it(line)).last().map(|(number, _)| number)
}

/// Returns the absolute directory of a file.
fn directory(fs: &dyn FileSystem, path: &Path) -> PathBuf {
    resolve(&fs.absolute(path).unwrap_or_else(|_| path.to_owned()), "..")
}

/// Returns whether a Compose file extends the project of the preceding files rather than starting a
/// new one.
///
/// One command may name several projects, and two of them may each have a service `db`. For a file
/// in another directory, a shared service name is therefore not enough. The file must also be
/// unable to stand alone, or be below the first file's directory and not look like a main file.
pub fn continues_project(earlier: &[&Path], path: &Path) -> bool {
    let Some(first) = earlier.first().filter(|it| is_compose_file(it) && is_compose_file(path))
    else {
        return false;
    };
    let directory = |path| directory(&Disk::TRUSTED, path);
    let dir = directory(path);
    if earlier.iter().any(|it| directory(it) == dir) {
        return true;
    }
    let outline = |path: &Path| Outline::parse(&read_text(path).unwrap_or_default());
    let own = outline(path);
    let outlines: Vec<Outline> = earlier.iter().map(|it| outline(it)).collect();
    let name = file::file_name(path);
    let is_main_file = DEFAULT_FILE_NAMES.contains(&name.as_str())
        || name == file::file_name(first)
        || (own.name.is_some() && outlines.iter().all(|it| it.name != own.name));
    let is_subordinate = !is_main_file && dir.starts_with(directory(first));
    own.services.iter().any(|(service, has_image)| {
        (is_subordinate || !has_image)
            && outlines.iter().any(|it| it.services.contains_key(service))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_compose_file_has_services_and_no_kind() {
        assert!(is_compose("# shop\nservices:\n  web: {image: a}\n"));
        assert!(is_compose("{\"services\": {}}"));
        assert!(!is_compose("kind: custom\nspec: {}\nservices: x\n"));
        assert!(!is_compose("spec:\n  services: x\n"));
    }
}
