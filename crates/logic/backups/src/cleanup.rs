//! Finds what a restore deletes. `restic restore --delete` would delete too much, and free the space too late.
//!
//! A directory that a backup has left out exists nowhere else, so it stays. A single excluded file goes,
//! because a stale write-ahead log damages the database that is restored beside it.

use std::{
    collections::{BTreeSet, HashSet},
    hash::{DefaultHasher, Hash as _, Hasher as _},
};

use crate::patterns::Matcher;

/// Compares a snapshot with the present files. Give it the snapshot's entries, then the present
/// directories with each before its children, and then all other present entries.
#[derive(Debug)]
pub struct Cleanup {
    excludes: Matcher,
    /// Digests of the snapshot's entries. Millions of paths would take too much memory.
    saved: HashSet<u64>,
    kept: BTreeSet<Vec<u8>>,
    stale: BTreeSet<Vec<u8>>,
}

fn digest(path: &[u8], is_directory: bool) -> u64 {
    let mut hasher = DefaultHasher::new();
    (path, is_directory).hash(&mut hasher);
    hasher.finish()
}

/// Returns a path and all directories above it.
fn ancestors(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    let ends = (1..path.len()).filter(|end| path[*end] == b'/').chain([path.len()]);
    ends.map(|end| &path[..end])
}

impl Cleanup {
    /// `excludes` are the patterns of the snapshot, and `targets` those of [`Coverage`](crate::Coverage).
    pub fn new(excludes: &[String], targets: &[String]) -> Self {
        Self {
            excludes: Matcher::new(excludes),
            saved: HashSet::new(),
            kept: targets.iter().map(|path| path.as_bytes().to_vec()).collect(),
            stale: BTreeSet::new(),
        }
    }

    /// Notes an entry of the snapshot.
    pub fn add_saved(&mut self, path: &str, is_directory: bool) {
        self.saved.insert(digest(path.as_bytes(), is_directory));
    }

    /// Notes an entry that exists now.
    pub fn add_present(&mut self, path: &[u8], is_directory: bool) {
        // JSON replaces the bytes of a name that are not UTF-8.
        let text = String::from_utf8_lossy(path);
        let is_saved = |is_directory| self.saved.contains(&digest(text.as_bytes(), is_directory));
        if is_saved(is_directory) || ancestors(path).any(|outer| self.kept.contains(outer)) {
            return;
        }
        if is_directory && self.excludes.matches(&text) {
            self.kept.insert(path.to_vec());
        } else {
            self.stale.insert(path.to_vec());
        }
    }

    /// Returns the paths to delete with all that is below them, each followed by a zero byte.
    pub fn into_deletions(mut self) -> Vec<u8> {
        for outer in self.kept.iter().flat_map(|path| ancestors(path)) {
            self.stale.remove(outer);
        }
        let mut deletions = Vec::new();
        for path in &self.stale {
            if ancestors(path).filter(|outer| self.stale.contains(*outer)).count() == 1 {
                deletions.extend_from_slice(path);
                deletions.push(0);
            }
        }
        deletions
    }
}
