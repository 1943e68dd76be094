//! The error type of the leader's controllers.

/// An error that makes a controller start over.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    /// The keyspace could not be read or written.
    #[error("the keyspace cannot be used")]
    Store {
        /// The underlying error.
        #[from]
        source: smr_store::Error,
    },
    /// The object API returned an error.
    #[error("what was decided cannot be written")]
    Control {
        /// The underlying error.
        #[from]
        source: smr_control::Error,
    },
    /// Changes were missed.
    #[error("what is known of the keyspace is behind")]
    Behind,
    /// A record cannot be encoded.
    #[error("a record cannot be encoded")]
    Encode(#[source] serde_json::Error),
}
