//! Atomic creation of a directory.

use std::{
    fs, io,
    os::unix::fs::DirBuilderExt as _,
    path::{Path, PathBuf},
    process,
    sync::atomic::{AtomicU64, Ordering},
};

use crate::{Access, Error, archive};

/// A staging directory near its target. It is removed on drop unless it was moved into place.
#[derive(Debug)]
pub(crate) struct StagingDir {
    temporary: PathBuf,
}

/// A counter that keeps the names of concurrent staging directories distinct.
static NUMBER: AtomicU64 = AtomicU64::new(0);

impl StagingDir {
    /// Creates the staging directory in the nearest existing ancestor of `target`.
    pub(crate) fn beside(target: &Path, access: Access) -> Result<Self, Error> {
        let mut ancestor = target.parent().unwrap_or(target);
        while !ancestor.as_os_str().is_empty() && !ancestor.is_dir() {
            ancestor = ancestor.parent().unwrap_or(Path::new(""));
        }
        loop {
            let number = NUMBER.fetch_add(1, Ordering::Relaxed);
            let temporary = ancestor.join(format!(".smr-pack-{}-{number}", process::id()));
            match fs::DirBuilder::new().mode(access.directory_mode()).create(&temporary) {
                Ok(()) => return Ok(Self { temporary }),
                Err(err) if err.kind() == io::ErrorKind::AlreadyExists => {}
                Err(source) => return Err(Error::Write { path: temporary, source }),
            }
        }
    }

    /// Returns the path of the staging directory.
    pub(crate) fn path(&self) -> &Path {
        &self.temporary
    }

    /// Renames the directory to `target`. An empty target is replaced; one with the same files is
    /// kept.
    pub(crate) fn move_to(self, target: &Path) -> Result<(), Error> {
        let failed = |source| Error::Write { path: target.to_owned(), source };
        if let Some(parent) = target.parent() {
            fs::create_dir_all(parent).map_err(failed)?;
        }
        match fs::rename(&self.temporary, target) {
            Ok(()) => Ok(()),
            Err(err) if target.symlink_metadata().is_err() => Err(failed(err)),
            Err(_) if self.has_same_files(target) => Ok(()),
            Err(_) => Err(Error::Exists { path: target.to_owned() }),
        }
    }

    fn has_same_files(&self, target: &Path) -> bool {
        let files = |dir: &Path| archive::pack(dir).ok().map(|layer| layer.uncompressed);
        files(target).is_some_and(|existing| Some(existing) == files(&self.temporary))
    }
}

impl Drop for StagingDir {
    fn drop(&mut self) {
        // The directory no longer exists if it was moved into place.
        let _ = fs::remove_dir_all(&self.temporary);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filled(target: &Path, text: &str) -> StagingDir {
        let place = StagingDir::beside(target, Access::Default).unwrap();
        fs::write(place.path().join("a"), text).unwrap();
        place
    }

    #[test]
    fn a_directory_is_staged_atomically() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("group/name");
        drop(filled(&target, "1"));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0, "nothing is left");
        filled(&target, "1").move_to(&target).unwrap();
        filled(&target, "1").move_to(&target).unwrap();
        let other = filled(&target, "2").move_to(&target);
        assert!(matches!(other, Err(Error::Exists { .. })), "{other:?}");
        assert_eq!(fs::read_to_string(target.join("a")).unwrap(), "1");
        assert_eq!(fs::read_dir(target.parent().unwrap()).unwrap().count(), 1);
        let file = target.join("a");
        assert!(matches!(filled(&file, "1").move_to(&file), Err(Error::Exists { .. })));
    }
}
