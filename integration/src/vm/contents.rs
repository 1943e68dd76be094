//! Files that a test provides to a machine.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use anyhow::Result;

use super::archive::Archive;

/// The initial files of a machine. Destination paths have no leading slash.
#[derive(Debug, Default, Clone)]
pub struct Contents {
    /// Host binaries with their destination paths.
    pub programs: Vec<(PathBuf, String)>,
    /// Symlinks with their targets.
    pub links: Vec<(String, String)>,
    /// Text files, readable by root only.
    pub files: Vec<(String, String)>,
    /// Other host files with their destination paths.
    pub copies: Vec<(PathBuf, String)>,
}

impl Contents {
    /// Adds the files and the binaries' libraries, for a machine that has none.
    pub(super) fn add_with_libraries(&self, archive: &mut Archive) -> Result<()> {
        for (from, path) in &self.programs {
            archive.program(from, path)?;
        }
        self.add_to(archive)
    }

    /// Adds the files only, for a machine that has the libraries.
    pub(super) fn add_to(&self, archive: &mut Archive) -> Result<()> {
        // Binaries that are already in the archive are kept.
        for (from, path) in &self.programs {
            archive.file(path, 0o755, &fs::read(from)?);
        }
        for (path, to) in &self.links {
            archive.link(path, to);
        }
        for (path, text) in &self.files {
            archive.file(path, 0o600, text.as_bytes());
        }
        for (from, path) in &self.copies {
            archive.file(path, 0o644, &fs::read(from)?);
        }
        Ok(())
    }

    /// Writes the files under `root`.
    pub(super) fn write_to(&self, root: &Path) -> Result<()> {
        let place = |path: &str| {
            let place = root.join(path);
            if let Some(folder) = place.parent() {
                fs::create_dir_all(folder)?;
            }
            anyhow::Ok(place)
        };
        for (from, path) in self.programs.iter().chain(&self.copies) {
            fs::copy(from, place(path)?)?;
        }
        for (path, to) in &self.links {
            symlink(to, place(path)?)?;
        }
        for (path, text) in &self.files {
            let place = place(path)?;
            fs::write(&place, text)?;
            fs::set_permissions(place, fs::Permissions::from_mode(0o600))?;
        }
        Ok(())
    }
}
