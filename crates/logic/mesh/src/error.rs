//! Errors from parsing a stored configuration, lease or report.

use thiserror::Error;

/// An invalid key or value in the keyspace.
#[derive(Debug, Error)]
pub enum ParseError {
    /// The value is not JSON, or a field has the wrong type or value.
    #[error("`{key}` is invalid: rewrite or delete it")]
    Json {
        /// Key in the keyspace.
        key: String,
        /// Names the field and what is wrong with it.
        source: serde_json::Error,
    },
    /// A field has the right type but an invalid value.
    #[error("`{key}`: field `{field}` {reason}")]
    Field {
        /// Key in the keyspace.
        key: String,
        /// Name of the field as flannel writes it.
        field: &'static str,
        /// The problem and the expected value.
        reason: String,
    },
    /// The key of a lease is not `ADDRESS-LENGTH`.
    #[error("invalid subnet key `{key}`: expected a suffix such as `10.10.23.0-24`")]
    Key {
        /// Key in the keyspace.
        key: String,
    },
}

impl ParseError {
    /// Creates the error for an invalid field of `key`.
    pub(crate) fn field(key: &str, field: &'static str, reason: impl Into<String>) -> Self {
        Self::Field { key: key.to_owned(), field, reason: reason.into() }
    }
}
