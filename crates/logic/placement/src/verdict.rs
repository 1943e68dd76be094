//! Judges the current generation of each service, the first one included.
//!
//! The leader stores the verdict, so that releases, `--wait` and GitOps all have the same answer to
//! "has it failed?".

mod history;

use std::collections::BTreeSet;

use jiff::Timestamp;
use smr_model::{
    GenerationStatus, ReleaseState, ReleaseStatus, ReplicaKey, ReplicaState, Rollout, ServiceKey,
    Spec, spec::Condition,
};

use crate::{
    AssignmentBatch, Controller,
    controller::Scope,
    object::{CurrentGeneration, Object},
    project::GateState,
    rollout::after,
};

/// The state of a service's replicas at its current generation.
enum Replicas {
    Starting,
    /// All are up. The last one that still runs became ready at this time.
    Up(Option<Timestamp>),
    Failed(String),
}

impl Controller {
    /// Judges these services, and arranges to do so again when their monitor time or deadline ends.
    pub(crate) fn judge_services(&mut self, services: &BTreeSet<ServiceKey>, now: Timestamp) {
        for service in services {
            let was_monitored = self.monitored.remove(service).is_some();
            let Some((verdict, monitored_until)) = self.judge(service, now) else { continue };

            self.monitored.extend(monitored_until.map(|until| (service.clone(), until)));
            self.mark_release_of(service);

            let Some(object) = self.objects.get_mut(service) else { continue };
            let is_new = verdict.state != object.verdict.status.state;
            object.record_verdict(verdict);

            // The rollout of a succession ends by the verdict.
            if is_new && self.is_succeeding(service) {
                self.mark(service.clone(), Scope::Rollout);
            }
            if is_new || was_monitored != monitored_until.is_some() {
                self.mark_shared_successions(&service.group);
            }
        }
    }

    /// Writes the verdicts that differ from the stored ones.
    pub(crate) fn store_verdicts(
        &self,
        services: &BTreeSet<ServiceKey>,
        batch: &mut AssignmentBatch,
    ) {
        for service in services {
            let Some(object) = self.objects.get(service) else { continue };
            let Some(current) = object.current() else {
                if object.stored_verdict.is_some() {
                    batch.delete_verdict(&service.group, &service.name);
                }
                continue;
            };

            // Most generations begin as progressing, which therefore needs no write.
            let stored = object.stored_verdict.as_ref();
            if GenerationStatus::implied(stored, &current.uid, current.generation) == object.verdict
            {
                continue;
            }

            batch.require(&current.definition.key(), current.revision);
            batch.put_verdict(&service.group, &service.name, &object.verdict);
        }
    }

    /// Returns the verdict on a service, and when it changes without any event.
    fn judge(
        &self,
        name: &ServiceKey,
        now: Timestamp,
    ) -> Option<(ReleaseStatus, Option<Timestamp>)> {
        let object = self.objects.get(name)?;
        let current = object.current()?;
        let Spec::Containers(spec, _) = &current.definition.spec else { return None };

        let rollout = object.current_rollout();
        let gate_state = self.gate_state_of(name);
        match gate_state {
            Some(GateState::Withdrawn(why)) => {
                return Some((ReleaseStatus::new(ReleaseState::Failed, why), None));
            }
            Some(GateState::Displaced) => return Some((ReleaseState::Superseded.into(), None)),
            Some(GateState::Waiting(_) | GateState::Failed(_)) | None => {}
        }
        if let Some(status) = rollout.and_then(stopped_rollout) {
            return Some((status, None));
        }

        let status = match (self.replicas(name, object, current), gate_state) {
            (Replicas::Up(since), _) => {
                // Without a check, a container is ready the moment it starts, even if it exits a second later.
                let until = since
                    .filter(|_| spec.readiness.is_empty())
                    .map(|since| after(since, current.policy.monitor_time()))
                    .filter(|until| now < *until);
                let is_rolling = rollout.is_some_and(|rollout| !rollout.state.is_terminal());

                let is_monitored = until.is_some() || is_rolling;
                let state =
                    if is_monitored { ReleaseState::Monitoring } else { ReleaseState::Ready };
                return Some((state.into(), until));
            }
            (Replicas::Failed(why), _) => ReleaseStatus::new(ReleaseState::Failed, why),
            (_, Some(GateState::Failed(why))) => ReleaseStatus::new(ReleaseState::Failed, why),
            (_, Some(GateState::Waiting(why))) => {
                ReleaseStatus::new(ReleaseState::Progressing, why)
            }
            (Replicas::Starting, _) if self.is_succeeding(name) => {
                return Some(self.judge_succession(name, object, current, now));
            }
            (Replicas::Starting, _) => {
                let why = self.lost_run(name, object).map(|run| run.message());
                let why = why.or_else(|| object.member_wait.clone());
                ReleaseStatus::new(ReleaseState::Progressing, why.unwrap_or_default())
            }
        };
        Some((status, None))
    }

