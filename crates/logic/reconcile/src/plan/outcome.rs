//! Records the outcome of an action in the replica.

use jiff::{SignedDuration, Timestamp};
use smr_model::{EngineState, ImageState, Reason, ReasonCode, ReplicaState};

use super::{
    ActionKind,
    action::{ActionError, ActionErrorKind, Outcome},
    replica::{Replica, to_signed},
};
use crate::{backoff::retry_delay, observed_container::ObservedContainer, role::Role};

/// Delay before retrying a probe that could not run, for example on a paused container.
const PROBE_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(1);
/// Delay before an unhealthy container is probed again.
const UNHEALTHY_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(2);

/// Delay before retrying the volume claim of a running container.
const CLAIM_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
/// Delay before missing data is looked for again. It does not grow, because a disk may return at any time.
const DATA_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(5);
/// Number of consecutive failures after which a host port counts as permanently taken.
const MAX_PORT_ATTEMPTS: u32 = 3;

/// Returns the number of consecutive liveness failures at which the container is stopped.
fn liveness_limit(replica: &Replica) -> u32 {
    let target = replica.wanted.as_ref().and_then(|w| w.target.as_ref().ok());
    target.and_then(|t| t.rendered.liveness.iter().map(|p| p.failures).min()).unwrap_or(3)
}

impl Replica {
    /// Resets the backoff of a failed step. Called when an input of the containers changed or
    /// appeared, because the next attempt may succeed.
    pub fn reset_backoff(&mut self) {
        if matches!(
            self.status.state,
            ReplicaState::Pending | ReplicaState::DaemonFailure | ReplicaState::InitFailed
        ) {
            self.status.retry_at = None;
            self.memory.failures = 0;
        }
    }
}

/// Records the `outcome` of the finished action of type `kind`. The caller must plan again
/// afterwards.
pub fn record_outcome(now: Timestamp, replica: &mut Replica, kind: ActionKind, outcome: Outcome) {
    let hash = replica.busy.take().map(|(_, hash)| hash).unwrap_or_default();
    let has_failed = matches!(outcome, Outcome::Failed(_));

    if kind.is_rename() {
        replica.memory.has_restore_failed = has_failed && kind == ActionKind::RestoreName;
    }
    // Neither of these looks for the data.
    if !has_failed && !kind.is_rename() && !matches!(kind, ActionKind::Pull(_)) {
        replica.status.reason.take_if(|reason| reason.code == ReasonCode::VolumeMissing);
    }

    match outcome {
        Outcome::Connected(answers, on_loopback) => {
            replica.memory.port_checks.record(now, answers, on_loopback)
        }
        Outcome::Failed(_) if kind == ActionKind::Connect => {
            replica.memory.port_checks.record(now, [].into(), [].into())
        }
        // The container has started, and a hook has failed in it.
        Outcome::Failed(problem)
            if problem.kind == ActionErrorKind::CheckFailed
                && kind == ActionKind::Start(Role::Main) =>
        {
            record_start(now, replica.main.as_mut());
            record_failure(now, replica, kind, problem, hash);
        }
        Outcome::Failed(problem) => record_failure(now, replica, kind, problem, hash),
        Outcome::Created(container) => record_creation(replica, kind, container),
        Outcome::Started if kind == ActionKind::RestartOld => {
            if let Some(container) = replica.previous.as_mut().or(replica.main.as_mut()) {
                replica.memory.ready_id.take_if(|id| *id == container.id);
                container.state = EngineState::Running;
                container.started_at = Some(now);
            }
        }
        Outcome::Started => {
            let slot = match kind {
                ActionKind::Start(Role::Init) => &mut replica.init,
                _ => &mut replica.main,
            };
            record_start(now, slot.as_mut());
        }
        Outcome::Resumed(mut container) => {
            // An event may already have reported the end of this run.
            let has_ended = |known: &ObservedContainer| {
                known.has_exited() && known.finished_at > container.started_at
            };
            if let Some(known) = replica.main.take().filter(has_ended) {
                container = ObservedContainer { started_at: container.started_at, ..known };
            }
            replica.main = Some(container);
        }
        Outcome::Stopped(container) => replica.main = container,
        Outcome::Removed(ids) => {
            for slot in [&mut replica.main, &mut replica.init, &mut replica.previous] {
                if slot.as_ref().is_some_and(|container| ids.contains(&container.id)) {
                    *slot = None;
                }
            }
        }
        Outcome::Claimed(volumes) => {
            replica.locations.volumes = volumes;
            replica.memory.claim_at = None;
            replica.memory.failures = 0;
        }
        Outcome::Done => record_success(now, replica, kind),
    }
}

