//! Errors of the storage behind the applied state.

/// An error reading or writing the applied state.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum Fault {
    #[error("sled failed")]
    Sled {
        #[from]
        source: sled::Error,
    },
    #[error("sled panicked")]
    Panicked,
    #[error("the applied state marker is missing or does not match the data")]
    Marker,
    #[error("the process exited while the applied state was being written")]
    Unfinished,
    #[error("not enough disk space for the applied state; free up space")]
    Full,
    #[error("stored record `{key}` is corrupt")]
    Corrupt { key: String },
    #[error("the applied state is closed")]
    Closed,
}