    fn replicas(
        &self,
        name: &ServiceKey,
        object: &Object,
        current: &CurrentGeneration,
    ) -> Replicas {
        let indexes: Vec<u32> = match current.replicas {
            Some(count) => (1..=count).collect(),
            None => object.assignments.keys().copied().collect(),
        };
        // A global service has a replica as soon as any node fits.
        let mut is_starting = current.replicas.is_none() && indexes.is_empty();
        let mut last_ready = None;

        for index in indexes {
            let assignment = object.assignments.get(&index).map(|(assignment, _)| assignment);
            let Some(assignment) = assignment.filter(|assignment| assignment.uid == current.uid)
            else {
                is_starting = true;
                continue;
            };
            let Some(node) = assignment.node else {
                // No node reports the stop of a replica that has no node.
                is_starting |= !object.stops.contains(index);
                continue;
            };
            let status = object.assigned_status(index);
            let Some(status) = status.filter(|it| it.rollout.generation == current.generation)
            else {
                is_starting = true;
                continue;
            };

            if let Some(failure) = &status.failure {
                return Replicas::Failed(format!("replica {index} {failure}"));
            }
            if status.rollout.state.is_inactive() {
                continue;
            }

            let is_serving = status.rollout.ready
                && status.rollout.state == ReplicaState::Running
                && !status.has_unconfirmed_route
                && self.nodes.is_reachable(node);
            is_starting |= !is_serving || self.is_awaited_job(name, index);
            last_ready = last_ready.max(Some(status.rollout.since));
        }

        if is_starting { Replicas::Starting } else { Replicas::Up(last_ready) }
    }

    /// Returns whether another service waits for this replica to complete. It is then not done while it runs.
    fn is_awaited_job(&self, job: &ServiceKey, index: u32) -> bool {
        if self.job_awaiters.is_empty() {
            return false;
        }
        let replica = ReplicaKey::new(&job.group, &job.name, index).generated_name();
        self.job_awaiters.contains_key(job)
            || self.job_awaiters.contains_key(&ServiceKey::new(&job.group, replica))
    }

    /// Adds a service's current definition to the index of awaited jobs, or removes it.
    pub(crate) fn index_awaited_jobs(&mut self, service: &ServiceKey, is_added: bool) {
        let current = self.objects.get(service).and_then(Object::current);
        let Some(Spec::Containers(spec, _)) = current.map(|current| &current.definition.spec)
        else {
            return;
        };

        for dependency in spec.dependencies.iter().filter(|it| it.condition == Condition::Completed)
        {
            let job = ServiceKey::new(&dependency.group, &dependency.name);
            let awaiters = self.job_awaiters.entry(job.clone()).or_default();

            if is_added {
                awaiters.insert(service.clone());
            } else {
                awaiters.remove(service);
            }
            if awaiters.is_empty() {
                self.job_awaiters.remove(&job);
            }
            self.unjudged.insert(job);
        }
    }
}

/// Returns the status of a generation whose rollout does not continue by itself.
fn stopped_rollout(rollout: &Rollout) -> Option<ReleaseStatus> {
    let state = rollout.stopped_as()?;

    // Once a rollback has stored its copy, the current generation is not the one that failed.
    let is_restored_copy = state == ReleaseState::RolledBack && rollout.restored.is_some();
    (!is_restored_copy).then(|| ReleaseStatus::new(state, &rollout.message))
}
