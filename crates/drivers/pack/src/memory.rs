//! A directory whose files are in memory, such as those of a commit or of a pulled pack.

use std::{
    collections::BTreeMap,
    io::{self, Cursor, ErrorKind, Read},
    path::{Component, Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use smr_compose::resolve;
use smr_model::decode_text;

use crate::{
    Content, Error,
    file_system::{FileSystem, Metadata},
};

/// The absolute path of the directory. Compose needs one to resolve relative paths. It is not `/`,
/// so that `../x` and `/etc/x` stay outside.
const ROOT: &str = "/repository/directory";

/// How much may be read into memory of the files that are not there from the start.
const MAX_LOADED_BYTES: u64 = 256 << 20;

/// A directory in memory. Its files are untrusted: they cannot refer to anything outside it.
pub struct MemoryDir<'a> {
    /// The directory's path in messages. If it is empty, files are named by their relative paths.
    pub(crate) name: &'a Path,
    root: Entry<'a>,
    loaded_bytes: AtomicU64,
}

enum Entry<'a> {
    File { bytes: &'a [u8], executable: bool },
    Unloaded { content: Content, size: u64, executable: bool },
    Directory(BTreeMap<&'a str, Entry<'a>>),
}

/// A path that cannot be added to a [`MemoryDir`].
#[derive(Debug, thiserror::Error)]
#[error("`{}` conflicts with another entry: one name is used for a file and a directory", .0.display())]
pub struct PathConflict(PathBuf);

impl<'a> MemoryDir<'a> {
    /// Creates an empty directory that appears as `name` in messages.
    pub fn new(name: &'a str) -> Self {
        Self {
            name: Path::new(name),
            root: Entry::Directory(BTreeMap::new()),
            loaded_bytes: AtomicU64::new(0),
        }
    }

    /// Adds or replaces the file at `path`, which is relative and separated by slashes.
    ///
    /// # Errors
    /// Fails if `path` is a directory, or if one of its parents is a file.
    pub fn add(
        &mut self,
        path: &'a str,
        bytes: &'a [u8],
        executable: bool,
    ) -> Result<(), PathConflict> {
        self.insert(path, Entry::File { bytes, executable })
    }

    /// Works like [`add`](Self::add), for a file that is opened only if it is needed.
    ///
    /// # Errors
    /// As [`add`](Self::add).
    pub fn add_unloaded(
        &mut self,
        path: &'a str,
        content: Content,
        size: u64,
        executable: bool,
    ) -> Result<(), PathConflict> {
        self.insert(path, Entry::Unloaded { content, size, executable })
    }

    fn insert(&mut self, path: &'a str, file: Entry<'a>) -> Result<(), PathConflict> {
        let conflict = || PathConflict(self.name.join(path));
        let mut entry = &mut self.root;
        for name in path.split('/') {
            let Entry::Directory(entries) = entry else { return Err(conflict()) };
            entry = entries.entry(name).or_insert_with(|| Entry::Directory(BTreeMap::new()));
        }
        if matches!(entry, Entry::Directory(entries) if !entries.is_empty()) {
            return Err(conflict());
        }
        *entry = file;
        Ok(())
    }

    /// Resolves a path as the kernel would: every parent must exist, even if it is followed by
    /// `..`.
    fn find(&self, path: &Path) -> io::Result<&Entry<'a>> {
        let absolute = self.absolute(path)?;
        let relative = absolute.strip_prefix(ROOT).map_err(|_| ErrorKind::NotFound)?;
        let (mut entry, mut parents) = (&self.root, Vec::new());
        for component in relative.components() {
            let Entry::Directory(entries) = entry else {
                return Err(ErrorKind::NotADirectory.into());
            };
            let next = match component {
                Component::Normal(name) => {
                    parents.push(entry);
                    name.to_str().and_then(|name| entries.get(name))
                }
                Component::ParentDir => parents.pop(),
                _ => Some(entry),
            };
            entry = next.ok_or(ErrorKind::NotFound)?;
        }
        Ok(entry)
    }
}

impl FileSystem for MemoryDir<'_> {
    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        Ok(match *self.find(path)? {
            Entry::File { bytes, executable } => {
                Metadata::File { size: bytes.len() as u64, executable, private: None }
            }
            Entry::Unloaded { size, executable, .. } => {
                Metadata::File { size, executable, private: None }
            }
            Entry::Directory(_) => Metadata::Directory,
        })
    }

    fn is_symlink(&self, _: &Path) -> bool {
        false
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        match self.find(dir)? {
            Entry::Directory(entries) => Ok(entries.keys().map(|name| dir.join(name)).collect()),
            Entry::File { .. } | Entry::Unloaded { .. } => Err(ErrorKind::NotADirectory.into()),
        }
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        match self.find(path)? {
            Entry::File { bytes, .. } => Ok(bytes.to_vec()),
            Entry::Unloaded { content, size, .. } => {
                if *size > MAX_LOADED_BYTES
                    || self.loaded_bytes.fetch_add(*size, Relaxed) + size > MAX_LOADED_BYTES
                {
                    return Err(io::Error::other("the files that are read exceed 256 MiB"));
                }
                let mut bytes = Vec::new();
                content()?.take(*size).read_to_end(&mut bytes)?;
                Ok(bytes)
            }
            Entry::Directory(_) => Err(ErrorKind::IsADirectory.into()),
        }
    }

    fn content(&self, path: &Path) -> io::Result<Content> {
        if let Entry::Unloaded { content, .. } = self.find(path)? {
            return Ok(Arc::clone(content));
        }
        let bytes: Arc<[u8]> = self.read(path)?.into();
        Ok(Arc::new(move || Ok(Box::new(Cursor::new(Arc::clone(&bytes))) as Box<dyn Read + Send>)))
    }

    fn read_text(&self, path: &Path) -> Result<String, Error> {
        let failed = |source| Error::Read { path: path.to_owned(), source };
        let bytes = self.read(path).map_err(failed)?;
        decode_text(bytes).map_err(|why| failed(io::Error::new(ErrorKind::InvalidData, why)))
    }

    fn absolute(&self, path: &Path) -> io::Result<PathBuf> {
        let inside = path.strip_prefix(self.name);
        Ok(inside.map_or_else(|_| path.to_owned(), |inside| Path::new(ROOT).join(inside)))
    }

    fn displayed(&self, absolute: &Path) -> PathBuf {
        absolute.strip_prefix(ROOT).map_or_else(|_| absolute.to_owned(), |it| self.name.join(it))
    }

    fn is_confined(&self) -> bool {
        true
    }

    fn is_allowed(&self, path: &Path) -> bool {
        self.absolute(path).is_ok_and(|absolute| resolve(&absolute, ".").starts_with(ROOT))
    }
}
