//! Conversion of a commit's files to definitions, with a source location for every error.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use smr_control::{Control, Error as ControlError, ProjectData};
use smr_git::{Repository, Tree};
use smr_model::{Definition, DirectoryMount, FileName, ObjectKey, ReasonCode};
use smr_pack::{ComposeOptions, Error as PackError, LargeImage, MemoryDir, SourceText};
use smr_wire::{ErrorDetail, Warning};
use tokio_util::sync::CancellationToken;

use crate::{
    encrypted::Decryptor,
    failure::{Failure, describe},
    parse_cache::{Parsed, ParsedFiles},
    project_data::{SubmoduleMount, submodule_mounts},
    variables::Variables,
};

/// Maximum number of warnings and notes kept per directory. `MAX_REMARK_CHARS` limits the length of each, in
/// characters.
const MAX_REMARKS: usize = 20;
const MAX_REMARK_CHARS: usize = 300;

/// Maximum total size of a directory's definitions in bytes, with YAML aliases expanded. Files
/// without aliases cannot come close to it.
const MAX_EXPANDED_BYTES: usize = 128 << 20;

/// A definition and its source file.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct SourcedDefinition {
    pub(crate) definition: Arc<Definition>,
    /// The path relative to the repository root.
    pub(crate) file: String,
    /// Whether it may contain decrypted data, in which case its values are masked.
    pub(crate) is_secret: bool,
    pub(crate) is_from_compose: bool,
    /// The name of its Compose project, if any.
    pub(crate) project: String,
}

/// The definitions and diagnostics read from a directory.
#[derive(Debug, Default)]
pub(crate) struct LoadedDefinitions {
    pub(crate) wanted: Vec<SourcedDefinition>,
    /// Likely errors that do not block a sync.
    pub(crate) warnings: Vec<Warning>,
    /// Informational messages.
    pub(crate) notes: Vec<String>,
    /// Whether they are a Compose project that is named after its directory.
    pub(crate) is_name_derived: bool,
    /// The origin of a Compose project. Its place is unknown.
    pub(crate) origin: Option<smr_model::ProjectOrigin>,
    /// The relative directories that a Compose project mounts.
    pub(crate) directories: Vec<DirectoryMount>,
    /// Those that overlap with a submodule.
    pub(crate) submodules: Vec<SubmoduleMount>,
    /// What the directories are in the cluster, after [`Self::fit_to_data`].
    pub(crate) data: ProjectData,
    /// The variables with which a Compose project was read.
    pub(crate) variables: Variables,
    /// The images with its large files.
    pub(crate) large_images: Vec<LargeImage>,
}

impl LoadedDefinitions {
    /// Returns the first warnings and notes, truncated for storage in the status.
    pub(crate) fn remarks(&self) -> Vec<String> {
        let all = self.warnings.iter().map(|warning| &warning.message).chain(&self.notes);
        let truncate = |text: &String| match text.char_indices().nth(MAX_REMARK_CHARS) {
            Some((end, _)) => format!("{}...", &text[..end]),
            None => text.clone(),
        };
        let mut remarks: Vec<String> = all.clone().take(MAX_REMARKS).map(truncate).collect();
        let more = all.count() - remarks.len();
        if more > 0 {
            remarks.push(format!("{more} more not shown; `smrctl template` lists all"));
        }
        remarks
    }
}

/// Returns whether a path may hold definitions. Directory paths end with a slash.
pub(crate) fn is_wanted(path: &str) -> bool {
    if let Some(directory) = path.strip_suffix('/') {
        return directory == "definitions";
    }
    let name = path.rsplit('/').next().unwrap_or_default();
    FileName::classify(name.trim_start_matches('.')) != FileName::Other
}

/// Reads the relevant files of a directory: those with definitions, or all of them if there is a
/// Compose file, which may reference any.
pub(crate) fn files(
    repository: &Repository,
    commit: &str,
    directory: &str,
) -> Result<Tree, smr_git::Error> {
    let is_compose_file = |path: &str| smr_pack::COMPOSE_FILES.contains(&path);
    if repository.read(commit, directory, &is_compose_file)?.files.is_empty() {
        return repository.read(commit, directory, &is_wanted);
    }
    repository.read_deferring(commit, directory, &|_| true, is_deferred)
}

