//! The per-replica planner: updates a replica's status and chooses its next action.
//!
//! [`plan`] is level-triggered: it looks at the replica's full state, not at the change that led to
//! it. [`outcome`] records the outcome of an action in the replica, and then `plan` runs again.

mod action;
mod facts;
mod gate;
mod image_check;
mod in_place;
mod kept;
mod observe;
mod outcome;
mod past;
mod replace;
mod replica;
mod routes;
mod scheduled;
mod steps;
mod stop;
mod successor;

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use smr_model::{EngineState, Reason, ReasonCode, ReplicaState};

pub use action::{Action, ActionError, ActionErrorKind, ActionKind, Outcome};
pub use in_place::fixed_part;
pub use kept::KeptReplica;
pub use observe::{ContainerSlot, needs_relist};
pub use outcome::record_outcome;
pub use replace::{PREVIOUS_SUFFIX, is_previous};
use steps::Planner;

use self::replica::to_signed;
pub use self::replica::{DesiredReplica, Plan, PlannerState, RenderedTarget, Replica};
use crate::{observed_container::ObservedContainer, role::Role};

/// How long a container runs without becoming ready before its service name may lead to it. During
/// a replacement, new connections wait that long for a ready one.
const PEER_DELAY: SignedDuration = SignedDuration::from_secs(10);

/// How long a removal waits for those of others. Their node may hang, and edits can have left a cycle.
const REMOVAL_ORDER_TIMEOUT: SignedDuration = SignedDuration::from_mins(2);

/// Updates the status and memory of `replica` for the time `now` and returns the next step.
///
/// The result is deterministic. Planning an unchanged replica again produces no transition and no
/// second action.
pub fn plan(now: Timestamp, replica: &mut Replica) -> Plan {
    facts::update_facts(replica);
    let mut planner = Planner::new(now, replica);
    planner.observe();
    planner.note_last_run();
    planner.decide();
    planner.note_previous_serving();
    planner.note_awaited_peers();
    planner.note_past_containers();
    planner.report_ports();
    planner.hide_left_behind();
    planner.finish()
}

