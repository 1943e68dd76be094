//! Holds a rollout back until the jobs that it awaits, such as migrations, have completed.
//!
//! A node would wait for them too, but a replica that is assigned the new release cannot restart
//! or fail over with the old one.

use smr_model::{ReplicaState, Spec, spec::Condition};

use crate::{Controller, GroupName, controller::Scope, object::Object, rollout::AwaitedJobs};

impl Controller {
    /// Returns the state of the jobs before an object's release. Unless they are done, their next change wakes it.
    pub(crate) fn watch_jobs(&mut self, name: &GroupName) -> AwaitedJobs {
        let mut worst = AwaitedJobs::Done;
        for job in self.objects.get(name).map(Object::awaited_jobs).unwrap_or_default() {
            let found = self.objects.get(&job).filter(|_| job != *name).and_then(Object::job_state);
            if let Some(state) = found.filter(|it| *it != AwaitedJobs::Done) {
                self.awaiting.entry(job).or_default().insert(name.clone());
                worst = worst.max(state);
            }
        }
        worst
    }

    pub(crate) fn wake_dependents(&mut self, group: &str, job: &str) {
        if !self.awaiting.is_empty() {
            for name in
                self.awaiting.remove(&(group.to_owned(), job.to_owned())).unwrap_or_default()
            {
                self.mark(name, Scope::Rollout);
            }
        }
    }
}

impl Object {
    /// A dependency with a timeout is left to the node, which enforces that.
    fn awaited_jobs(&self) -> Vec<GroupName> {
        let Some(current) = self.current() else { return Vec::new() };
        let Spec::Containers(spec, _) = &current.definition.spec else { return Vec::new() };
        let jobs = spec
            .dependencies
            .iter()
            .filter(|it| it.condition == Condition::Completed && it.timeout.is_none());
        let jobs: Vec<_> = jobs.map(|it| (it.group.clone(), it.name.clone())).collect();
        if jobs.is_empty() || self.started_generations().contains(&current.generation) {
            Vec::new()
        } else {
            jobs
        }
    }

    fn job_state(&self) -> Option<AwaitedJobs> {
        let current = self.current()?;
        let Spec::Containers(spec, _) = &current.definition.spec else { return None };
        // A job that follows its service may find no node until that has its new placement.
        let follows = spec.placement.as_ref().is_some_and(|it| !it.affinity.is_empty());
        let state = |index| {
            let status = self.assigned_status(index).map(|it| &it.rollout);
            let name = current.definition.key().short();
            match status.filter(|it| it.generation == current.generation).map(|it| it.state) {
                Some(ReplicaState::Completed | ReplicaState::Scheduled) => AwaitedJobs::Done,
                Some(ReplicaState::Failed) => AwaitedJobs::Failed(format!("`{name}` has failed")),
                _ if follows
                    && self.assignments.get(&index).is_some_and(|(it, _)| it.node.is_none()) =>
                {
                    AwaitedJobs::Done
                }
                _ => AwaitedJobs::Waiting(format!("waiting for `{name}` to complete")),
            }
        };
        (1..=current.replicas?).map(state).max()
    }
}
