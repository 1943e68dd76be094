//! Template errors and their positions.
//!
//! Messages name functions, keys and references but never a value, because a template can hold a
//! decoded secret at any point of its evaluation.

use std::fmt;

use crate::reference::Reference;

/// A template that could not be parsed or rendered, with its position.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    line: usize,
    column: usize,
    kind: Box<ErrorKind>,
}

impl Error {
    pub(crate) fn new(line: usize, column: usize, kind: impl Into<Box<ErrorKind>>) -> Self {
        Self { line, column, kind: kind.into() }
    }

    /// Returns the one-based line number.
    pub fn line(&self) -> usize {
        self.line
    }

    /// Returns the one-based column in characters.
    pub fn column(&self) -> usize {
        self.column
    }

    /// Returns the kind of error.
    pub fn kind(&self) -> &ErrorKind {
        &self.kind
    }

    /// Returns the reference of the missing object, if that is the cause. The replica then waits
    /// instead of failing.
    pub fn missing_object(&self) -> Option<&Reference> {
        match self.kind() {
            ErrorKind::Lookup(error) => error.missing_object(),
            _ => None,
        }
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "line {}, column {}: {}", self.line, self.column, self.kind)
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        std::error::Error::source(self.kind.as_ref())
    }
}

/// The reasons a template fails.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ErrorKind {
    /// Invalid syntax, such as an unclosed action, a missing `end` or an unknown token.
    #[error("{message}")]
    Syntax {
        /// A description of the found and the expected input.
        message: String,
    },
    /// A function that does not exist, or is not available here (`lookup` in a pack).
    #[error("unknown function `{name}`{hint}")]
    UnknownFunction {
        /// The name as written.
        name: String,
        /// A sentence fragment that suggests an alternative, or an empty string.
        hint: String,
    },
    /// A `.name` that no variable defines.
    #[error("no value for `.{key}`: define the variable or correct its name")]
    MissingKey {
        /// The key without its leading dot.
        key: String,
    },
    /// A `$name` that was never declared.
    #[error("undeclared template variable `{name}`")]
    UndeclaredVariable {
        /// The name with its `$`.
        name: String,
    },
    /// A `template "name"` that no `define` declares.
    #[error("no template named `{name}` is defined in this text")]
    UndefinedTemplate {
        /// The name as written.
        name: String,
    },
    /// A function was called with invalid arguments.
    #[error("`{function}`: {message}")]
    BadArgument {
        /// The function as written.
        function: String,
        /// The problem with the arguments. Never contains their values.
        message: String,
    },
    /// A `lookup` failed.
    #[error(transparent)]
    Lookup(#[from] LookupError),
    /// The template exceeds its budget of work, memory or output.
    #[error("template is too expensive: {message}")]
    Budget {
        /// The limit that was exceeded.
        message: String,
    },
    /// An operation on a value of the wrong type outside of any function.
    #[error("cannot evaluate: {message}")]
    Evaluation {
        /// The attempted operation. Never contains values.
        message: String,
    },
}

/// The reason a `lookup "..."` failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LookupError {
    /// The object does not exist (yet). Callers wait for it.
    #[error("lookup: object `{}` does not exist", .reference.object_path())]
    MissingObject {
        /// The requested reference.
        reference: Reference,
    },
    /// The object exists, but its data lacks the key.
    #[error("lookup: missing field `{}` in `{}`", .reference.key(), .reference.object_path())]
    MissingKey {
        /// The requested reference.
        reference: Reference,
    },
    /// A kind that cannot be looked up.
    #[error(
        "unsupported lookup `{text}`: use `secret/<group>/<name>:<key>`, \
         `configuration/<group>/<name>:<key>` or `runtime/container/configuration:<key>`"
    )]
    Unsupported {
        /// The reference as written.
        text: String,
    },
    /// The text is not a valid reference.
    #[error("invalid lookup `{text}`: {reason}")]
    Invalid {
        /// The reference as written.
        text: String,
        /// The reason it is invalid.
        reason: &'static str,
    },
    /// Lookups are nested too deeply: a looked-up configuration value looks up a value that also
    /// uses `lookup`.
    #[error(
        "lookup of `{reference}` is nested too deeply: a looked-up value may only look up plain values"
    )]
    TooDeep {
        /// The reference at which the limit was reached.
        reference: Reference,
    },
    /// The looked-up value is itself a template, which failed.
    #[error("lookup: failed to render the template in the value of `{reference}`")]
    Inner {
        /// The requested reference.
        reference: Reference,
        /// The error in the looked-up value.
        source: Box<Error>,
    },
    /// The store is temporarily unavailable. The caller may retry.
    #[error("lookup: `{reference}` cannot be read now: {reason}")]
    Unavailable {
        /// The requested reference.
        reference: Reference,
        /// The cause. Must not contain values.
        reason: Box<str>,
    },
}

impl LookupError {
    /// Returns the missing object to wait for, including one missing in a nested lookup.
    pub fn missing_object(&self) -> Option<&Reference> {
        match self {
            Self::MissingObject { reference } => Some(reference),
            Self::Inner { source, .. } => source.missing_object(),
            _ => None,
        }
    }
}
