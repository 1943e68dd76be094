//! Confines untrusted files (from a repository, archive or pack) to their directory. No path in
//! them can cause a read outside it.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use smr_compose::resolve;

use crate::{Error, SourceText};

/// A directory of untrusted files.
pub(crate) struct ConfinedDir {
    /// The absolute path as given.
    absolute: PathBuf,
    /// The canonical path, with symlinks resolved.
    canonical: PathBuf,
}

impl ConfinedDir {
    /// Opens the directory `dir`, which must be chosen by the caller and not by any file in it.
    pub(crate) fn new(dir: &Path) -> Result<Self, Error> {
        let base = if dir.as_os_str().is_empty() { Path::new(".") } else { dir };
        let failed = |source| Error::Read { path: dir.to_owned(), source };
        let absolute = resolve(&std::path::absolute(base).map_err(failed)?, ".");
        Ok(Self { absolute, canonical: fs::canonicalize(base).map_err(failed)? })
    }

    /// Returns whether a path, existing or not, is inside the directory. The result for an outside
    /// path does not depend on whether it exists, so it reveals nothing about this machine's files.
    pub(crate) fn contains(&self, path: &Path) -> bool {
        let Ok(absolute) = std::path::absolute(path) else { return false };
        let written = resolve(&absolute, ".");
        if !written.starts_with(&self.absolute) && !written.starts_with(&self.canonical) {
            return false;
        }
        // Also resolve symlinks, in the path itself or in its nearest existing ancestor.
        let mut existing = absolute.ancestors().filter(|it| fs::symlink_metadata(it).is_ok());
        let canonical = existing.next().map(fs::canonicalize);
        canonical.is_some_and(|canonical| {
            canonical.is_ok_and(|canonical| canonical.starts_with(&self.canonical))
        })
    }

    /// Rejects a definition that was read through a symlink leading out of the directory.
    pub(crate) fn check(&self, source: &SourceText) -> Result<(), Error> {
        let path = PathBuf::from(&source.file);
        if self.contains(&path) {
            return Ok(());
        }
        let why = format!(
            "`{}` resolves to a path outside `{}`",
            path.display(),
            self.absolute.display()
        );
        Err(Error::Read { path, source: io::Error::new(io::ErrorKind::PermissionDenied, why) })
    }
}
