//! The steps between nothing and a running container, and what follows a death.

use std::sync::Arc;

use jiff::{SignedDuration, Timestamp};
use smr_model::{
    ImageState, Reason, ReplicaState, VolumeOrigin,
    spec::{PullPolicy, RestartPolicy},
};

use super::{Action, Plan, Replica, Target, Wanted, action::Role, replace::PREVIOUS, span};
use crate::{
    backoff::{crash_delay, recovery_period, retry_delay},
    dependencies::DependencyState,
    seen::ObservedContainer,
};

/// A run this long counts as healthy: the next death starts the count anew.
const HEALTHY_RUN: SignedDuration = SignedDuration::from_mins(10);
/// Exit code of a process that was killed.
const KILLED: i64 = 137;
/// This many quick deaths in a row are called a crash loop.
const CRASH_LOOP: u32 = 6;

/// The states between acceptance and start, in their order.
const LADDER: [ReplicaState; 7] = [
    ReplicaState::Created,
    ReplicaState::Clean,
    ReplicaState::Prepare,
    ReplicaState::DependsChecking,
    ReplicaState::DependsSolved,
    ReplicaState::Init,
    ReplicaState::Start,
];
const PREPARE: usize = 2;

/// A plan in the making.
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

    /// Goes into a state. Being there already changes nothing but the reason.
    pub(super) fn enter(&mut self, state: ReplicaState, reason: Option<Reason>) {
        let Replica { status, wanted, .. } = &mut *self.replica;
        if status.state != state {
            status.state = state;
            status.since = self.now;
            if let Some(wanted) = wanted.as_ref().filter(|wanted| wanted.target.is_ok()) {
                status.generation = wanted.generation;
            }
            self.plan.passed.push((state, reason.clone()));
        }
        self.replica.status.reason = reason;
    }

    pub(super) fn enter_keeping_reason(&mut self, state: ReplicaState) {
        let reason = self.replica.status.reason.clone();
        self.enter(state, reason);
    }

    /// Goes up the ladder to `target`, telling every rung on the way.
    pub(super) fn climb(&mut self, target: ReplicaState) {
        let rung = |state| LADDER.iter().position(|&s| s == state);
        let top = rung(target).expect("only states of the ladder are climbed to");
        let next = match rung(self.replica.status.state) {
            Some(here) if here >= top => return,
            Some(here) => (here + 1).max(PREPARE),
            None => PREPARE,
        };
        for &state in LADDER.get(next..=top).unwrap_or_default() {
            if state != ReplicaState::Init || target == ReplicaState::Init {
                self.enter(state, None);
            }
        }
    }

    pub(super) fn wake_at(&mut self, at: Timestamp) {
        self.plan.wake_at = self.plan.wake_at.into_iter().chain([at]).min();
    }

    pub(super) fn act(&mut self, action: Action, hash: &str) {
        self.replica.busy = Some((action.kind(), hash.to_owned()));
        self.plan.action = Some(action);
    }

    /// Whether a delay after a failure is still running.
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

    /// A wish of the user does not sit out the delays of what went wrong before it.
    pub(super) fn forget_delays_once(&mut self, wish: &str) {
        if self.replica.memory.wish != wish {
            wish.clone_into(&mut self.replica.memory.wish);
            self.replica.memory.failures = 0;
            self.replica.memory.problem = None;
            self.replica.status.retry_at = None;
        }
    }

    pub(super) fn has_containers(&self) -> bool {
        let Replica { main, init, previous, .. } = &*self.replica;
        main.is_some() || init.is_some() || previous.is_some()
    }

    /// Ends and removes the containers of the replica; one from before that serves meanwhile stays.
    pub(super) fn remove_all(&mut self, clean: bool) {
        if self.waits_for_retry() {
            return;
        }
        if clean {
            self.enter(ReplicaState::Clean, None);
        }
        let previous = self.replica.previous.as_ref().filter(|_| !self.keeps_previous());
        let containers = [self.replica.main.as_ref(), self.replica.init.as_ref(), previous];
        let init = self.replica.init.as_ref().map(|init| init.id.clone());
        let ids = containers.into_iter().flatten().map(|seen| seen.id.clone()).collect();
        let target = self.replica.wanted.as_ref().and_then(|w| w.target.as_ref().ok()).cloned();
        // A replica that is not wanted has no rendered form any more: its container's own stop
        // settings, which the engine knows, apply.
        let timeout =
            target.as_ref().map_or(self.replica.stop_timeout(), |t| t.rendered.stop_timeout);
        let signal = target.map(|t| t.rendered.main.stop_signal.clone()).unwrap_or_default();
        let hash = self.target_hash();
        self.replica.memory.ready_id = None;
        self.replica.memory.kill = None;
        self.replica.memory.pulled = false;
        self.replica.memory.image_missing = false;
        self.act(Action::Remove { ids, init, signal, timeout }, &hash);
    }

    fn remove_init(&mut self, id: String, hash: &str) {
        let timeout = self.replica.stop_timeout();
        let init = Some(id.clone());
        self.act(Action::Remove { ids: vec![id], init, signal: String::new(), timeout }, hash);
    }

    fn target_hash(&self) -> String {
        let target = self.replica.wanted.as_ref().and_then(|w| w.target.as_ref().ok());
        target.map(|t| t.main_hash.clone()).unwrap_or_default()
    }

    /// The old containers are gone: the restart that was asked for is done, counters begin anew.
    pub(super) fn restart_done(&mut self, token: &str) {
        token.clone_into(&mut self.replica.status.restart_token);
        self.replica.status.retry_at = None;
        self.replica.status.quick_deaths = 0;
        self.replica.memory = super::Memory::default();
        self.enter(ReplicaState::Restarting, None);
    }

    /// There is no main container yet.
    pub(super) fn create(&mut self, wanted: &Wanted, target: &Arc<Target>) {
        let rests =
            matches!(self.replica.status.state, ReplicaState::Completed | ReplicaState::Failed);
        if rests && self.replica.status.spec_hash == target.main_hash {
            return;
        }
        if self.waits_for_retry() {
            return;
        }
        if let Some(transfer) = &wanted.transfer {
            return self.wait_in(ReplicaState::Transfering, transfer);
        }
        if let Some(elsewhere) = self.replica.located.elsewhere.clone() {
            return self.pend(&elsewhere);
        }
        if let Some(missing) = &wanted.missing {
            return self.pend(missing);
        }
        match &wanted.dependencies {
            DependencyState::Solved => {}
            DependencyState::Waiting { message, timeout } => {
                return self.wait_for_dependencies(message, *timeout);
            }
            DependencyState::Failed { message } => {
                return self.depends_failed(Reason::new("DependencyFailed", message));
            }
        }
        self.replica.memory.depends_since = None;
        if let Some(init) = &target.rendered.init
            && !self.init_is_done(target, init, wanted.generation)
        {
            return;
        }
        self.climb(ReplicaState::Start);
        let rendered = &target.rendered;
        let (image, auth, pull) = (&rendered.main.image, &rendered.auth, rendered.pull);
        if self.has_to_pull(pull, Role::Main) {
            let (image, auth) = (image.clone(), auth.clone());
            let from_registry = pull != PullPolicy::Never;
            let pull = Action::Pull { role: Role::Main, image, auth, from_registry };
            return self.act(pull, &target.main_hash);
        }
        if let Some(former) = &self.replica.main {
            let aside = Action::SetAside {
                id: former.id.clone(),
                name: format!("{}{PREVIOUS}", rendered.main.name),
                image: image.clone(),
            };
            return self.act(aside, &target.main_hash);
        }
        let mut spec = Box::new(rendered.main.clone());
        self.replica.located.prepare(Role::Main, &mut spec);
        let create = Action::Create {
            role: Role::Main,
            spec,
            hash: target.main_hash.clone(),
            generation: wanted.generation,
        };
        self.act(create, &target.main_hash);
    }

    /// Before a container may write to volumes it is written down that this node has them. Whether that is to
    /// be done now.
    pub(super) fn claims(
        &mut self,
        target: &Arc<Target>,
        role: Role,
        container: &ObservedContainer,
    ) -> bool {
        let Target { rendered, main_hash, .. } = &**target;
        let name = match (&rendered.init, role) {
            (Some(init), Role::Init) => &init.name,
            _ => &rendered.main.name,
        };
        let mut claims =
            self.replica.located.unclaimed(self.now, container, name, &rendered.volumes);
        if role == Role::Init {
            // What its image declares goes with it.
            claims.retain(|claim| claim.volume.kind != VolumeOrigin::Image);
        }
        let has = !claims.is_empty();
        if has {
            self.act(Action::Claim { claims }, main_hash);
        }
        has
    }

    /// The same for a container that runs already, which an older version has started.
    pub(super) fn claims_late(&mut self, target: &Arc<Target>, main: &ObservedContainer) -> bool {
        if let Some(at) = self.replica.memory.claim_at.filter(|at| *at > self.now) {
            self.wake_at(at);
            return false;
        }
        self.replica.located.elsewhere.is_none() && self.claims(target, Role::Main, main)
    }

    /// Waits for something that is not there; waiting already only renews the reason.
    pub(super) fn pend(&mut self, reason: &Reason) {
        self.wait_in(ReplicaState::Pending, reason);
    }

    fn wait_in(&mut self, state: ReplicaState, reason: &Reason) {
        if self.replica.status.state != state {
            self.climb(ReplicaState::Prepare);
        }
        self.enter(state, Some(reason.clone()));
    }

    fn wait_for_dependencies(&mut self, message: &str, timeout: std::time::Duration) {
        let since = *self.replica.memory.depends_since.get_or_insert(self.now);
        let late = since + span(timeout);
        if late > self.now {
            self.climb(ReplicaState::DependsChecking);
            self.replica.status.reason = Some(Reason::new("DependencyNotReady", message));
            self.wake_at(late);
        } else {
            let message = format!("{message}; still waiting after {} s", timeout.as_secs());
            self.depends_failed(Reason::new("DependencyTimeout", message));
        }
    }

    fn depends_failed(&mut self, reason: Reason) {
        if self.replica.status.state != ReplicaState::DependsFailed {
            self.climb(ReplicaState::DependsChecking);
        }
        self.enter(ReplicaState::DependsFailed, Some(reason));
    }

    /// Whether the image has to be fetched before the container can be created.
    fn has_to_pull(&mut self, policy: PullPolicy, role: Role) -> bool {
        let memory = &self.replica.memory;
        let needed = match policy {
            PullPolicy::Always => !memory.pulled,
            PullPolicy::IfNotPresent | PullPolicy::Never => memory.image_missing,
        };
        if needed && role == Role::Main {
            self.replica.status.image_state = ImageState::Pulling;
        }
        needed
    }

    /// Brings the init container to its end. Whether it has ended well.
    fn init_is_done(
        &mut self,
        target: &Arc<Target>,
        spec: &smr_model::EngineSpec,
        generation: u64,
    ) -> bool {
        let Some(init) = self.replica.init.clone() else {
            self.climb(ReplicaState::Init);
            let policy = target.rendered.init_pull;
            if self.has_to_pull(policy, Role::Init) {
                let (image, auth) = (spec.image.clone(), target.rendered.init_auth.clone());
                let from_registry = policy != PullPolicy::Never;
                let pull = Action::Pull { role: Role::Init, image, auth, from_registry };
                self.act(pull, &target.main_hash);
            } else {
                let mut spec = Box::new(spec.clone());
                self.replica.located.prepare(Role::Init, &mut spec);
                let create = Action::Create {
                    role: Role::Init,
                    spec,
                    hash: target.init_hash.clone(),
                    generation,
                };
                self.act(create, &target.main_hash);
            }
            return false;
        };
        if init.spec_hash != target.init_hash {
            self.remove_init(init.id, &target.main_hash);
            return false;
        }
        if init.runs() {
            self.climb(ReplicaState::Init);
            return false;
        }
        if !init.ended() {
            if self.replica.memory.start_failed.as_ref() == Some(&init.id) {
                self.remove_init(init.id, &target.main_hash);
                return false;
            }
            self.climb(ReplicaState::Init);
            if self.claims(target, Role::Init, &init) {
                return false;
            }
            self.act(Action::Start { role: Role::Init, id: init.id }, &target.main_hash);
            return false;
        }
        if init.exit_code == Some(0) {
            return true;
        }
        if self.replica.status.state == ReplicaState::InitFailed {
            // The delay is over: once more, from the beginning.
            self.remove_init(init.id, &target.main_hash);
        } else {
            self.climb(ReplicaState::Init);
            let message = format!("the init container {}", exit_text(&init));
            self.replica.memory.failures += 1;
            let name = self.replica.status.key.generated_name();
            let at = self.now + span(retry_delay(self.replica.memory.failures, &name));
            self.replica.status.retry_at = Some(at);
            self.enter(ReplicaState::InitFailed, Some(Reason::new("InitFailed", message)));
            self.wake_at(at);
        }
        false
    }

    /// The main process has ended.
    pub(super) fn ended(&mut self, target: &Arc<Target>, main: &ObservedContainer) {
        let state = self.replica.status.state;
        let accounted = matches!(
            state,
            ReplicaState::Dead
                | ReplicaState::Backoff
                | ReplicaState::Completed
                | ReplicaState::Failed
        );
        if !accounted {
            self.account_death(target, main);
        }
        if matches!(self.replica.status.state, ReplicaState::Completed | ReplicaState::Failed) {
            return;
        }
        if self.waits_for_retry() {
            return;
        }
        self.replica.status.restarts += 1;
        self.remove_all(false);
    }

    /// Keeps a ready replica that has died repeatedly from looking well before it has recovered.
    pub(super) fn crash_loop_reason(&mut self) -> Option<Reason> {
        let status = &self.replica.status;
        let deaths = status.quick_deaths;
        let recovered = status.since + span(recovery_period(deaths, &status.key.generated_name())?);
        if recovered <= self.now {
            return None;
        }
        self.wake_at(recovered);
        let message = format!("has died {deaths} times in a row, and has only just been restarted");
        Some(Reason::new(Reason::CRASH_LOOP, message))
    }

    fn account_death(&mut self, target: &Arc<Target>, main: &ObservedContainer) {
        let killed = self.replica.memory.kill.take();
        self.replica.status.ready = false;
        let interrupted = self.replica.memory.interrupted.take();
        self.replica.status.interrupted =
            killed.is_none() && interrupted.as_ref() == Some(&main.id);
        let text = format!("the main process {}", exit_text(main));
        let policy = target.rendered.restart;
        let well = main.exit_code == Some(0) && killed.is_none();
        // A daemon also exits with 0 when its host shuts down, and has to come back.
        let is_one_off = target.rendered.complete_on_success && !self.replica.status.interrupted;
        if (policy != RestartPolicy::Always || is_one_off) && well {
            return self.enter(ReplicaState::Completed, Some(Reason::new("Completed", text)));
        }
        let reason = match killed {
            Some((_, reason)) => reason,
            None => Reason::new("Exited", text.clone()),
        };
        self.enter(ReplicaState::Dead, Some(reason.clone()));
        if policy == RestartPolicy::Never && !self.replica.memory.forgiven {
            return self.enter(ReplicaState::Failed, Some(reason));
        }
        if std::mem::take(&mut self.replica.memory.forgiven) {
            return;
        }
        let ran = match (main.started_at, main.finished_at) {
            (Some(start), Some(end)) => end.duration_since(start),
            _ => SignedDuration::ZERO,
        };
        let status = &mut self.replica.status;
        status.quick_deaths = if ran < HEALTHY_RUN { status.quick_deaths + 1 } else { 1 };
        let deaths = status.quick_deaths;
        let delay = crash_delay(deaths, &status.key.generated_name());
        if !delay.is_zero() {
            status.retry_at = Some(self.now + span(delay));
        }
        if deaths >= CRASH_LOOP {
            let message = format!(
                "{} ({deaths} times in a row); started again in {:.1} s",
                reason.message,
                delay.as_secs_f64()
            );
            self.enter(ReplicaState::Backoff, Some(Reason::new(Reason::CRASH_LOOP, message)));
        }
    }
}

impl Replica {
    /// Grace time of a stop when the definition is not at hand any more.
    pub(super) fn stop_timeout(&self) -> std::time::Duration {
        self.last_stop_timeout.unwrap_or(std::time::Duration::from_secs(10))
    }
}

fn exit_text(seen: &ObservedContainer) -> String {
    let text = match seen.exit_code {
        Some(KILLED) | None if seen.oom_killed => {
            return "was killed for want of memory".to_owned();
        }
        Some(code) => format!("ended with exit code {code}"),
        None => "ended".to_owned(),
    };
    // Any process of the container may have been the one that was killed.
    if seen.oom_killed {
        format!("{text}, after a process was killed for want of memory")
    } else {
        text
    }
}
