//! Planning for replicas that a user has stopped. Such a replica keeps its node and its exited
//! container, so its log stays readable.

use smr_model::{Reason, ReasonCode, ReplicaState};

use super::{Action, replica::DesiredReplica, steps::Planner};

impl Planner<'_> {
    /// Stops all running containers of the replica.
    pub(super) fn stop(&mut self, desired: &DesiredReplica) {
        let target = desired.target.as_ref().ok();
        let status = &self.replica.status;
        // A finished job keeps its state, so that a later start does not run it again.
        let has_ended = matches!(status.state, ReplicaState::Completed | ReplicaState::Failed)
            && target.is_none_or(|target| target.main_hash == status.spec_hash);
        if has_ended && !self.replica.is_running() {
            return;
        }
        self.reset_backoff_once("stop");
        let hash = target.map(|target| target.main_hash.clone()).unwrap_or_default();
        let (signal, timeout) = self.replica.stop_settings();
        let main = self.replica.main.as_ref().filter(|main| main.is_running());
        let init = self.replica.init.as_ref().filter(|init| init.is_running());
        let others = init.into_iter().chain(&self.replica.previous);
        let ids: Vec<String> = others.map(|container| container.id.clone()).collect();
        let action = match main {
            Some(main) => Action::Stop { id: main.id.clone(), signal, timeout },
            None if ids.is_empty() => return self.enter_stopped(desired),
            None => Action::Remove { ids, init: init.map(|it| it.id.clone()), signal, timeout },
        };
        self.replica.status.ready = false;
        // The engine may have rejected the last attempt.
        let problem = self.replica.memory.problem.as_ref().map(|it| format!(": {}", it.message));
        let message = format!("stopping{}", problem.unwrap_or_default());
        self.enter(ReplicaState::Kill, Some(Reason::new(ReasonCode::Stopping, message)));
        if !self.waits_for_retry() {
            self.start_action(action, &hash);
        }
    }

    fn enter_stopped(&mut self, desired: &DesiredReplica) {
        self.enter(ReplicaState::Stopped, None);
        let status = &mut self.replica.status;
        status.generation = desired.generation;
        (status.quick_deaths, status.restart_attempts, status.retry_at) = (0, None, None);
    }

    /// Removes the stopped container when the user starts the replica again, so that its exit does
    /// not count as a crash. Returns whether the removal is still pending.
    pub(super) fn clear_stopped_container(&mut self) -> bool {
        let status = &self.replica.status;
        let is_stopping = status.reason.as_ref().is_some_and(|it| {
            [ReasonCode::Stopping, ReasonCode::DataBusy, ReasonCode::QuorumLost].contains(&it.code)
        });
        if status.state != ReplicaState::Stopped && !is_stopping {
            return false;
        }
        self.reset_backoff_once("start");
        self.replica.memory.depends_since = None;
        if self.replica.main.as_ref().is_some_and(|main| main.has_exited()) {
            // Keep the state until the container is gone, so that it survives a restart of smr.
            self.remove_all(false);
            return true;
        }
        self.enter(ReplicaState::Created, None);
        false
    }
}