impl Planner<'_> {
    /// Copies the observed container state into the status.
    fn observe(&mut self) {
        let shows_outdated_failure =
            self.replica.status.state == ReplicaState::DaemonFailure && self.is_failure_outdated();
        let replica = &mut *self.replica;
        let is_waiting = replica.has_waiting_successor();
        let status = &mut replica.status;
        match replica.main.as_ref().filter(|_| !is_waiting) {
            // The engine is unreachable: keep the last observed state.
            _ if replica.engine_down.is_some() => {}
            Some(main) => {
                if status.container_id != main.id {
                    status.container_id.clone_from(&main.id);
                    status.ready = false;
                    status.exit_code = None;
                    status.interrupted = false;
                }
                status.spec_hash.clone_from(&main.spec_hash);
                status.engine_state = Some(main.state);
                if main.state != EngineState::Created {
                    replica.memory.last_image_id.clone_from(&main.details.image_id);
                }
                status.started_at = main.started_at.or(status.started_at);
                if !main.is_running() {
                    status.ready = false;
                }
                if main.has_exited() {
                    status.exit_code = main.exit_code;
                }
            }
            None => {
                status.ready = false;
                status.addresses.clear();
                let previous = replica.previous.as_ref();
                status.engine_state = previous.map(|previous| previous.state);
                status.container_id = previous.map(|it| it.id.clone()).unwrap_or_default();
            }
        }
        let Some(desired) = &replica.wanted else { return };
        status.dependencies.clone_from(&desired.dependency_names);
        let has_containers = replica.main.is_some() || replica.previous.is_some();
        match &desired.target {
            Ok(target) => {
                // A terminal state keeps its generation until work on the next one starts.
                let is_outdated =
                    status.state.is_attempt_outcome() && status.spec_hash != target.main_hash;
                if !is_outdated && !shows_outdated_failure {
                    status.generation = desired.generation;
                }
                status.image.clone_from(&target.rendered.main.image);
                status.docker_name.clone_from(&target.rendered.docker_name);
            }
            // Existing containers keep the generation they were created for.
            Err(_) if has_containers && status.generation != 0 => {}
            Err(_) => status.generation = desired.generation,
        }
        self.mark_outdated();
    }

    /// Returns whether the last failed action was for a definition that has changed since. Its
    /// error says nothing about the new one, and would end a wait or a rollout.
    fn is_failure_outdated(&self) -> bool {
        let failed = &self.replica.memory.failed_action_hash;
        let desired = self.replica.wanted.as_ref().filter(|it| it.kept.is_none());
        let target = desired.and_then(|it| it.target.as_ref().ok());
        !failed.is_empty() && target.is_some_and(|it| it.main_hash != *failed)
    }

    fn note_awaited_peers(&mut self) {
        let status = &mut self.replica.status;
        let due = status.since + PEER_DELAY;
        status.awaits_peers = status.is_starting() && (status.awaits_peers || due <= self.now);
        if status.is_starting() && !status.awaits_peers {
            self.wake_at(due);
        }
    }

    fn decide(&mut self) {
        let Some(desired) = self.replica.wanted.clone() else {
            return self.plan_removal();
        };
        self.replica.memory.checked_volumes.clear();
        self.replica.memory.removal_since = None;

        if let Some((kind, hash)) = &self.replica.busy {
            self.plan.cancel = self.is_action_stale(&desired, *kind, hash) && kind.is_cancellable();
            if *kind == ActionKind::RemoveOld
                && let Ok(target) = &desired.target
            {
                self.expect_replacement(target);
            }
            return;
        }

        if self.engine_is_down() {
            return;
        }
        if self.replica.is_suspended() && !self.replica.must_stop() {
            return self.suspend(&desired);
        }

        match (&desired.kept, &desired.target) {
            (Some(kept), _) => return self.decide_kept(&desired, kept),
            // The definition is unknown, and the container may have to be kept.
            (None, Err(reason)) if self.replica.status.run.is_some() => {
                self.replica.status.reason = Some(reason.clone());
                return;
            }
            (None, _) => self.replica.status.run = None,
        }
        if self.replica.is_stopped {
            return self.stop(&desired);
        }
        if self.clear_stopped_container() {
            return;
        }

        self.show_problem();
        if desired.restart_token != self.replica.status.restart_token {
            self.reset_backoff_once(&format!("restart {}", desired.restart_token));
            if self.replica.main.is_some() || self.replica.init.is_some() {
                self.enter(ReplicaState::Restarting, None);
                return self.remove_all(true);
            }
            self.restart_done(&desired.restart_token);
        }

        match &desired.target {
            Ok(target) => self.converge(&desired, target),
            Err(reason) => self.without_target(reason),
        }
    }

    /// Returns whether the action in progress, started for the target `hash`, is no longer wanted.
    fn is_action_stale(&self, desired: &DesiredReplica, kind: ActionKind, hash: &str) -> bool {
        let can_respond =
            |main: &ObservedContainer| main.is_running() && main.state != EngineState::Paused;
        let probe_is_moot = matches!(kind, ActionKind::Readiness | ActionKind::Liveness)
            && !self.replica.main.as_ref().is_some_and(can_respond);
        // The early check of a container that already serves must not delay the report of an outage.
        let delays_report = kind == ActionKind::Readiness
            && self.replica.status.ready
            && (desired.disconnected.is_some() || self.replica.engine_down.is_some());
        probe_is_moot
            || delays_report
            || desired.lost_namespace.is_some()
            || self.replica.must_stop()
            || self.replica.is_suspended()
            || match &desired.kept {
                Some(kept) => self.probe_delays_kept(desired, kept),
                None => desired.restart_token != self.replica.status.restart_token,
            }
            || desired.target.as_ref().is_ok_and(|t| t.main_hash != hash)
    }

    /// Moves the failure of the last action into the status.
    fn show_problem(&mut self) {
        if let Some(problem) = self.replica.memory.problem.take() {
            if self.is_failure_outdated() {
                self.replica.status.retry_at = None;
                return;
            }
            // A missing prerequisite makes the replica pending, not failed.
            let state = match problem.code {
                ReasonCode::MissingObject
                | ReasonCode::DataElsewhere
                | ReasonCode::VolumeNotClaimed
                | ReasonCode::VolumeMissing => ReplicaState::Pending,
                _ => ReplicaState::DaemonFailure,
            };
            self.enter(state, Some(problem));
        }
    }

    /// Plans the removal of a replica that should not exist.
    fn plan_removal(&mut self) {
        if let Some((kind, _)) = &self.replica.busy {
            self.plan.cancel = kind.is_cancellable();
            return;
        }
        // A successor waits for the replica's containers, so they must outlast its one-off writers.
        if self.replica.has_stopping_one_offs || self.waits_for_others() {
            return;
        }
        // While the engine is down, it may have containers that were never observed.
        let nothing_left = !self.has_containers() && self.replica.engine_down.is_none();
        let volumes = self.replica.locations.image_volumes();
        let removes_volumes = self.replica.locations.is_removed
            && volumes.iter().any(|it| !self.replica.memory.checked_volumes.contains(it));
        if nothing_left && !removes_volumes {
            self.plan.is_removed = true;
            return;
        }
        self.reset_backoff_once("delete");
        if let Some(problem) = self.replica.memory.problem.take() {
            self.enter(ReplicaState::Delete, Some(problem));
        }
        self.enter_keeping_reason(ReplicaState::Delete);
        if self.engine_is_down() {
            return;
        }
        if self.waits_for_retry() {
            return;
        }
        if nothing_left {
            self.replica.memory.checked_volumes.clone_from(&volumes);
            return self.start_action(Action::RemoveVolumes { volumes }, "");
        }
        self.remove_all(false);
    }

    fn waits_for_others(&mut self) -> bool {
        if !self.replica.stops_after_others || !self.replica.is_running() {
            return false;
        }
        let limit =
            *self.replica.memory.removal_since.get_or_insert(self.now) + REMOVAL_ORDER_TIMEOUT;
        if self.now < limit {
            self.wake_at(limit);
        }
        self.now < limit
    }

    fn engine_is_down(&mut self) -> bool {
        let Some(why) = self.replica.engine_down.clone() else {
            if self
                .replica
                .status
                .reason
                .as_ref()
                .is_some_and(|r| r.code == ReasonCode::EngineUnavailable)
            {
                self.replica.status.reason = None;
            }
            return false;
        };
        self.replica.status.engine_state = None;
        self.replica.status.reason = Some(Reason::new(ReasonCode::EngineUnavailable, why));
        true
    }

    /// Handles a replica without a target: a running container is kept, otherwise the replica
    /// waits.
    fn without_target(&mut self, reason: &Reason) {
        if self.replica.is_running() {
            let message = format!("{}; the running container is kept", reason.message);
            self.replica.status.reason = Some(Reason::new(reason.code.clone(), message));
            return;
        }
        let is_finished =
            matches!(self.replica.status.state, ReplicaState::Completed | ReplicaState::Failed);
        if !is_finished {
            self.enter_pending(reason);
        }
    }

    /// A corrected definition does not inherit the backoff of the broken one.
    fn forget_failures_of_other(&mut self, target: &RenderedTarget) {
        if self.replica.memory.failed_hash != target.main_hash {
            self.replica.memory.failed_hash.clone_from(&target.main_hash);
            self.replica.memory.failures = 0;
            // These flags refer to the previous definition's image.
            self.replica.memory.image_missing = false;
            self.replica.memory.pulled = false;
            self.replica.memory.fetched.clear();
            self.replica.memory.depends_since = None;
            if self.replica.status.image_state == smr_model::ImageState::Failed {
                self.replica.status.image_state = smr_model::ImageState::Idle;
            }
            if self.replica.status.state == ReplicaState::DaemonFailure {
                self.replica.status.retry_at = None;
            }
        }
    }

    /// Completes a job without running it.
    fn skip(&mut self, desired: &DesiredReplica, target: &RenderedTarget) {
        if self.has_containers() {
            return self.remove_all(true);
        }
        let status = &mut self.replica.status;
        (status.generation, status.exit_code, status.retry_at) = (desired.generation, None, None);
        status.quick_deaths = 0;
        status.spec_hash.clone_from(&target.main_hash);
        self.enter(
            ReplicaState::Completed,
            Some(Reason::new(ReasonCode::Completed, "not run, because of a rollback")),
        );
    }

    fn converge(&mut self, desired: &DesiredReplica, target: &Arc<RenderedTarget>) {
        self.forget_failures_of_other(target);
        if target.rendered.is_scheduled {
            return self.await_runs(desired, target);
        }
        if target.rendered.is_skipped {
            return self.skip(desired, target);
        }
        if self.plan_previous(desired, target) {
            return;
        }
        let Some(main) = self.replica.main.clone() else {
            self.create(desired, target);
            return self.restore_predecessor(target);
        };
        if main.spec_hash != target.main_hash
            || matches!(main.state, EngineState::Dead | EngineState::Removing)
        {
            self.reset_backoff_once(&format!("replace by {}", target.main_hash));
            return self.replace_outdated(desired, target, &main);
        }
        match main.state {
            EngineState::Created => {
                if self.replica.memory.startable.as_ref() != Some(&main.id) {
                    return self.remove_all(false);
                }
                if self.waits_for_access() {
                    return;
                }
                if self.waits_for_retry() || self.claim_volumes(target, Role::Main, &main) {
                    return;
                }
                if self.replica.has_waiting_successor() {
                    return self.stop_predecessor(target);
                }

                self.advance_to(ReplicaState::Start);
                self.start_action(
                    Action::Start { role: Role::Main, id: main.id },
                    &target.main_hash,
                );
            }
            EngineState::Exited | EngineState::Dead | EngineState::Removing => {
                self.handle_exit(target, &main);
            }
            EngineState::Running | EngineState::Paused | EngineState::Restarting => {
                self.plan_running(desired, target, &main);
            }
        }
    }

    /// Plans readiness and liveness probes for a running main container.
    fn plan_running(
        &mut self,
        desired: &DesiredReplica,
        target: &Arc<RenderedTarget>,
        main: &ObservedContainer,
    ) {
        self.replica.status.image_state = smr_model::ImageState::Pulled;
        self.replica.memory.replacing_hash.clear();

        if let Some(reason) = &desired.lost_namespace {
            if !self.waits_for_retry() {
                self.replica.status.ready = false;
                self.enter(ReplicaState::Restarting, Some(reason.clone()));
                self.remove_all(true);
            }
            return;
        }
        if let Some((state, reason)) = self.replica.memory.kill.clone() {
            // The engine may have rejected an earlier stop.
            if self.waits_for_retry() {
                return;
            }
            self.enter(state, Some(reason.clone()));
            self.enter(ReplicaState::Kill, Some(reason));
            let stop = Action::Stop {
                id: main.id.clone(),
                timeout: target.rendered.stop_timeout,
                signal: target.rendered.main.stop_signal.clone(),
            };
            return self.start_action(stop, &target.main_hash);
        }

        self.replica.status.retry_at = None;
        if let Some(reason) = &desired.disconnected {
            // Remember the readiness result, so that no new probe is needed after reconnecting.
            if self.replica.status.ready {
                self.replica.memory.ready_id = Some(main.id.clone());
            }
            self.replica.status.ready = false;
            return self.enter(ReplicaState::ReadinessCheck, Some(reason.clone()));
        }
        if main.state == EngineState::Paused {
            // A paused container cannot answer probes, which is not a failure.
            let text = "the container is paused; resume it with `docker unpause`";
            self.replica.status.reason = Some(Reason::new(ReasonCode::Paused, text));
            return;
        }

        let ready = self.replica.status.ready
            || (target.rendered.readiness.is_empty() && !self.awaits_image_check(main))
            || self.replica.memory.ready_id.as_deref() == Some(main.id.as_str());
        if !ready {
            return self.check_readiness(target, main);
        }
        if self.waits_for_routes(target, main) || self.waits_for_uptime(target) {
            return;
        }

        if !self.replica.status.ready || self.replica.status.state != ReplicaState::Running {
            self.enter_running();
        }

        // Clear a stale reason, such as an earlier template error.
        self.replica.status.reason = self
            .crash_loop_reason()
            .or_else(|| self.unhealthy_reason(target, main))
            .or_else(|| self.replica.refused_route(&target.rendered))
            .or_else(|| self.unproven_reason(desired, target, main));
        if self.replica.previous.is_some() && self.remove_previous(target) {
            return;
        }
        if self.claim_while_running(target, main) || self.try_route_ports(target, main) {
            return;
        }

        self.check_liveness(target, main);
        self.check_image_early(target, main);
    }

    fn check_readiness(&mut self, target: &Arc<RenderedTarget>, main: &ObservedContainer) {
        match self.replica.memory.unhealthy.clone().filter(|(id, _)| *id == main.id) {
            // This state fails a rollout immediately. The container is not killed, because a
            // database may need a long time to recover.
            Some((_, reason)) => self.enter(ReplicaState::ReadinessFailed, Some(reason)),
            None => self.enter(ReplicaState::ReadinessCheck, None),
        }

        if let Some(at) = self.replica.memory.check_at.filter(|at| *at > self.now) {
            return self.wake_at(at);
        }
        let probe = Action::Readiness { id: main.id.clone(), target: Arc::clone(target) };
        self.start_action(probe, &target.main_hash);
    }

    fn enter_running(&mut self) {
        if !self.replica.status.ready {
            self.replica.memory.trusts_image_check = false;
            self.enter(ReplicaState::ReadinessCheck, None);
            self.enter(ReplicaState::ReadinessReady, None);
        }
        self.replica.status.ready = true;
        self.replica.memory.failures = 0;
        self.replica.memory.liveness_failures = 0;
        self.replica.memory.liveness_at = None;
        self.enter(ReplicaState::Running, None);
    }

    fn check_liveness(&mut self, target: &Arc<RenderedTarget>, main: &ObservedContainer) {
        let Some(interval) = target.rendered.liveness.iter().map(|p| p.interval).min() else {
            return;
        };
        let due = *self.replica.memory.liveness_at.get_or_insert(self.now + to_signed(interval));
        if due > self.now {
            return self.wake_at(due);
        }

        self.replica.memory.liveness_at = None;
        let probe = Action::Liveness { id: main.id.clone(), target: Arc::clone(target) };
        self.start_action(probe, &target.main_hash);
    }

    /// Quotes the health check of a replica that was ready, and fails it now.
    fn unhealthy_reason(
        &self,
        target: &RenderedTarget,
        main: &ObservedContainer,
    ) -> Option<Reason> {
        if !self.replica.status.is_unhealthy() {
            return None;
        }

        let failure = match main.details.health_output.trim() {
            "" => "its health check fails".to_owned(),
            output => crate::describe_failed_check(
                output,
                &main.details.health_command,
                &target.rendered.mask,
            ),
        };
        let message = format!("{failure}; it gets no new clients while another replica is healthy");
        Some(Reason::new(ReasonCode::Unhealthy, message))
    }
}

#[cfg(test)]
mod tests;
