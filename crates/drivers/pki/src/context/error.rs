//! Context errors.

use std::{io, path::PathBuf};

use crate::PkiError;

/// An error involving a context. Never contains keys or certificates.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ContextError {
    /// No context is active.
    #[error("no active context found")]
    NoActive,
    /// There is no context with this name.
    #[error("context `{name}` does not exist")]
    NotFound {
        /// The requested name.
        name: String,
        /// The existing names.
        known: Vec<String>,
    },
    /// The name is not valid as a file name.
    #[error(
        "invalid context name `{name}`; use 1 to 63 letters, digits, `.`, `_` or `-`, starting with a letter or digit \
         and not ending in `.key`"
    )]
    BadName {
        /// The invalid name.
        name: String,
    },
    /// The API address is invalid.
    #[error("invalid API address `{url}`; expected `https://HOST:PORT`")]
    BadUrl {
        /// The invalid address.
        url: String,
    },
    /// A file or decrypted text that is not a context.
    #[error("{origin} is not a context")]
    NotAContext {
        /// The file or text.
        origin: String,
    },
    /// An import needs exactly the encrypted text and its key.
    #[error("an exported context has two parts, the encrypted text and its key; found {found}")]
    Parts {
        /// Number of parts found.
        found: usize,
    },
    /// The text is not hexadecimal.
    #[error("the exported context is not hexadecimal: `{character}` at position {position}")]
    TextNotHex {
        /// The first invalid character.
        character: char,
        /// Its position, counted from 1.
        position: usize,
    },
    /// An odd number of digits, or too few for the smallest context.
    #[error("the exported context is truncated: found {digits} hexadecimal digits")]
    TextCutOff {
        /// Number of digits found.
        digits: usize,
    },
    /// The key is not hexadecimal.
    #[error("the key is not hexadecimal")]
    KeyNotHex,
    /// The key has the wrong length.
    #[error("the key has {digits} hexadecimal digits, expected 64")]
    KeyLength {
        /// Number of digits found.
        digits: usize,
    },
    /// Authenticated decryption failed. A wrong key and a modified text are indistinguishable.
    #[error(
        "cannot decrypt the exported context: the key is wrong, or the text was modified or truncated"
    )]
    DecryptionFailed,
    /// Decryption succeeded, but the contents are too large or corrupt.
    #[error("the exported text was decrypted but does not contain a valid context")]
    Contents,
    /// The system's random number generator failed.
    #[error("cannot get random bytes")]
    Random,
    /// The list of contexts could not be read.
    #[error("cannot read the contexts in `{}`", dir.display())]
    List {
        /// The directory.
        dir: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// A context file could not be removed.
    #[error("cannot remove `{}`", path.display())]
    Remove {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// An error with keys, certificates or files.
    #[error(transparent)]
    Pki(#[from] PkiError),
}

impl ContextError {
    /// Returns a hint with the next command to try.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NoActive => Some(
                "choose one with `smrctl context switch NAME`, or import one with \
                 `smrctl context import`"
                    .to_owned(),
            ),
            Self::NotFound { known, .. } if known.is_empty() => {
                Some("no contexts exist; import one with `smrctl context import`".to_owned())
            }
            Self::NotFound { known, .. } => {
                Some(format!("available contexts: {}", known.join(", ")))
            }
            Self::Parts { .. } => Some(
                "run `smrctl context import TEXT KEY`, or pass the key on standard input"
                    .to_owned(),
            ),
            Self::TextNotHex { .. }
            | Self::TextCutOff { .. }
            | Self::KeyNotHex
            | Self::KeyLength { .. }
            | Self::DecryptionFailed
            | Self::Contents => Some(
                "copy the whole line that `smrctl context export` printed, or export again"
                    .to_owned(),
            ),
            Self::NotAContext { .. } => {
                Some("remove it with `smrctl context remove NAME` and import it again".to_owned())
            }
            Self::Pki(err) => err.hint(),
            Self::BadName { .. }
            | Self::BadUrl { .. }
            | Self::Random
            | Self::List { .. }
            | Self::Remove { .. } => None,
        }
    }
}
