//! Why there is no plan.

use smr_model::{ObjectKey, Owner};
use smr_takeover::Refusal;
use smr_wire::ErrorDetail;

/// The facts of a refusal. `smr-control` words them, together with its own errors of the same kinds.
#[derive(Debug)]
pub enum Error {
    /// The documents are invalid.
    Invalid {
        /// All errors and warnings.
        details: Vec<ErrorDetail>,
    },
    /// An invalid query parameter.
    Parameter {
        /// Name of the parameter.
        name: &'static str,
        /// The given value.
        value: String,
        /// Description of the valid values.
        allowed: String,
    },
    /// No such object.
    NoObject {
        /// The object.
        key: ObjectKey,
    },
    /// The object is managed by another one.
    Owned {
        /// The object.
        key: Box<ObjectKey>,
        /// Its owner.
        owner: Box<Owner>,
    },
    /// Two objects would have the same name in the engine.
    NameTaken {
        /// The object being created.
        key: Box<ObjectKey>,
        /// The object that already has the name.
        other: Box<ObjectKey>,
    },
    /// A member runs an older version that would ignore some fields.
    OlderNode {
        /// The object.
        key: Box<ObjectKey>,
        /// The fields.
        fields: Vec<String>,
        /// The node.
        node: String,
    },
    /// Objects cannot be deleted because remaining containers use them.
    InUse {
        /// Each object with those that use it.
        used: Vec<(ObjectKey, Vec<ObjectKey>)>,
    },
    /// An object would lose something that the user has not confirmed.
    Unconfirmed {
        /// The object.
        key: ObjectKey,
    },
    /// Every attempt conflicted with a concurrent change.
    Contended {
        /// The object.
        key: String,
    },
    /// The request exceeds the store's size limit.
    TooLarge {
        /// The object.
        key: String,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// A stored record cannot be parsed.
    Damaged {
        /// Key in the keyspace.
        key: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// The generation is not in the history.
    NoGeneration {
        /// The object.
        key: ObjectKey,
        /// The requested generation; 0 for the previous one.
        generation: u64,
        /// Generations in the history, oldest first.
        kept: Vec<u64>,
    },
    /// The object already has the requested definition.
    SameDefinition {
        /// The object.
        key: ObjectKey,
        /// The requested generation.
        generation: u64,
    },
    /// A rollback or a purge was refused.
    Rollback {
        /// What prevents it.
        problem: String,
        /// What the user can do.
        hint: String,
    },
    /// A volume cannot be moved, replaced or deleted like this.
    VolumeRefused {
        /// Why not.
        message: String,
        /// What to do instead.
        hint: String,
    },
    /// The error of the [`Rows`](crate::Rows) or the [`Cipher`](crate::Cipher).
    Source(Box<dyn std::error::Error + Send + Sync>),
}

impl Error {
    /// Creates a validation error without a file position.
    pub fn invalid(
        key: &ObjectKey,
        path: impl Into<String>,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        let message = format!("`{key}`: {}", message.into());
        let detail = ErrorDetail {
            path: path.into(),
            message,
            hint: Some(hint.into()),
            ..ErrorDetail::default()
        };
        Self::Invalid { details: vec![detail] }
    }
}

impl From<smr_keyspace::DecodeError> for Error {
    fn from(error: smr_keyspace::DecodeError) -> Self {
        Self::Damaged { key: error.key, source: error.source }
    }
}

impl From<Vec<Refusal>> for Error {
    fn from(refusals: Vec<Refusal>) -> Self {
        let detail = |Refusal { message, hint }| ErrorDetail {
            message,
            hint: Some(hint),
            ..ErrorDetail::default()
        };
        Self::Invalid { details: refusals.into_iter().map(detail).collect() }
    }
}
