//! `[logs]`: the logs of removed containers.

use std::time::Duration;

/// `[logs]`: the logs of removed containers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Logs {
    /// How long they are kept.
    pub keep: Duration,
    /// Their total size in bytes.
    pub max_size: u64,
}
