//! Zip archives, as users create them with their operating system's tools.

use std::{
    io::{self, Cursor},
    path::Path,
};

use zip::{ZipArchive, result::ZipError};

use super::{
    bad_archive::BadArchive,
    unpack::{EntryTracker, Limits},
};
use crate::Error;

/// The metadata directory that macOS adds to archives.
const RESOURCE_FORKS: &str = "__MACOSX/";

/// Returns whether `archive` starts with a zip signature, including that of an empty archive.
pub(super) fn is_zip(archive: &[u8]) -> bool {
    archive.starts_with(b"PK\x03\x04") || archive.starts_with(b"PK\x05\x06")
}

/// Calls `visit` for every entry: with `None` for a directory, and with the executable flag and
/// contents for a file.
pub(super) fn walk(
    archive: &[u8],
    limits: &Limits,
    mut visit: impl FnMut(&Path, Option<(bool, &[u8])>) -> Result<(), Error>,
) -> Result<(), Error> {
    let mut archive = ZipArchive::new(Cursor::new(archive)).map_err(damaged)?;
    let mut seen = EntryTracker::new(limits);
    for index in 0..archive.len() {
        let mut entry = archive.by_index(index).map_err(damaged)?;
        // Some Windows tools write paths with backslashes.
        let name = entry.name().map_err(damaged)?.replace('\\', "/");
        if name.starts_with(RESOURCE_FORKS) {
            continue;
        }
        let display_path = name.escape_debug().to_string();
        let path = seen.entry(Path::new(&name), &display_path)?;
        if name.ends_with('/') {
            visit(&path, None)?;
            continue;
        }
        if entry.is_symlink() || path.as_os_str().is_empty() {
            return Err(BadArchive::NotAFile { path: display_path }.into());
        }
        let is_program = entry.unix_mode().is_some_and(|mode| mode & 0o100 != 0);
        let size = entry.size();
        let contents = seen.file(&path, &display_path, size, &mut entry)?;
        visit(&path, Some((is_program, &contents)))?;
    }
    Ok(())
}

fn damaged(error: ZipError) -> BadArchive {
    let source = match error {
        ZipError::Io(source) => source,
        other => io::Error::other(other.to_string()),
    };
    BadArchive::Damaged { source }
}
