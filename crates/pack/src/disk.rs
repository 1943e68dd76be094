//! The files of a Compose project on disk.

use std::{
    cell::RefCell,
    fs,
    io::ErrorKind,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
};

use smr_compose::{Entry, Files, PrivatePermissions};

use crate::{Error, SourceText, confined_dir::ConfinedDir, directory::Decrypt};

/// Maximum size of a file to read. Later stages would reject anything larger.
pub(crate) const MAX_FILE_BYTES: u64 = 32 << 20;

/// The error message for a file that an untrusted project may not read.
const OUTSIDE_MESSAGE: &str = "is outside the project directory";

/// File access for a project, confined to its directory if it is untrusted.
pub(crate) struct Disk<'a> {
    /// The directory as an absolute path, and as the user gave it.
    dir_paths: (PathBuf, PathBuf),
    /// The directory to which reads are confined, if any.
    only: Option<&'a ConfinedDir>,
    decrypt: &'a Decrypt<'a>,
    /// The first decryption error.
    pub(crate) failure: RefCell<Option<Error>>,
}

impl<'a> Disk<'a> {
    /// Creates file access relative to `dir`. `confined` confines an untrusted project.
    pub(crate) fn new(
        dir: &Path,
        confined: Option<&'a ConfinedDir>,
        decrypt: &'a Decrypt<'a>,
    ) -> Result<Self, Error> {
        let failed = |source| Error::Read { path: dir.to_owned(), source };
        let base = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        let absolute = smr_compose::resolve(&std::path::absolute(base).map_err(failed)?, ".");
        let failure = RefCell::new(None);
        Ok(Self { dir_paths: (absolute, dir.to_owned()), only: confined, decrypt, failure })
    }

    /// Returns the absolute path of the directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir_paths.0
    }

    /// Returns whether a path may be accessed.
    fn is_allowed(&self, path: &Path) -> bool {
        self.only.is_none_or(|confined| confined.contains(path))
    }
}

fn is_null_device(path: &Path) -> bool {
    fs::canonicalize(path).is_ok_and(|canonical| canonical == Path::new("/dev/null"))
}

impl Files for Disk<'_> {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        if !self.is_allowed(path) {
            return Err(OUTSIDE_MESSAGE.to_owned());
        }
        let bytes = match fs::metadata(path) {
            Err(error)
                if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                return Ok(None);
            }
            Err(error) => return Err(format!("cannot be read: {error}")),
            // `/dev/null` is the usual way to specify no variables.
            Ok(metadata) if !metadata.is_file() && is_null_device(path) => Vec::new(),
            Ok(metadata) if !metadata.is_file() => return Err("is not a file".to_owned()),
            Ok(metadata) if metadata.len() > MAX_FILE_BYTES => {
                return Err(format!("is too large ({} MiB)", metadata.len() >> 20));
            }
            Ok(_) => fs::read(path).map_err(|error| format!("cannot be read: {error}"))?,
        };
        let text = match String::from_utf8(bytes) {
            Ok(text) => text,
            Err(error) => return Ok(Some(error.into_bytes())),
        };
        match (self.decrypt)(SourceText::new(self.name(path), text)) {
            Ok(source) => Ok(Some(source.text.into_bytes())),
            Err(error) => {
                let why = error.to_string();
                self.failure.borrow_mut().get_or_insert(error);
                Err(why)
            }
        }
    }

    fn entry(&self, path: &Path) -> Entry {
        if !self.is_allowed(path) {
            return Entry::Other;
        }
        let Ok(metadata) = fs::metadata(path) else { return Entry::Missing };
        if metadata.is_dir() {
            let names = fs::read_dir(path).into_iter().flatten().flatten();
            let mut names: Vec<String> =
                names.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
            names.sort();
            return Entry::Directory(names);
        }
        if !metadata.is_file() {
            return Entry::Other;
        }
        let mode = metadata.permissions().mode();
        let (owner, group) = (metadata.uid(), metadata.gid());
        // Untrusted files were unpacked temporarily, so their modes are ours, not the author's.
        let is_private = self.only.is_none() && mode & 0o004 == 0;
        let private = is_private.then_some(PrivatePermissions { owner, group, mode: mode & 0o777 });
        Entry::File { size: metadata.len(), executable: mode & 0o100 != 0, private }
    }

    fn name(&self, path: &Path) -> String {
        let (absolute, as_given) = &self.dir_paths;
        let path =
            path.strip_prefix(absolute).map_or_else(|_| path.to_owned(), |it| as_given.join(it));
        path.display().to_string()
    }
}
