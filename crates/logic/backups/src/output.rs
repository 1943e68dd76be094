//! The lines that restic prints with `--json`.

use jiff::Timestamp;
use serde::Deserialize;

/// One line of output.
#[derive(Debug, Clone, PartialEq, Deserialize)]
#[serde(tag = "message_type", rename_all = "snake_case")]
pub enum Line {
    /// How far a backup or restore has got.
    Status(Status),
    /// The result of a backup or restore.
    Summary {
        /// The snapshot that a backup has saved.
        #[serde(default)]
        snapshot_id: String,
        /// The size of its files.
        #[serde(default)]
        total_bytes_processed: u64,
    },
    /// An entry of a snapshot.
    Node {
        /// Its path.
        path: String,
        /// Its type, such as `file`.
        #[serde(rename = "type")]
        kind: String,
        /// When it last changed.
        ctime: Timestamp,
    },
    /// A file that could not be read or written.
    Error {
        /// Its path.
        #[serde(default)]
        item: String,
        /// Why not.
        error: Cause,
    },
    /// Why restic has given up.
    ExitError {
        /// The reason.
        message: String,
    },
}

/// The cause of an error.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Cause {
    message: String,
}

/// The progress of a backup or restore.
#[derive(Debug, Clone, Copy, Default, PartialEq, Deserialize)]
#[serde(default)]
pub struct Status {
    /// From 0 to 1.
    pub percent_done: f64,
    /// Bytes so far.
    #[serde(alias = "bytes_restored")]
    pub bytes_done: u64,
    /// Files so far.
    #[serde(alias = "files_restored")]
    pub files_done: u64,
}

impl Line {
    /// Returns `None` for plain text and for lines that are of no use here.
    pub fn parse(line: &[u8]) -> Option<Self> {
        serde_json::from_slice(line).ok()
    }

    /// Returns whether it reports a file that was deleted while restic read its directory. The output has no
    /// error numbers, only Go's fixed text for `ENOENT`.
    pub fn is_vanished_file(&self) -> bool {
        matches!(self, Self::Error { error, .. } if error.message.ends_with(": no such file or directory"))
    }

    /// Returns a line of standard error as text.
    pub fn error_text(line: &[u8]) -> String {
        match Self::parse(line) {
            Some(Self::Error { item, error }) => format!("{item}: {}", error.message),
            Some(Self::ExitError { message }) => message.replace('\n', " "),
            _ => String::from_utf8_lossy(line).trim_end().to_owned(),
        }
    }
}
