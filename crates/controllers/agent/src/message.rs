//! What the agent's tasks send to the control loop.

use std::collections::BTreeMap;

use smr_engine::{Container, EngineEvent, Error as EngineError, ExecRequest, ExecSession};
use smr_model::ReplicaKey;
use smr_reconcile::{ActionError, ActionKind, Outcome};
use smr_replicas::Infrastructure;
use tokio::sync::oneshot;

/// An input to the control loop.
pub(crate) enum Message {
    /// The engine is reachable, and the event stream covers all changes from now on.
    EngineUp,
    /// The engine is unreachable.
    EngineDown(String),
    /// An engine event.
    Engine(Box<EngineEvent>),
    /// All containers of the node, listed when the change counter was `touched`.
    Listed { change_counter: u64, containers: Result<Vec<Container>, EngineError> },
    /// The current state of networks and volumes.
    Infrastructure(Infrastructure),
    /// The observed state of a newly started container.
    Started(Box<Container>),
    /// Warnings from the creation of a container.
    Warnings { key: ReplicaKey, warnings: Vec<String> },
    /// A seed sync finished. `kept` holds warnings about skipped files, or is `None` if the sync
    /// failed.
    SeedsSynced { key: ReplicaKey, kept: Option<Vec<String>> },
    /// A rewrite of secret files finished.
    SecretsRewritten { key: ReplicaKey, error: Option<String> },
    /// Pull progress.
    PullProgress { key: ReplicaKey, progress: String },
    /// A user's request for a one-off container.
    OneOff(Box<OneOffRequest>),
    /// Asks for what the run of a job needs of its replica.
    PrepareRun {
        key: ReplicaKey,
        reply: oneshot::Sender<Result<smr_reconcile::OneOff, smr_model::Reason>>,
    },
    /// Holds the replicas that mount these sources for an operation of `key`, or ends that. The reply
    /// says whether they have come to rest.
    HoldData {
        key: ReplicaKey,
        hold: Option<(std::collections::BTreeSet<String>, smr_reconcile::DataHold)>,
        reply: oneshot::Sender<bool>,
    },
    /// The volumes and host paths on which nothing may start, each with the reason.
    HoldCopies(BTreeMap<String, String>),
    /// The addresses of a one-off container; `None` once it is removed.
    OneOffAddresses { key: ReplicaKey, id: String, addresses: Option<BTreeMap<String, String>> },
    /// An action finished.
    ActionFinished { key: ReplicaKey, kind: ActionKind, outcome: Outcome },
}

/// A user's request for a one-off container.
pub(crate) struct OneOffRequest {
    pub(crate) key: ReplicaKey,
    pub(crate) command: ExecRequest,
    pub(crate) entrypoint: Option<String>,
    pub(crate) reply: oneshot::Sender<Result<ExecSession, ActionError>>,
}

impl OneOffRequest {
    pub(crate) fn refuse(self, problem: ActionError) {
        let _ = self.reply.send(Err(problem));
    }
}
