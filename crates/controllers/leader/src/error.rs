//! The error type of the leader's controllers.

/// An error that makes a controller start over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControllerError {
    /// The keyspace could not be read or written.
    #[error("failed to access the keyspace")]
    Store {
        /// The underlying error.
        #[from]
        source: smr_store::Error,
    },
    /// The object API returned an error.
    #[error("failed to write the controller's changes")]
    Control {
        /// The underlying error.
        #[from]
        source: smr_control::Error,
    },
    /// Changes were missed.
    #[error("the cached keyspace is out of date")]
    StaleCache,
}
