//! Planner steps that bring a container up and handle its exit.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    ImageState, Reason, ReasonCode, ReplicaState, VolumeOrigin,
    spec::{PullPolicy, RestartPolicy},
};

use super::{
    Action,
    replace::PREVIOUS_SUFFIX,
    replica::{DesiredReplica, Plan, PlannerState, RenderedTarget, Replica, to_signed},
};
use crate::{
    backoff::{crash_delay, recovery_period, retry_delay},
    observed_container::ObservedContainer,
    role::Role,
};

/// Run time after which a container counts as healthy, so that its next crash resets the count.
const HEALTHY_RUN_TIME: SignedDuration = SignedDuration::from_mins(10);
/// Run time after which an exit with code 0 is no crash: many workers end by design after a time limit.
const DELIBERATE_RUN_TIME: SignedDuration = SignedDuration::from_secs(10);
/// Exit code of a process that was killed.
pub(super) const SIGKILL_EXIT_CODE: i64 = 137;
/// Number of consecutive quick crashes that counts as a crash loop.
const CRASH_LOOP_THRESHOLD: u32 = 6;

/// The least delay in a crash loop, so that a short `restartDelay` cannot keep the engine busy.
const MIN_LOOP_DELAY: std::time::Duration = std::time::Duration::from_secs(1);

/// The least delay for a kept container, as in Docker. Compose stops following a container unless it
/// sees the state `restarting` after an exit.
const MIN_KEPT_DELAY: std::time::Duration = std::time::Duration::from_millis(100);

/// The startup states, in order.
const STARTUP_STATES: [ReplicaState; 7] = [
    ReplicaState::Created,
    ReplicaState::Clean,
    ReplicaState::Prepare,
    ReplicaState::DependsChecking,
    ReplicaState::DependsSolved,
    ReplicaState::Init,
    ReplicaState::Start,
];
const PREPARE_INDEX: usize = 2;

/// The state of one planning pass.
pub(super) struct Planner<'a> {
    pub(super) now: Timestamp,
    pub(super) replica: &'a mut Replica,
    pub(super) plan: Plan,
}

impl<'a> Planner<'a> {
    pub(super) fn new(now: Timestamp, replica: &'a mut Replica) -> Self {
        Self { now, replica, plan: Plan::default() }
    }

    pub(super) fn finish(self) -> Plan {
        self.plan
    }

    /// Transitions to a state. If the replica is already in it, only the reason is updated.
    pub(super) fn enter(&mut self, state: ReplicaState, reason: Option<Reason>) {
        let Replica { status, wanted: desired, .. } = &mut *self.replica;
        if status.state != state {
            status.state = state;
            status.since = self.now;
            if let Some(desired) = desired.as_ref().filter(|desired| desired.target.is_ok()) {
                status.generation = desired.generation;
            }
            self.plan.transitions.push((state, reason.clone()));
        }
        self.replica.status.reason = reason;
    }

    pub(super) fn enter_keeping_reason(&mut self, state: ReplicaState) {
        let reason = self.replica.status.reason.clone();
        self.enter(state, reason);
    }

    /// Advances through the startup states up to `target`, recording each transition.
    pub(super) fn advance_to(&mut self, target: ReplicaState) {
        // The attempts to find missing data are frequent, and each would otherwise add its events.
        if self
            .replica
            .status
            .reason
            .as_ref()
            .is_some_and(|it| it.code == ReasonCode::VolumeMissing)
        {
            return;
        }
        let index_of = |state| STARTUP_STATES.iter().position(|&s| s == state);
        let last = index_of(target).expect("the target is a startup state");
        let next = match index_of(self.replica.status.state) {
            Some(current) if current >= last => return,
            Some(current) => (current + 1).max(PREPARE_INDEX),
            None => PREPARE_INDEX,
        };
        for &state in STARTUP_STATES.get(next..=last).unwrap_or_default() {
            if state != ReplicaState::Init || target == ReplicaState::Init {
                self.enter(state, None);
            }
        }
    }

