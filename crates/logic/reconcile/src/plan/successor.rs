//! What a successor needs before the container that serves may stop.
//!
//! An image that cannot be pulled, a migration that fails, a missing disk or a setting that the engine
//! refuses would otherwise leave the service down. So both update orders first go as far as creating the
//! successor, and differ only in whether the predecessor stops before or after that starts.

use std::sync::Arc;

use smr_model::{
    EngineState, ImageState, MountKind, Reason, ReasonCode, ReplicaState,
    spec::{PullPolicy, RestartPolicy, UpdateOrder},
};

use super::{
    Action,
    replica::{DesiredReplica, RenderedTarget, Replica, to_signed},
    steps::Planner,
};
use crate::{
    dependencies::DependencyState, observed_container::ObservedContainer, role::Role,
    writers::written_sources,
};

impl Replica {
    fn stops_first(&self) -> bool {
        self.wanted
            .as_ref()
            .is_some_and(|it| it.order == UpdateOrder::StopFirst && it.kept.is_none())
    }

    /// Returns whether the main container was created, and starts once the previous one is gone.
    pub(super) fn has_waiting_successor(&self) -> bool {
        self.stops_first()
            && self.previous.is_some()
            && self.main.as_ref().is_some_and(|main| main.state == EngineState::Created)
    }

    /// Returns the container that has to stop before a new one starts.
    pub(super) fn predecessor(&self) -> Option<&ObservedContainer> {
        self.previous.as_ref().or(self.main.as_ref()).filter(|_| self.stops_first())
    }
}

