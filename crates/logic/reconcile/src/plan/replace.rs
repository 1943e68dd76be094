//! The previous container, which serves while its replacement is created.
//!
//! The new container needs the old one's name, but the old one must serve until the new one is ready or,
//! with stop-first, created. So the old container is renamed to `<name>.previous` and removed afterwards. The names
//! alone tell the two apart, so smr can crash at any point without losing track of them.

use std::sync::Arc;

use smr_model::{EngineState, Reason, ReasonCode, ReplicaState, spec::UpdateOrder};

use super::{
    Action, ActionKind,
    replica::{DesiredReplica, RenderedTarget, Replica, to_signed},
    steps::Planner,
};
use crate::{
    access::{Access, ContainerKind},
    backoff::crash_delay,
    observed_container::ObservedContainer,
};

/// Name suffix of a previous container.
pub const PREVIOUS_SUFFIX: &str = ".previous";
const START_FIRST_MESSAGE: &str = "the previous container keeps running until the new one is ready";
const STOP_FIRST_MESSAGE: &str = "the previous container keeps running for now, but stops before the new one \
    starts (`stop-first`, as written or because the two could not run side by side)";

/// Returns whether this is the name of a previous container.
pub fn is_previous(name: &str) -> bool {
    name.ends_with(PREVIOUS_SUFFIX)
}

impl Replica {
    /// Returns whether the main or the previous container is running.
    pub fn is_running(&self) -> bool {
        [&self.main, &self.previous].into_iter().flatten().any(ObservedContainer::is_running)
    }

    /// Returns the id of the container that serves the replica's traffic: the ready one, or the
    /// previous one until its replacement is ready.
    pub fn serving(&self) -> Option<&str> {
        let running = |container: &&ObservedContainer| container.is_running();
        if self.status.ready {
            return self.main.as_ref().filter(running).map(|container| container.id.as_str());
        }
        let desired = self.wanted.as_ref()?;
        let is_outdated = |container: &&ObservedContainer| {
            self.memory.serving_id.as_ref() == Some(&container.id)
                && !desired.target.as_ref().is_ok_and(|it| it.main_hash == container.spec_hash)
        };
        let main = self.main.as_ref().filter(running).filter(is_outdated);
        let previous = self.previous.as_ref().filter(running);
        main.or(previous.filter(|it| it.id != self.status.superseded_container_id))
            .map(|container| container.id.as_str())
    }
}

