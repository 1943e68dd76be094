//! Request errors and their mapping to control API responses.

mod cluster;

use smr_model::{Kind, ObjectKey, Owner, RolloutState};
use smr_pki::{JoinTokenError, PkiError, RotationError, SealError};
use smr_wire::{ApiError, Code, ErrorDetail, Parameter};

pub use cluster::{ClusterError, LinkProblem, TokenProblem};

/// A failed request. Nothing was changed, unless stated otherwise.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Error {
    /// The documents are invalid.
    #[error("{}", invalid_message(details))]
    Invalid {
        /// All errors and warnings.
        details: Vec<ErrorDetail>,
    },
    /// A body without a document.
    #[error("the request holds no document")]
    NoDocuments,
    /// An invalid query parameter.
    #[error("parameter `{name}` cannot be `{value}`")]
    Parameter {
        /// Name of the parameter.
        name: &'static str,
        /// The given value.
        value: String,
        /// Description of the valid values.
        allowed: String,
    },
    /// No such object.
    #[error("object `{key}` does not exist")]
    NoObject {
        /// The object.
        key: ObjectKey,
    },
    /// No such replica.
    #[error("replica `containers/{group}/{name}` does not exist")]
    NoReplica {
        /// Group as given.
        group: String,
        /// Generated name as given.
        name: String,
        /// Existing replicas of the group.
        known: Vec<String>,
    },
    /// The object is managed by another one.
    #[error(
        "object has owner - direct modification not allowed (`{key}` belongs to {})",
        owner_text(owner)
    )]
    Owned {
        /// The object.
        key: Box<ObjectKey>,
        /// Its owner.
        owner: Box<Owner>,
    },
    /// Two objects would have the same name in the engine.
    #[error("{}", taken_text(key, other))]
    NameTaken {
        /// The object being created.
        key: Box<ObjectKey>,
        /// The object that already has the name.
        other: Box<ObjectKey>,
    },
    /// A member runs an older version that would ignore some fields.
    #[error("`{key}` has {}, which node `{node}` does not know yet", fields.iter().map(|field| format!("`{field}`")).collect::<Vec<_>>().join(", "))]
    OlderNode {
        /// The object.
        key: Box<ObjectKey>,
        /// The fields.
        fields: Vec<String>,
        /// The node.
        node: String,
    },
    /// An older node would keep a stopped replica running.
    #[error("`{key}` cannot be stopped while node `{node}` runs an older version")]
    OlderNodeCannotStop {
        /// The object.
        key: Box<ObjectKey>,
        /// The node.
        node: String,
    },
    /// A `gitops` object cannot be released while an older node may lead, which would remove the application.
    #[error("the application of `{key}` cannot be kept while `{node}` runs an older version")]
    OlderLeader {
        /// The object.
        key: Box<ObjectKey>,
        /// The node.
        node: String,
    },
    /// Networks or volumes cannot be deleted because remaining containers use them.
    #[error("{}", in_use_text(used))]
    InUse {
        /// Each network or volume with the objects that use it.
        used: Vec<(ObjectKey, Vec<ObjectKey>)>,
    },
    /// Every attempt conflicted with a concurrent change.
    #[error("`{key}` is being changed by somebody else")]
    Contended {
        /// The object.
        key: String,
    },
    /// The request exceeds the store's size limit.
    #[error("`{key}` is too large: {bytes} bytes, at most {limit} fit")]
    TooLarge {
        /// The object.
        key: String,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The revision has been compacted.
    #[error("revision `{requested}` is not kept any more, the oldest kept is `{oldest}`")]
    Compacted {
        /// The requested revision.
        requested: u64,
        /// The oldest available revision.
        oldest: u64,
    },
    /// A stored record cannot be parsed.
    #[error("stored record `{key}` cannot be read")]
    Damaged {
        /// Key in the keyspace.
        key: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A stored record cannot be decrypted with this node's data key.
    #[error("stored record `{key}` cannot be opened")]
    Sealed {
        /// Key in the keyspace.
        key: String,
        /// The underlying error.
        source: SealError,
    },
    /// The store is temporarily not accepting writes.
    #[error("the store of this node cannot do it now")]
    Unavailable {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no quorum for a linearizable read.
    #[error("a fresh read is not possible: too few nodes of the cluster answer")]
    NoFreshRead {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no quorum for a write. Nothing was changed.
    #[error("the change was not made: too few nodes of the cluster answer")]
    NoQuorum {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no leader. Nothing was changed.
    #[error("the change was not made: no node leads the cluster just now")]
    NoLeader {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// The write timed out and may or may not have been committed.
    #[error("it is not known whether the change was made: no answer came in time")]
    OutcomeUnknown {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// The object has not changed since the cluster began tracking rollouts.
    #[error("`{key}` has no rollout")]
    NoRollout {
        /// The object.
        key: ObjectKey,
    },
    /// The action is invalid in the rollout's current state.
    #[error("the rollout of `{key}` is `{}`: it cannot {action} now", state.as_str())]
    RolloutState {
        /// The object.
        key: ObjectKey,
        /// Current state of the rollout.
        state: RolloutState,
        /// The requested action.
        action: &'static str,
    },
    /// The generation is not in the history.
    #[error("{}", not_kept(key, *generation))]
    NoGeneration {
        /// The object.
        key: ObjectKey,
        /// The requested generation; 0 for the previous one.
        generation: u64,
        /// Generations in the history, oldest first.
        kept: Vec<u64>,
    },
    /// The object already has the requested definition.
    #[error("`{key}` is as it was at generation `{generation}`, nothing was changed")]
    SameDefinition {
        /// The object.
        key: ObjectKey,
        /// The requested generation.
        generation: u64,
    },
    /// An error about members, tokens, certificates or settings.
    #[error(transparent)]
    Cluster(ClusterError),
    /// The store failed unexpectedly.
    #[error("the store of this node failed")]
    Store {
        /// The underlying error.
        source: smr_store::Error,
    },
}

impl Error {
    /// Creates a validation error without a file position.
    pub(crate) fn invalid(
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

    /// Converts the error of a failed read barrier.
    pub(crate) fn fresh_read(source: smr_store::Error) -> Self {
        use smr_store::Error as E;
        match source {
            E::NoQuorum
            | E::NotLeader { .. }
            | E::NoLeader { .. }
            | E::Unknown { .. }
            | E::Unreachable { .. } => Self::NoFreshRead { source },
            other => other.into(),
        }
    }

    /// Returns the control API error code.
    pub fn code(&self) -> Code {
        match self {
            Self::Invalid { .. } => Code::Invalid,
            Self::NoDocuments | Self::Parameter { .. } => Code::BadRequest,
            Self::NoObject { .. }
            | Self::NoReplica { .. }
            | Self::NoRollout { .. }
            | Self::NoGeneration { .. } => Code::NotFound,
            Self::Owned { .. }
            | Self::NameTaken { .. }
            | Self::OlderNode { .. }
            | Self::OlderNodeCannotStop { .. }
            | Self::OlderLeader { .. }
            | Self::InUse { .. }
            | Self::RolloutState { .. }
            | Self::SameDefinition { .. }
            | Self::Contended { .. } => Code::Conflict,
            Self::TooLarge { .. } => Code::TooLarge,
            Self::Compacted { .. } => Code::Compacted,
            Self::Damaged { .. } | Self::Sealed { .. } | Self::Store { .. } => Code::Internal,
            Self::Unavailable { .. } => Code::Unavailable,
            Self::NoFreshRead { .. } | Self::NoQuorum { .. } => Code::NoQuorum,
            Self::NoLeader { .. } => Code::NoLeader,
            Self::Cluster(error) => error.code(),
            Self::OutcomeUnknown { .. } => Code::OutcomeUnknown,
        }
    }

    /// Returns whether retrying the request may succeed.
    pub fn is_transient(&self) -> bool {
        if let Self::Cluster(error) = self {
            return error.is_transient();
        }
        matches!(
            self,
            Self::Contended { .. }
                | Self::Unavailable { .. }
                | Self::NoFreshRead { .. }
                | Self::NoQuorum { .. }
                | Self::NoLeader { .. }
        )
    }

    /// Returns a suggested next step for the user.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Invalid { .. } => None,
            Self::NoDocuments => {
                Some("send YAML or JSON documents with `kind`, `meta` and `spec`".into())
            }
            Self::Parameter { allowed, .. } => Some(format!("use {allowed}")),
            Self::NoObject { key } => {
                Some(format!("`smrctl list {}` shows what there is", key.kind))
            }
            Self::NoReplica { known, .. } if known.is_empty() => {
                Some("`smrctl ps` shows the replicas there are".into())
            }
            Self::NoReplica { group, known, .. } => {
                Some(format!("group `{group}` has {}", known.join(", ")))
            }
            Self::Owned { owner, .. } => Some(format!(
                "take it out of the repository of one of the two; {} had it first",
                owner_text(owner)
            )),
            Self::NameTaken { key, .. } if key.kind == Kind::Network => {
                Some("choose another name; `networks` may name one of another group".into())
            }
            Self::NameTaken { .. } => Some("choose another group or name".into()),
            Self::OlderNode { .. } => Some(
                "it runs an older version, and would start containers without them: upgrade all nodes \
                 first (`smrctl upgrade`)"
                    .into(),
            ),
            Self::OlderNodeCannotStop { .. } => {
                Some("upgrade all nodes first (`smrctl upgrade`), or scale it to 0".into())
            }
            Self::OlderLeader { .. } => Some(
                "it could remove the application; upgrade all nodes first (`smrctl upgrade`); nothing was changed"
                    .into(),
            ),
            Self::InUse { .. } => Some(
                "remove those that use it in the same request, or before it; or take it out of \
                 their definitions"
                    .into(),
            ),
            Self::Contended { .. } => Some("look at it again and repeat the request".into()),
            Self::TooLarge { .. } => Some("put large files into an image or a volume".into()),
            Self::Compacted { .. } => Some("start again without `from`".into()),
            Self::Damaged { .. } => Some("restore a backup, or apply the object again".into()),
            Self::Sealed { .. } => {
                Some("restore the data key of this node together with its data".into())
            }
            Self::Unavailable { source } => Some(match source {
                smr_store::Error::DiskFull { .. } => "free space on the node's disk".into(),
                smr_store::Error::DiskStalled { after, .. } => format!(
                    "the node's disk has not answered for {} s, the kernel's log may say why; use \
                     another node, if there is one",
                    after.as_secs()
                ),
                _ => "try again; `smr status` on the node says what it waits for".into(),
            }),
            Self::NoFreshRead { .. } => Some(
                "`?stale=true` (`smrctl --stale`) reads this node's copy, which may be behind; \
                 `smrctl cluster status --stale` shows which nodes answer"
                    .into(),
            ),
            Self::NoQuorum { .. } => Some(
                "more than half of the voters must answer: `smrctl cluster status --stale` shows \
                 which do; containers run on meanwhile"
                    .into(),
            ),
            Self::NoLeader { source: smr_store::Error::NoLeader { voters, .. } } => Some(format!(
                "more than half of the voters ({}) must run and reach each other; containers run on \
                 meanwhile",
                numbers(voters)
            )),
            Self::NoLeader { .. } => {
                Some("try again in a few seconds; the voters elect a leader by themselves".into())
            }
            Self::OutcomeUnknown { .. } => {
                Some("look at what is stored before repeating the request".into())
            }
            Self::NoRollout { .. } => Some("apply a change of its definition first".into()),
            Self::RolloutState { state, .. } if state.is_over() => {
                Some("nothing is under way; `undo` goes back to a former definition".into())
            }
            Self::RolloutState { key, .. } => {
                Some(format!("`smrctl rollout status {key}` shows how far it is"))
            }
            Self::NoGeneration { kept, .. } if kept.len() < 2 => {
                Some("it was not changed since it was made, or nothing older is kept".into())
            }
            Self::NoGeneration { kept, .. } => Some(format!("kept are {}", numbers(kept))),
            Self::SameDefinition { key, .. } => {
                Some(format!("`smrctl rollout history {key}` shows what changed when"))
            }
            Self::Cluster(error) => error.hint(),
            Self::Store { .. } => Some("the node's log says more".into()),
        }
    }
}

impl From<ClusterError> for Error {
    fn from(error: ClusterError) -> Self {
        Self::Cluster(error)
    }
}

impl From<RotationError> for Error {
    fn from(error: RotationError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<JoinTokenError> for Error {
    fn from(error: JoinTokenError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<PkiError> for Error {
    fn from(error: PkiError) -> Self {
        Self::Cluster(error.into())
    }
}

impl From<smr_store::Error> for Error {
    fn from(source: smr_store::Error) -> Self {
        use smr_store::{Error as E, Refusal};
        match source {
            E::Compacted { requested, compacted } => {
                Self::Compacted { requested, oldest: compacted + 1 }
            }
            E::Refused(Refusal::TooLarge { bytes, limit }) => {
                Self::TooLarge { key: "the request".to_owned(), bytes, limit }
            }
            E::NoQuorum => Self::NoQuorum { source },
            E::NotLeader { .. } | E::NoLeader { .. } => Self::NoLeader { source },
            E::Unknown { .. } => Self::OutcomeUnknown { source },
            E::DiskFull { .. } | E::DiskStalled { .. } | E::Stopped | E::Unreachable { .. } => {
                Self::Unavailable { source }
            }
            _ => Self::Store { source },
        }
    }
}

impl From<&Error> for ApiError {
    fn from(error: &Error) -> Self {
        let details = match error {
            Error::Invalid { details } => details.clone(),
            _ => Vec::new(),
        };
        let parameter = match error {
            Error::Parameter { name, value, .. } => {
                Some(Box::new(Parameter { name: (*name).to_owned(), value: value.clone() }))
            }
            _ => None,
        };
        let (code, message, hint) = (error.code(), error.to_string(), error.hint());
        Self { code, message, hint, details, parameter }
    }
}

impl From<Error> for ApiError {
    fn from(error: Error) -> Self {
        Self::from(&error)
    }
}

fn invalid_message(details: &[ErrorDetail]) -> String {
    let mistakes: Vec<&ErrorDetail> = details.iter().filter(|detail| detail.is_mistake()).collect();
    match mistakes.as_slice() {
        [] => "the request is invalid".to_owned(),
        [only] => one_line(only),
        [first, ..] => format!("{} mistakes, the first: {}", mistakes.len(), one_line(first)),
    }
}

fn one_line(detail: &ErrorDetail) -> String {
    let mut text = String::new();
    if !detail.file.is_empty() {
        text.push_str(&detail.file);
        if detail.line > 0 {
            text.push_str(&format!(":{}:{}", detail.line, detail.column));
        }
        text.push_str(": ");
    }
    if !detail.path.is_empty() {
        text.push_str(&format!("{}: ", detail.path));
    }
    text.push_str(&detail.message);
    text
}

fn taken_text(key: &ObjectKey, other: &ObjectKey) -> String {
    match key.kind {
        Kind::Network | Kind::Volume => {
            format!("`{key}` would be the same {} of the engine as `{other}`", key.kind)
        }
        _ => format!("containers of `{key}` would have the names of the containers of `{other}`"),
    }
}

fn in_use_text(used: &[(ObjectKey, Vec<ObjectKey>)]) -> String {
    let one = |(key, users): &(ObjectKey, Vec<ObjectKey>)| {
        let users: Vec<String> = users.iter().map(|user| format!("`{user}`")).collect();
        format!("`{key}` is used by {}", users.join(", "))
    };
    used.iter().map(one).collect::<Vec<_>>().join("; ")
}

fn not_kept(key: &ObjectKey, generation: u64) -> String {
    match generation {
        0 => format!("`{key}` has no generation before the present one"),
        generation => format!("generation `{generation}` of `{key}` is not kept"),
    }
}

fn numbers(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn owner_text(owner: &Owner) -> String {
    format!("`{}/{}/{}`", owner.kind, owner.group, owner.name)
}
