//! Reads a plain directory whose files are in memory, such as those of a commit, without using the
//! disk.

use std::{
    io::{Error as IoError, ErrorKind},
    path::Path,
};

use smr_compose::project_files;
use smr_model::{FileName, decode_text};

use crate::{Error, LoadedSources, SourceText, directory::Decrypt};

/// Reads the files of `dir`, given in name order, as [`read_encrypted_dir`] would. Returns `None`
/// for anything but plain definitions: a pack, a Compose project, or file names that need a
/// warning.
///
/// # Errors
/// When a file is not text, and any error from `decrypt`.
///
/// [`read_encrypted_dir`]: crate::read_encrypted_dir
pub fn read_plain_files<'f>(
    dir: &Path,
    files: impl Iterator<Item = (&'f str, &'f [u8])> + Clone,
    decrypt: &Decrypt<'_>,
) -> Result<Option<LoadedSources>, Error> {
    let names: Vec<String> = files.clone().map(|(name, _)| name.to_owned()).collect();
    let is_plain = |name: &String| {
        let stem = name.split('.').next().unwrap_or_default();
        FileName::classify(name) == FileName::Definitions
            && !name.contains('/')
            && !stem.eq_ignore_ascii_case("pack")
    };
    if !names.iter().all(is_plain) || !project_files(&names).is_empty() {
        return Ok(None);
    }
    let to_source = |(name, bytes): (&str, &[u8])| {
        let path = dir.join(name);
        let text = decode_text(bytes.to_vec()).map_err(|why| Error::Read {
            path: path.clone(),
            source: IoError::new(ErrorKind::InvalidData, why),
        })?;
        decrypt(SourceText::new(path.display().to_string(), text))
    };
    let sources = files.map(to_source).collect::<Result<_, _>>()?;
    Ok(Some(LoadedSources { sources, ..LoadedSources::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the files in memory, asserts that reading them from disk gives the same result, and
    /// counts the pieces.
    fn read(files: &[(&str, &str)]) -> Option<usize> {
        let dir = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = dir.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        }
        let given = files.iter().map(|(name, text)| (*name, text.as_bytes()));
        let found = read_plain_files(dir.path(), given, &|source| Ok(source)).unwrap()?;
        let on_disk = crate::read_dir(dir.path(), &[], jiff::Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(found.sources, on_disk.sources);
        assert_eq!(found.warnings, on_disk.warnings);
        Some(found.sources.len())
    }

    #[test]
    fn definitions_alone_need_no_disk() {
        assert_eq!(read(&[]), Some(0));
        assert_eq!(read(&[("B.YML", "a: 1"), ("a.yaml", "kind: x"), ("b.json", "{}")]), Some(3));
        for name in ["Pack.yaml", "pack.yml", "compose.yaml", "docker-compose.yml", ".a.yaml"] {
            assert_eq!(read(&[(name, "a: 1")]), None, "{name}");
        }
        for name in ["a.yaml.txt", "more/a.yaml", "definitions/a.yaml"] {
            assert_eq!(read(&[(name, "kind: x")]), None, "{name}");
        }
    }

    #[test]
    fn a_non_text_file_is_named() {
        let files = [("a.yaml", &b"title: Caf\xe9"[..])];
        let failed = read_plain_files(Path::new("x"), files.into_iter(), &|source| Ok(source));
        assert!(matches!(failed, Err(Error::Read { path, .. }) if path == Path::new("x/a.yaml")));
    }
}
