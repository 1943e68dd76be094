//! Reading the files of a commit without a checkout.
//!
//! Anyone with push access controls the content: a tree can reference the same subtree thousands of
//! times, and a small blob can inflate to gigabytes. Limits are therefore checked before anything
//! is inflated.

use std::path::Path;

use git2::{ObjectType, Oid};
use tokio_util::sync::CancellationToken;

use crate::{Blob, Error, Repository, objects::Objects, repository::oid};

/// Maximum number of entries visited.
const MAX_ENTRIES: usize = 20_000;
/// Maximum total size of the files read, in bytes.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Maximum directory depth, counted from the repository root.
const MAX_DEPTH: usize = 64;
/// Maximum length of a symlink target in bytes, as on Linux.
const MAX_LINK_TARGET_BYTES: usize = 4096;
/// Git's file mode for a symlink.
const MODE_SYMLINK: i32 = 0o120_000;
/// Git's file mode for an executable.
const MODE_EXECUTABLE: i32 = 0o100_755;

/// A file of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct File {
    /// The path relative to the requested directory.
    pub path: String,
    /// The contents.
    pub bytes: Vec<u8>,
    /// Whether the file is executable.
    pub executable: bool,
}

/// A directory of a commit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tree {
    /// The path without leading or trailing slashes; empty for the repository root.
    pub directory: String,
    /// Its files, in byte order of their paths.
    pub files: Vec<File>,
    /// The files that are read only on demand.
    pub deferred: Vec<Blob>,
    /// The paths of its submodules and of symlinks to directories, whose files are not read.
    pub unread: Vec<String>,
}

impl Repository {
    /// Reads the files under a directory of a commit. `wanted` selects the files to read and the
    /// directories to enter; directory paths end with a slash.
    ///
    /// # Errors
    /// Fails if the directory does not exist, a symlink points outside the repository, or a limit
    /// is exceeded.
    pub fn read(
        &self,
        commit: &str,
        directory: &str,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Tree, Error> {
        self.read_deferring(commit, directory, wanted, |_, _| false)
    }

    /// Works like [`read`](Self::read), but only lists the files whose path and size `is_deferred` accepts.
    ///
    /// # Errors
    /// As [`read`](Self::read).
    pub fn read_deferring(
        &self,
        commit: &str,
        directory: &str,
        wanted: &dyn Fn(&str) -> bool,
        is_deferred: fn(&str, usize) -> bool,
    ) -> Result<Tree, Error> {
        let objects = self.objects()?;
        let root = objects.commit(oid(commit)?)?.tree_id();
        let missing = || Error::NoDirectory {
            directory: directory.to_owned(),
            commit: commit.get(..7).unwrap_or(commit).to_owned(),
        };
        let path = join("", directory).ok_or_else(missing)?;
        let mut reader = Reader {
            objects,
            cancel: self.cancel_token(),
            root,
            base: path.clone(),
            entries: 0,
            bytes: 0,
            files: Vec::new(),
            clone_dir: &self.dir,
            is_deferred,
            deferred: Vec::new(),
            unread: Vec::new(),
        };
        let top = match reader.find(&path)? {
            Some(Entry { id, kind: Some(ObjectType::Tree), .. }) => id,
            _ => return Err(missing()),
        };
        let depth = path.split('/').filter(|part| !part.is_empty()).count();
        reader.walk(top, "", depth, wanted)?;
        let mut files = reader.files;
        files.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(Tree { directory: path, files, deferred: reader.deferred, unread: reader.unread })
    }
}

struct Reader<'r> {
    objects: Objects<'r>,
    cancel: &'r CancellationToken,
    /// The root tree of the commit.
    root: Oid,
    base: String,
    entries: usize,
    bytes: usize,
    files: Vec<File>,
    clone_dir: &'r Path,
    is_deferred: fn(&str, usize) -> bool,
    deferred: Vec<Blob>,
    unread: Vec<String>,
}

/// A tree entry.
struct Entry {
    id: Oid,
    kind: Option<ObjectType>,
    mode: i32,
}

