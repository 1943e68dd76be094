//! Stop-first replacement: what a successor needs before the container that serves may stop.
//!
//! An image that cannot be pulled or a migration that fails would otherwise leave the service down.
//! So everything that needs neither the volumes nor the ports comes first. Until then the outdated
//! container keeps its name and its clients, and if its definition returns, it simply stays.

use std::sync::Arc;

use smr_model::{
    EngineState, ImageState, Reason, ReasonCode, ReplicaState,
    spec::{PullPolicy, RestartPolicy},
};

use super::{
    Action,
    replica::{DesiredReplica, RenderedTarget, Replica},
    steps::Planner,
};
use crate::{
    dependencies::DependencyState, observed_container::ObservedContainer, role::Role,
    writers::written_sources,
};

impl Planner<'_> {
    /// Removes an outdated or broken container, but one that serves only once its successor can
    /// start.
    pub(super) fn stop_outdated(
        &mut self,
        desired: &DesiredReplica,
        target: &Arc<RenderedTarget>,
        main: &ObservedContainer,
    ) {
        if !self.can_serve(main, target) {
            self.enter(ReplicaState::Created, None);
            (self.replica.status.quick_deaths, self.replica.status.restart_attempts) = (0, None);
            return self.remove_all(true);
        }
        self.expect_replacement(target);
        let early_init = target.rendered.init.as_ref().filter(|init| {
            written_sources(&init.mounts).is_empty() && !self.has_earlier_init(main, target)
        });
        let can_start = !self.waits_for_retry()
            && self.has_prerequisites(desired)
            && self.has_images(target)
            && early_init.is_none_or(|init| self.init_is_done(target, init, desired.generation));
        if can_start {
            self.remove_containers(true, early_init.is_none());
        } else if main.has_exited() && self.plan.action.is_none() {
            self.restart_previous(main, target);
        }
    }

    /// Returns whether the outdated container serves, or can be restarted to serve again.
    fn can_serve(&self, main: &ObservedContainer, target: &RenderedTarget) -> bool {
        let Replica { memory, previous, .. } = &*self.replica;
        let is_restartable = main.state == EngineState::Exited
            && target.rendered.restart == RestartPolicy::Always
            && !(target.rendered.complete_on_success && main.exit_code == Some(0))
            && memory.previous_restart_failed.as_ref() != Some(&main.id);
        (main.state == EngineState::Running || is_restartable)
            && main.spec_hash != target.main_hash
            && memory.serving_id.as_ref() == Some(&main.id)
            && memory.kill.is_none()
            && previous.is_none()
    }

    /// Returns whether the init container is unchanged and ran for the outdated container. It then
    /// has nothing new to migrate, and runs again after the stop.
    fn has_earlier_init(&self, main: &ObservedContainer, target: &RenderedTarget) -> bool {
        self.replica.init.as_ref().is_some_and(|init| {
            init.spec_hash == target.init_hash
                && init.exit_code == Some(0)
                && init.started_at <= main.started_at
        })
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
            DependencyState::Solved => self.replica.memory.depends_since = None,
            DependencyState::Waiting { message, timeout } => {
                self.wait_for_dependencies(message, *timeout);
            }
            DependencyState::Failed { message } => {
                self.depends_failed(Reason::new(ReasonCode::DependencyFailed, message));
            }
        }
        desired.dependencies == DependencyState::Solved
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
        if self.replica.status.state != ReplicaState::Created {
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
