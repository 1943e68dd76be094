//! Reads a directory that holds a pack, a Compose project or plain definitions.

use std::path::Path;

use crate::{
    Error, SourceText,
    compose::{ComposeOptions, read_project_in},
    confined_dir::ConfinedDir,
    file,
    project_files::ProjectFiles,
    render::render,
};

/// A function that decrypts a text if it is encrypted.
pub type Decrypt<'d> = dyn Fn(SourceText) -> Result<SourceText, Error> + 'd;

/// The result of reading definitions.
#[derive(Debug, Default)]
pub struct LoadedSources {
    /// The texts, in byte order of their file names.
    pub sources: Vec<SourceText>,
    /// Warnings about likely errors.
    pub warnings: Vec<String>,
    /// Informational notes.
    pub notes: Vec<String>,
    /// Kind and name of the object in each text, if the texts were converted from a Compose file.
    pub objects: Vec<(String, String)>,
    /// Names of `containers` objects of the Compose project whose profile is not active.
    pub inactive: Vec<String>,
}

/// Returns whether a directory has a `Pack.yaml`.
pub fn is_pack(dir: &Path) -> bool {
    file::find_yaml(dir, "Pack").is_some()
}

/// Returns whether a file is one of the definitions of a pack.
pub fn is_in_pack(path: &Path) -> bool {
    let definitions = path.parent().filter(|dir| dir.ends_with("definitions"));
    let pack = definitions.and_then(Path::parent);
    // For `definitions/web.yaml`, the pack is the current directory.
    let or_current_dir =
        |dir: &Path| if dir.as_os_str().is_empty() { ".".into() } else { dir.to_owned() };
    pack.is_some_and(|dir| is_pack(&or_current_dir(dir)))
}

/// Reads a directory. A pack is rendered with its variables and the assignments in `set`, a Compose
/// project is converted, and plain definitions are returned unchanged.
///
/// # Errors
/// An incomplete pack, unreadable files, or invalid variables or templates.
pub fn read_dir(dir: &Path, set: &[String], now: jiff::Timestamp) -> Result<LoadedSources, Error> {
    read_encrypted_dir(dir, set, now, &ComposeOptions::default(), &|source| Ok(source))
}

/// Works like [`read_dir`] for files that may be encrypted. `decrypt` receives the text of each
/// file first, so plaintext is never written to disk.
///
/// # Errors
/// As [`read_dir`], and any error from `decrypt`.
pub fn read_encrypted_dir(
    dir: &Path,
    set: &[String],
    now: jiff::Timestamp,
    compose: &ComposeOptions,
    decrypt: &Decrypt<'_>,
) -> Result<LoadedSources, Error> {
    let confined = if compose.is_untrusted { Some(ConfinedDir::new(dir)?) } else { None };
    let confined = confined.as_ref();
    let checked = |source: SourceText| {
        confined.map_or(Ok(()), |confined| confined.check(&source))?;
        decrypt(source)
    };
    let definitions = dir.join("definitions");
    match (is_pack(dir), definitions.is_dir()) {
        (true, true) => render(&definitions, set, now, &checked),
        (true, false) => Err(Error::NotAPack { dir: dir.to_owned(), missing: definitions }),
        (false, true) => {
            Err(Error::NotAPack { dir: dir.to_owned(), missing: dir.join("Pack.yaml") })
        }
        (false, false) => {
            let ProjectFiles { paths: project, variables: mut environment, warnings } =
                ProjectFiles::find(dir, set, compose, confined, decrypt)?;
            if !project.is_empty() {
                environment.extend(compose.environment.clone());
                let compose = ComposeOptions { environment, ..compose.clone() };
                let mut found = read_project_in(confined, &project, set, &compose, decrypt)?;
                found.warnings.extend(warnings);
                for path in file::Listing::of(dir, false)?.definitions {
                    if !project.contains(&path) && file::has_definitions(&path) {
                        let reason =
                            "the directory is a Compose project; specify this file as well";
                        found.warnings.push(file::skipped_warning(&(path, reason.to_owned())));
                    }
                }
                return Ok(found);
            }
            let listing = file::Listing::of(dir, false)?;
            let sources = listing.definitions.iter().map(|path| checked(file::read_source(path)?));
            Ok(LoadedSources {
                sources: sources.collect::<Result<_, _>>()?,
                warnings: listing.skipped.iter().map(file::skipped_warning).collect(),
                ..LoadedSources::default()
            })
        }
    }
}
