//! A package's file tree, written reproducibly to a directory or an archive.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result};
use tar::{Builder, EntryType, Header};

/// Files by relative path.
#[derive(Debug, Default)]
pub(crate) struct Tree(BTreeMap<String, (u32, Entry)>);

#[derive(Debug)]
enum Entry {
    Folder,
    Text(Vec<u8>),
    CopyOf(PathBuf),
    LinkTo(String),
}

impl Tree {
    /// Adds a file with this content.
    pub(crate) fn text(&mut self, path: &str, mode: u32, content: impl Into<Vec<u8>>) {
        self.add(path, mode, Entry::Text(content.into()));
    }

    /// Adds a copy of a file.
    pub(crate) fn copy(&mut self, path: &str, mode: u32, from: &Path) {
        self.add(path, mode, Entry::CopyOf(from.to_owned()));
    }

    /// Adds copies of all files in a directory.
    pub(crate) fn copy_folder(&mut self, path: &str, from: &Path) -> Result<()> {
        for entry in fs::read_dir(from).with_context(|| name("read", from))? {
            let entry = entry?;
            let file = entry.file_name();
            self.copy(&format!("{path}/{}", file.to_string_lossy()), 0o644, &entry.path());
        }
        Ok(())
    }

    /// Adds a symlink.
    pub(crate) fn link(&mut self, path: &str, to: &str) {
        self.add(path, 0o777, Entry::LinkTo(to.to_owned()));
    }

    /// Adds a directory. Parent directories are added automatically with mode 0755.
    pub(crate) fn folder(&mut self, path: &str, mode: u32) {
        self.add(path, mode, Entry::Folder);
    }

    fn add(&mut self, path: &str, mode: u32, entry: Entry) {
        for (at, _) in path.match_indices('/') {
            self.0.entry(path[..at].to_owned()).or_insert((0o755, Entry::Folder));
        }
        self.0.insert(path.to_owned(), (mode, entry));
    }

    /// Writes a tar archive with sorted entries, all owned by root and dated `time` (Unix seconds).
    pub(crate) fn write_tar<W: Write>(&self, time: u64, archive: W) -> Result<W> {
        let mut archive = Builder::new(archive);
        for (path, (mode, entry)) in &self.0 {
            let mut header = Header::new_gnu();
            header.set_mode(*mode);
            header.set_uid(0);
            header.set_gid(0);
            header.set_mtime(time);
            header.set_size(0);
            match entry {
                Entry::Folder => {
                    header.set_entry_type(EntryType::Directory);
                    archive.append_data(&mut header, format!("{path}/"), io::empty())?;
                }
                Entry::Text(content) => {
                    header.set_size(content.len() as u64);
                    archive.append_data(&mut header, path, content.as_slice())?;
                }
                Entry::CopyOf(from) => {
                    let file = fs::File::open(from).with_context(|| name("read", from))?;
                    header.set_size(file.metadata()?.len());
                    archive.append_data(&mut header, path, file)?;
                }
                Entry::LinkTo(to) => {
                    header.set_entry_type(EntryType::Symlink);
                    archive.append_link(&mut header, path, to)?;
                }
            }
        }
        Ok(archive.into_inner()?)
    }

    /// Writes the tree into a directory.
    pub(crate) fn write_to(&self, folder: &Path) -> Result<()> {
        for (path, (mode, entry)) in &self.0 {
            let to = folder.join(path);
            match entry {
                Entry::Folder => fs::create_dir_all(&to),
                Entry::Text(content) => fs::write(&to, content),
                Entry::CopyOf(from) => fs::copy(from, &to).map(drop),
                Entry::LinkTo(target) => symlink(target, &to),
            }
            .with_context(|| name("write", &to))?;
            if !matches!(entry, Entry::LinkTo(_)) {
                fs::set_permissions(&to, fs::Permissions::from_mode(*mode))?;
            }
        }
        Ok(())
    }
}

fn name(what: &str, path: &Path) -> String {
    format!("{what} `{}`", path.display())
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    #[test]
    fn an_archive_is_sorted_and_owned_by_root() {
        let mut tree = Tree::default();
        tree.text("usr/b", 0o755, "program");
        tree.link("usr/a", "b");
        tree.folder("tmp", 0o1777);
        let bytes = tree.write_tar(7, Vec::new()).unwrap();
        let mut archive = tar::Archive::new(bytes.as_slice());
        let mut seen = Vec::new();
        for entry in archive.entries().unwrap() {
            let mut entry = entry.unwrap();
            let header = entry.header();
            assert_eq!((header.uid().unwrap(), header.gid().unwrap()), (0, 0));
            assert_eq!(header.mtime().unwrap(), 7);
            let mode = header.mode().unwrap();
            let path = entry.path().unwrap().display().to_string();
            let mut text = String::new();
            entry.read_to_string(&mut text).unwrap();
            seen.push(format!("{path} {mode:o} {text}"));
        }
        assert_eq!(seen, ["tmp/ 1777 ", "usr/ 755 ", "usr/a 777 ", "usr/b 755 program"]);
    }

    #[test]
    fn a_directory_gets_the_same_files() {
        let mut tree = Tree::default();
        tree.text("etc/smr/smr.toml", 0o600, "# nothing\n");
        tree.link("link", "etc/smr/smr.toml");
        let folder = tempfile::tempdir().unwrap();
        tree.write_to(folder.path()).unwrap();
        assert_eq!(fs::read_to_string(folder.path().join("link")).unwrap(), "# nothing\n");
        let mode = fs::metadata(folder.path().join("etc/smr/smr.toml")).unwrap().permissions();
        assert_eq!(mode.mode() & 0o777, 0o600);
    }
}
