//! Reading of untrusted pack archives.

use std::{
    collections::BTreeSet,
    fs::{self, OpenOptions},
    io::{self, Read, Write as _},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _},
    path::{Component, Path, PathBuf},
};

use flate2::read::MultiGzDecoder;
use serde::Serialize;
use tar::{Archive, EntryType};

use super::{bad_archive::BadArchive, zip};
use crate::{Error, FILE_LIMIT, UNPACKED_LIMIT};

/// A file of a pack.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PackedFile {
    /// Its path in the pack.
    pub path: String,
    /// Its length in bytes.
    pub size: u64,
}

/// Limits on the contents of an archive.
pub(super) struct Limits {
    /// Total size of all files in bytes.
    pub bytes: u64,
    /// Number of files.
    pub files: usize,
}

const LIMITS: Limits = Limits { bytes: UNPACKED_LIMIT, files: FILE_LIMIT };

/// Returns whether `bytes` starts like an archive that [`unpack`] supports.
pub fn is_archive(bytes: &[u8]) -> bool {
    zip::is_zip(bytes) || bytes.starts_with(b"\x1f\x8b") || is_tar(bytes)
}

/// Returns whether `bytes` is an uncompressed tar archive, by the magic in its first header.
fn is_tar(bytes: &[u8]) -> bool {
    bytes.get(257..262).is_some_and(|word| word == b"ustar")
}

/// The permissions of unpacked files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Owner only, for temporary files that may be confidential.
    Owner,
    /// The user's default permissions, for a pack that is pulled for editing.
    Default,
}

impl Access {
    /// Returns the modes of directories, executables and other files, before the umask.
    fn modes(self) -> [u32; 3] {
        match self {
            Self::Owner => [0o700, 0o700, 0o600],
            Self::Default => [0o777, 0o755, 0o644],
        }
    }

    /// Returns the mode of the top-level directory.
    pub(crate) fn directory_mode(self) -> u32 {
        self.modes()[0]
    }
}

/// Unpacks a `.tar`, `.tar.gz` or `.zip` archive into an empty directory, with owner-only
/// permissions.
///
/// # Errors
/// Fails if the archive is invalid, contains links or escaping paths, or exceeds the pack limits.
pub fn unpack(archive: &[u8], dir: &Path) -> Result<(), Error> {
    let access = Access::Owner;
    let visit = |path: &Path, contents: Option<(bool, &[u8])>| write(dir, access, path, contents);
    if zip::is_zip(archive) {
        return zip::walk(archive, &LIMITS, visit);
    }
    if is_tar(archive) {
        return walk_tar(archive, &LIMITS, visit);
    }
    unpack_layer(archive, dir, access)
}

/// Unpacks a registry layer (`.tar.gz`).
pub(crate) fn unpack_layer(compressed: &[u8], dir: &Path, access: Access) -> Result<(), Error> {
    walk(compressed, &LIMITS, |path, contents| write(dir, access, path, contents))
}

fn write(
    dir: &Path,
    access: Access,
    path: &Path,
    contents: Option<(bool, &[u8])>,
) -> Result<(), Error> {
    let target = dir.join(path);
    let failed = |source| Error::Write { path: target.clone(), source };
    let [of_directories, of_programs, of_files] = access.modes();
    let mut directories = fs::DirBuilder::new();
    directories.recursive(true).mode(of_directories);
    let Some((is_program, contents)) = contents else {
        return directories.create(&target).map_err(failed);
    };
    if let Some(parent) = target.parent() {
        directories.create(parent).map_err(failed)?;
    }
    let mode = if is_program { of_programs } else { of_files };
    let mut file = OpenOptions::new();
    let file = file.write(true).create_new(true).mode(mode).open(&target);
    file.and_then(|mut file| file.write_all(contents)).map_err(failed)
}

