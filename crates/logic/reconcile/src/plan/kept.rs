//! Planning for replicas that keep their container (`keepContainer`).
//!
//! A short command can start and exit between two polls of the engine, or while smr is down. A run
//! is therefore identified by the start time that the engine reports, not by the container's state.
//! A start time that is not yet in the status proves that the pending start has happened.
//! [`Action::Resume`] performs the same check before it starts a container.

use std::sync::Arc;

use smr_model::{
    EngineState, Reason, ReasonCode, ReplicaState, StartIntent, StartState, StartStatus,
    spec::RestartPolicy,
};

use super::{
    Action, ActionKind,
    in_place::settings_digest,
    replica::{DesiredReplica, RenderedTarget, Replica},
    steps::{Planner, SIGKILL_EXIT_CODE},
};
use crate::{observed_container::ObservedContainer, role::Role};

/// The desired state of a replica that keeps its container.
#[derive(Debug, Clone, Default)]
pub struct KeptReplica {
    /// The requested starts and stops.
    pub state: StartState,
    /// Whether the first start requires an explicit request.
    pub is_manual: bool,
    /// The generation of the last restart of all replicas.
    pub restart: u64,
    /// If the replica has moved to another node, the name of its container on that node.
    pub moved_as: Option<String>,
}

impl Replica {
    pub(super) fn kept(&self) -> Option<&KeptReplica> {
        self.wanted.as_ref()?.kept.as_ref()
    }

    pub(super) fn run_mut(&mut self) -> &mut StartStatus {
        let restart = self.kept().map_or(0, |kept| kept.restart);
        self.status.run.get_or_insert_with(|| StartStatus { restart, ..StartStatus::default() })
    }

    /// Returns whether a requested start or restart has not been carried out yet.
    pub(super) fn has_pending_start(&self) -> bool {
        let (Some(kept), run) = (self.kept(), self.status.run.as_ref()) else { return false };
        kept.state.has_pending_start(kept.is_manual, run)
            || run.is_some_and(|run| run.restart < kept.restart)
    }

    /// Returns whether a user wants the replica stopped.
    pub(super) fn must_stop(&self) -> bool {
        self.is_stopped || self.kept().is_some_and(|kept| kept.state.intent == StartIntent::Stop)
    }

    fn acknowledge_start(&mut self, kept: &KeptReplica) {
        let run = self.run_mut();
        (run.starts, run.restart) = (Some(kept.state.starts), kept.restart);
        run.start_error.clear();
        let status = &mut self.status;
        // `smrctl restart` waits for this token to change.
        status.restart_token = format!("start {}", kept.state.starts);
        (status.quick_deaths, status.restart_attempts, status.retry_at) = (0, None, None);
    }
}

