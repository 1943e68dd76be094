//! Reads files from the disk and from standard input.

use std::{
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::{MetadataExt as _, PermissionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
};

use smr_compose::PrivatePermissions;
use smr_model::decode_text;

use crate::{
    Content, Error, SourceText,
    confined_dir::ConfinedDir,
    file_system::{FileSystem, Metadata},
};

/// Maximum input size, equal to the largest possible `api.body_limit`.
const MAX_INPUT_BYTES: u64 = 1 << 30;

/// The file system of this machine.
pub(crate) struct Disk {
    /// The directory to which reads are confined, if any.
    pub(crate) confined: Option<ConfinedDir>,
}

impl Disk {
    /// Access for the user's own files, which may refer to any path.
    pub(crate) const TRUSTED: Self = Self { confined: None };

    /// Creates access for the files of `dir`, confined to it if they are untrusted.
    pub(crate) fn new(dir: &Path, is_untrusted: bool) -> Result<Self, Error> {
        Ok(Self { confined: is_untrusted.then(|| ConfinedDir::new(dir)).transpose()? })
    }
}

impl FileSystem for Disk {
    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let metadata = fs::metadata(path)?;
        if metadata.is_dir() {
            return Ok(Metadata::Directory);
        }
        if !metadata.is_file() {
            let is_null = fs::canonicalize(path).is_ok_and(|it| it == Path::new("/dev/null"));
            return Ok(if is_null { Metadata::NullDevice } else { Metadata::Other });
        }
        let mode = metadata.permissions().mode();
        let (owner, group) = (metadata.uid(), metadata.gid());
        // Untrusted files were unpacked temporarily, so their modes are ours, not the author's.
        let is_private = !self.is_confined() && mode & 0o004 == 0;
        let private = is_private.then_some(PrivatePermissions { owner, group, mode: mode & 0o777 });
        Ok(Metadata::File { size: metadata.len(), executable: mode & 0o100 != 0, private })
    }

    fn is_symlink(&self, path: &Path) -> bool {
        path.is_symlink()
    }

    fn private_directory(&self, path: &Path) -> Option<PrivatePermissions> {
        let metadata = fs::metadata(path).ok().filter(|_| !self.is_confined())?;
        let (owner, group, mode) = (metadata.uid(), metadata.gid(), metadata.mode() & 0o777);
        (mode & 0o001 == 0).then_some(PrivatePermissions { owner, group, mode })
    }

    fn owner(&self, path: &Path) -> Option<(u32, u32)> {
        let metadata = fs::metadata(path).ok().filter(|_| !self.is_confined())?;
        Some((metadata.uid(), metadata.gid()))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
        let mut paths = paths.collect::<io::Result<Vec<_>>>()?;
        paths.sort();
        Ok(paths)
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        fs::read(path)
    }

    fn content(&self, path: &Path) -> io::Result<Content> {
        // Untrusted files were unpacked temporarily, and are gone before the apply.
        if self.is_confined() {
            return Err(io::Error::other(
                "it is too large for an archive; unpack that, and apply its directory",
            ));
        }
        let path = path.to_owned();
        Ok(Arc::new(move || Ok(Box::new(File::open(&path)?) as Box<dyn Read + Send>)))
    }

    fn read_text(&self, path: &Path) -> Result<String, Error> {
        read_text(path)
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        std::path::absolute(if path.as_os_str().is_empty() { Path::new(".") } else { path })
    }

    fn is_confined(&self) -> bool {
        self.confined.is_some()
    }

    fn is_allowed(&self, path: &Path) -> bool {
        self.confined.as_ref().is_none_or(|confined| confined.contains(path))
    }
}

/// Reads a file of definitions.
///
/// # Errors
/// As [`read_text`].
pub fn read_source(path: &Path) -> Result<SourceText, Error> {
    Disk::TRUSTED.read_source(path)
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
