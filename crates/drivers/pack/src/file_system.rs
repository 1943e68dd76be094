//! The file system that definitions are read from: the disk, or a directory in memory.

use std::{
    io,
    path::{Path, PathBuf},
};

use smr_compose::PrivatePermissions;

use crate::{Content, Error, SourceText};

/// The type of a directory entry, with symlinks followed.
pub(crate) enum Metadata {
    File {
        size: u64,
        executable: bool,
        private: Option<PrivatePermissions>,
    },
    Directory,
    /// `/dev/null`, the usual way to specify no variables.
    NullDevice,
    /// A socket, a pipe or another device.
    Other,
}

/// Read access to files. Each path is either in the form shown in messages, or the result of
/// [`absolute`](Self::absolute).
pub(crate) trait FileSystem {
    fn metadata(&self, path: &Path) -> io::Result<Metadata>;

    fn is_symlink(&self, path: &Path) -> bool;

    /// Returns the owner and mode of a directory that other users cannot enter.
    fn private_directory(&self, _path: &Path) -> Option<PrivatePermissions> {
        None
    }

    /// Returns the user and group of a path, if they are those of the project's author.
    fn owner(&self, _path: &Path) -> Option<(u32, u32)> {
        None
    }

    /// Lists the paths in a directory, in byte order of their names.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;

    /// Reads a file whose size the caller has checked.
    fn read(&self, path: &Path) -> io::Result<Vec<u8>>;

    /// Returns access to a file of any size, which outlives this file system.
    fn content(&self, path: &Path) -> io::Result<Content>;

    /// Reads a text file in the encoding that it declares.
    fn read_text(&self, path: &Path) -> Result<String, Error>;

    /// Makes a path absolute without resolving `..` or symlinks.
    fn absolute(&self, path: &Path) -> io::Result<PathBuf>;

    /// Converts an absolute path to the form shown in messages.
    fn displayed(&self, absolute: &Path) -> PathBuf {
        absolute.to_owned()
    }

    /// Returns whether the files are untrusted, and so may refer only to their own directory.
    fn is_confined(&self) -> bool;

    /// Returns whether the files may refer to `path`, whether or not it exists.
    fn is_allowed(&self, path: &Path) -> bool;

    fn is_dir(&self, path: &Path) -> bool {
        matches!(self.metadata(path), Ok(Metadata::Directory))
    }

    /// Returns the size of a regular file, or `None` for anything else.
    fn file_size(&self, path: &Path) -> Option<u64> {
        match self.metadata(path) {
            Ok(Metadata::File { size, .. }) => Some(size),
            _ => None,
        }
    }

    fn is_file(&self, path: &Path) -> bool {
        self.file_size(path).is_some()
    }

    fn read_source(&self, path: &Path) -> Result<SourceText, Error> {
        Ok(SourceText::new(path.display().to_string(), self.read_text(path)?))
    }
}