impl Planner<'_> {
    /// Records whether the current run is the last. Applies even while an action is in progress.
    pub(super) fn note_last_run(&mut self) {
        if let Some(intent) = self.replica.kept().map(|kept| kept.state.intent) {
            self.replica.run_mut().is_last = intent != StartIntent::Run;
        }
    }

    /// Returns whether the probe in progress is delaying a request or a change.
    pub(super) fn probe_delays_kept(&self, desired: &DesiredReplica, kept: &KeptReplica) -> bool {
        let is_changed =
            self.replica.status.run.iter().any(|run| run.generation != desired.generation);
        let has_work =
            self.replica.has_pending_start() || (is_changed && desired.missing.is_none());
        kept.moved_as.is_some() || (self.replica.is_running() && has_work)
    }

    /// Plans the next step of a kept replica.
    pub(super) fn decide_kept(&mut self, desired: &DesiredReplica, kept: &KeptReplica) {
        let target = desired.target.as_ref().ok();
        if let (Some(name), Err(reason)) = (&kept.moved_as, &desired.target) {
            return self.leave_behind(name, reason);
        }
        let run = self.replica.run_mut();
        if std::mem::take(&mut run.is_left_behind) {
            self.enter(ReplicaState::Created, None);
        }
        self.note_start(kept, target);
        self.note_exit(target);
        if !self.replica.is_running() {
            self.replica.status.addresses.clear();
        }
        self.note_refused_start(kept);
        if self.replica.must_stop() {
            return self.stop_kept(desired, kept);
        }
        self.show_problem();
        match &desired.target {
            Ok(target) => self.converge_kept(desired, kept, target),
            Err(reason) if self.replica.status.state.is_inactive() => {
                self.replica.status.reason.get_or_insert_with(|| reason.clone());
            }
            Err(reason) => self.without_target(reason),
        }
    }

    /// Records a run that is not yet in the status, even if smr did not start it.
    fn note_start(&mut self, kept: &KeptReplica, target: Option<&Arc<RenderedTarget>>) {
        let Some(main) = &self.replica.main else { return };
        let is_outdated = target.is_some_and(|target| target.main_hash != main.spec_hash);
        let started_at = main.started_at;
        let run = self.replica.run_mut();
        if started_at.is_none() || started_at == run.started_at {
            return;
        }
        run.exits += u64::from(run.is_up);
        (run.started_at, run.is_up) = (started_at, true);
        let was_due = std::mem::take(&mut run.is_restart_due);
        if self.replica.has_pending_start() && !is_outdated {
            self.replica.acknowledge_start(kept);
            self.replica.status.restarts = 0;
        } else {
            self.replica.status.restarts += u32::from(was_due);
        }
        let Replica { status, memory, .. } = &mut *self.replica;
        (status.ready, status.exit_code, status.interrupted) = (false, None, false);
        // These refer to the previous run of the same container.
        (memory.ready_id, memory.unhealthy, memory.kill, memory.problem) = (None, None, None, None);
        memory.start_refused = None;
        self.enter(ReplicaState::Start, None);
    }

    /// Records the end of the current run and applies the restart policy.
    fn note_exit(&mut self, target: Option<&Arc<RenderedTarget>>) {
        let main = self.replica.main.clone();
        if !self.replica.run_mut().is_up || main.as_ref().is_some_and(|main| main.is_running()) {
            return;
        }
        // Treat a container that was removed while running as killed.
        let main = main.unwrap_or_else(|| ObservedContainer {
            state: EngineState::Exited,
            exit_code: Some(SIGKILL_EXIT_CODE),
            ..ObservedContainer::default()
        });
        if self.replica.must_stop() {
            self.enter(ReplicaState::Stopped, None);
        } else if self.replica.has_pending_start() {
            self.enter(ReplicaState::Restarting, None);
        } else {
            let Some(target) = target else { return };
            // With `restart: never`, the command is not run again even after a reboot.
            self.replica.memory.exit_excused &= target.rendered.restart != RestartPolicy::Never;
            self.record_exit(target, &main);
        }
        let Replica { status, memory, .. } = &mut *self.replica;
        (memory.exit_excused, memory.interrupted) = (false, None);
        (status.ready, status.exit_code) = (false, main.exit_code);
        let is_due = matches!(status.state, ReplicaState::Dead | ReplicaState::Backoff);
        let run = self.replica.run_mut();
        (run.is_up, run.is_restart_due) = (false, is_due);
        (run.exits, run.exit_code) = (run.exits + 1, main.exit_code.unwrap_or(SIGKILL_EXIT_CODE));
    }

    /// Fails a start request that the engine refused, as Docker does. Without `manualStart`, the
    /// definition requires a running replica, so the start is retried instead.
    fn note_refused_start(&mut self, kept: &KeptReplica) {
        let Some(error) = self.replica.memory.start_refused.take() else { return };
        if !kept.is_manual || kept.state.starts == 0 || !self.replica.has_pending_start() {
            return;
        }
        self.replica.acknowledge_start(kept);
        (self.replica.memory.problem, self.replica.memory.failures) = (None, 0);
        let code = if error.code == ReasonCode::EngineRefused {
            ReasonCode::StartRefused
        } else {
            ReasonCode::StartFailed
        };
        self.enter(ReplicaState::Failed, Some(Reason::new(code, &error.message)));
        let run = self.replica.run_mut();
        (run.start_error, run.is_restart_due) = (error.message, false);
    }

    fn stop_kept(&mut self, desired: &DesiredReplica, kept: &KeptReplica) {
        self.replica.run_mut().is_restart_due = false;
        self.stop(desired);
        if !self.replica.status.state.is_inactive() {
            return;
        }
        if self.replica.has_pending_start() {
            self.replica.acknowledge_start(kept);
        }
        if let Ok(target) = &desired.target {
            self.update_in_place(desired, target);
        }
    }

    fn converge_kept(
        &mut self,
        desired: &DesiredReplica,
        kept: &KeptReplica,
        target: &Arc<RenderedTarget>,
    ) {
        self.forget_failures_of_other(target);
        let last_hash = &self.replica.status.spec_hash;
        let is_outdated = !last_hash.is_empty() && *last_hash != target.main_hash;
        if is_outdated || self.replica.has_pending_start() {
            self.reset_backoff_once(&format!(
                "start {} of {}",
                kept.state.starts, target.main_hash
            ));
        }

        let run = self.replica.run_mut();
        if run.is_restart_due && (run.is_last || target.rendered.restart == RestartPolicy::Never) {
            run.is_restart_due = false;
            self.replica.status.retry_at = None;
            self.enter(ReplicaState::Stopped, None);
        }

        let run = self.replica.run_mut();
        if is_outdated && (run.is_active() || !kept.is_manual) {
            // Leave the start pending for the next container.
            run.starts = None;
        }
        let must_start = run.is_restart_due || self.replica.has_pending_start();

        let main = self.replica.main.clone();
        let is_broken = main.as_ref().is_some_and(|main| match main.state {
            EngineState::Dead | EngineState::Removing => true,
            // One that waits for a manual start may already have a user's files.
            EngineState::Created => {
                !kept.is_manual && self.replica.memory.startable.as_ref() != Some(&main.id)
            }
            _ => false,
        });
        let is_at_rest = self.replica.status.state.is_inactive() && !must_start && !is_outdated;
        if is_at_rest && (main.is_none() || is_broken) {
            self.replica.run_mut().generation = desired.generation;
            return;
        }

        let Some(main) = main else { return self.create_kept(desired, target) };
        if is_outdated || is_broken || self.replica.previous.is_some() {
            self.enter(ReplicaState::Created, None);
            return self.remove_all(true);
        }
        if self.update_in_place(desired, target) {
            return;
        }

        if !main.is_running() {
            return if must_start { self.resume(target, main) } else { self.rest() };
        }
        if !self.replica.has_pending_start() {
            return self.plan_running(desired, target, &main);
        }

        self.replica.status.ready = false;
        self.enter(ReplicaState::Restarting, None);
        if !self.waits_for_retry() {
            let (signal, timeout) = self.replica.stop_settings();
            self.start_action(Action::Stop { id: main.id, signal, timeout }, &target.main_hash);
        }
    }

    fn create_kept(&mut self, desired: &DesiredReplica, target: &Arc<RenderedTarget>) {
        if self.replica.status.state.is_inactive() {
            self.enter(ReplicaState::Created, None);
        }
        self.create(desired, target);
        if self.plan.action.as_ref().is_some_and(|it| it.kind() == ActionKind::Create(Role::Main)) {
            self.replica.run_mut().settings = settings_digest(&target.rendered.main);
        }
    }

    fn resume(&mut self, target: &Arc<RenderedTarget>, main: ObservedContainer) {
        if self.waits_for_access() {
            return;
        }
        if self.replica.status.state.is_inactive() {
            self.enter(ReplicaState::Start, None);
        }
        if !self.waits_for_retry() && !self.claim_volumes(target, Role::Main, &main) {
            let resume = Action::Resume { id: main.id, last_start: main.started_at };
            self.start_action(resume, &target.main_hash);
        }
    }

    fn rest(&mut self) {
        if !self.replica.status.state.is_inactive() {
            let reason =
                Reason::new(ReasonCode::NotStarted, "the container is created but not started");
            self.enter(ReplicaState::Stopped, Some(reason));
        }
    }

    /// Stops the container of a replica that has moved away. It is not removed, because it may hold
    /// the only copy of what the replica wrote.
    fn leave_behind(&mut self, name: &str, reason: &Reason) {
        let Some(main) = self.replica.main.clone() else { return self.plan_removal() };
        self.reset_backoff_once("leave");
        self.replica.memory.problem = None;
        self.replica.status.ready = false;
        let run = self.replica.run_mut();
        // If the replica returns to this node, its start is pending again.
        (run.is_left_behind, run.starts, run.started_at) = (true, None, main.started_at);
        (run.is_up, run.is_restart_due) = (false, false);
        if main.is_running() {
            self.enter(ReplicaState::Kill, Some(reason.clone()));
            if !self.waits_for_retry() {
                let (signal, timeout) = (String::new(), self.replica.stop_timeout());
                self.start_action(Action::Stop { id: main.id, signal, timeout }, "");
            }
            return;
        }
        self.enter(ReplicaState::Stopped, Some(reason.clone()));
        // Apply renames, so that the old name can be reused on this node.
        self.apply_settings(main.id, name, None, format!("name {name}"));
    }

    /// Omits from the status a stopped container whose replica has moved away. Otherwise, the
    /// replica's new node would wait for the container's removal. After a drain with `--stop` it
    /// has no new node.
    pub(super) fn hide_left_behind(&mut self) {
        let Replica { status, .. } = &mut *self.replica;
        let stays = status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::StoppedByDrain);
        if status.is_left_behind() && !stays {
            status.engine_state = None;
            status.container_id.clear();
            status.addresses.clear();
        }
    }
}