/// Reads the `wanted` files of an archive, sorted by path.
pub(crate) fn read(
    compressed: &[u8],
    wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<(String, Vec<u8>)>, Error> {
    let mut files = Vec::new();
    walk(compressed, &LIMITS, |path, contents| {
        let path = path.display().to_string();
        files.extend(contents.filter(|_| wanted(&path)).map(|(_, bytes)| (path, bytes.to_vec())));
        Ok(())
    })?;
    files.sort();
    Ok(files)
}

/// Lists the files of an archive, with the same checks as unpacking.
pub(crate) fn list(compressed: &[u8]) -> Result<Vec<PackedFile>, Error> {
    let mut files = Vec::new();
    walk(compressed, &LIMITS, |path, contents| {
        if let Some((_, contents)) = contents {
            let path = path.display().to_string();
            files.push(PackedFile { path, size: contents.len() as u64 });
        }
        Ok(())
    })?;
    files.sort_by(|one, other| one.path.cmp(&other.path));
    Ok(files)
}

/// Calls `visit` for every entry: with `None` for a directory, and with the executable flag and
/// contents for a file.
pub(super) fn walk(
    compressed: &[u8],
    limits: &Limits,
    visit: impl FnMut(&Path, Option<(bool, &[u8])>) -> Result<(), Error>,
) -> Result<(), Error> {
    walk_tar(MultiGzDecoder::new(compressed), limits, visit)
}

/// Like `walk`, for an uncompressed tar stream.
fn walk_tar(
    archive: impl Read,
    limits: &Limits,
    mut visit: impl FnMut(&Path, Option<(bool, &[u8])>) -> Result<(), Error>,
) -> Result<(), Error> {
    let damaged = |source| BadArchive::Damaged { source };
    // Limit the whole stream, so that headers are bounded too.
    let limit = limits.bytes + 2048 * limits.files as u64;
    let mut archive = Archive::new(LimitedReader { inner: archive, left: limit });
    let mut seen = EntryTracker::new(limits);
    for entry in archive.entries().map_err(damaged)? {
        let mut entry = entry.map_err(too_large_or_damaged)?;
        let display_path = String::from_utf8_lossy(&entry.path_bytes()).escape_debug().to_string();
        let path = seen.entry(&entry.path().map_err(damaged)?, &display_path)?;
        match entry.header().entry_type() {
            EntryType::XGlobalHeader => continue,
            EntryType::Directory => {
                if !path.as_os_str().is_empty() {
                    visit(&path, None)?;
                }
                continue;
            }
            EntryType::Regular | EntryType::Continuous if !path.as_os_str().is_empty() => {}
            _ => return Err(BadArchive::NotAFile { path: display_path }.into()),
        }
        let is_program = entry.header().mode().is_ok_and(|mode| mode & 0o100 != 0);
        let size = entry.size();
        let contents = seen.file(&path, &display_path, size, &mut entry)?;
        visit(&path, Some((is_program, &contents)))?;
    }
    Ok(())
}

/// The entries read so far, checked against the limits.
pub(super) struct EntryTracker<'l> {
    limits: &'l Limits,
    entries: usize,
    files: BTreeSet<PathBuf>,
    bytes: u64,
}

impl<'l> EntryTracker<'l> {
    pub(super) fn new(limits: &'l Limits) -> Self {
        Self { limits, entries: 0, files: BTreeSet::new(), bytes: 0 }
    }

    /// Counts an entry and returns its sanitized relative path, which is empty for the root.
    pub(super) fn entry(&mut self, path: &Path, display_path: &str) -> Result<PathBuf, BadArchive> {
        self.entries += 1;
        // Directories count as entries too.
        if self.entries > 2 * self.limits.files {
            return Err(BadArchive::TooMany);
        }
        safe_relative_path(path)
            .ok_or_else(|| BadArchive::Outside { path: display_path.to_owned() })
    }

    /// Reads the contents of a file, which must have its declared size.
    pub(super) fn file(
        &mut self,
        path: &Path,
        display_path: &str,
        size: u64,
        contents: &mut impl Read,
    ) -> Result<Vec<u8>, BadArchive> {
        if self.files.len() == self.limits.files {
            return Err(BadArchive::TooMany);
        }
        if !self.files.insert(path.to_owned()) {
            return Err(BadArchive::Duplicate { path: display_path.to_owned() });
        }
        let mut bytes = Vec::new();
        let rest = self.limits.bytes - self.bytes;
        contents.take(rest + 1).read_to_end(&mut bytes).map_err(too_large_or_damaged)?;
        if bytes.len() as u64 > rest {
            return Err(BadArchive::TooLarge);
        }
        if bytes.len() as u64 != size {
            return Err(BadArchive::Damaged { source: io::ErrorKind::UnexpectedEof.into() });
        }
        self.bytes += bytes.len() as u64;
        Ok(bytes)
    }
}

/// Strips `./` from a path. Returns `None` if the path is absolute or contains `..`.
fn safe_relative_path(path: &Path) -> Option<PathBuf> {
    let parts = path.components().filter(|part| *part != Component::CurDir);
    parts.map(|part| matches!(part, Component::Normal(_)).then_some(part)).collect()
}

fn too_large_or_damaged(source: io::Error) -> BadArchive {
    match source.kind() {
        io::ErrorKind::FileTooLarge => BadArchive::TooLarge,
        _ => BadArchive::Damaged { source },
    }
}

/// A reader that fails once it has read more than its limit.
struct LimitedReader<R> {
    inner: R,
    left: u64,
}

impl<R: Read> Read for LimitedReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.inner.read(buffer)?;
        match self.left.checked_sub(read as u64) {
            Some(left) => self.left = left,
            None => return Err(io::ErrorKind::FileTooLarge.into()),
        }
        Ok(read)
    }
}
