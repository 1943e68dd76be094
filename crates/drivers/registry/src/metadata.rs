//! Pack metadata from `Pack.yaml`.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::{Path, PathBuf},
};

use serde::Deserialize;
use smr_values::text::decode_text;

use crate::{Error, error::Cause};

/// Maximum number of bytes read from the file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Name and version of a pack.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PackMetadata {
    /// Its name.
    pub name: String,
    /// Its version.
    pub version: String,
}

#[derive(Deserialize)]
struct Written {
    name: Option<String>,
    version: Option<String>,
}

impl PackMetadata {
    /// Reads the `Pack.yaml` or `Pack.yml` of a directory, matching the name case-insensitively.
    ///
    /// # Errors
    /// Fails if the file is missing or unreadable, or lacks the name or version.
    pub fn read(dir: &Path) -> Result<Self, Error> {
        let path = find(dir)?;
        let failed = |source| Error::Read { path: path.clone(), source };
        let mut bytes = Vec::new();
        File::open(&path)
            .and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes))
            .map_err(failed)?;
        let text = decode_text(bytes)
            .map_err(|why| failed(io::Error::new(io::ErrorKind::InvalidData, why)))?;
        Self::parse(&text, &path)
    }

    fn parse(text: &str, path: &Path) -> Result<Self, Error> {
        let written: Written = serde_saphyr::from_str(text)
            .map_err(|err| Error::Yaml { path: path.to_owned(), source: Cause::root_of(&err) })?;
        let field = |value: Option<String>, field| {
            value
                .filter(|value| !value.trim().is_empty())
                .ok_or_else(|| Error::PackField { path: path.to_owned(), field })
        };
        Ok(Self { name: field(written.name, "name")?, version: field(written.version, "version")? })
    }
}

fn find(dir: &Path) -> Result<PathBuf, Error> {
    let failed = |source| Error::Read { path: dir.to_owned(), source };
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        let lower = name.to_string_lossy().to_lowercase();
        if lower == "pack.yaml" || lower == "pack.yml" {
            found.push(name);
        }
    }
    // Prefer `Pack.yaml` over other spellings.
    found.sort_by_key(|name| (name != "Pack.yaml", name.clone()));
    let name = found.into_iter().next();
    name.map(|name| dir.join(name)).ok_or_else(|| Error::NoPackFile { dir: dir.to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_and_version_are_strings_in_any_notation() {
        let parse = |text: &str| PackMetadata::parse(text, Path::new("Pack.yaml"));
        let version = |text: &str| parse(&format!("name: a\nversion: {text}\n")).unwrap().version;
        assert_eq!(version("0.0.1"), "0.0.1");
        assert_eq!(version("1.10"), "1.10", "no number");
        assert_eq!(version("'2'"), "2");
        assert!(matches!(parse("name: a\n"), Err(Error::PackField { field: "version", .. })));
        assert!(matches!(parse("version: 1\nname: ''\n"), Err(Error::PackField { .. })));
        assert!(matches!(parse("name: [a\n"), Err(Error::Yaml { .. })));
    }
}