    pub(super) fn wake_at(&mut self, at: Timestamp) {
        self.plan.wake_at = self.plan.wake_at.into_iter().chain([at]).min();
    }

    pub(super) fn start_action(&mut self, action: Action, hash: &str) {
        self.replica.busy = Some((action.kind(), hash.to_owned()));
        self.plan.action = Some(action);
    }

    /// Returns whether a retry delay is still pending, and schedules a wakeup if so.
    pub(super) fn waits_for_retry(&mut self) -> bool {
        match self.replica.status.retry_at {
            Some(at) if at > self.now => {
                self.wake_at(at);
                true
            }
            Some(_) => {
                self.replica.status.retry_at = None;
                false
            }
            None => false,
        }
    }

    /// Resets the backoff once per user request, so that earlier failures do not delay the request.
    pub(super) fn reset_backoff_once(&mut self, request: &str) {
        if self.replica.memory.last_backoff_reset != request {
            request.clone_into(&mut self.replica.memory.last_backoff_reset);
            self.replica.memory.failures = 0;
            self.replica.memory.problem = None;
            self.replica.status.retry_at = None;
        }
    }

    pub(super) fn has_containers(&self) -> bool {
        let Replica { main, init, previous, .. } = &*self.replica;
        main.is_some() || init.is_some() || previous.is_some()
    }

    /// Stops and removes the replica's containers, except a previous container that is still
    /// serving.
    pub(super) fn remove_all(&mut self, clean: bool) {
        self.remove_containers(clean, true);
    }

    pub(super) fn remove_containers(&mut self, clean: bool, with_init: bool) {
        if self.waits_for_retry() {
            return;
        }
        if clean {
            self.enter(ReplicaState::Clean, None);
        }
        let previous = self.replica.previous.as_ref().filter(|_| !self.keeps_previous());
        let init = self.replica.init.as_ref().filter(|_| with_init);
        let containers = [self.replica.main.as_ref(), init, previous];
        let init = init.map(|init| init.id.clone());
        let ids = containers.into_iter().flatten().map(|container| container.id.clone()).collect();
        let target = self.replica.wanted.as_ref().and_then(|w| w.target.as_ref().ok()).cloned();
        // A deleted replica has no rendered spec. Use the last known timeout and the container's
        // own stop signal.
        let timeout =
            target.as_ref().map_or(self.replica.stop_timeout(), |t| t.rendered.stop_timeout);
        let signal = target.map(|t| t.rendered.main.stop_signal.clone()).unwrap_or_default();
        let hash = self.target_hash();
        self.replica.memory.ready_id = None;
        self.replica.memory.kill = None;
        self.replica.memory.pulled = false;
        self.replica.memory.image_missing = false;
        self.start_action(Action::Remove { ids, init, signal, timeout }, &hash);
    }

    fn remove_init(&mut self, id: String, hash: &str) {
        let timeout = self.replica.stop_timeout();
        let init = Some(id.clone());
        self.start_action(
            Action::Remove { ids: vec![id], init, signal: String::new(), timeout },
            hash,
        );
    }

    fn target_hash(&self) -> String {
        let target = self.replica.wanted.as_ref().and_then(|w| w.target.as_ref().ok());
        target.map(|t| t.main_hash.clone()).unwrap_or_default()
    }

    /// Completes a requested restart once the old containers are gone, and resets the counters.
    pub(super) fn restart_done(&mut self, token: &str) {
        token.clone_into(&mut self.replica.status.restart_token);
        self.replica.status.retry_at = None;
        (self.replica.status.quick_deaths, self.replica.status.restart_attempts) = (0, None);
        let drafts = std::mem::take(&mut self.replica.memory.drafts);
        self.replica.memory = PlannerState { drafts, ..PlannerState::default() };
        self.enter(ReplicaState::Restarting, None);
    }