impl Reader<'_> {
    fn walk(
        &mut self,
        tree: Oid,
        prefix: &str,
        depth: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<(), Error> {
        if depth > MAX_DEPTH {
            return Err(self.too_many(format!("{MAX_DEPTH} levels of nested directories")));
        }
        for entry in &self.objects.tree(tree)? {
            if self.cancel.is_cancelled() {
                return Err(Error::Cancelled);
            }
            self.entries += 1;
            if self.entries > MAX_ENTRIES {
                return Err(self.too_many(format!("{MAX_ENTRIES} files")));
            }
            let name = String::from_utf8_lossy(entry.name_bytes()).into_owned();
            let path = format!("{prefix}{name}");
            // Git never writes such names, but a crafted repository can contain them.
            if name.contains('/') || matches!(name.as_str(), "" | "." | "..") {
                return Err(Error::SymlinkEscapes { path, target: name });
            }
            match entry.kind() {
                Some(ObjectType::Tree) => {
                    let dir_prefix = format!("{path}/");
                    if wanted(&dir_prefix) {
                        self.walk(entry.id(), &dir_prefix, depth + 1, wanted)?;
                    }
                }
                Some(ObjectType::Blob) if wanted(&path) => {
                    if entry.filemode() == MODE_SYMLINK {
                        self.follow_symlink(path, prefix, entry.id())?;
                    } else {
                        self.add_file(path, entry.id(), entry.filemode())?;
                    }
                }
                Some(ObjectType::Commit) => self.unread.push(path),
                _ => {}
            }
        }
        Ok(())
    }

    /// Reads the file that a symlink points to, which must be inside the repository.
    fn follow_symlink(&mut self, path: String, prefix: &str, link: Oid) -> Result<(), Error> {
        if self.objects.size(link)? > MAX_LINK_TARGET_BYTES {
            return Err(Error::SymlinkEscapes {
                path,
                target: format!("more than {MAX_LINK_TARGET_BYTES} bytes"),
            });
        }
        let target = String::from_utf8_lossy(&self.objects.file(link)?).into_owned();
        let from = format!("{}/{prefix}", self.base);
        let resolved = join(&from, &target).filter(|_| !target.starts_with('/'));
        let entry = resolved.map(|resolved| self.find(&resolved)).transpose()?.flatten();
        match entry.filter(|entry| entry.mode != MODE_SYMLINK) {
            None => Err(Error::SymlinkEscapes { path, target }),
            Some(Entry { id, kind: Some(ObjectType::Blob), mode }) => self.add_file(path, id, mode),
            Some(_) => {
                self.unread.push(path);
                Ok(())
            }
        }
    }

    /// Looks up a path from the repository root without following symlinks.
    fn find(&self, path: &str) -> Result<Option<Entry>, Error> {
        let mut found = Entry { id: self.root, kind: Some(ObjectType::Tree), mode: 0 };
        for (depth, name) in path.split('/').filter(|part| !part.is_empty()).enumerate() {
            if found.kind != Some(ObjectType::Tree) || depth > MAX_DEPTH {
                return Ok(None);
            }
            let tree = self.objects.tree(found.id)?;
            let Some(entry) = tree.get_name(name) else { return Ok(None) };
            found = Entry { id: entry.id(), kind: entry.kind(), mode: entry.filemode() };
        }
        Ok(Some(found))
    }

    fn add_file(&mut self, path: String, id: Oid, mode: i32) -> Result<(), Error> {
        let (size, executable) = (self.objects.size(id)?, mode == MODE_EXECUTABLE);
        if (self.is_deferred)(&path, size) {
            let clone_dir = self.clone_dir.to_owned();
            self.deferred.push(Blob { path, size: size as u64, executable, clone_dir, id });
            return Ok(());
        }

        self.bytes = self.bytes.saturating_add(size);
        if self.bytes > MAX_TOTAL_BYTES {
            return Err(self.too_many(format!("{} MiB of files", MAX_TOTAL_BYTES >> 20)));
        }
        let bytes = self.objects.file(id)?;
        self.files.push(File { path, bytes, executable });
        Ok(())
    }

    fn too_many(&self, limit: String) -> Error {
        let directory = if self.base.is_empty() { "/".to_owned() } else { self.base.clone() };
        Error::TooManyFiles { directory, limit }
    }
}

/// Joins two paths and resolves `.` and `..`. Returns `None` if the result escapes the root.
fn join(from: &str, path: &str) -> Option<String> {
    let mut parts: Vec<&str> = Vec::new();
    for part in from.split('/').chain(path.split('/')) {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            part => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_never_escape_the_tree() {
        assert_eq!(join("a/b", "../c").as_deref(), Some("a/c"));
        assert_eq!(join("", "/tests/./minimal/").as_deref(), Some("tests/minimal"));
        assert_eq!(join("a", "../../b"), None);
        assert_eq!(join("", ".."), None);
    }
}