/// Returns whether a file next to a Compose file stays in the clone until the project asks for it.
fn is_deferred(path: &str, size: usize) -> bool {
    let limit: usize = if is_wanted(path) { 1 << 20 } else { 16 << 10 };
    size > limit
}

/// Inputs for rendering definitions, other than their files.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inputs {
    /// Pack variables, as `KEY=VALUE`.
    pub(crate) set: Vec<String>,
    /// The age key for encrypted files.
    pub(crate) age_key: String,
    /// The repository URL. An unnamed Compose project at the repository root is named after it;
    /// elsewhere, after its directory.
    pub(crate) repository: String,
    /// The cluster whose stored variables a Compose project gets.
    pub(crate) control: Option<Control>,
    /// The parse cache from the previous read.
    pub(crate) parse_cache: ParsedFiles,
    /// Cancels the read.
    pub(crate) cancel: CancellationToken,
}

/// Reads a directory of a commit, which must contain at least one definition.
pub(crate) fn read(tree: &Tree, inputs: &Inputs) -> Result<LoadedDefinitions, Failure> {
    let read = read_all(tree, inputs)?;
    if read.wanted.is_empty() {
        let location = match tree.directory.as_str() {
            "" => "in the repository root".to_owned(),
            directory => format!("in `{directory}`"),
        };
        let message = format!(
            "no definitions found {location} or in its `definitions` subdirectory; set `directoryPath` to the directory \
             that contains them; to remove all synced objects, remove the `gitops` object"
        );
        return Err(Failure::definitions(ReasonCode::NoDefinitions, message, Vec::new()));
    }
    Ok(read)
}

/// Reads a directory the way `apply` reads a local one. Files are named by their paths in the
/// repository.
pub(crate) fn read_all(tree: &Tree, inputs: &Inputs) -> Result<LoadedDefinitions, Failure> {
    let mut variables = Variables::default();
    match read_tree(tree, inputs, &mut variables) {
        Ok(read) => Ok(LoadedDefinitions { variables, ..read }),
        Err(failure) => Err(variables.redact_failure(failure)),
    }
}

fn read_tree(
    tree: &Tree,
    inputs: &Inputs,
    variables: &mut Variables,
) -> Result<LoadedDefinitions, Failure> {
    let mut dir = MemoryDir::new(&tree.directory);
    let conflict = |error: smr_pack::PathConflict| {
        Failure::definitions(ReasonCode::Files, error.to_string(), Vec::new())
    };
    for file in &tree.files {
        dir.add(&file.path, &file.bytes, file.executable).map_err(conflict)?;
    }
    for file in &tree.deferred {
        let blob = file.clone();
        dir.add_unloaded(&file.path, Arc::new(move || blob.open()), file.size, file.executable)
            .map_err(conflict)?;
    }

    let decryptor = Decryptor::new(&inputs.age_key);
    let compose = compose_options(tree, inputs);
    // Called for each file, so it doubles as the cancellation point.
    let decrypt = |source: SourceText| {
        if inputs.cancel.is_cancelled() {
            let why = "reading was cancelled".to_owned();
            return Err(PackError::Encrypted { file: source.file, why });
        }
        decryptor.decrypt(source)
    };

    let now = jiff::Timestamp::now();
    let refuse = |error: PackError| {
        let code = if matches!(error, PackError::Encrypted { .. }) {
            ReasonCode::Encrypted
        } else {
            ReasonCode::Pack
        };
        let message = decryptor.redact(describe(&error));
        Failure::definitions(code, message.clone(), vec![message])
    };
    let found = variables.read(inputs.control.as_ref(), compose, |compose| {
        smr_pack::read_memory_dir(&dir, &inputs.set, now, compose, &decrypt).map_err(refuse)
    })?;

    let redact = |message: String| decryptor.redact(message);
    let files: BTreeSet<&str> = found.sources.iter().map(|source| source.file.as_str()).collect();
    let mut read = LoadedDefinitions {
        wanted: Vec::new(),
        warnings: found.warnings.into_iter().map(|it| Warning { message: redact(it) }).collect(),
        notes: found.notes.into_iter().map(redact).collect(),
        is_name_derived: found.is_name_derived,
        origin: found.sources.iter().find_map(|it| it.origin.as_deref().cloned()),
        directories: found.sources.iter().flat_map(|it| it.directories.clone()).collect(),
        submodules: found.sources.iter().flat_map(|it| submodule_mounts(tree, it)).collect(),
        data: ProjectData::default(),
        variables: Variables::default(),
        large_images: found.sources.iter().flat_map(|it| it.large_images.clone()).collect(),
    };

    let (mut errors, mut size) = (Vec::new(), 0);
    let is_from_compose = !found.objects.is_empty();
    let mut pass = inputs.parse_cache.begin_pass();
    for source in &found.sources {
        if inputs.cancel.is_cancelled() {
            return Err(Failure::cancelled());
        }
        let file = &source.file;
        let is_secret = decryptor.may_contain_secrets(file, &files) || variables.has_stored();
        match pass.read(&source.text, file) {
            Ok(Parsed { definitions, warnings, size: more }) => {
                size += more;
                if size > MAX_EXPANDED_BYTES {
                    return Err(too_large(file));
                }
                read.warnings
                    .extend(warnings.into_iter().map(|it| Warning { message: redact(it.message) }));
                let with_file = |definition| SourcedDefinition {
                    definition,
                    file: file.clone(),
                    is_secret,
                    is_from_compose,
                    project: source.project.clone(),
                };
                read.wanted.extend(definitions.into_iter().map(with_file));
            }
            Err(ControlError::Invalid { details }) => {
                errors.extend(details.into_iter().map(|detail| {
                    let hint = detail.hint.clone().map(redact);
                    map_to_source(
                        ErrorDetail { message: redact(detail.message.clone()), hint, ..detail },
                        source,
                    )
                }));
            }
            Err(error) => return Err(error.into()),
        }
    }

    errors.extend(duplicate_errors(&read.wanted));
    if !errors.is_empty() {
        return Err(Failure::invalid(&errors));
    }
    Ok(read)
}

