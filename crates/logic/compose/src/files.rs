//! The file system abstraction, implemented by the caller.

use std::{
    collections::BTreeMap,
    path::{Component, Path, PathBuf},
};

use smr_model::LargeFile;

/// Access to the files of a project. Paths are those given by the caller, joined with paths from
/// the Compose file.
pub trait Files {
    /// Returns the contents of a file, or `None` if it does not exist.
    ///
    /// # Errors
    /// Returns a short reason if the file cannot be read.
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String>;

    /// Like [`read`](Self::read), but returns an encrypted file as it is stored.
    fn read_stored(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        self.read(path)
    }

    /// Returns the type and metadata of the entry at `path`.
    fn entry(&self, path: &Path) -> Entry;

    /// Returns the owner and mode of a directory that other users cannot enter.
    fn private_directory(&self, _path: &Path) -> Option<PrivatePermissions> {
        None
    }

    /// Returns the user and group of a path, if they are those of the project's author.
    fn owner(&self, _path: &Path) -> Option<(u32, u32)> {
        None
    }

    /// Puts these files into one image, which the caller sends to the cluster, and describes each.
    ///
    /// # Errors
    /// Returns a message that names the file which cannot be sent.
    fn carry(&self, paths: &[PathBuf]) -> Result<Vec<LargeFile>, String> {
        let name = paths.first().map(|path| self.name(path)).unwrap_or_default();
        Err(format!("`{name}` is too large to be sent from this source"))
    }

    /// Formats a path for messages.
    fn name(&self, path: &Path) -> String {
        path.display().to_string()
    }
}

/// A file system entry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Entry {
    /// The path does not exist.
    Missing,
    /// A file.
    File {
        /// Size in bytes.
        size: u64,
        /// Whether its owner may execute it.
        executable: bool,
        /// Owner and mode, if the file is not world-readable.
        private: Option<PrivatePermissions>,
    },
    /// A directory, with its entry names in byte order.
    Directory(Vec<String>),
    /// A socket, a device, or an inaccessible path.
    Other,
}

/// Owner and mode of a file that is not world-readable, which are preserved in its copies. For
/// other files they are ignored: they depend on who checked the project out, so the same project
/// would yield different containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PrivatePermissions {
    /// User ID.
    pub owner: u32,
    /// Group ID.
    pub group: u32,
    /// Permission bits.
    pub mode: u32,
}

/// An in-memory file set. Used for input from stdin or a URL, which has no neighboring files.
#[derive(Debug, Clone, Default)]
pub struct MemoryFiles(pub BTreeMap<PathBuf, Vec<u8>>);

impl Files for MemoryFiles {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, String> {
        Ok(self.0.get(path).cloned())
    }

    fn entry(&self, path: &Path) -> Entry {
        if let Some(bytes) = self.0.get(path) {
            return Entry::File { size: bytes.len() as u64, executable: false, private: None };
        }
        let below = self.0.keys().filter_map(|file| file.strip_prefix(path).ok());
        let first = |rest: &Path| rest.components().next().map(|it| it.as_os_str().to_owned());
        let mut names: Vec<String> =
            below.filter_map(first).map(|name| name.to_string_lossy().into_owned()).collect();
        names.dedup();
        if names.is_empty() { Entry::Missing } else { Entry::Directory(names) }
    }
}

/// Resolves `path` against `dir`, removing `.` and `..` where possible.
pub fn resolve(dir: &Path, path: &str) -> PathBuf {
    let mut clean = PathBuf::new();
    for part in dir.join(path).components() {
        match part {
            Component::CurDir => {}
            Component::ParentDir => match clean.components().next_back() {
                Some(Component::Normal(_)) => drop(clean.pop()),
                Some(Component::RootDir) => {}
                _ => clean.push(".."),
            },
            part => clean.push(part),
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_relative_to_their_directory() {
        for (dir, path, expected) in [
            ("/srv/shop", "./site.conf", "/srv/shop/site.conf"),
            ("/srv/shop", "../common/a.env", "/srv/common/a.env"),
            ("/srv/shop", "/etc/hosts", "/etc/hosts"),
            ("/", "../x", "/x"),
            ("shop", "../../x", "../x"),
            ("shop", ".", "shop"),
        ] {
            assert_eq!(resolve(Path::new(dir), path), Path::new(expected), "{dir} {path}");
        }
    }
}
