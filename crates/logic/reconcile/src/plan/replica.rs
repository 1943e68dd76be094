//! The planner's input and output: a replica with its desired and observed state, and the plan for it.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use smr_model::{Reason, ReplicaState, ReplicaStatus, spec::UpdateOrder};

use super::{
    action::{Action, ActionKind},
    kept::KeptReplica,
};
use crate::{
    access::DataFacts, dependencies::DependencyState, observed_container::ObservedContainer,
    render::Rendered, role::Role, volumes::VolumeLocations,
};

/// The desired state of a replica.
#[derive(Clone)]
pub struct DesiredReplica {
    /// Generation of the object.
    pub generation: u64,
    /// The containers to create, or the reason they cannot be determined yet.
    pub target: Result<Arc<RenderedTarget>, Reason>,
    /// Set while another node still runs the replica and must stop it first.
    pub transfer: Option<Reason>,
    /// Set while a required network or volume does not exist yet.
    pub missing: Option<Reason>,
    /// Set while the running container is disconnected from one of its networks.
    pub disconnected: Option<Reason>,
    /// Set while the running container is in a namespace that its owner no longer uses.
    pub lost_namespace: Option<Reason>,
    /// The order in which an outdated container is replaced.
    pub order: UpdateOrder,
    /// A token that changes with every restart request.
    pub restart_token: String,
    /// Set if the replica keeps its container.
    pub kept: Option<KeptReplica>,
    /// Whether it is a job, which must not run again after it has succeeded.
    pub runs_once: bool,
    /// The state of its dependencies.
    pub dependencies: DependencyState,
    /// The `<group>.<name>` of each dependency, for display in tables.
    pub dependency_names: Vec<String>,
}

/// A rendered replica and the digests of its containers.
pub struct RenderedTarget {
    /// The rendered container specs.
    pub rendered: Rendered,
    /// Digest of the main container's specification.
    pub main_hash: String,
    /// Digest of the init container's specification; empty without one.
    pub init_hash: String,
}

/// In-memory planner state of a replica. Losing it when smr restarts can delay progress but does
/// not affect correctness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PlannerState {
    /// When the replica began waiting for its dependencies.
    pub(crate) depends_since: Option<Timestamp>,
    /// When its removal began waiting for those of others.
    pub(crate) removal_since: Option<Timestamp>,
    /// The generation for which the main container was created.
    pub(crate) created_generation: Option<u64>,
    /// Whether the container that replaces another must pass the health check of its image.
    pub(crate) trusts_image_check: bool,
    /// Whether the engine reported the image as missing.
    pub(crate) image_missing: bool,
    /// Whether the image was pulled during the current attempt.
    pub(crate) pulled: bool,
    /// The containers whose images were fetched and that have not been created since.
    pub(crate) fetched: Vec<Role>,
    /// Id of the image of the last container that ran.
    pub(crate) last_image_id: String,
    /// The image-declared volumes that the removal of the object has dealt with.
    pub(crate) checked_volumes: Vec<smr_model::LocatedVolume>,
    /// Number of consecutive failed attempts.
    pub(crate) failures: u32,
    /// The digest that `failures` refers to. A different digest is tried without delay.
    pub(crate) failed_hash: String,
    /// The digest for which the last failed action was planned. Empty if it was for none.
    pub(crate) failed_action_hash: String,
    /// Id of the container that may be started. Any other that has never run is replaced: an
    /// interrupted creation leaves it without its files or networks, and after an interrupted start
    /// the engine may refuse every further one.
    pub(crate) startable: Option<String>,
    /// Whether the last rename was a failed attempt to give the previous container its name back.
    pub(crate) has_restore_failed: bool,
    /// A failure that is not yet reflected in the status.
    pub(crate) problem: Option<Reason>,
    /// Set when the running container must be stopped, with the state and reason to report.
    pub(crate) kill: Option<(ReplicaState, Reason)>,
    /// When to retry the readiness probes after an inconclusive attempt.
    pub(crate) check_at: Option<Timestamp>,
    /// Id of the container whose readiness probes succeeded.
    pub(crate) ready_id: Option<String>,
    /// Id of a container that the engine reported as unhealthy before it became ready, and the
    /// reason.
    pub(crate) unhealthy: Option<(String, Reason)>,
    /// What the ports of its routes have answered.
    pub(crate) port_checks: super::routes::PortChecks,
    /// Number of consecutive liveness failures.
    pub(crate) liveness_failures: u32,
    /// When the next liveness probe is due.
    pub(crate) liveness_at: Option<Timestamp>,
    /// The last user request that reset the backoff. Each request resets it only once, so that a
    /// failing removal still backs off.
    pub(crate) last_backoff_reset: String,
    /// Id of the container that was ready when the definition changed. It serves until its
    /// replacement is ready.
    pub(crate) serving_id: Option<String>,
    /// Whether the replica has been planned since smr started. Until then it is unknown whether the
    /// running container was ready before the definition changed.
    pub(crate) was_planned: bool,
    /// Digest of the spec that is replacing the running container.
    pub(crate) replacing_hash: String,
    /// The number of restarts of the previous container, and the earliest time for the next
    /// restart.
    pub(crate) previous_restarts: (u32, Option<Timestamp>),
    /// Id of a previous container that failed to restart.
    pub(crate) previous_restart_failed: Option<String>,
    /// When to retry removing the previous container.
    pub(crate) remove_previous_at: Option<Timestamp>,
    /// Number of consecutive failures to remove the previous container.
    pub(crate) remove_previous_failures: u32,
    /// Whether the next exit is attributed to an engine outage instead of counting as a crash.
    pub(crate) exit_excused: bool,
    /// Id of a container that received an external signal, or exited while it was not being
    /// watched.
    pub(crate) interrupted: Option<String>,
    /// Id of the exited container that is removed for a restart. A failed removal changes the
    /// state, and the exit must not be judged a second time.
    pub(crate) removing_exited: Option<String>,
    /// When to retry claiming the volumes of the running container.
    pub(crate) claim_at: Option<Timestamp>,
    /// The engine's error for the last start of a kept container.
    pub(crate) start_refused: Option<Reason>,
    /// Digest of the settings that are being applied in place.
    pub(crate) updating: String,
    /// The number of failed in-place updates, and when to retry.
    pub(crate) update_retry: Option<(u32, Timestamp)>,
    /// Draft records of how each container ended, kept until the container is removed.
    pub(crate) drafts: Vec<smr_model::PastContainer>,
}

