//! Request errors and their mapping to control API responses.

pub(crate) mod cluster;

use smr_model::{Kind, ObjectKey, Owner, RolloutState};
use smr_pki::{EncryptionError, JoinTokenError, PkiError, RotationError};
use smr_wire::{ApiError, Code, ErrorDetail, Parameter};

use crate::ClusterError;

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
    #[error("the request contains no documents")]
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
    /// A volume cannot be moved, replaced or deleted like this.
    #[error("{message}")]
    VolumeRefused {
        /// Why not.
        message: String,
        /// What to do instead.
        hint: String,
    },
    /// The present state of a project or job rules the request out.
    #[error("{message}")]
    Refused {
        /// Why.
        message: String,
        /// What to do instead.
        hint: String,
    },
    /// No such job.
    #[error("job `{key}` does not exist")]
    NoJob {
        /// The job.
        key: smr_model::JobKey,
    },
    /// No such object.
    #[error("object `{key}` does not exist")]
    NoObject {
        /// The object.
        key: ObjectKey,
    },
    /// No such Compose project.
    #[error("project `{name}` does not exist")]
    NoProject {
        /// Its name.
        name: String,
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
    #[error("{}", name_taken_text(key, other))]
    NameTaken {
        /// The object being created.
        key: Box<ObjectKey>,
        /// The object that already has the name.
        other: Box<ObjectKey>,
    },
    /// A member runs an older version that would ignore some fields.
    #[error("`{key}` uses {}, which node `{node}` does not support yet", fields.iter().map(|field| format!("`{field}`")).collect::<Vec<_>>().join(", "))]
    OlderNode {
        /// The object.
        key: Box<ObjectKey>,
        /// The fields.
        fields: Vec<String>,
        /// The node.
        node: String,
    },
    /// A member runs an older version that lacks a feature of the whole cluster.
    #[error("node `{node}` does not support {} yet", feature.name())]
    OlderMember {
        /// The feature.
        feature: smr_model::Feature,
        /// The node.
        node: String,
    },
    /// A restricted worker may not do this.
    #[error("this node is a restricted worker: {reason}")]
    NotAManager {
        /// What it may not do.
        reason: String,
    },
    /// Objects cannot be deleted because remaining containers use them.
    #[error("{}", in_use_text(used))]
    InUse {
        /// Each object with those that use it.
        used: Vec<(ObjectKey, Vec<ObjectKey>)>,
    },
    /// A registry gave no digest for an image whose current version was asked for.
    #[error("cannot get the current image `{image}` of `{key}`: {why}")]
    NoDigest {
        /// The object.
        key: Box<ObjectKey>,
        /// The image reference.
        image: String,
        /// The reason.
        why: String,
    },
    /// An object would lose something that the user has not confirmed.
    #[error("`{key}` would now lose something else than was confirmed")]
    Unconfirmed {
        /// The object.
        key: ObjectKey,
    },
    /// Every attempt conflicted with a concurrent change.
    #[error("`{key}` is being modified by another client")]
    Contended {
        /// The object.
        key: String,
    },
    /// The request exceeds the store's size limit.
    #[error("`{key}` is too large: {bytes} bytes, the limit is {limit}")]
    TooLarge {
        /// The object.
        key: String,
        /// Its size.
        bytes: usize,
        /// The limit.
        limit: usize,
    },
    /// The revision has been compacted.
    #[error("revision `{requested}` has been compacted; the oldest available is `{oldest}`")]
    Compacted {
        /// The requested revision.
        requested: u64,
        /// The oldest available revision.
        oldest: u64,
    },
    /// A stored record cannot be parsed.
    #[error("stored record `{key}` is corrupt")]
    Damaged {
        /// Key in the keyspace.
        key: String,
        /// The parse error.
        source: serde_json::Error,
    },
    /// A stored record cannot be decrypted with this node's data key.
    #[error("stored record `{key}` cannot be decrypted")]
    Encryption {
        /// Key in the keyspace.
        key: String,
        /// The underlying error.
        source: EncryptionError,
    },
    /// The store is temporarily not accepting writes.
    #[error("this node's store is temporarily unavailable")]
    Unavailable {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no quorum for a linearizable read.
    #[error("cannot serve an up-to-date read: the cluster has no quorum")]
    NoFreshRead {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no quorum for a write. Nothing was changed.
    #[error("the change was not applied: the cluster has no quorum")]
    NoQuorum {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// There is no leader. Nothing was changed.
    #[error("the change was not applied: the cluster has no leader")]
    NoLeader {
        /// The underlying error.
        source: smr_store::Error,
    },
    /// The write timed out and may or may not have been committed.
    #[error("the request timed out: the change may or may not have been applied")]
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
    #[error("{}", no_generation_text(key, *generation))]
    NoGeneration {
        /// The object.
        key: ObjectKey,
        /// The requested generation; 0 for the previous one.
        generation: u64,
        /// Generations in the history, oldest first.
        kept: Vec<u64>,
    },
    /// The object already has the requested definition.
    #[error("`{key}` already matches generation `{generation}`; nothing was changed")]
    SameDefinition {
        /// The object.
        key: ObjectKey,
        /// The requested generation.
        generation: u64,
    },
    /// A rollback or a purge was refused.
    #[error("{problem}")]
    Rollback {
        /// What prevents it.
        problem: String,
        /// What the user can do.
        hint: String,
    },
    /// An error about members, tokens, certificates or settings.
    #[error(transparent)]
    Cluster(ClusterError),
    /// The store failed unexpectedly.
    #[error("this node's store failed")]
    Store {
        /// The underlying error.
        source: smr_store::Error,
    },
}

impl Error {
    /// Creates a validation error without a file position.
    pub fn invalid(
        key: &ObjectKey,
        path: impl Into<String>,
        message: impl Into<String>,
        hint: impl Into<String>,
    ) -> Self {
        smr_planning::Error::invalid(key, path, message, hint).into()
    }

    /// Converts the error of a failed read barrier.
    pub fn fresh_read(source: smr_store::Error) -> Self {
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
            | Self::NoProject { .. }
            | Self::NoJob { .. }
            | Self::NoReplica { .. }
            | Self::NoRollout { .. }
            | Self::NoGeneration { .. } => Code::NotFound,
            Self::Owned { .. }
            | Self::VolumeRefused { .. }
            | Self::Refused { .. }
            | Self::NameTaken { .. }
            | Self::OlderNode { .. }
            | Self::OlderMember { .. }
            | Self::InUse { .. }
            | Self::RolloutState { .. }
            | Self::SameDefinition { .. }
            | Self::Rollback { .. }
            | Self::NoDigest { .. }
            | Self::Unconfirmed { .. }
            | Self::Contended { .. } => Code::Conflict,
            Self::NotAManager { .. } => Code::NotAManager,
            Self::TooLarge { .. } => Code::TooLarge,
            Self::Compacted { .. } => Code::Compacted,
            Self::Damaged { .. } | Self::Encryption { .. } | Self::Store { .. } => Code::Internal,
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
            Self::VolumeRefused { hint, .. } | Self::Refused { hint, .. } => Some(hint.clone()),
            Self::NoJob { key } if key.job == smr_model::DataJob::Standby.name() => {
                Some("give the object a `standby`, such as `standby: {every: 5m}`".to_owned())
            }
            Self::NoJob { key } if smr_model::DataJob::named(&key.job).is_some() => Some("give the object a `backup`, such as `backup: {to: GROUP/NAME}`".to_owned()),
Self::NoJob { .. } => Some("`smrctl job ls` lists the jobs".to_owned()),
            Self::NoProject { .. } => Some("`smrctl ps` lists the services as PROJECT/NAME".to_owned()),
            Self::NoObject { key } => {
                Some(format!("`smrctl list {}` lists the existing objects", key.kind))
            }
            Self::NoReplica { known, .. } if known.is_empty() => {
                Some("`smrctl ps` lists the replicas".into())
            }
            Self::NoReplica { group, known, .. } => {
                Some(format!("group `{group}` has {}", known.join(", ")))
            }
            Self::Owned { owner, .. } => Some(format!(
                "remove it from one of the two repositories; {} claimed it first",
                owner_text(owner)
            )),
            Self::NameTaken { key, .. } if key.kind == Kind::Network => {
                Some("choose another name; `networks` can refer to a network in another group".into())
            }
            Self::NameTaken { .. } => Some("choose another group or name".into()),
            Self::OlderMember { .. } => Some("upgrade all nodes first (`smrctl upgrade`)".into()),
            Self::NotAManager { .. } => None,
            Self::OlderNode { .. } => Some(
                "the node runs an older version and would ignore these fields when starting containers: upgrade all \
                 nodes first (`smrctl upgrade`)"
                    .into(),
            ),
            Self::InUse { .. } => Some(
                "remove the objects that use it first or in the same request, or remove it from their definitions \
                 and wait for the rollout"
                    .into(),
            ),
            Self::NoDigest { .. } => Some(
                "nothing was changed; correct that or try again later; with `--ignore-pull-failures`, `smrctl apply` and \
                 `smrctl restart --pull` continue with the image that the nodes have"
                    .into(),
            ),
            Self::Unconfirmed { .. } => Some("preview the apply again, and confirm that".into()),
            Self::Contended { .. } => Some("check its current state and retry".into()),
            Self::TooLarge { .. } => Some("put large files into an image or a volume".into()),
            Self::Compacted { .. } => Some("retry without `from`".into()),
            Self::Damaged { .. } => Some("restore a backup, or apply the object again".into()),
            Self::Encryption { .. } => {
                Some("restore the data key of this node together with its data".into())
            }
            Self::Unavailable { source } => Some(match source {
                smr_store::Error::DiskFull { .. } => "free up space on the node's disk".into(),
                smr_store::Error::DiskStalled { after, .. } => format!(
                    "the node's disk has not responded for {} s; check the kernel log, and use another node if \
                     possible",
                    after.as_secs()
                ),
                _ => "try again; `smr status` on the node shows what it is waiting for".into(),
            }),
            Self::NoFreshRead { .. } => Some(
                "`?stale=true` (`smrctl --stale`) reads this node's local copy, which may be out of date; `smrctl \
                 cluster status --stale` shows which nodes are reachable"
                    .into(),
            ),
            Self::NoQuorum { .. } => Some(
                "a majority of the voters must be reachable: `smrctl cluster status --stale` shows which are; \
                 containers keep running in the meantime"
                    .into(),
            ),
            Self::NoLeader { source: smr_store::Error::NoLeader { voters, .. } } => Some(format!(
                "a majority of the voters ({}) must be running and able to reach each other; containers keep running \
                 in the meantime",
                numbers(voters)
            )),
            Self::NoLeader { .. } => {
                Some("try again in a few seconds; the voters elect a leader automatically".into())
            }
            Self::OutcomeUnknown { .. } => {
                Some("check the current state before retrying".into())
            }
            Self::NoRollout { .. } => Some("apply a change to its definition first".into()),
            Self::RolloutState { state, .. } if state.is_terminal() => {
                Some("no rollout is in progress; `undo` rolls back to a previous definition".into())
            }
            Self::RolloutState { key, .. } => {
                Some(format!("`smrctl rollout status {key}` shows its progress"))
            }
            Self::NoGeneration { kept, .. } if kept.len() < 2 => {
                Some("it has not changed since it was created, or no older generation is retained".into())
            }
            Self::NoGeneration { kept, .. } => Some(format!("available generations: {}", numbers(kept))),
            Self::SameDefinition { key, .. } => {
                Some(format!("`smrctl rollout history {key}` lists its changes"))
            }
            Self::Rollback { hint, .. } => Some(hint.clone()),
            Self::Cluster(error) => error.hint(),
            Self::Store { .. } => Some("see the node's log for details".into()),
        }
    }
}

impl From<smr_keyspace::DecodeError> for Error {
    fn from(error: smr_keyspace::DecodeError) -> Self {
        Self::Damaged { key: error.key, source: error.source }
    }
}

impl From<smr_planning::Error> for Error {
    fn from(error: smr_planning::Error) -> Self {
        use smr_planning::Error as Plan;
        match error {
            Plan::Invalid { details } => Self::Invalid { details },
            Plan::Parameter { name, value, allowed } => Self::Parameter { name, value, allowed },
            Plan::NoObject { key } => Self::NoObject { key },
            Plan::Owned { key, owner } => Self::Owned { key, owner },
            Plan::NameTaken { key, other } => Self::NameTaken { key, other },
            Plan::OlderNode { key, fields, node } => Self::OlderNode { key, fields, node },
            Plan::InUse { used } => Self::InUse { used },
            Plan::Unconfirmed { key } => Self::Unconfirmed { key },
            Plan::Contended { key } => Self::Contended { key },
            Plan::TooLarge { key, bytes, limit } => Self::TooLarge { key, bytes, limit },
            Plan::Damaged { key, source } => Self::Damaged { key, source },
            Plan::NoGeneration { key, generation, kept } => {
                Self::NoGeneration { key, generation, kept }
            }
            Plan::SameDefinition { key, generation } => Self::SameDefinition { key, generation },
            Plan::Rollback { problem, hint } => Self::Rollback { problem, hint },
            Plan::VolumeRefused { message, hint } => Self::VolumeRefused { message, hint },
            Plan::Source(error) => *error
                .downcast()
                .expect("a plan returns only the errors of this crate's rows and cipher"),
        }
    }
}

impl From<Vec<smr_takeover::Refusal>> for Error {
    fn from(refusals: Vec<smr_takeover::Refusal>) -> Self {
        smr_planning::Error::from(refusals).into()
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
            E::Restricted { reason } => Self::NotAManager { reason },
            E::NotLeader { .. } | E::NoLeader { .. } => Self::NoLeader { source },
            E::Unknown { .. } => Self::OutcomeUnknown { source },
            E::DiskFull { .. }
            | E::DiskStalled { .. }
            | E::Stopped
            | E::Unreachable { .. }
            | E::NoManager => Self::Unavailable { source },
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
    let errors: Vec<&ErrorDetail> = details.iter().filter(|detail| detail.is_error()).collect();
    match errors.as_slice() {
        [] => "the request is invalid".to_owned(),
        [only] => one_line(only),
        [first, ..] => format!("{} errors; the first is: {}", errors.len(), one_line(first)),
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

fn name_taken_text(key: &ObjectKey, other: &ObjectKey) -> String {
    match key.kind {
        _ if key == other => format!("`{key}` already exists with another Docker id"),
        Kind::Network | Kind::Volume => {
            format!("`{key}` would map to the same Docker {} as `{other}`", key.kind)
        }
        _ => format!("the container names of `{key}` would conflict with those of `{other}`"),
    }
}

fn in_use_text(used: &[(ObjectKey, Vec<ObjectKey>)]) -> String {
    let describe = |(key, users): &(ObjectKey, Vec<ObjectKey>)| {
        let users: Vec<String> = users.iter().map(|user| format!("`{user}`")).collect();
        format!("`{key}` is used by {}", users.join(", "))
    };
    used.iter().map(describe).collect::<Vec<_>>().join("; ")
}

fn no_generation_text(key: &ObjectKey, generation: u64) -> String {
    match generation {
        0 => format!("`{key}` has no previous generation"),
        generation => format!("generation `{generation}` of `{key}` is not in the history"),
    }
}

fn numbers(numbers: &[u64]) -> String {
    numbers.iter().map(u64::to_string).collect::<Vec<_>>().join(", ")
}

fn owner_text(owner: &Owner) -> String {
    format!("`{}/{}/{}`", owner.kind, owner.group, owner.name)
}

/// Reads the parameter `kind` of a query.
pub(crate) fn kind_parameter(text: Option<&str>) -> Result<Option<Kind>, Error> {
    let Some(text) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    text.parse().map(Some).map_err(|_| Error::Parameter {
        name: "kind",
        value: text.to_owned(),
        allowed: format!("one of {}", Kind::ALL.map(Kind::as_str).join(", ")),
    })
}