impl Planner<'_> {
    /// Marks the replica as not ready if its container is outdated, and remembers whether that
    /// container was serving.
    pub(super) fn mark_outdated(&mut self) {
        let Replica { wanted: desired, main, status, memory, engine_down, .. } = &mut *self.replica;
        if engine_down.is_some() {
            return;
        }
        if let Some(Ok(target)) = desired.as_ref().map(|desired| &desired.target)
            && let Some(main) = main
            && main.spec_hash != target.main_hash
        {
            // After smr restarts, only the stored status shows whether this container was serving.
            let was_serving = !memory.was_planned
                && if main.is_running() {
                    status.serving == status.addresses
                } else {
                    !status.serving.is_empty()
                };
            if status.ready || was_serving {
                memory.serving_id = Some(main.id.clone());
                // If its definition returns, it serves on without another probe.
                memory.ready_id = main.is_running().then(|| main.id.clone());
            }
            status.ready = false;
        }
        memory.was_planned = true;
    }

    /// Resets the status once per replacement, so that the outdated container is not mistaken for
    /// the desired one.
    pub(super) fn expect_replacement(&mut self, target: &Arc<RenderedTarget>) {
        let is_outdated = |main: &ObservedContainer| main.spec_hash != target.main_hash;
        if self.replica.memory.replacing_hash != target.main_hash
            && self.replica.main.as_ref().is_some_and(is_outdated)
        {
            self.replica.memory.replacing_hash.clone_from(&target.main_hash);
            self.replica.memory.trusts_image_check = self.trusts_image_check();
            (self.replica.status.quick_deaths, self.replica.status.restart_attempts) = (0, None);
            self.enter(ReplicaState::Created, None);
        }
    }

    /// Returns whether a successor must run for longer. One that crashes at its start would otherwise be
    /// ready for a moment, which is enough to remove the container that works.
    pub(super) fn waits_for_uptime(&mut self, target: &RenderedTarget) -> bool {
        let Replica { status, memory, .. } = &*self.replica;
        // Among many retries, one may be slow to fail.
        let factor = if status.quick_deaths > 0 { 5 } else { 1 };
        let due = memory.port_checks.first_at + to_signed(target.rendered.min_uptime * factor);
        let waits = !status.ready
            && self.keeps_previous()
            && (memory.port_checks.first_at..due).contains(&self.now);
        if waits {
            self.enter(ReplicaState::ReadinessCheck, None);
            self.wake_at(due);
        }
        waits
    }

    /// Returns whether the next successor must pass the health check of its image. Many images have
    /// a check that never passes in a given setup, so a first container need not, nor the successor
    /// of an unhealthy one. A check that is new counts only while the old container can go on serving.
    fn trusts_image_check(&self) -> bool {
        let Replica { previous, main, wanted, .. } = &*self.replica;
        let is_start_first = wanted.as_ref().is_some_and(|it| it.order == UpdateOrder::StartFirst);

        let running = previous.iter().chain(main).find(|it| it.is_running());
        running.is_some_and(|predecessor| match predecessor.details.health {
            "" => is_start_first,
            health => health != "unhealthy",
        })
    }

    /// Returns whether a successor without readiness probes has yet to pass the check of its image.
    pub(super) fn awaits_image_check(&self, main: &ObservedContainer) -> bool {
        self.replica.memory.trusts_image_check
            && matches!(main.details.health, "starting" | "unhealthy")
    }

    /// Returns whether the previous container stays when the others are removed.
    pub(super) fn keeps_previous(&self) -> bool {
        let is_start_first = |desired: &DesiredReplica| desired.order == UpdateOrder::StartFirst;
        let is_running = self.replica.previous.as_ref().is_some_and(ObservedContainer::is_running);

        (is_running && self.replica.wanted.as_ref().is_some_and(is_start_first))
            || self.awaits_successor()
    }

    /// Restores, restarts or removes the previous container if that is due. Returns whether
    /// planning ends here.
    pub(super) fn plan_previous(
        &mut self,
        desired: &DesiredReplica,
        target: &Arc<RenderedTarget>,
    ) -> bool {
        let Some(previous) = self.replica.previous.clone() else { return false };
        let has_started = self.replica.main.iter().any(|it| it.state != EngineState::Created);
        let is_target = |container: &ObservedContainer| container.spec_hash == target.main_hash;
        let wanted_again = is_target(&previous)
            && previous.state == EngineState::Running
            && !self.replica.main.as_ref().is_some_and(is_target);
        if wanted_again {
            self.restore_previous(previous, target);
            return true;
        }
        if self.awaits_successor() {
            return false;
        }

        let completed = self.replica.status.state == ReplicaState::Completed;
        let stops_first = desired.order == UpdateOrder::StopFirst;
        if !stops_first && !completed && self.should_restart_previous(&previous, target) {
            return self.restart_previous(&previous, target);
        }
        if stops_first || completed || !previous.is_running() {
            return self.remove_previous(target) || (stops_first && !has_started);
        }
        false
    }

    /// Returns whether the previous container should be restarted: it exited and its replacement is
    /// not ready.
    fn should_restart_previous(
        &self,
        previous: &ObservedContainer,
        target: &RenderedTarget,
    ) -> bool {
        self.is_restartable(previous, target)
            && !self.replica.status.ready
            && previous.id != self.replica.status.superseded_container_id
    }

    /// Restarts the previous container with the usual crash backoff. Returns whether an action was
    /// planned.
    pub(super) fn restart_previous(
        &mut self,
        previous: &ObservedContainer,
        target: &Arc<RenderedTarget>,
    ) -> bool {
        if self.replica.access(ContainerKind::Outdated) != Access::Allowed {
            return false;
        }
        let name = self.replica.status.key.generated_name();
        let (count, at) = &mut self.replica.memory.previous_restarts;
        if let Some(at) = at.filter(|at| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        *count += 1;
        *at = Some(self.now + to_signed(crash_delay(*count + 1, &name)));
        self.start_action(Action::RestartOld { id: previous.id.clone() }, &target.main_hash);
        true
    }

    /// Switches back to the still running previous container, whose definition is desired again.
    fn restore_previous(&mut self, previous: ObservedContainer, target: &Arc<RenderedTarget>) {
        self.reset_backoff_once(&format!("back to {}", target.main_hash));
        if self.waits_for_retry() {
            return;
        }
        let others = [&self.replica.main, &self.replica.init].into_iter().flatten();
        let ids: Vec<String> = others.map(|container| container.id.clone()).collect();
        let init = self.replica.init.as_ref().map(|init| init.id.clone());
        if ids.is_empty() {
            let name = target.rendered.main.name.clone();
            return self
                .start_action(Action::RestoreName { id: previous.id, name }, &target.main_hash);
        }
        self.enter(ReplicaState::Created, None);
        self.enter(ReplicaState::Clean, None);
        self.replica.status.quick_deaths = 0;
        self.replica.memory.ready_id = None;
        self.replica.memory.kill = None;
        let (signal, timeout) = stop_settings(target);
        self.start_action(Action::Remove { ids, init, signal, timeout }, &target.main_hash);
    }

    /// Removes the previous container unless a retry delay is pending. Returns whether an action
    /// was planned.
    pub(super) fn remove_previous(&mut self, target: &Arc<RenderedTarget>) -> bool {
        let Some(previous) = self.replica.previous.clone() else { return false };
        if let Some(at) = self.replica.memory.remove_previous_at.filter(|at| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        let (signal, timeout) = stop_settings(target);
        self.start_action(
            Action::RemoveOld { id: previous.id, signal, timeout },
            &target.main_hash,
        );
        true
    }

    /// Copies the desired ports into the status. Other nodes send connections to the ports in the
    /// status, so the old ones stay while an outdated container still serves.
    pub(super) fn report_ports(&mut self) {
        let replica = &mut *self.replica;
        let Some(Ok(target)) = replica.wanted.as_ref().map(|it| &it.target) else { return };
        let is_outdated = |it: &ObservedContainer| it.spec_hash != target.main_hash;
        // One that served is restarted if it exits while its successor cannot start.
        let serving = [replica.serving(), replica.memory.serving_id.as_deref()];
        let main_serves =
            replica.main.iter().any(|it| serving.contains(&Some(&it.id)) && is_outdated(it));
        // A previous container that is not running now is restarted, as after a reboot.
        let previous_may_serve = !replica.status.ready && replica.previous.iter().any(is_outdated);
        if main_serves || previous_may_serve {
            return;
        }
        let route_ports = replica.effective_route_ports(&target.rendered);
        let (status, rendered) = (&mut replica.status, &target.rendered);
        // If the successor fails now, the previous container would get clients at the new ports.
        let is_changed = status.ports != rendered.ports
            || status.route_ports != route_ports
            || status.exposure != rendered.exposure;
        match replica.previous.as_ref().filter(|it| is_outdated(it)) {
            Some(previous) if is_changed => status.superseded_container_id.clone_from(&previous.id),
            None if replica.engine_down.is_none() => status.superseded_container_id.clear(),
            _ => {}
        }
        status.ports.clone_from(&rendered.ports);
        status.route_ports = route_ports;
        status.exposure.clone_from(&rendered.exposure);
    }

    /// Notes in the status reason whether the previous container is still serving.
    pub(super) fn note_previous_serving(&mut self) {
        let replica = &mut *self.replica;
        let was_serving = |container: &ObservedContainer| {
            container.is_running() && replica.memory.serving_id.as_ref() == Some(&container.id)
        };
        let target = replica.wanted.as_ref().and_then(|desired| desired.target.as_ref().ok());
        let main_serves = replica.main.as_ref().is_some_and(|main| {
            target.is_some_and(|target| target.main_hash != main.spec_hash) && was_serving(main)
        });
        let previous_runs = replica.previous.as_ref().is_some_and(ObservedContainer::is_running);
        let starts_first =
            replica.wanted.as_ref().is_some_and(|it| it.order == UpdateOrder::StartFirst);
        let is_stopping = matches!(
            replica.busy,
            Some((ActionKind::Remove | ActionKind::RemoveOld | ActionKind::Stop, _))
        );
        let is_serving = (main_serves || previous_runs)
            && (starts_first || !is_stopping)
            && !replica.status.ready
            && replica.engine_down.is_none();

        let stops_first =
            replica.wanted.as_ref().is_some_and(|it| it.order == UpdateOrder::StopFirst);
        let message = if stops_first { STOP_FIRST_MESSAGE } else { START_FIRST_MESSAGE };
        let reason = &mut replica.status.reason;
        match reason {
            None if is_serving => *reason = Some(Reason::new(ReasonCode::PreviousServes, message)),
            Some(it) if it.code == ReasonCode::PreviousServes && !is_serving => *reason = None,
            Some(it) if it.code == ReasonCode::PreviousServes => {
                message.clone_into(&mut it.message)
            }
            Some(reason) => {
                // A reason outlasts the plan that set it, so it may have a remark already.
                let cause = [START_FIRST_MESSAGE, STOP_FIRST_MESSAGE]
                    .iter()
                    .find_map(|remark| reason.message.strip_suffix(*remark)?.strip_suffix("; "))
                    .unwrap_or(&reason.message);
                reason.message =
                    if is_serving { format!("{cause}; {message}") } else { cause.to_owned() };
            }
            None => {}
        }
    }
}

fn stop_settings(target: &RenderedTarget) -> (String, std::time::Duration) {
    (target.rendered.main.stop_signal.clone(), target.rendered.stop_timeout)
}