fn compose_options(tree: &Tree, inputs: &Inputs) -> ComposeOptions {
    let dir_name = if tree.directory.is_empty() { &inputs.repository } else { &tree.directory };
    let dir_name = dir_name.trim_end_matches('/').rsplit(['/', ':']).next().unwrap_or_default();
    ComposeOptions {
        directory_name: Some(dir_name.trim_end_matches(".git").to_owned()),
        ..ComposeOptions::default()
    }
}

/// Builds the error for definitions that are too large once their aliases are expanded.
fn too_large(file: &str) -> Failure {
    let message = format!(
        "the definitions up to `{file}` exceed {} MiB with YAML aliases expanded; use fewer aliases, or split the \
         definitions across several `gitops` objects",
        MAX_EXPANDED_BYTES >> 20
    );
    Failure::definitions(ReasonCode::TooLarge, message.clone(), vec![message])
}

/// Maps an error's location from the rendered text back to the source file.
fn map_to_source(detail: ErrorDetail, source: &SourceText) -> ErrorDetail {
    let (_, line, column) = source.source_position(detail.line as usize, detail.column as usize);
    let number = |it: usize| u32::try_from(it).unwrap_or_default();
    ErrorDetail { line: number(line), column: number(column), ..detail }
}

/// Returns an error for each duplicate definition of an object.
pub(crate) fn duplicate_errors(wanted: &[SourcedDefinition]) -> Vec<ErrorDetail> {
    let mut files: BTreeMap<ObjectKey, &str> = BTreeMap::new();
    let mut errors = Vec::new();
    for it in wanted {
        let key = it.definition.key();
        if let Some(first) = files.get(&key) {
            let message = format!("`{key}` is already defined in `{first}`");
            let hint = Some("keep one of the two, or give them different names".to_owned());
            errors.push(ErrorDetail { file: it.file.clone(), message, hint, ..Default::default() });
        } else {
            files.insert(key, &it.file);
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_remarks_is_bounded() {
        let warnings = vec![Warning { message: "\u{e4}".repeat(1000) }];
        let notes: Vec<String> = (0..30).map(|number| number.to_string()).collect();
        let remarks =
            LoadedDefinitions { warnings, notes, ..LoadedDefinitions::default() }.remarks();
        assert_eq!(remarks.len(), MAX_REMARKS + 1);
        assert_eq!(remarks[0], format!("{}...", "\u{e4}".repeat(MAX_REMARK_CHARS)));
        assert_eq!(remarks[1], "0");
        assert!(remarks[MAX_REMARKS].starts_with("11 more"), "{}", remarks[MAX_REMARKS]);
        assert!(LoadedDefinitions::default().remarks().is_empty());
    }
}
