//! The reasons for rejecting an archive.

use std::io;

use crate::{FILE_LIMIT, UNPACKED_LIMIT};

/// The reason an archive is rejected.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BadArchive {
    /// A path escapes the target directory.
    #[error("invalid file path: `{path}` points outside the pack")]
    Outside {
        /// The entry's path.
        path: String,
    },
    /// An entry is a link, device or other special file.
    #[error("`{path}` in the pack is neither a file nor a directory")]
    NotAFile {
        /// The entry's path.
        path: String,
    },
    /// Two files have the same path.
    #[error("`{path}` is in the pack twice")]
    Duplicate {
        /// The duplicate path.
        path: String,
    },
    /// The archive has too many files.
    #[error("the pack has more than {FILE_LIMIT} files")]
    TooMany,
    /// The files exceed the total size limit.
    #[error("the files of the pack are larger than {} MiB", UNPACKED_LIMIT >> 20)]
    TooLarge,
    /// The archive is invalid or truncated.
    #[error("the pack archive is corrupt")]
    Damaged {
        /// The cause.
        source: io::Error,
    },
}