fn record_creation(replica: &mut Replica, kind: ActionKind, container: ObservedContainer) {
    replica.memory.startable = Some(container.id.clone());
    replica.memory.image_missing = false;
    match kind {
        ActionKind::Create(Role::Init) => {
            replica.init = Some(container);
            // The flag referred to the init image, not the main image.
            replica.memory.pulled = false;
            replica.memory.fetched.retain(|role| *role != Role::Init);
        }
        _ => {
            replica.memory.fetched.clear();
            replica.memory.depends_since = None;
            replica.status.image_state = ImageState::Pulled;
            // Both fields referred to the container that this one replaces.
            replica.memory.exit_excused = false;
            replica.memory.kill = None;
            replica.main = Some(container);
        }
    }
}

fn record_start(now: Timestamp, container: Option<&mut ObservedContainer>) {
    // An event may already have reported a later state, even an exit.
    if let Some(container) = container.filter(|it| it.state == EngineState::Created) {
        container.state = EngineState::Running;
        container.started_at = Some(now);
    }
}

fn record_success(now: Timestamp, replica: &mut Replica, kind: ActionKind) {
    match kind {
        ActionKind::Pull(role) => {
            replica.memory.fetched.push(role);
            replica.memory.pulled = true;
            replica.memory.image_missing = false;
            replica.status.image_state = ImageState::Pulled;
        }
        ActionKind::Readiness => {
            replica.memory.unhealthy = None;
            replica.memory.ready_id = replica.main.as_ref().map(|main| main.id.clone());
        }
        ActionKind::Liveness => replica.memory.liveness_failures = 0,
        ActionKind::RenameOld => replica.previous = replica.main.take(),
        ActionKind::RestoreName => replica.main = replica.previous.take(),
        ActionKind::Update => replica.record_update(now, None),
        // These have dedicated outcome variants, or nothing to record.
        ActionKind::Stop
        | ActionKind::RemoveVolumes
        | ActionKind::Remove
        | ActionKind::RestartOld
        | ActionKind::RemoveOld
        | ActionKind::Claim
        | ActionKind::Connect
        | ActionKind::Resume
        | ActionKind::Create(_)
        | ActionKind::Start(_) => {}
    }
}