    /// Plans the next step towards creating the main container.
    pub(super) fn create(&mut self, desired: &DesiredReplica, target: &Arc<RenderedTarget>) {
        let is_finished =
            matches!(self.replica.status.state, ReplicaState::Completed | ReplicaState::Failed);
        if is_finished && self.replica.status.spec_hash == target.main_hash {
            return;
        }
        if self.waits_for_retry() {
            return;
        }
        if !self.has_prerequisites(desired) {
            return;
        }

        // The old container is about to stop, here or on another node.
        let has_predecessor = self.replica.predecessor().is_some();
        let needs_images_first = has_predecessor || self.awaits_only_handover();
        if (needs_images_first && !self.has_images(target)) || self.waits_for_access() {
            return;
        }

        if let Some(init) = target.rendered.init.as_ref().filter(|_| !self.defers_init(target))
            && !self.init_is_done(target, init, desired.generation)
        {
            return;
        }
        if !has_predecessor {
            self.advance_to(ReplicaState::Start);
        }

        let rendered = &target.rendered;
        let (image, auth, pull) = (&rendered.main.image, &rendered.auth, rendered.pull);
        if self.has_to_pull(pull, Role::Main) {
            let (image, auth) = (image.clone(), auth.clone());
            let from_registry = pull != PullPolicy::Never;
            let pull =
                Action::Pull { role: Role::Main, image, auth, from_registry, if_missing: false };
            return self.start_action(pull, &target.main_hash);
        }
        if let Some(outdated) = &self.replica.main {
            let rename = Action::RenameOld {
                id: outdated.id.clone(),
                name: format!("{}{PREVIOUS_SUFFIX}", rendered.main.name),
                image: image.clone(),
            };
            return self.start_action(rename, &target.main_hash);
        }
        let mut spec = Box::new(rendered.main.clone());
        self.replica.locations.prepare(Role::Main, &mut spec);
        self.replica.memory.created_generation = Some(desired.generation);
        let create = Action::Create {
            role: Role::Main,
            spec,
            hash: target.main_hash.clone(),
            generation: desired.generation,
            service: self.replica.locations.service.clone(),
        };
        self.start_action(create, &target.main_hash);
    }

    /// Claims the container's volumes for this node, which must happen before it writes to them.
    /// Returns whether an action was planned.
    pub(super) fn claim_volumes(
        &mut self,
        target: &Arc<RenderedTarget>,
        role: Role,
        container: &ObservedContainer,
    ) -> bool {
        let RenderedTarget { rendered, main_hash, .. } = &**target;
        let name = match (&rendered.init, role) {
            (Some(init), Role::Init) => &init.name,
            _ => &self.replica.status.key.generated_name(),
        };
        let mut claims =
            self.replica.locations.unclaimed(self.now, container, name, &rendered.volumes);
        if role == Role::Init {
            // The init container's image-declared volumes are removed with it.
            claims.retain(|claim| claim.volume.kind != VolumeOrigin::Image);
        } else {
            // This container shows all volumes of the image, and the leader marks those that are nested.
            for claim in &mut claims {
                claim.volume.facts.may_be_nested = false;
            }
        }
        let has_claims = !claims.is_empty();
        if has_claims {
            self.start_action(Action::Claim { claims }, main_hash);
        }
        has_claims
    }

