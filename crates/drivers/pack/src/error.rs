//! Errors from reading definitions.

use std::{io, path::PathBuf};

/// The reason definitions cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// A pack lacks a required file or directory.
    #[error("`{}` is missing; `{}` is not a pack", missing.display(), dir.display())]
    NotAPack {
        /// The directory.
        dir: PathBuf,
        /// The missing path.
        missing: PathBuf,
    },
    /// Invalid pack variables.
    #[error("errors in the pack's variables: {}", issues.join("; "))]
    Variables {
        /// The errors, one line each.
        issues: Vec<String>,
    },
    /// Errors in Compose files or in the files they refer to.
    #[error("{}", issues.join("; "))]
    Compose {
        /// The errors, one line each.
        issues: Vec<String>,
    },
    /// An assignment is not of the form `KEY=VALUE`.
    #[error("`{text}` is not an assignment")]
    Assignment {
        /// The assignment as given.
        text: String,
    },
    /// The input is larger than any node accepts.
    #[error("`{what}` is too large for a definition: it exceeds 1 GiB")]
    TooLarge {
        /// The file.
        what: String,
    },
    /// A template that cannot be rendered.
    #[error("cannot render `{file}`")]
    Template {
        /// The file.
        file: String,
        /// The cause.
        source: Box<smr_template::Error>,
    },
    /// The files of a pack together exceed the rendering budget.
    #[error(
        "{file}: rendering the pack takes too many steps or produces more than 256 MiB; split the pack"
    )]
    TooMuchWork {
        /// The file at which the limit was reached.
        file: String,
    },
    /// A file that cannot be decrypted.
    #[error("{file}: {why}")]
    Encrypted {
        /// The file.
        file: String,
        /// The cause.
        why: String,
    },
    /// A file that cannot be read.
    #[error("cannot read `{}`", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// Standard input could not be read.
    #[error("cannot read standard input")]
    Stdin(#[source] io::Error),
}
