//! Takes what the engine says of its containers into a replica.

use smr_model::{Reason, ReplicaStatus, spec::UpdateOrder};

use super::{
    ActionKind, Memory, Outcome, ProblemKind, Replica, Role, Wanted, replace::is_previous,
};
use crate::{dependencies::DependencyState, seen::ObservedContainer, volumes::Located};

/// Which of a replica's containers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Part {
    /// The main container.
    Main,
    /// The init container.
    Init,
    /// The main container from before.
    Previous,
}

impl Part {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Main, Self::Init, Self::Previous];

    /// Which one a container with this role and name is.
    pub fn of(role: Role, name: &str) -> Self {
        match role {
            Role::Init => Self::Init,
            Role::Main if is_previous(name) => Self::Previous,
            Role::Main => Self::Main,
        }
    }
}

impl Replica {
    /// One of which nothing but its status is known.
    pub fn new(status: ReplicaStatus) -> Self {
        Self {
            wanted: None,
            is_stopped: false,
            main: None,
            init: None,
            previous: None,
            located: Located::default(),
            status,
            memory: Memory::default(),
            busy: None,
            engine_down: None,
            last_stop_timeout: None,
        }
    }

    /// What is asked of it while nobody can say what it should be: to stay as it is.
    pub fn unchanged(&self, reason: Reason) -> Wanted {
        Wanted {
            generation: self.status.generation,
            target: Err(reason),
            transfer: None,
            missing: None,
            cut_off: None,
            order: UpdateOrder::StopFirst,
            restart_token: self.status.restart_token.clone(),
            dependencies: DependencyState::Solved,
            dependency_names: self.status.dependencies.clone(),
        }
    }

    /// One of its containers.
    pub fn part(&self, which: Part) -> Option<&ObservedContainer> {
        match which {
            Part::Main => self.main.as_ref(),
            Part::Init => self.init.as_ref(),
            Part::Previous => self.previous.as_ref(),
        }
    }

    /// One of its containers, to be changed.
    pub fn part_mut(&mut self, which: Part) -> &mut Option<ObservedContainer> {
        match which {
            Part::Main => &mut self.main,
            Part::Init => &mut self.init,
            Part::Previous => &mut self.previous,
        }
    }

    /// An action is under way that makes, renames or removes containers: its outcome tells what is there, and a
    /// list of the engine's is older or newer than that.
    pub fn is_changing(&self) -> bool {
        self.busy.as_ref().is_some_and(|(kind, _)| match kind {
            ActionKind::Create(_)
            | ActionKind::Start(_)
            | ActionKind::Stop
            | ActionKind::SetAside
            | ActionKind::TakeBack
            | ActionKind::Revive
            | ActionKind::Retire
            | ActionKind::Remove => true,
            ActionKind::Pull(_)
            | ActionKind::Readiness
            | ActionKind::Liveness
            | ActionKind::Claim
            | ActionKind::Discard => false,
        })
    }

    /// The engine has listed this container, or none, for one of the parts. `was_down` says that the engine was
    /// away since the last list: what has ended is not the replica's fault then. Tells whether that is news.
    pub fn listed(
        &mut self,
        which: Part,
        found: Option<ObservedContainer>,
        was_down: bool,
    ) -> bool {
        let has_ended = found.as_ref().is_some_and(ObservedContainer::ended);
        if which == Part::Main && was_down && has_ended {
            self.memory.forgive();
        }
        // After a power cut the first list has only exited containers. If one has crashed instead, it will do so again.
        if which == Part::Main && has_ended && (was_down || !self.memory.looked) {
            self.memory.interrupted = found.as_ref().map(|main| main.id.clone());
        }
        let part = self.part_mut(which);
        let is_news = *part != found;
        *part = found;
        is_news
    }
}

/// Whether the containers have to be listed after an action ended like this: one may be there that no event
/// told of, or be gone, or have the other name in spite of the answer.
pub fn is_doubtful(kind: ActionKind, outcome: &Outcome) -> bool {
    let Outcome::Failed(problem) = outcome else { return false };
    let is_rename = matches!(kind, ActionKind::SetAside | ActionKind::TakeBack);
    problem.code == "Conflict"
        || problem.kind == ProblemKind::NotFound
        || (is_rename && problem.kind != ProblemKind::ImageMissing)
}
