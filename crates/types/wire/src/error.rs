//! The JSON format of all errors: a machine-readable code, and a human-readable message and hint.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use smr_model::Severity;

/// Machine-readable error code. The meaning of a code never changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Code {
    /// The request cannot be read: malformed body, parameter or header. 400.
    BadRequest,
    /// No client certificate, or one without a known role. 401.
    Unauthenticated,
    /// The role does not allow it. 403.
    Forbidden,
    /// The node is a restricted worker, and only a manager can answer. 403.
    NotAManager,
    /// No such object, replica or route. 404.
    NotFound,
    /// The method does not exist on this path. 405.
    MethodNotAllowed,
    /// The object was changed concurrently or has another owner. 409.
    Conflict,
    /// The requested revision has been compacted; list and start again. 410.
    Compacted,
    /// The body is larger than the node accepts. 413.
    TooLarge,
    /// A definition is invalid; `details` lists all errors. 422.
    Invalid,
    /// An internal error; see the node's log. 500.
    Internal,
    /// The store is not accepting writes. 503.
    Unavailable,
    /// There is no quorum for a write or linearizable read; nothing was changed. 503.
    NoQuorum,
    /// There is currently no leader; nothing was changed. 503.
    NoLeader,
    /// The container engine does not respond. 503.
    EngineUnavailable,
    /// The request timed out. 504.
    Timeout,
    /// The write timed out and may or may not have been committed. 504.
    OutcomeUnknown,
}

impl Code {
    /// Returns the HTTP status for the code.
    pub fn status(self) -> u16 {
        match self {
            Self::BadRequest => 400,
            Self::Unauthenticated => 401,
            Self::Forbidden | Self::NotAManager => 403,
            Self::NotFound => 404,
            Self::MethodNotAllowed => 405,
            Self::Conflict => 409,
            Self::Compacted => 410,
            Self::TooLarge => 413,
            Self::Invalid => 422,
            Self::Internal => 500,
            Self::Unavailable | Self::NoQuorum | Self::NoLeader | Self::EngineUnavailable => 503,
            Self::Timeout | Self::OutcomeUnknown => 504,
        }
    }
}

/// The body of every error response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorBody {
    /// The error.
    pub error: ApiError,
}

/// An API error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// Machine-readable code.
    pub code: Code,
    /// Description of the error: one lower-case sentence without a full stop.
    pub message: String,
    /// A suggested next step.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The individual errors, if there can be several.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<ErrorDetail>,
    /// The invalid parameter, if the error concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parameter: Option<Box<Parameter>>,
}

/// A parameter of a request, or a field of its body.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Parameter {
    /// Its name.
    pub name: String,
    /// The given value.
    pub value: String,
}

/// One error or warning in a document.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ErrorDetail {
    /// File the document came from, as the client named it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub file: String,
    /// Number of the document in the file, from 1; 0 if unknown.
    #[serde(default)]
    pub document: u32,
    /// Line, from 1; 0 if unknown.
    #[serde(default)]
    pub line: u32,
    /// Column, from 1; 0 if unknown.
    #[serde(default)]
    pub column: u32,
    /// Path of the field, for example `spec.ports[2].host`.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Description of the problem. Warnings start with `warning: `.
    pub message: String,
    /// Allowed values or a suggested fix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// Error or warning. Warnings are included because they often explain the errors. Older nodes
    /// omit this field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub severity: Option<Severity>,
}

impl ErrorDetail {
    /// Message prefix of warnings.
    pub const WARNING: &str = "warning: ";

    /// Returns whether this is an error rather than a warning.
    pub fn is_error(&self) -> bool {
        match self.severity {
            Some(severity) => severity == Severity::Error,
            None => !self.message.starts_with(Self::WARNING),
        }
    }
}

/// Formats as `file:line:column: field: message; hint`.
impl fmt::Display for ErrorDetail {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.file)?;
        if self.line > 0 {
            write!(f, ":{}", self.line)?;
            if self.column > 0 {
                write!(f, ":{}", self.column)?;
            }
        } else if self.document > 1 {
            write!(f, " (document {})", self.document)?;
        }
        if !self.file.is_empty() || self.line > 0 || self.document > 1 {
            f.write_str(": ")?;
        }
        if !self.path.is_empty() {
            write!(f, "{}: ", self.path)?;
        }
        f.write_str(&self.message)?;
        match &self.hint {
            Some(hint) => write!(f, "; {hint}"),
            None => Ok(()),
        }
    }
}

impl ApiError {
    /// Creates an error without hint or details.
    pub fn new(code: Code, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), hint: None, details: Vec::new(), parameter: None }
    }

    /// Adds a suggested next step.
    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds the individual errors.
    #[must_use]
    pub fn details(mut self, details: Vec<ErrorDetail>) -> Self {
        self.details = details;
        self
    }
}

impl fmt::Display for ApiError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ApiError {}