    /// Claims the volumes of a running container that an older smr version started without a claim.
    pub(super) fn claim_while_running(
        &mut self,
        target: &Arc<RenderedTarget>,
        main: &ObservedContainer,
    ) -> bool {
        if let Some(at) = self.replica.memory.claim_at.filter(|at| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        self.replica.locations.elsewhere.is_none() && self.claim_volumes(target, Role::Main, main)
    }

    /// Enters `Pending`, or only updates the reason if the replica is already pending.
    pub(super) fn enter_pending(&mut self, reason: &Reason) {
        self.wait_in(ReplicaState::Pending, reason);
    }

    pub(super) fn wait_in(&mut self, state: ReplicaState, reason: &Reason) {
        if self.replica.status.state != state {
            self.advance_to(ReplicaState::Prepare);
        }
        self.enter(state, Some(reason.clone()));
    }

    pub(super) fn wait_for_dependencies(&mut self, message: &str, timeout: std::time::Duration) {
        let since = *self.replica.memory.depends_since.get_or_insert(self.now);
        let deadline = since + to_signed(timeout);
        if deadline > self.now {
            self.advance_to(ReplicaState::DependsChecking);
            self.replica.status.reason = Some(Reason::new(ReasonCode::DependencyNotReady, message));
            self.wake_at(deadline);
        } else {
            let message = format!("{message}; still waiting after {} s", timeout.as_secs());
            self.depends_failed(Reason::new(ReasonCode::DependencyTimeout, message));
        }
    }

    pub(super) fn depends_failed(&mut self, reason: Reason) {
        if self.replica.status.state != ReplicaState::DependsFailed {
            self.advance_to(ReplicaState::DependsChecking);
        }
        self.enter(ReplicaState::DependsFailed, Some(reason));
    }

    /// Returns whether the image must be pulled before the container is created.
    fn has_to_pull(&mut self, policy: PullPolicy, role: Role) -> bool {
        let memory = &self.replica.memory;
        let needed = match policy {
            PullPolicy::Always => !memory.pulled && !memory.fetched.contains(&role),
            PullPolicy::IfNotPresent | PullPolicy::Never => memory.image_missing,
        };
        if needed && role == Role::Main {
            self.replica.status.image_state = ImageState::Pulling;
        }
        needed
    }

    /// Drives the init container to completion. Returns whether it has exited successfully.
    pub(super) fn init_is_done(
        &mut self,
        target: &Arc<RenderedTarget>,
        spec: &smr_model::EngineSpec,
        generation: u64,
    ) -> bool {
        let Some(init) = self.replica.init.clone() else {
            self.advance_to(ReplicaState::Init);
            self.create_init(target, spec, generation);
            return false;
        };

        if init.spec_hash != target.init_hash {
            self.remove_init(init.id, &target.main_hash);
            return false;
        }
        if init.is_running() {
            self.advance_to(ReplicaState::Init);
            return false;
        }
        if !init.has_exited() {
            if self.replica.memory.startable.as_ref() != Some(&init.id) {
                self.remove_init(init.id, &target.main_hash);
                return false;
            }
            self.advance_to(ReplicaState::Init);
            if self.claim_volumes(target, Role::Init, &init) {
                return false;
            }
            self.start_action(Action::Start { role: Role::Init, id: init.id }, &target.main_hash);
            return false;
        }

        if init.exit_code == Some(0) {
            return true;
        }
        if self.replica.status.state == ReplicaState::InitFailed {
            // The retry delay has elapsed: start over with a new init container.
            self.remove_init(init.id, &target.main_hash);
        } else {
            self.record_init_failure(&init);
        }
        false
    }

    /// Creates the init container, or first pulls its image.
    fn create_init(
        &mut self,
        target: &Arc<RenderedTarget>,
        spec: &smr_model::EngineSpec,
        generation: u64,
    ) {
        let policy = target.rendered.init_pull;
        if self.has_to_pull(policy, Role::Init) {
            let (image, auth) = (spec.image.clone(), target.rendered.init_auth.clone());
            let from_registry = policy != PullPolicy::Never;
            let pull =
                Action::Pull { role: Role::Init, image, auth, from_registry, if_missing: false };
            self.start_action(pull, &target.main_hash);
        } else {
            let mut spec = Box::new(spec.clone());
            self.replica.locations.prepare(Role::Init, &mut spec);
            let create = Action::Create {
                role: Role::Init,
                spec,
                hash: target.init_hash.clone(),
                generation,
                service: String::new(),
            };
            self.start_action(create, &target.main_hash);
        }
    }

    fn record_init_failure(&mut self, init: &ObservedContainer) {
        self.advance_to(ReplicaState::Init);
        let message = format!("the init container {}", exit_text(init));
        self.replica.memory.failures += 1;
        let name = self.replica.status.key.generated_name();
        let at = self.now + to_signed(retry_delay(self.replica.memory.failures, &name));
        self.replica.status.retry_at = Some(at);
        self.enter(ReplicaState::InitFailed, Some(Reason::new(ReasonCode::InitFailed, message)));
        self.wake_at(at);
    }

    /// Returns whether a container crashed that started with the synced files of an earlier release.
    /// They are not in its digest, but the crash must not count against the release that may repair it.
    fn crashed_on_outdated_files(&self, target: &RenderedTarget, main: &ObservedContainer) -> bool {
        let Replica { memory, wanted, status, .. } = &*self.replica;
        let generations = memory.created_generation.zip(wanted.as_ref().map(|it| it.generation));
        let ran =
            main.finished_at.zip(main.started_at).map(|(end, start)| end.duration_since(start));
        target.rendered.main.seeds.iter().any(|it| it.is_synced)
            && generations.is_some_and(|(created, wanted)| created != wanted)
            && ran.is_some_and(|it| it < HEALTHY_RUN_TIME)
            && main.exit_code != Some(0)
            && target.rendered.restart != RestartPolicy::Never
            && status.state != ReplicaState::Failed
    }

    /// Handles the exit of the main process.
    pub(super) fn handle_exit(&mut self, target: &Arc<RenderedTarget>, main: &ObservedContainer) {
        let state = self.replica.status.state;
        if self.crashed_on_outdated_files(target, main) {
            if state != ReplicaState::Clean {
                (self.replica.status.quick_deaths, self.replica.status.retry_at) = (0, None);
            }
            return self.remove_all(true);
        }
        if self.replica.memory.removing_exited.as_ref() == Some(&main.id) {
            return self.remove_all(false);
        }
        let is_recorded = matches!(
            state,
            ReplicaState::Dead
                | ReplicaState::Backoff
                | ReplicaState::Completed
                | ReplicaState::Failed
        );
        if !is_recorded {
            self.record_exit(target, main);
        }
        if matches!(self.replica.status.state, ReplicaState::Completed | ReplicaState::Failed) {
            return;
        }
        if self.waits_for_retry() {
            return;
        }
        self.replica.status.restarts += 1;
        self.replica.memory.removing_exited = Some(main.id.clone());
        self.remove_all(false);
    }

    /// Returns a crash loop reason for a ready replica that has not yet run long enough to count as
    /// recovered.
    pub(super) fn crash_loop_reason(&mut self) -> Option<Reason> {
        let status = &self.replica.status;
        let deaths = status.quick_deaths;
        let recovered =
            status.since + to_signed(recovery_period(deaths, &status.key.generated_name())?);
        if recovered <= self.now {
            return None;
        }
        self.wake_at(recovered);
        let message = format!("exited {deaths} times in a row and was restarted recently");
        Some(Reason::new(ReasonCode::CrashLoop, message))
    }

    /// Returns whether exit code 0 ends the replica. A daemon also exits with 0 when its host shuts
    /// down, and has to come back. The containers of `docker run` keep Docker's rule.
    fn completes_on_success(&self, target: &RenderedTarget) -> bool {
        let Replica { wanted, status, .. } = &*self.replica;
        let is_job = wanted.as_ref().is_some_and(|it| it.runs_once || it.kept.is_some());

        match target.rendered.restart {
            RestartPolicy::Never => true,
            RestartPolicy::OnFailure => is_job || !status.interrupted,
            RestartPolicy::Always => target.rendered.complete_on_success && !status.interrupted,
        }
    }

    pub(super) fn record_exit(&mut self, target: &Arc<RenderedTarget>, main: &ObservedContainer) {
        let killed = self.replica.memory.kill.take();
        self.replica.status.ready = false;
        let interrupted = self.replica.memory.interrupted.take();
        self.replica.status.interrupted =
            killed.is_none() && interrupted.as_ref() == Some(&main.id);

        let text = format!("the main process {}", exit_text(main));
        let policy = target.rendered.restart;
        let succeeded = main.exit_code == Some(0) && killed.is_none();
        if succeeded && self.completes_on_success(target) {
            return self
                .enter(ReplicaState::Completed, Some(Reason::new(ReasonCode::Completed, text)));
        }

        let reason = match killed {
            Some((_, reason)) => reason,
            None if self.replica.status.interrupted && !main.oom_killed => Reason::new(
                ReasonCode::Exited,
                format!("{text} (stopped from outside, or while the node was down)"),
            ),
            None => Reason::new(ReasonCode::Exited, text),
        };
        self.enter(ReplicaState::Dead, Some(reason.clone()));
        if policy == RestartPolicy::Never && !self.replica.memory.exit_excused {
            return self.enter(ReplicaState::Failed, Some(reason));
        }
        if std::mem::take(&mut self.replica.memory.exit_excused) {
            // Otherwise this exit would look like the latest of a crash loop that has ended.
            self.replica.status.quick_deaths = self.replica.status.quick_deaths.min(1);
            return;
        }

        let ran = match (main.started_at, main.finished_at) {
            (Some(start), Some(end)) => end.duration_since(start),
            _ => SignedDuration::ZERO,
        };
        if target.rendered.restart_window.is_some_and(|window| ran >= to_signed(window)) {
            self.replica.status.restart_attempts = None;
        }
        // Otherwise a few reboots of its host would delay a healthy service, or end it for good.
        let is_counted = !self.replica.status.interrupted;
        if let Some(limit) = target.rendered.restart_attempts.filter(|_| is_counted) {
            let attempts = self.replica.status.restart_attempts.get_or_insert(0);
            if *attempts >= limit {
                let message =
                    format!("{}; not restarted again after {limit} attempts", reason.message);
                return self.enter(ReplicaState::Failed, Some(Reason { message, ..reason }));
            }
            *attempts += 1;
        }

        let status = &mut self.replica.status;
        let healthy_after = if succeeded { DELIBERATE_RUN_TIME } else { HEALTHY_RUN_TIME };
        status.quick_deaths =
            if is_counted && ran < healthy_after { status.quick_deaths + 1 } else { 1 };
        let deaths = status.quick_deaths;
        let backoff = crash_delay(deaths, &status.key.generated_name());
        let delay = target
            .rendered
            .restart_delay
            .map_or(backoff, |fixed| fixed.max(backoff.min(MIN_LOOP_DELAY)));
        let delay = if status.run.is_some() { delay.max(MIN_KEPT_DELAY) } else { delay };
        if !delay.is_zero() {
            status.retry_at = Some(self.now + to_signed(delay));
        }
        if deaths >= CRASH_LOOP_THRESHOLD {
            let message = format!(
                "{} ({deaths} times in a row); restarting in {:.1} s",
                reason.message,
                delay.as_secs_f64()
            );
            self.enter(ReplicaState::Backoff, Some(Reason::new(ReasonCode::CrashLoop, message)));
        }
    }
}

impl Replica {
    /// Returns the signal and the grace period for a stop that a user requested.
    pub(super) fn stop_settings(&self) -> (String, std::time::Duration) {
        let target = self.wanted.as_ref().and_then(|desired| desired.target.as_ref().ok());
        let options = self.kept().map(|kept| kept.state.stop.clone()).unwrap_or_default();
        let signal = options.signal.or_else(|| Some(target?.rendered.main.stop_signal.clone()));
        (signal.unwrap_or_default(), options.timeout.unwrap_or(self.stop_timeout()))
    }

    /// Returns the stop timeout to use when the definition is no longer available.
    pub(super) fn stop_timeout(&self) -> std::time::Duration {
        self.last_stop_timeout.unwrap_or(std::time::Duration::from_secs(10))
    }
}

fn exit_text(container: &ObservedContainer) -> String {
    let text = match container.exit_code {
        Some(SIGKILL_EXIT_CODE) | None if container.oom_killed => {
            return "was killed (out of memory)".to_owned();
        }
        Some(code) => format!("terminated with exit code {code}"),
        None => "terminated".to_owned(),
    };
    // The OOM killer may have hit any process in the container, not just the main one.
    if container.oom_killed {
        format!("{text} after a process was killed (out of memory)")
    } else {
        text
    }
}
