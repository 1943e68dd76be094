//! Options for reading a Compose project.

use std::{collections::BTreeMap, path::PathBuf};

use smr_compose::{Budget, MemoryFiles, Options, StoredVariables, load_assignments, load_env};

use crate::{Error, SourceText, render::parse_assignment};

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
    /// A service that a command names. Its profiles are active too.
    pub named_service: Option<String>,
    /// Environment variables.
    pub environment: BTreeMap<String, String>,
    /// The files that have taken the place of `.env`; see [`Self::read_env_files`].
    pub env_files: Vec<PathBuf>,
    /// The variables that the cluster stores for the project.
    pub stored: StoredVariables,
    /// Whether to read only the name of a project, so that the caller can read it again with `stored`.
    /// Other sources are read completely.
    pub stops_at_name: bool,
    /// The services whose images the caller will build.
    pub builds: smr_compose::BuildSelection,
    /// Whether the project is read to remove it, so that its images do not matter.
    pub is_removal: bool,
    /// Whether the target node is on this machine.
    pub local: bool,
    /// Whether the files are untrusted (from a repository, archive or pack). Untrusted files cannot
    /// refer to files outside the directory being read.
    pub is_untrusted: bool,
    /// Whether the caller itself reads the definitions that lie beside a project.
    pub reads_definitions: bool,
    /// Whether comments are kept.
    pub comments: bool,
    /// Whether the definitions replace the files; see [`smr_compose::ConvertOptions::is_standalone`].
    pub is_standalone: bool,
    /// Limits on the size of a project. The same files give the same result on every node.
    pub budget: Budget,
}

impl ComposeOptions {
    /// Takes variables from these files instead of `.env`. Later files win, and the environment over all.
    ///
    /// # Errors
    /// A file is missing or invalid.
    pub fn read_env_files(&mut self, paths: &[PathBuf], set: &[String]) -> Result<(), Error> {
        let own = self.environment.clone();
        for path in paths {
            let file =
                MemoryFiles([(path.clone(), crate::disk::read_text(path)?.into_bytes())].into());
            let found = load_env(path, &options(set, self, "")?, &file).map_err(|issues| {
                Error::Compose { issues: issues.iter().map(ToString::to_string).collect() }
            })?;
            self.environment.extend(found.into_iter().filter(|(name, _)| !own.contains_key(name)));
        }
        let here = std::env::current_dir().unwrap_or_default();
        self.env_files =
            paths.iter().map(|it| smr_compose::resolve(&here, &it.to_string_lossy())).collect();
        Ok(())
    }
}

/// Reads the variables of a text like `.env`, in their order. Their values may refer to `environment`.
///
/// # Errors
/// An invalid line, or a reference to an unset variable.
pub fn read_variables(
    source: SourceText,
    environment: BTreeMap<String, String>,
) -> Result<Vec<(String, String)>, Error> {
    let path = PathBuf::from(source.file);
    let file = MemoryFiles([(path.clone(), source.text.into_bytes())].into());
    let options = Options { variables: vec![environment], ..Options::default() };
    load_assignments(&path, &options, &file).map_err(|issues| Error::Compose {
        issues: issues.iter().map(ToString::to_string).collect(),
    })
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
        named_service: compose.named_service.clone(),
        variables: vec![overrides, compose.environment.clone()],
        budget: compose.budget,
        env_files: compose.env_files.clone(),
        stored: compose.stored.clone(),
        is_removal: compose.is_removal,
    })
}
