//! Holds a rollout back until the jobs that it awaits, such as migrations, have completed.
//!
//! A node would wait for them too, but a replica that is assigned the new release cannot restart
//! or fail over with the old one.

use smr_model::{
    ReplicaKey, ReplicaState, ServiceKey, Spec,
    spec::{Condition, Dependency},
};
use smr_reconcile::is_job;

use crate::{
    Controller, controller::Scope, object::Object, project::GateState, rollout::AwaitedJobs,
};

impl From<Option<&GateState>> for AwaitedJobs {
    fn from(gate_state: Option<&GateState>) -> Self {
        match gate_state {
            Some(GateState::Waiting(message)) => Self::Waiting(None, message.clone()),
            Some(GateState::Failed(message)) => Self::Failed(message.clone()),
            Some(GateState::Withdrawn(_) | GateState::Displaced) | None => Self::Done,
        }
    }
}

impl Controller {
    /// Returns the state of the jobs before an object's release. Unless they are done, their next change wakes it.
    pub(crate) fn watch_jobs(&mut self, name: &ServiceKey) -> AwaitedJobs {
        let mut worst = AwaitedJobs::Done;
        for dependency in self.objects.get(name).map(Object::open_dependencies).unwrap_or_default()
        {
            let from_group = self.objects.range(ServiceKey::new(&dependency.group, "")..);
            for (job, object) in from_group
                .take_while(|(it, _)| it.group == dependency.group)
                .filter(|(it, _)| *it != name)
            {
                if let Some(state) =
                    object.job_state(dependency).filter(|it| *it != AwaitedJobs::Done)
                {
                    // A held step cannot start before an earlier one that waits for this object to move.
                    let steps = self.steps_holding(job);
                    if !steps.is_empty() && self.is_followed_by_step(name) {
                        continue;
                    }
                    for awaited in steps.into_iter().chain([job.clone()]) {
                        self.awaiting.entry(awaited).or_default().insert(name.clone());
                    }
                    worst = worst.max(state);
                }
            }
        }
        worst
    }

    pub(crate) fn wake_dependents(&mut self, group: &str, job: &str) {
        if !self.awaiting.is_empty() {
            for name in self.awaiting.remove(&ServiceKey::new(group, job)).unwrap_or_default() {
                self.mark(name, Scope::Rollout);
            }
        }
    }
}

impl Object {
    /// Returns the dependencies of a release that has yet to start.
    fn open_dependencies(&self) -> &[Dependency] {
        let Some(current) = self.current() else { return &[] };
        let Spec::Containers(spec, _) = &current.definition.spec else { return &[] };
        let is_open = !spec.dependencies.is_empty()
            && !self.started_generations().contains(&current.generation);
        if is_open { &spec.dependencies } else { &[] }
    }

    /// Returns the state of the replicas whose completion `dependency` awaits, if there are any.
    fn job_state(&self, dependency: &Dependency) -> Option<AwaitedJobs> {
        let current = self.current()?;
        let (Spec::Containers(spec, _), meta) =
            (&current.definition.spec, &current.definition.meta)
        else {
            return None;
        };
        let is_awaited = dependency.condition == Condition::Completed
            || (dependency.condition == Condition::Ready && is_job(spec));
        let is_whole = dependency.name == "*" || dependency.name == meta.name;
        if !is_awaited || !(is_whole || dependency.name.contains(&meta.name)) {
            return None;
        }
        // A job that follows its service may find no node until that has its new placement.
        let follows = spec.placement.as_ref().is_some_and(|it| !it.affinity.is_empty());
        let name = current.definition.key().short();
        let state = |index| {
            let status = self.assigned_status(index).map(|it| &it.rollout);
            match status.filter(|it| it.generation == current.generation).map(|it| it.state) {
                Some(ReplicaState::Completed | ReplicaState::Scheduled) => AwaitedJobs::Done,
                Some(ReplicaState::Failed) => AwaitedJobs::Failed(format!("`{name}` has failed")),
                _ if follows
                    && self.assignments.get(&index).is_some_and(|(it, _)| it.node.is_none()) =>
                {
                    AwaitedJobs::Done
                }
                _ => AwaitedJobs::Waiting(
                    dependency.timeout.map(|it| it.0),
                    format!("waiting for `{name}` to complete"),
                ),
            }
        };
        let global = self.assignments.keys().copied().filter(|_| current.replicas.is_none());
        let is_named = |index: &u32| {
            is_whole
                || ReplicaKey::new(&meta.group, &meta.name, *index).generated_name()
                    == dependency.name
        };
        (1..=current.replicas.unwrap_or(0)).chain(global).filter(is_named).map(state).max()
    }
}
