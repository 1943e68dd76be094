//! Selects the definition files in a directory.

use std::path::{Path, PathBuf};

use smr_model::FileName;

use crate::{Error, file_system::FileSystem};

/// Maximum number of entries examined when looking for skipped files to warn about.
const MAX_INSPECTED: usize = 1000;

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
    pub(crate) fn read(fs: &dyn FileSystem, dir: &Path, inside_pack: bool) -> Result<Self, Error> {
        let mut listing = Self::default();
        let mut inner = Vec::new();
        for path in fs.list(dir).map_err(|source| Error::Read { path: dir.to_owned(), source })? {
            match (fs.is_dir(&path), FileName::classify(&file_name(&path))) {
                (true, _) => inner.push(path),
                (false, FileName::Definitions) => listing.definitions.push(path),
                (false, FileName::Disguised) => {
                    let reason = "its name does not end in `.yaml`, `.yml` or `.json`; rename it";
                    listing.skipped.push((path, reason.to_owned()));
                }
                // Most hidden files belong to file managers and editors, so check the content.
                (false, FileName::Other) if is_hidden_definition(fs, &path) => {
                    listing.definitions.push(path);
                }
                (false, FileName::Other) => {}
            }
        }
        for dir in inner.into_iter().filter(|dir| !file_name(dir).starts_with('.')) {
            if let Some(path) = first_definition_file(fs, &dir) {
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

fn is_hidden_definition(fs: &dyn FileSystem, path: &Path) -> bool {
    let name = file_name(path);
    let visible = name.strip_prefix('.').map(FileName::classify);
    visible == Some(FileName::Definitions) && has_definitions(fs, path)
}

/// Finds the first file with definitions in a directory or its subdirectories.
fn first_definition_file(fs: &dyn FileSystem, dir: &Path) -> Option<PathBuf> {
    let mut open = vec![dir.to_owned()];
    let mut looked_at = 0;
    while let Some(dir) = open.pop() {
        for path in fs.list(&dir).unwrap_or_default() {
            looked_at += 1;
            if looked_at > MAX_INSPECTED {
                return None;
            }
            let is_link = fs.is_symlink(&path);
            if fs.is_dir(&path) && !is_link && !file_name(&path).starts_with('.') {
                open.push(path);
            } else if FileName::classify(&file_name(&path)) == FileName::Definitions
                && has_definitions(fs, &path)
            {
                return Some(path);
            }
        }
    }
    None
}

/// Returns whether a file has a `kind:` line. Other files with the same extension are unrelated.
pub(crate) fn has_definitions(fs: &dyn FileSystem, path: &Path) -> bool {
    fs.read_text(path).is_ok_and(|text| {
        let mut lines =
            text.lines().map(|line| line.trim_start_matches(['{', ' ', '"', '-', '\t']));
        lines.any(|line| {
            let word = line.get(..4).is_some_and(|word| word.eq_ignore_ascii_case("kind"));
            word && line[4..].trim_start_matches(['"', ' ']).starts_with(':')
        })
    })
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
pub(crate) fn find_yaml(fs: &dyn FileSystem, dir: &Path, wanted: &str) -> Option<PathBuf> {
    let exact = dir.join(format!("{wanted}.yaml"));
    if fs.metadata(&exact).is_ok() {
        return Some(exact);
    }
    let is_it = |path: &PathBuf| {
        let name = file_name(path).to_lowercase();
        let stem = name.strip_suffix(".yaml").or_else(|| name.strip_suffix(".yml"));
        stem.is_some_and(|stem| stem == wanted.to_lowercase())
    };
    fs.list(dir).ok()?.into_iter().find(is_it)
}