impl Planner<'_> {
    /// Removes an outdated or broken container, or creates the successor of one that serves.
    pub(super) fn replace_outdated(
        &mut self,
        desired: &DesiredReplica,
        target: &Arc<RenderedTarget>,
        main: &ObservedContainer,
    ) {
        let memory = &self.replica.memory;
        let serves = memory.serving_id.as_ref() == Some(&main.id) && self.can_serve(main, target);
        let stays = (serves || self.holds_volumes(main))
            && main.spec_hash != target.main_hash
            && memory.kill.is_none()
            && self.replica.previous.is_none();

        if !stays {
            self.enter(ReplicaState::Created, None);
            (self.replica.status.quick_deaths, self.replica.status.restart_attempts) = (0, None);
            return self.remove_all(true);
        }

        self.expect_replacement(target);
        self.create(desired, target);

        if serves && main.has_exited() && self.plan.action.is_none() {
            self.restart_previous(main, target);
        }
    }

    /// Returns whether a container that has ended keeps its volumes from `docker volume prune`. If the engine
    /// refuses the successor, nothing else would.
    fn holds_volumes(&self, container: &ObservedContainer) -> bool {
        self.replica.stops_first()
            && self.replica.wanted.as_ref().is_some_and(|it| !it.runs_once)
            && container.state == EngineState::Exited
            && container.mounts.iter().any(|mount| mount.kind == MountKind::Volume)
    }

    /// Returns whether an outdated container runs, or can be restarted.
    fn can_serve(&self, container: &ObservedContainer, target: &RenderedTarget) -> bool {
        container.state == EngineState::Running || self.is_restartable(container, target)
    }

    /// Returns whether an outdated container has exited in a way that its restart policy does not accept.
    pub(super) fn is_restartable(
        &self,
        container: &ObservedContainer,
        target: &RenderedTarget,
    ) -> bool {
        let Replica { wanted, memory, .. } = &*self.replica;
        let has_succeeded = container.exit_code == Some(0);
        let was_interrupted = memory.interrupted.as_ref() == Some(&container.id);

        let is_wanted = match target.rendered.restart {
            RestartPolicy::Always => !(target.rendered.complete_on_success && has_succeeded),
            // A job's next attempt should have the new code.
            RestartPolicy::OnFailure if wanted.as_ref().is_some_and(|it| it.runs_once) => false,
            RestartPolicy::OnFailure => !has_succeeded || was_interrupted,
            RestartPolicy::Never => false,
        };
        is_wanted
            && container.state == EngineState::Exited
            && memory.previous_restart_failed.as_ref() != Some(&container.id)
    }

    /// Returns whether a stop-first replica needs its previous container, because no other has taken over.
    pub(super) fn awaits_successor(&self) -> bool {
        let Replica { wanted, main, previous, memory, .. } = &*self.replica;
        let target = wanted.as_ref().and_then(|desired| desired.target.as_ref().ok());
        let Some((target, previous)) = target.zip(previous.as_ref()) else { return false };

        let has_taken_over = |main: &ObservedContainer| {
            main.state != EngineState::Created
                && (main.spec_hash == target.main_hash
                    || memory.serving_id.as_ref() == Some(&main.id))
        };
        self.replica.stops_first()
            && !(target.rendered.is_scheduled || target.rendered.is_skipped)
            && previous.spec_hash != target.main_hash
            && (self.can_serve(previous, target) || self.holds_volumes(previous))
            && !main.as_ref().is_some_and(has_taken_over)
    }

    /// Gives the predecessor its name back while its successor cannot be created, which may last for days.
    pub(super) fn restore_predecessor(&mut self, target: &RenderedTarget) {
        let is_stuck = self.plan.action.is_none() && self.awaits_successor();
        let Replica { previous, memory, .. } = &mut *self.replica;
        let Some(previous) = previous.as_ref().filter(|_| is_stuck && !memory.has_restore_failed)
        else {
            return;
        };

        memory.serving_id = Some(previous.id.clone());
        let name = target.rendered.main.name.clone();
        let restore = Action::RestoreName { id: previous.id.clone(), name };
        self.start_action(restore, &target.main_hash);
    }

    /// Removes the predecessor of a container that is ready to start.
    pub(super) fn stop_predecessor(&mut self, target: &RenderedTarget) {
        let defers_init = self.defers_init(target);
        let keeps_init = target.rendered.init.is_some() && !defers_init;
        let Replica { main, init, previous, memory, .. } = &mut *self.replica;

        // An init container prepares the volumes before the engine fills them from the image. The
        // successor has then only shown that the engine accepts it, and is created again.
        let main = main.as_ref().filter(|_| defers_init);
        if defers_init {
            memory.fetched = vec![Role::Init, Role::Main];
        }

        let init = init.as_ref().filter(|_| !keeps_init);
        let ids = [previous.as_ref(), init, main].into_iter().flatten().map(|it| it.id.clone());
        let remove = Action::Remove {
            ids: ids.collect(),
            init: init.map(|init| init.id.clone()),
            signal: target.rendered.main.stop_signal.clone(),
            timeout: target.rendered.stop_timeout,
        };

        memory.ready_id = None;
        self.enter(ReplicaState::Clean, None);
        self.start_action(remove, &target.main_hash);
    }

    /// Returns whether the init container runs only after the predecessor has stopped: it writes to a
    /// volume, or it has already run for the predecessor, and so has nothing new to migrate.
    pub(super) fn defers_init(&self, target: &RenderedTarget) -> bool {
        let Some((predecessor, spec)) =
            self.replica.predecessor().zip(target.rendered.init.as_ref())
        else {
            return false;
        };

        let has_run_before = self.replica.init.as_ref().is_some_and(|init| {
            init.spec_hash == target.init_hash
                && init.exit_code == Some(0)
                && init.started_at <= predecessor.started_at
        });
        has_run_before || !written_sources(&spec.mounts).is_empty()
    }

    /// Returns whether the data, networks, volumes and dependencies of a new container are there.
    /// Otherwise enters the state that says what is missing.
    pub(super) fn has_prerequisites(&mut self, desired: &DesiredReplica) -> bool {
        if !self.awaits_only_handover() && self.waits_for_access() {
            return false;
        }
        if let Some(missing) = &desired.missing {
            self.enter_pending(missing);
            return false;
        }
        match &desired.dependencies {
            DependencyState::Solved => {
                self.replica.memory.depends_since = None;
                return true;
            }
            DependencyState::Starting { message, timeout } => {
                return !self.waits_after_outage(message, *timeout);
            }
            DependencyState::Waiting { message, timeout } => {
                self.wait_for_dependencies(message, *timeout);
            }
            DependencyState::Failed { message } => {
                self.depends_failed(Reason::new(ReasonCode::DependencyFailed, message));
            }
        }
        false
    }

    /// After a reboot all services start at once, and one that connects only at its start would stay
    /// broken. Returns whether the replica still gives its dependency time.
    fn waits_after_outage(&mut self, message: &str, timeout: std::time::Duration) -> bool {
        if !self.replica.status.interrupted {
            return false;
        }

        let since = *self.replica.memory.depends_since.get_or_insert(self.now);
        let is_in_time = self.now < since + to_signed(timeout);
        if is_in_time {
            self.wait_for_dependencies(message, timeout);
        }
        is_in_time
    }

    /// Returns whether the images are known to be on the node. Otherwise fetches the next one.
    pub(super) fn has_images(&mut self, target: &RenderedTarget) -> bool {
        let rendered = &target.rendered;
        let has_init = self.replica.init.iter().any(|init| init.spec_hash == target.init_hash);
        let init = rendered.init.as_ref().filter(|_| !has_init);
        let init = init.map(|init| (Role::Init, init, &rendered.init_auth, rendered.init_pull));
        let main = (Role::Main, &rendered.main, &rendered.auth, rendered.pull);
        let fetched = &self.replica.memory.fetched;
        let next = init.into_iter().chain([main]).find(|(role, ..)| !fetched.contains(role));
        let Some((role, spec, auth, policy)) = next else { return true };
        // Not `start`: that would tell the replica's other node that a container may exist here.
        // The attempts to find missing data are frequent, and each would otherwise add its events.
        let status = &self.replica.status;
        let lacks_data =
            status.reason.as_ref().is_some_and(|it| it.code == ReasonCode::VolumeMissing);
        if status.state != ReplicaState::Created && !lacks_data {
            self.enter(ReplicaState::Prepare, None);
        }
        self.replica.status.image_state = ImageState::Pulling;
        let pull = Action::Pull {
            role,
            image: spec.image.clone(),
            auth: auth.clone(),
            from_registry: policy != PullPolicy::Never,
            if_missing: policy != PullPolicy::Always,
        };
        self.start_action(pull, &target.main_hash);
        false
    }
}

