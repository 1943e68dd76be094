//! The initramfs of a VM: an in-memory archive in `cpio -H newc` format.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail};

/// A builder for an initramfs.
#[derive(Default)]
pub(super) struct Archive {
    bytes: Vec<u8>,
    entries: u32,
    names: BTreeSet<String>,
}

impl Archive {
    /// Adds a file and its parent directories. `path` has no leading slash. Existing entries are
    /// kept.
    pub(super) fn file(&mut self, path: &str, mode: u32, content: &[u8]) {
        self.folders(path);
        self.entry(path, 0o100_000 | mode, content);
    }

    /// Adds an empty directory.
    pub(super) fn folder(&mut self, path: &str) {
        self.folders(path);
        self.entry(path, 0o040_755, &[]);
    }

    /// Adds a symlink.
    pub(super) fn link(&mut self, path: &str, to: &str) {
        self.folders(path);
        self.entry(path, 0o120_777, to.as_bytes());
    }

    /// Adds a host binary as `path`, and its shared libraries at their original paths.
    pub(super) fn program(&mut self, from: &Path, path: &str) -> Result<()> {
        let content = fs::read(from).with_context(|| format!("read `{}`", from.display()))?;
        self.file(path, 0o755, &content);
        // Ignore the exit status: `ldd` fails for static binaries.
        let listed = Command::new("ldd").arg(from).output().context("cannot run `ldd`")?;
        for line in String::from_utf8_lossy(&listed.stdout).lines() {
            if line.contains("not found") {
                bail!("`{}`: {}", from.display(), line.trim());
            }
            let found = line.split_whitespace().find(|word| word.starts_with('/'));
            let Some(library) = found.map(PathBuf::from) else { continue };
            let content = fs::read(&library)?;
            self.file(&library.to_string_lossy()[1..], 0o755, &content);
        }
        Ok(())
    }

    /// Appends the trailer and returns the archive.
    pub(super) fn finish(mut self) -> Vec<u8> {
        self.names.clear();
        self.entry("TRAILER!!!", 0, &[]);
        self.bytes
    }

    fn folders(&mut self, path: &str) {
        for (at, _) in path.match_indices('/') {
            self.entry(&path[..at], 0o040_755, &[]);
        }
    }

    fn entry(&mut self, path: &str, mode: u32, content: &[u8]) {
        if !self.names.insert(path.to_owned()) {
            return;
        }
        self.entries += 1;
        let size = u32::try_from(content.len()).expect("test files are smaller than 4 GiB");
        let name = u32::try_from(path.len() + 1).expect("a path is shorter than 4 GiB");
        let fields = [self.entries, mode, 0, 0, 1, 0, size, 0, 0, 0, 0, name, 0];
        self.bytes.extend(b"070701");
        for field in fields {
            self.bytes.extend(format!("{field:08x}").bytes());
        }
        self.bytes.extend(path.bytes());
        self.bytes.push(0);
        self.fill();
        self.bytes.extend(content);
        self.fill();
    }

    fn fill(&mut self) {
        self.bytes.resize(self.bytes.len().next_multiple_of(4), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_archive_has_each_directory_once_and_a_trailer() {
        let mut archive = Archive::default();
        archive.file("etc/one", 0o600, b"1");
        archive.file("etc/two", 0o644, b"22");
        let bytes = archive.finish();
        let text = String::from_utf8_lossy(&bytes);
        assert_eq!(text.matches("070701").count(), 4);
        assert!(text.contains("TRAILER!!!"));
        assert!(bytes.len().is_multiple_of(4));
        assert!(text.starts_with("07070100000001000041ed"));
    }
}
