//! The ways in which a job can fail.

use smr_control::Error;
use smr_pki::PkiError;

/// Why a step did not produce a certificate.
pub(crate) enum Failure {
    /// A keyspace operation failed. Nothing is recorded, and the step is planned again.
    Store(Error),
    Acme(smr_acme::Error),
    /// The DNS hook did not publish the record.
    Hook(String),
    /// Another problem on this node.
    Local(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error {
            // These errors are permanent, so the user must see them.
            Error::Damaged { .. } | Error::Encryption { .. } => Self::Local(error.to_string()),
            _ => Self::Store(error),
        }
    }
}

impl From<smr_acme::Error> for Failure {
    fn from(error: smr_acme::Error) -> Self {
        Self::Acme(error)
    }
}

impl From<PkiError> for Failure {
    fn from(error: PkiError) -> Self {
        Self::Local(error.to_string())
    }
}