impl PlannerState {
    /// Excludes the next observed exit from crash loop detection, because the engine was down.
    pub fn excuse_next_exit(&mut self) {
        self.exit_excused = true;
    }

    /// Records that the engine sent a signal to a container, as it does to all containers when it
    /// shuts down.
    pub fn signalled(&mut self, container: &str) {
        self.interrupted = Some(container.to_owned());
    }
}

/// The desired and observed state of one replica.
pub struct Replica {
    /// The desired state; `None` if the replica should not exist.
    pub wanted: Option<DesiredReplica>,
    /// Whether a user has stopped it.
    pub is_stopped: bool,
    /// Its main container.
    pub main: Option<ObservedContainer>,
    /// Its init container.
    pub init: Option<ObservedContainer>,
    /// The previous main container, renamed while its replacement starts.
    pub previous: Option<ObservedContainer>,
    /// The locations of its volumes.
    pub locations: VolumeLocations,
    /// What restricts the use of its volumes.
    pub data: DataFacts,
    /// Whether one of its one-off containers must stop and still runs.
    pub has_stopping_one_offs: bool,
    /// Whether a replica that is removed with it, and has to stop first, still has a container.
    pub stops_after_others: bool,
    /// Its current status.
    pub status: ReplicaStatus,
    /// Planner state that is not persisted.
    pub memory: PlannerState,
    /// The action in progress and the digest it was started for.
    pub busy: Option<(ActionKind, String)>,
    /// The reason the engine is unavailable, if it is.
    pub engine_down: Option<String>,
    /// The last rendered stop timeout, used once the definition is deleted.
    pub last_stop_timeout: Option<std::time::Duration>,
}

/// The result of planning one replica.
#[derive(Default)]
pub struct Plan {
    /// The action to start, if any.
    pub action: Option<Action>,
    /// Whether the action in progress is obsolete and should be cancelled.
    pub cancel: bool,
    /// States passed through, oldest first; each becomes an event.
    pub transitions: Vec<(ReplicaState, Option<Reason>)>,
    /// When to plan again even if nothing else changes.
    pub wake_at: Option<Timestamp>,
    /// Whether the replica is fully removed, so that its status can be deleted.
    pub is_removed: bool,
}

/// Converts a std duration to a signed one, falling back to one year on overflow.
pub(crate) fn to_signed(duration: std::time::Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::from_hours(24 * 365))
}
