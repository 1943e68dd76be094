//! Applies the container state reported by the engine to a replica.

use smr_model::{Reason, ReasonCode, ReplicaStatus, spec::UpdateOrder};

use super::{
    ActionErrorKind, ActionKind, Outcome,
    replace::is_previous,
    replica::{DesiredReplica, PlannerState, Replica},
};
use crate::{
    access::DataFacts, dependencies::DependencyState, observed_container::ObservedContainer,
    role::Role, volumes::VolumeLocations,
};

/// One of the containers that a replica can have.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ContainerSlot {
    /// The main container.
    Main,
    /// The init container.
    Init,
    /// The previous main container.
    Previous,
}

impl ContainerSlot {
    /// All variants.
    pub const ALL: [Self; 3] = [Self::Main, Self::Init, Self::Previous];

    /// Classifies a container by its role and name.
    pub fn classify(role: Role, name: &str) -> Self {
        match role {
            Role::Init => Self::Init,
            Role::Main if is_previous(name) => Self::Previous,
            Role::Main => Self::Main,
        }
    }
}

impl Replica {
    /// Creates a replica from its status alone.
    pub fn new(status: ReplicaStatus) -> Self {
        Self {
            wanted: None,
            is_stopped: false,
            main: None,
            init: None,
            previous: None,
            locations: VolumeLocations::default(),
            data: DataFacts::default(),
            has_stopping_one_offs: false,
            stops_after_others: false,
            status,
            memory: PlannerState::default(),
            busy: None,
            engine_down: None,
            last_stop_timeout: None,
        }
    }

    /// Returns a desired state that leaves the replica untouched, for use while the real one is
    /// unknown.
    pub fn unchanged(&self, reason: Reason) -> DesiredReplica {
        DesiredReplica {
            generation: self.status.generation,
            target: Err(reason),
            transfer: None,
            missing: None,
            disconnected: None,
            lost_namespace: None,
            // With `stop-first`, a restart would remove a previous container that still serves.
            order: self.wanted.as_ref().map_or(UpdateOrder::StartFirst, |it| it.order),
            restart_token: self.status.restart_token.clone(),
            kept: None,
            runs_once: false,
            dependencies: DependencyState::Solved,
            dependency_names: self.status.dependencies.clone(),
        }
    }

    /// Returns one of the replica's containers.
    pub fn container(&self, slot: ContainerSlot) -> Option<&ObservedContainer> {
        match slot {
            ContainerSlot::Main => self.main.as_ref(),
            ContainerSlot::Init => self.init.as_ref(),
            ContainerSlot::Previous => self.previous.as_ref(),
        }
    }

    /// Returns a mutable reference to one of the replica's containers.
    pub fn container_mut(&mut self, slot: ContainerSlot) -> &mut Option<ObservedContainer> {
        match slot {
            ContainerSlot::Main => &mut self.main,
            ContainerSlot::Init => &mut self.init,
            ContainerSlot::Previous => &mut self.previous,
        }
    }

    /// Returns whether an action that modifies containers is in progress. A container list races
    /// with such an action, so only the action's outcome is reliable.
    pub fn is_changing(&self) -> bool {
        self.busy.as_ref().is_some_and(|(kind, _)| match kind {
            ActionKind::Create(_)
            | ActionKind::Start(_)
            | ActionKind::Resume
            | ActionKind::Update
            | ActionKind::Stop
            | ActionKind::RenameOld
            | ActionKind::RestoreName
            | ActionKind::RestartOld
            | ActionKind::RemoveOld
            | ActionKind::Remove => true,
            ActionKind::Pull(_)
            | ActionKind::Readiness
            | ActionKind::Connect
            | ActionKind::Liveness
            | ActionKind::Claim
            | ActionKind::RemoveVolumes => false,
        })
    }

    /// Applies the listed container, or its absence, to one part and returns whether the part
    /// changed. `was_down` means that the engine was down since the last list, so an exit does not
    /// count as a crash.
    pub fn apply_listed(
        &mut self,
        slot: ContainerSlot,
        found: Option<ObservedContainer>,
        was_down: bool,
    ) -> bool {
        let has_ended = found.as_ref().is_some_and(ObservedContainer::has_exited);
        if slot == ContainerSlot::Main && was_down && has_ended {
            self.memory.excuse_next_exit();
        }
        // After a power cut, the first list has only exited containers. One that really crashed
        // will crash again.
        if slot == ContainerSlot::Main && has_ended && (was_down || !self.memory.was_planned) {
            self.memory.interrupted = found.as_ref().map(|main| main.id.clone());
        }
        let current = self.container_mut(slot);
        let changed = *current != found;
        *current = found;
        changed
    }
}

/// Returns whether this outcome requires listing the containers again. A container may have
/// appeared or vanished without an event, or been renamed despite the error.
pub fn needs_relist(kind: ActionKind, outcome: &Outcome) -> bool {
    let Outcome::Failed(problem) = outcome else { return false };
    problem.code == ReasonCode::Conflict
        || problem.kind == ActionErrorKind::NotFound
        || kind == ActionKind::Resume
        || (kind.is_rename() && problem.kind != ActionErrorKind::ImageMissing)
}
