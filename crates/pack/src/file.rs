//! Reads files as text, and selects the definition files in a directory.

use std::{
    fs::{self, File},
    io::{self, Read},
    path::{Path, PathBuf},
};

use smr_model::{FileName, decode_text};

use crate::{Error, SourceText};

/// Maximum input size, equal to the largest possible `api.body_limit`.
const MAX_INPUT_BYTES: u64 = 1 << 30;

/// Maximum number of entries examined when looking for skipped files to warn about.
const MAX_INSPECTED: usize = 1000;

/// Reads a file of definitions.
///
/// # Errors
/// As [`read_text`].
pub fn read_source(path: &Path) -> Result<SourceText, Error> {
    Ok(SourceText::new(path.display().to_string(), read_text(path)?))
}

/// Reads a text file in the encoding that it declares.
///
/// # Errors
/// When the file is unreadable, larger than 1 GiB, or not text.
pub fn read_text(path: &Path) -> Result<String, Error> {
    let failed = |source| Error::Read { path: path.to_owned(), source };
    let file = File::open(path).map_err(failed)?;
    // Check the size before reading: such a large file is probably a disk image.
    if file.metadata().is_ok_and(|metadata| metadata.is_file() && metadata.len() > MAX_INPUT_BYTES)
    {
        return Err(Error::TooLarge { what: path.display().to_string() });
    }
    read(file, &path.display().to_string(), failed)
}

/// Reads definitions from standard input.
///
/// # Errors
/// As [`read_text`].
pub fn read_stdin() -> Result<SourceText, Error> {
    Ok(SourceText::new("<stdin>".to_owned(), read(io::stdin().lock(), "<stdin>", Error::Stdin)?))
}

fn read(from: impl Read, name: &str, failed: impl Fn(io::Error) -> Error) -> Result<String, Error> {
    let mut bytes = Vec::new();
    from.take(MAX_INPUT_BYTES + 1).read_to_end(&mut bytes).map_err(&failed)?;
    if bytes.len() as u64 > MAX_INPUT_BYTES {
        return Err(Error::TooLarge { what: name.to_owned() });
    }
    decode_text(bytes).map_err(|why| failed(io::Error::new(io::ErrorKind::InvalidData, why)))
}

/// The classified contents of a directory.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    /// Files with definitions, in byte order of their names.
    pub definitions: Vec<PathBuf>,
    /// Skipped files that the user may have meant to include, each with the reason.
    pub skipped: Vec<(PathBuf, String)>,
}

impl Listing {
    /// Lists a directory, which may be the `definitions` directory of a pack.
    pub(crate) fn of(dir: &Path, inside_pack: bool) -> Result<Self, Error> {
        let mut listing = Self::default();
        let mut inner = Vec::new();
        for path in entries(dir)? {
            match (path.is_dir(), FileName::classify(&file_name(&path))) {
                (true, _) => inner.push(path),
                (false, FileName::Definitions) => listing.definitions.push(path),
                (false, FileName::Disguised) => {
                    let reason = "its name does not end in `.yaml`, `.yml` or `.json`; rename it";
                    listing.skipped.push((path, reason.to_owned()));
                }
                // Most hidden files belong to file managers and editors, so check the content.
                (false, FileName::Other) if is_hidden_definition(&path) => {
                    listing.definitions.push(path);
                }
                (false, FileName::Other) => {}
            }
        }
        for dir in inner.into_iter().filter(|dir| !file_name(dir).starts_with('.')) {
            if let Some(path) = first_definition_file(&dir) {
                let hint = if inside_pack {
                    "move the file out of the subdirectory".to_owned()
                } else {
                    format!("specify `{}` as well", dir.display())
                };
                let reason = format!("subdirectories are not read; {hint}");
                listing.skipped.push((path, reason));
            }
        }
        Ok(listing)
    }
}

fn is_hidden_definition(path: &Path) -> bool {
    let name = file_name(path);
    let visible = name.strip_prefix('.').map(FileName::classify);
    visible == Some(FileName::Definitions) && has_definitions(path)
}

/// Finds the first file with definitions in a directory or its subdirectories.
fn first_definition_file(dir: &Path) -> Option<PathBuf> {
    let mut open = vec![dir.to_owned()];
    let mut looked_at = 0;
    while let Some(dir) = open.pop() {
        for path in entries(&dir).unwrap_or_default() {
            looked_at += 1;
            if looked_at > MAX_INSPECTED {
                return None;
            }
            let is_link = path.symlink_metadata().is_ok_and(|metadata| metadata.is_symlink());
            if path.is_dir() && !is_link && !file_name(&path).starts_with('.') {
                open.push(path);
            } else if FileName::classify(&file_name(&path)) == FileName::Definitions
                && has_definitions(&path)
            {
                return Some(path);
            }
        }
    }
    None
}

/// Returns whether a file has a `kind:` line. Other files with the same extension are unrelated.
pub(crate) fn has_definitions(path: &Path) -> bool {
    read_text(path).is_ok_and(|text| {
        let mut lines =
            text.lines().map(|line| line.trim_start_matches(['{', ' ', '"', '-', '\t']));
        lines.any(|line| {
            let word = line.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("kind"));
            word && line[4..].trim_start_matches(['"', ' ']).starts_with(':')
        })
    })
}

/// Lists the paths in a directory, in byte order of their names.
fn entries(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    let failed = |source| Error::Read { path: dir.to_owned(), source };
    let entries = fs::read_dir(dir).map_err(failed)?;
    let mut paths =
        entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>, _>>().map_err(failed)?;
    paths.sort();
    Ok(paths)
}

/// Formats the warning for a skipped file.
pub(crate) fn skipped_warning((path, reason): &(PathBuf, String)) -> String {
    format!("`{}` is skipped: {reason}", path.display())
}

/// Returns the last component of a path.
pub(crate) fn file_name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}

/// Finds a YAML file by name, ignoring case and accepting `.yaml` or `.yml`.
pub(crate) fn find_yaml(dir: &Path, wanted: &str) -> Option<PathBuf> {
    let exact = dir.join(format!("{wanted}.yaml"));
    if exact.exists() {
        return Some(exact);
    }
    let is_it = |path: &PathBuf| {
        let name = file_name(path).to_lowercase();
        let stem = name.strip_suffix(".yaml").or_else(|| name.strip_suffix(".yml"));
        stem.is_some_and(|stem| stem == wanted.to_lowercase())
    };
    entries(dir).ok()?.into_iter().find(is_it)
}
