//! Conversion of registry errors to command errors.

use std::error::Error as StdError;

use smr_cli_runtime::error::Error;
use smr_registry::{Error as Registry, ReferenceError};
use smr_wire::{ApiError, Code};

/// Creates an error with a hint.
pub(crate) fn invalid_error(message: impl Into<String>, hint: impl Into<String>) -> Error {
    ApiError::new(Code::Invalid, message).hint(hint).into()
}

/// Converts a registry or pack error.
pub(crate) fn registry_error(err: Registry) -> Error {
    let hint = err.hint();
    let mut message = err.to_string();
    match err {
        Registry::Reference(err) => return reference_error(err),
        Registry::Read { path, source } => return Error::Read { path, source },
        Registry::Write { path, source } => return Error::Write { path, source },
        err => {
            let mut cause = err.source();
            while let Some(err) = cause {
                message.push_str(&format!(": {err}"));
                cause = err.source();
            }
        }
    }
    match hint {
        Some(hint) => invalid_error(message, hint),
        None => ApiError::new(Code::Invalid, message).into(),
    }
}

/// Converts an invalid reference to a usage error.
pub(crate) fn reference_error(err: ReferenceError) -> Error {
    Error::usage(err.to_string(), err.hint())
}
