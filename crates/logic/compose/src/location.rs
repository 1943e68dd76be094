//! Source locations: file, line and column, plus the base directory for relative paths.

use std::{
    fmt,
    ops::{Deref, DerefMut},
    path::PathBuf,
    sync::{Arc, OnceLock},
};

use serde::{Serialize, Serializer};

/// A loaded source file.
pub struct SourceFile {
    /// The name shown in messages.
    pub name: String,
    /// The base directory for relative paths.
    pub dir: PathBuf,
    /// The contents.
    pub text: Arc<str>,
    /// Byte offsets of the line starts, computed on first use.
    line_starts: OnceLock<Vec<usize>>,
}

impl SourceFile {
    pub(crate) fn new(name: String, dir: PathBuf, text: Arc<str>) -> Self {
        Self { name, dir, text, line_starts: OnceLock::new() }
    }

    /// Returns a line by its 1-based number, without the line ending.
    pub(crate) fn line(&self, number: usize) -> Option<&str> {
        let lines = self.line_starts.get_or_init(|| {
            let next_starts = self.text.match_indices('\n').map(|(at, _)| at + 1);
            std::iter::once(0).chain(next_starts).collect()
        });
        let start = *lines.get(number.checked_sub(1)?)?;
        self.text[start..].lines().next()
    }
}

/// A location in a source file.
#[derive(Clone)]
pub struct SourceLocation {
    /// The file.
    pub source: Arc<SourceFile>,
    /// The 1-based line.
    pub line: usize,
    /// The 1-based column.
    pub column: usize,
}

impl fmt::Debug for SourceLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.source.name, self.line, self.column)
    }
}

/// A value with its source location.
#[derive(Clone)]
pub struct Located<T> {
    /// The source location.
    pub location: SourceLocation,
    /// The value.
    pub value: T,
}

impl<T> Located<T> {
    /// Wraps another value with the same location.
    pub fn with<U>(&self, value: U) -> Located<U> {
        Located { location: self.location.clone(), value }
    }
}

impl<T> Deref for Located<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T> DerefMut for Located<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.value
    }
}

impl<T: Serialize> Serialize for Located<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.value.serialize(serializer)
    }
}
