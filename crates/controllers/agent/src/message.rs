//! What the agent's tasks send to the control loop.

use smr_engine::{Container, EngineEvent, Error as EngineError};
use smr_model::ReplicaKey;
use smr_reconcile::{ActionKind, Outcome};
use smr_replicas::{Controller, Infrastructure};

use crate::records::Records;

/// The controller of this node's replicas.
pub(crate) type Replicas = Controller<Records>;
/// It is called after each plan, until it returns `true`.
pub(crate) type Waiter = Box<dyn FnMut(&mut Replicas) -> bool + Send>;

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
    /// A seed sync finished. `report` is `None` if it failed.
    SeedsSynced { key: ReplicaKey, report: Option<smr_model::SyncReport> },
    /// A rewrite of secret files finished.
    SecretsRewritten { key: ReplicaKey, error: Option<String> },
    /// Pull progress.
    PullProgress { key: ReplicaKey, progress: String },
    /// A change to make before the next plan.
    Change(Box<dyn FnOnce(&mut Replicas) + Send>),
    /// Something that a task waits for.
    Wait(Waiter),
    /// An action finished.
    ActionFinished { key: ReplicaKey, kind: ActionKind, outcome: Outcome },
}
