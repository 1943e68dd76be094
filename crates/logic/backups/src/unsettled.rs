//! Finds the files that a second pass must read again although they look unchanged.
//!
//! A write through `mmap` to a page that is already dirty changes no timestamp. After a `sync`, every
//! page is clean, so its next write does. A file whose timestamp is older than that `sync` has thus not
//! changed since, unless the timestamp moves again, which restic notices. All others are removed from
//! the first pass's snapshot, which makes restic read them.

use std::collections::BTreeSet;

use jiff::{SignedDuration, Timestamp};

/// Timestamps of files lag behind the clock, and some file systems round them.
const SLACK: SignedDuration = SignedDuration::from_secs(2);
/// restic compares every file with every pattern.
const MAX_PATTERNS: usize = 1000;

/// Patterns that match at least the files which changed around or after a `sync`.
#[derive(Debug)]
pub struct Unsettled {
    since: Timestamp,
    /// The most components that a pattern has.
    depth: usize,
    patterns: BTreeSet<String>,
}

impl Unsettled {
    /// `before_sync` is a time of the engine's clock.
    pub fn new(before_sync: Timestamp) -> Self {
        Self { since: before_sync - SLACK, depth: 64, patterns: BTreeSet::new() }
    }

    /// Notes a file of the first pass.
    pub fn add(&mut self, path: &str, changed: Timestamp) {
        if changed < self.since {
            return;
        }
        // A name may have a wildcard, a line end, or bytes that JSON has replaced.
        let is_plain =
            |character: char| character.is_ascii_alphanumeric() || "/._-%".contains(character);
        let parts: Vec<&str> = path.split(|character| !is_plain(character)).collect();
        let mut pattern = parts.join("*");
        while pattern.contains("**") {
            pattern = pattern.replace("**", "*");
        }
        self.patterns.insert(cut(&pattern, self.depth));
        while self.patterns.len() > MAX_PATTERNS {
            self.depth -= 1;
            self.patterns = self.patterns.iter().map(|pattern| cut(pattern, self.depth)).collect();
        }
    }

    /// Returns the patterns, one in each line.
    pub fn into_lines(self) -> String {
        self.patterns.into_iter().map(|pattern| pattern + "\n").collect()
    }
}

fn cut(path: &str, depth: usize) -> String {
    path.split('/').take(depth + 1).collect::<Vec<_>>().join("/")
}