impl Replica {
    /// Returns warnings for a new container of a Swarm service whose image-declared volumes were
    /// filled by another image. Swarm gives each task new volumes, so users expect the new files.
    pub fn reused_volume_warnings(&self, created: &ObservedContainer) -> Vec<String> {
        let last = &self.memory.last_image_id;
        if self.locations.service.is_empty() || last.is_empty() || *last == created.details.image_id
        {
            return Vec::new();
        }
        let mut reused = self.locations.image_volumes();
        reused.retain(|volume| created.mounts.iter().any(|it| it.source == volume.source));
        let warning = |volume: smr_model::LocatedVolume| {
            format!(
                "`{0}` keeps the files of the previous task, which hide those of the new image (volume `{1}`); \
                 to get the new files, remove `VOLUME {0}` from the image, or remove the service and create it again",
                volume.mount_point, volume.source
            )
        };
        reused.into_iter().map(warning).collect()
    }
}

impl Replica {
    /// Returns the pull for the image of the successor, if an outdated container runs until that has one.
    pub fn successor_pull(&self) -> Option<Action> {
        let target = self.wanted.as_ref()?.target.as_ref().ok()?;
        let mut containers = self.main.iter().chain(&self.previous);
        let is_waiting = containers.any(|it| it.is_running() && it.spec_hash != target.main_hash);

        is_waiting.then(|| Action::Pull {
            role: Role::Main,
            image: target.rendered.main.image.clone(),
            auth: target.rendered.auth.clone(),
            from_registry: target.rendered.pull != PullPolicy::Never,
            if_missing: true,
        })
    }
}
