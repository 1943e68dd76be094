//! Files that are replaced atomically and durably. Private ones have mode 0600, in directories of mode 0700.

use std::{
    fs::{self, DirBuilder, File, OpenOptions, Permissions},
    io::{self, Read},
    os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _},
    path::Path,
};

use zeroize::Zeroizing;

use crate::PkiError;

/// Whether a file that already exists may be replaced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Existing {
    Replace,
    Keep,
}

/// Creates `dir` and missing parents with mode 0700, or removes group and other access from an
/// existing directory. Intended for directories that only smr uses; a shared, sticky directory such
/// as `/tmp` is left unchanged.
pub fn ensure_private_dir(dir: &Path) -> Result<(), PkiError> {
    let failed = |source| PkiError::Write { path: dir.to_owned(), source };
    create_dir(dir)?;
    let mode = fs::metadata(dir).map_err(failed)?.permissions().mode();
    if mode & 0o077 != 0 && mode & 0o1000 == 0 {
        // Do not warn about an empty directory: nothing was exposed.
        if fs::read_dir(dir).is_ok_and(|mut entries| entries.next().is_some()) {
            tracing::warn!(path = %dir.display(), "directory was accessible to other users, restricting its \
                permissions");
        }
        fs::set_permissions(dir, Permissions::from_mode(0o700)).map_err(failed)?;
    }
    Ok(())
}

/// Writes `bytes` to `path` with mode 0600, atomically and durably. Missing directories are created
/// with mode 0700.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), PkiError> {
    write(path, bytes, 0o600, Existing::Replace)
}

/// Like [`write_private`], but world-readable (mode 0644), for certificates.
pub(crate) fn write_public(path: &Path, bytes: &[u8]) -> Result<(), PkiError> {
    write(path, bytes, 0o644, Existing::Replace)
}

/// Like [`write_private`], but returns `false` and changes nothing if `path` exists.
pub(crate) fn create_private(path: &Path, bytes: &[u8]) -> Result<bool, PkiError> {
    match write(path, bytes, 0o600, Existing::Keep) {
        Err(PkiError::Write { source, .. }) if source.kind() == io::ErrorKind::AlreadyExists => {
            Ok(false)
        }
        result => result.map(|()| true),
    }
}

/// Reads a private file, or returns `None` if it is missing. If group or others have access, first
/// restricts the mode and logs a warning.
pub fn read_private(path: &Path) -> Result<Option<Zeroizing<Vec<u8>>>, PkiError> {
    let failed = |source| PkiError::Read { path: path.to_owned(), source };
    let mut file = match File::open(path) {
        Err(source) if source.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    let metadata = file.metadata().map_err(failed)?;
    if metadata.permissions().mode() & 0o077 != 0 && metadata.is_file() {
        tracing::warn!(path = %path.display(), "private file was accessible to other users, restricting its \
            permissions");
        file.set_permissions(Permissions::from_mode(0o600))
            .map_err(|source| PkiError::OpenToOthers { path: path.to_owned(), source })?;
    }
    let mut bytes = Zeroizing::new(Vec::with_capacity(metadata.len() as usize + 1));
    file.read_to_end(&mut bytes).map_err(failed)?;
    Ok(Some(bytes))
}

/// Replaces a file atomically and durably. Without a `mode` it gets that of any new file, which is
/// all that some file systems allow.
pub fn replace_file(path: &Path, contents: impl Read, mode: Option<u32>) -> io::Result<()> {
    persist(path, contents, mode, Existing::Replace)
}

fn write(path: &Path, bytes: &[u8], mode: u32, existing: Existing) -> Result<(), PkiError> {
    create_dir(parent(path))?;
    persist(path, bytes, Some(mode), existing)
        .map_err(|source| PkiError::Write { path: path.to_owned(), source })
}

fn persist(
    path: &Path,
    mut contents: impl Read,
    mode: Option<u32>,
    existing: Existing,
) -> io::Result<()> {
    let dir = parent(path);
    // The library's own way to open it would put the random name into error messages.
    let create = |temporary: &Path| {
        OpenOptions::new().write(true).create_new(true).mode(mode.unwrap_or(0o666)).open(temporary)
    };
    let mut temporary = tempfile::Builder::new().suffix(".tmp").make_in(dir, create)?;

    let file = temporary.as_file_mut();
    if let Some(mode) = mode {
        file.set_permissions(Permissions::from_mode(mode))?; // regardless of the umask
    }
    io::copy(&mut contents, file)?;
    file.sync_all()?;

    match existing {
        Existing::Replace => temporary.persist(path)?,
        Existing::Keep => temporary.persist_noclobber(path)?,
    };
    File::open(dir)?.sync_all()
}

fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn create_dir(dir: &Path) -> Result<(), PkiError> {
    DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(|source| PkiError::Write { path: dir.to_owned(), source })
}

pub(crate) fn quoted(path: &Path) -> String {
    format!("`{}`", path.display())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o777
    }

    #[test]
    fn files_are_0600_in_directories_of_0700_and_leave_nothing_behind() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("a/b/key");
        write_private(&path, b"one").unwrap();
        write_private(&path, b"two").unwrap();
        assert_eq!(mode(&path), 0o600);
        assert_eq!(mode(path.parent().unwrap()), 0o700);
        assert_eq!(read_private(&path).unwrap().unwrap().as_slice(), b"two");
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);
    }

    #[test]
    fn a_file_accessible_to_others_is_restricted_when_read() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("key");
        fs::write(&path, b"x").unwrap();
        fs::set_permissions(&path, Permissions::from_mode(0o644)).unwrap();
        read_private(&path).unwrap();
        assert_eq!(mode(&path), 0o600);
    }

    #[test]
    fn own_directories_are_restricted_and_shared_ones_left_alone() {
        let root = tempfile::tempdir().unwrap();
        let (own, shared) = (root.path().join("own"), root.path().join("shared"));
        for (dir, before, after) in [(&own, 0o755, 0o700), (&shared, 0o1777, 0o777)] {
            fs::create_dir(dir).unwrap();
            fs::set_permissions(dir, Permissions::from_mode(before)).unwrap();
            ensure_private_dir(dir).unwrap();
            assert_eq!(mode(dir), after);
        }
        fs::set_permissions(&own, Permissions::from_mode(0o755)).unwrap();
        write_private(&own.join("key"), b"").unwrap();
        assert_eq!(mode(&own), 0o755, "writing a file does not change the directory around it");
    }

    #[test]
    fn create_keeps_an_existing_file() {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("key");
        assert!(create_private(&path, b"first").unwrap());
        assert!(!create_private(&path, b"second").unwrap());
        assert_eq!(fs::read(&path).unwrap(), b"first");
        assert_eq!(fs::read_dir(root.path()).unwrap().count(), 1);
    }

    #[test]
    fn errors_name_the_path() {
        let root = tempfile::tempdir().unwrap();
        fs::write(root.path().join("file"), b"").unwrap();
        let path = root.path().join("file/key");
        let message = write_private(&path, b"").unwrap_err().to_string();
        assert_eq!(message, format!("cannot write `{}`", root.path().join("file").display()));
    }
}