fn record_failure(
    now: Timestamp,
    replica: &mut Replica,
    kind: ActionKind,
    problem: ActionError,
    hash: String,
) {
    if kind == ActionKind::Update && problem.kind != ActionErrorKind::Cancelled {
        return replica.record_update(now, Some(problem));
    }
    if problem.code == ReasonCode::VolumeMissing && kind != ActionKind::RestartOld {
        let reason = Reason::new(problem.code, problem.message);
        if kind == ActionKind::Resume {
            replica.memory.start_refused = Some(reason.clone());
        }
        replica.status.retry_at = Some(now + DATA_RETRY_DELAY);
        replica.memory.problem = Some(reason);
        replica.memory.failed_action_hash = hash;
        return;
    }

    match kind {
        ActionKind::RemoveVolumes => replica.memory.checked_volumes.clear(),
        ActionKind::Create(_) => replica.memory.fetched.clear(),
        _ => {}
    }

    let reason = Reason::new(problem.code, problem.message);
    match (problem.kind, kind) {
        (ActionErrorKind::Cancelled, _) => {}
        (ActionErrorKind::CheckFailed, ActionKind::Liveness) => {
            replica.memory.liveness_failures += 1;
            if replica.memory.liveness_failures >= liveness_limit(replica) {
                replica.memory.kill = Some((ReplicaState::ReadinessFailed, reason));
            }
        }
        (ActionErrorKind::Unhealthy, _) => {
            replica.memory.unhealthy = replica.main.as_ref().map(|main| (main.id.clone(), reason));
            replica.memory.check_at = Some(now + UNHEALTHY_RETRY_DELAY);
        }
        // The early check of a container that already serves only informs.
        (ActionErrorKind::CheckFailed, ActionKind::Readiness) if replica.status.ready => {
            replica.memory.check_at = Some(now + UNHEALTHY_RETRY_DELAY);
        }
        (ActionErrorKind::CheckFailed, _) => {
            replica.memory.kill = Some((ReplicaState::ReadinessFailed, reason));
        }
        // The probe could not run, so the result is unknown. Rely on the engine's container state.
        (
            ActionErrorKind::NotFound | ActionErrorKind::Unavailable,
            ActionKind::Readiness | ActionKind::Liveness,
        ) => replica.memory.check_at = Some(now + PROBE_RETRY_DELAY),
        (ActionErrorKind::NotFound, ActionKind::Stop) => replica.main = None,
        // Keep the container running: its data is here whether or not the claim is persisted.
        (_, ActionKind::Claim)
            if replica.main.as_ref().is_some_and(ObservedContainer::is_running) =>
        {
            replica.memory.claim_at = Some(now + CLAIM_RETRY_DELAY);
        }
        // An engine that shuts down stops the container, which says nothing about the next attempt.
        (ActionErrorKind::Unavailable, ActionKind::RestartOld) => {}
        (_, ActionKind::RestartOld) => {
            replica.memory.previous_restart_failed =
                replica.previous.as_ref().or(replica.main.as_ref()).map(|it| it.id.clone());
        }
        // Failing to remove the previous container is not a failure of the current one.
        (_, ActionKind::RemoveOld) => {
            replica.memory.remove_previous_failures += 1;
            let salt = replica.status.key.generated_name();
            let delay = retry_delay(replica.memory.remove_previous_failures, &salt);
            replica.memory.remove_previous_at = Some(now + to_signed(delay));
        }
        (ActionErrorKind::ImageMissing, ActionKind::Create(_) | ActionKind::RenameOld)
            if !replica.memory.pulled =>
        {
            replica.memory.image_missing = true;
        }
        (problem_kind, _) => record_failed_attempt(now, replica, kind, problem_kind, reason, hash),
    }
}

/// Records a failure that counts towards the backoff, and schedules the retry.
fn record_failed_attempt(
    now: Timestamp,
    replica: &mut Replica,
    kind: ActionKind,
    problem_kind: ActionErrorKind,
    mut reason: Reason,
    hash: String,
) {
    match (problem_kind, kind) {
        (ActionErrorKind::NotFound, ActionKind::Start(Role::Main) | ActionKind::RenameOld) => {
            replica.main = None;
        }
        (ActionErrorKind::NotFound, ActionKind::RestoreName) => replica.previous = None,
        (ActionErrorKind::NotFound, ActionKind::Start(Role::Init)) => replica.init = None,
        // The result is unknown, and the next attempt checks it first.
        (ActionErrorKind::Unavailable, ActionKind::Resume) => {}
        (_, ActionKind::Resume) => replica.memory.start_refused = Some(reason.clone()),
        (_, ActionKind::Start(_)) => replica.memory.startable = None,
        _ => {}
    }

    // On create, `NotFound` refers to a network or similar resource that may still appear.
    if problem_kind == ActionErrorKind::NotFound && matches!(kind, ActionKind::Create(_)) {
        reason.code = ReasonCode::MissingObject;
    }
    if problem_kind == ActionErrorKind::PullFailed || problem_kind == ActionErrorKind::ImageMissing
    {
        replica.status.image_state = ImageState::Failed;
    }

    replica.memory.pulled = false;
    // The image may be on the node by the next attempt.
    replica.memory.image_missing = false;
    replica.memory.failures += 1;
    // A container that was just stopped may still have held the port.
    if reason.code == ReasonCode::HostPortTaken && replica.memory.failures < MAX_PORT_ATTEMPTS {
        reason.code = ReasonCode::Conflict;
    }

    let delay = retry_delay(replica.memory.failures, &replica.status.key.generated_name());
    replica.status.retry_at = Some(now + to_signed(delay));
    replica.memory.problem = Some(reason);
    replica.memory.failed_action_hash = hash;
}
